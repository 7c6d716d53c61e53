//! Users, roles, tokens and quotas, as administrators change them. [`crate::auth`] judges calls by the first three.
//!
//! Invariant: a change of those is answered once the meta shard has committed it and every node that answers goes by it.
//! If it takes something away, the leases of the other nodes are over by then.

mod convert;
pub mod entry;
pub mod following;
mod quotas;
pub mod service;
mod share;
mod subscriptions;
