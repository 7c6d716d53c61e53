//! The pure core of Lockstep: state machines that take commands and give replies and effects.
//!
//! Invariant: nothing here reads a clock, draws a random number, does I/O or is async. Time comes
//! inside each [`Batch`]; the same batches in the same order give the same state everywhere, which
//! is what lets replicas, tests and simulations run the very same code.

pub mod cache;
pub mod codec;
mod collections;
pub mod locks;
pub mod meta;
pub mod queue;
pub mod session;
pub mod shard;
pub mod topic;
mod types;

// Modules that other crates name directly.
pub use self::{
    collections::live_bodies, meta::accounts, meta::backup, meta::placement, session::kernel,
    shard::applied, shard::command, shard::machine, shard::outcome, shard::query, shard::reply,
    shard::snapshot, types::body, types::calendar, types::clock, types::cluster_version, types::id,
    types::name, types::page, types::request, types::ring, types::rule, types::subject,
    types::tenant, types::text, types::value,
};

pub use self::shard::applied::Applied;
pub use self::shard::command::{Batch, Command};
pub use self::shard::machine::Machine;
pub use self::shard::outcome::{Effect, Outcome};
pub use self::shard::query::{Answer, Query};
pub use self::shard::reply::{Refusal, Reply};
pub use self::types::clock::ClockCommand;
pub use self::types::cluster_version::{ClusterVersion, VersionRange};
pub use self::types::id::{
    ClusterId, FencingToken, LockName, LogIndex, Millis, NodeId, Owner, Party, Priority, Revision,
    Serial, SessionEpoch, SessionId, ShardId, ShardTime, Timestamp, TouchNumber, WaitEpoch,
};
pub use self::types::value::Value;
pub use cache::{CacheAnswer, CacheCommand, CacheQuery, CacheRefusal, CacheReply};
pub use codec::DecodeError;
pub use locks::command::LockCommand;
pub use locks::mode::{Mode, Usage};
pub use locks::query::{LockAnswer, LockQuery};
pub use locks::reply::{LockRefusal, LockReply};
pub use meta::{MetaAnswer, MetaCommand, MetaQuery, MetaRefusal, MetaReply};
pub use queue::{QueueAnswer, QueueCommand, QueueEffect, QueueQuery, QueueRefusal, QueueReply};
pub use session::{SessionAnswer, SessionCommand, SessionQuery, SessionRefusal, SessionReply};
