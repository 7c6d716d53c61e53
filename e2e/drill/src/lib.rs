//! Breaks real Lockstep nodes on purpose, and judges what clients saw.
//!
//! - [`history`]: what clients did and saw; [`checker`]: whether that was allowed; [`linear`]: whether what
//!   they saw of any one object was; [`resource`]: what their locks protect.
//! - [`load`]: clients that lock and unlock; [`queues`]: producers and consumers; [`caches`]: clients that read and
//!   write; [`drill`]: faults under load, with a verdict.
//! - [`gaps`]: how long the SDK's users wait; [`progress`]: whether each client of a load is served.
//! - [`model_based`]: random programs, checked against a reference model.
//!
//! Invariant: nothing here is linked into a node or a client: what is tested is what is shipped.

pub mod caches;
pub mod checker;
pub mod drill;
pub mod gaps;
pub mod history;
pub mod linear;
pub mod load;
pub mod model_based;
pub mod resource;

use lockstep_harness::channel;
pub use lockstep_harness::{progress, queues};
