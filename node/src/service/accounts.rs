//! Users, roles and tokens, as administrators change them. [`crate::auth`] judges calls by them.
//!
//! Invariant: a change is answered once the meta shard has committed it and every node that answers goes by it.

mod convert;
pub mod entry;
pub mod following;
pub mod service;
mod share;
mod subscriptions;
