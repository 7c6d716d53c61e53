//! Queues: the reference model, the calls that are checked against it, and the comparison of all that they show.
//!
//! Invariant: a message is known by a tag at the start of its data, which no other message of the program has.

mod calls;
mod compare;
mod consume;
mod reference;

pub(super) use self::{
    calls::call,
    compare::{compare, observe},
    reference::Queues,
};
