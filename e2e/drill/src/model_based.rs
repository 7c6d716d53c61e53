//! The model-based test: seeded random programs run on real nodes and on a plain reference model of what the manual
//! promises. After each step, everything that the public interface shows must agree.
//!
//! Invariant: a finding never rests on the machine's speed. A step runs only while no TTL, delay or id window is
//! about to end, and a disagreement after a step that took too long for that is inconclusive.

mod cache;
mod deadline;
mod finding;
mod generate;
mod nodes;
mod program;
mod queues;
mod run;
mod shrink;
mod space;

pub use self::{
    finding::{Finding, Stop},
    generate::generate,
    program::Step,
    run::{Ending, run},
    shrink::shrink,
};
