//! One replica's state machine, of either kind.
//!
//! Invariant: `apply` is total and deterministic: any decoded batch gives one outcome per command
//! and never panics, and replicas that applied the same batches are equal, byte for byte, in
//! [`Machine::snapshot`].

use crate::{
    applied::Applied,
    command::Batch,
    id::{LogIndex, ShardTime},
    meta::Meta,
    shard::Shard,
};

/// The state machine of one replica.
#[expect(
    clippy::large_enum_variant,
    reason = "a replica has one, in its place; a box would cost each access"
)]
#[derive(Clone, Debug)]
pub enum Machine {
    /// Shard 0: nodes, placement, settings.
    Meta(Meta),
    /// A data shard.
    Data(Shard),
}

impl Machine {
    /// Applies the committed batch that the log has at `index`.
    pub fn apply(&mut self, index: LogIndex, batch: Batch) -> Applied {
        match self {
            Self::Meta(meta) => meta.apply(batch),
            Self::Data(shard) => shard.apply(index, batch),
        }
    }

    /// The latest time in its batches; the meta shard has none.
    #[must_use]
    pub const fn now(&self) -> ShardTime {
        match self {
            Self::Meta(_) => ShardTime(0),
            Self::Data(shard) => shard.now(),
        }
    }

    /// The latest time that a leader has reported for the [expiry clock](crate::clock); none if none has.
    #[must_use]
    pub fn reported_time(&self) -> Option<ShardTime> {
        match self {
            Self::Meta(_) => None,
            Self::Data(shard) => Some(shard.clock().time).filter(|time| time.0 > 0),
        }
    }

    /// The log entries that brought a body which is alive, ascending: what has to be kept of the log when it is
    /// purged. Looks at every message and value.
    #[must_use]
    pub fn entries_with_bodies(&self) -> Vec<LogIndex> {
        let mut entries: Vec<_> = match self {
            Self::Meta(_) => Vec::new(),
            Self::Data(shard) => {
                let bodies = shard.bodies_after(LogIndex(0));
                bodies.map(|body| body.index).collect()
            }
        };
        entries.sort_unstable();
        entries.dedup();
        entries
    }

    /// About how many bytes the bodies have that are alive. Looks at every partition and namespace.
    #[must_use]
    pub fn body_bytes(&self) -> u64 {
        match self {
            Self::Meta(_) => 0,
            Self::Data(shard) => shard.body_bytes(),
        }
    }

    /// Answers a question from the present state.
    #[must_use]
    pub fn query(&self, query: &crate::query::Query) -> crate::query::Answer {
        match self {
            Self::Meta(meta) => meta.query(query),
            Self::Data(shard) => shard.query(query),
        }
    }
}
