//! The cache service: it takes calls to the agents and homes of [`crate::service::cache::coherence`].
//!
//! `entry` lists the operations, and `service` has their bodies.
//! `execute` hands operations to this node's agent (`here`), or to the runner at their home (`writes`); a `stream` brings
//! many requests. An `uplink` connects the agent with the homes on one node. `definitions` looks namespaces up, and near
//! caches `borrow` lines. A `program` changes several keys at once, and reaches another node through `forward`; `transact`
//! is the native one. A `fence` ties a write to the grant of a lock. A `direct` read takes no line.
//!
//! Invariant: it keeps no lines and decides about none.

pub mod blocking;
pub mod borrow;
pub mod coherence;
pub mod convert;
mod create;
mod declare;
pub mod definitions;
pub mod direct;
mod elements;
pub mod entry;
pub mod execute;
mod fence;
pub mod field_sweep;
mod forward;
pub(crate) mod hash_field;
pub mod here;
mod import;
pub mod inspect;
mod placement;
pub mod program;
mod read_leases;
mod redis;
pub mod renewal;
mod reporting;
pub mod scan;
pub mod service;
mod stream;
pub(crate) mod stream_groups;
pub mod transact;
mod transaction;
pub mod uplink;
pub mod watch;
mod writes;
