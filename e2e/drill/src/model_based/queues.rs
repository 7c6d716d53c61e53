//! Queues: the reference model, the calls that are checked against it, and the comparison of all that they show.
//!
//! Invariant: a message is known by a tag at the start of its data, which no other message of the program has. Only
//! the copies of a topic's message share theirs, each in another queue.

mod calls;
mod compare;
mod consume;
mod reference;
pub(super) mod topics;

pub(super) use self::{
    calls::call,
    compare::{compare, observe},
    reference::Queues,
};
