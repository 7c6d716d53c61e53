//! The pure core of Lockstep: state machines that take commands and give replies and effects.
//!
//! Invariant: nothing here reads a clock, draws a random number, does I/O or is async. Time comes
//! inside each [`Batch`]; the same batches in the same order give the same state everywhere, which
//! is what lets replicas, tests and simulations run the very same code.

pub mod accounts;
pub mod applied;
pub mod backup;
pub mod body;
pub mod cache;
pub mod clock;
pub mod cluster_version;
pub mod codec;
pub mod command;
mod cow_map;
pub mod id;
pub mod kernel;
pub mod live_bodies;
pub mod locks;
pub mod machine;
pub mod meta;
pub mod name;
mod number;
pub mod outcome;
pub mod page;
pub mod placement;
pub mod query;
pub mod queue;
pub mod reply;
pub mod request;
pub mod ring;
mod rows;
pub mod rule;
mod sequence_set;
pub mod session;
pub mod shard;
pub mod snapshot;
pub mod subject;
pub mod text;
pub mod value;

pub use applied::Applied;
pub use cache::{CacheAnswer, CacheCommand, CacheQuery, CacheRefusal, CacheReply};
pub use clock::ClockCommand;
pub use cluster_version::{ClusterVersion, VersionRange};
pub use codec::DecodeError;
pub use command::{Batch, Command};
pub use id::{
    ClusterId, FencingToken, LockName, LogIndex, Millis, NodeId, Owner, Party, Priority, Revision,
    Serial, SessionEpoch, SessionId, ShardId, ShardTime, Timestamp, TouchNumber, WaitEpoch,
};
pub use locks::command::LockCommand;
pub use locks::mode::{Mode, Usage};
pub use locks::query::{LockAnswer, LockQuery};
pub use locks::reply::{LockRefusal, LockReply};
pub use machine::Machine;
pub use meta::{MetaAnswer, MetaCommand, MetaQuery, MetaRefusal, MetaReply};
pub use outcome::{Effect, Outcome};
pub use query::{Answer, Query};
pub use queue::{QueueAnswer, QueueCommand, QueueEffect, QueueQuery, QueueRefusal, QueueReply};
pub use reply::{Refusal, Reply};
pub use session::{SessionAnswer, SessionCommand, SessionQuery, SessionRefusal, SessionReply};
pub use value::Value;
