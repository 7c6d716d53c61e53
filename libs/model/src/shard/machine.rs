//! One replica's state machine, of either kind.
//!
//! Invariant: `apply` is total and deterministic: any decoded batch gives one outcome per command
//! and never panics, and replicas that applied the same batches are equal, byte for byte, in
//! [`Machine::snapshot`].

use crate::{
    cache::{collection::Collection, id::CacheKey},
    collections::live_bodies::LiveBodies,
    meta::Meta,
    shard::{Shard, applied::Applied, command::Batch, rollback},
    types::{
        body::{BodyRef, BodySource, NoBodies},
        id::{LogIndex, ShardTime},
    },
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

/// An empty meta shard.
impl Default for Machine {
    fn default() -> Self {
        Self::new_meta()
    }
}

impl Machine {
    /// From so much [work](Self::work) on, a batch is heavy. Full batches of ordinary commands stay below it.
    pub const HEAVY_WORK: usize = 1 << 14;

    /// About how many locks, messages, keys and elements applying a batch would handle, rather too many than too few. Its
    /// size in the log does not tell: a few bytes can end a session with all its locks.
    #[must_use]
    pub fn work(&self, batch: &Batch) -> usize {
        match self {
            Self::Meta(_) => batch.commands.len(),
            Self::Data(shard) => shard.work(batch),
        }
    }

    /// Goes on after a [`rollback`] to this state, which is about so many seconds old. The cache's versions follow Raft's
    /// term, which the caller has raised.
    pub fn resume_after_rollback(&mut self, seconds: u64) -> Applied {
        let gap = rollback::gap(seconds);
        match self {
            Self::Meta(meta) => {
                meta.skip_ahead(gap);
                Applied::default()
            }
            Self::Data(shard) => shard.resume_after_rollback(gap),
        }
    }

    /// Applies the committed batch that the log has at `index`.
    pub fn apply(&mut self, index: LogIndex, batch: Batch) -> Applied {
        self.apply_with_bodies(index, batch, &NoBodies)
    }

    /// As [`Self::apply`]; the cache keeps those small values in memory that `bodies` has.
    pub fn apply_with_bodies(
        &mut self,
        index: LogIndex,
        batch: Batch,
        bodies: &dyn BodySource,
    ) -> Applied {
        match self {
            Self::Meta(meta) => meta.apply(batch),
            Self::Data(shard) => shard.apply_with_bodies(index, batch, bodies),
        }
    }

    /// The large collections that the last batch has dropped, to be freed where nobody waits for it.
    pub fn take_garbage(&mut self) -> Vec<Collection> {
        match self {
            Self::Meta(_) => Vec::new(),
            Self::Data(shard) => shard.cache.take_garbage(),
        }
    }

    /// See [`crate::cache::CacheStore::keep_inline`]. The replicated state stays as it is.
    pub fn keep_inline(&mut self, key: &CacheKey, body: BodyRef, bytes: &[u8]) {
        if let Self::Data(shard) = self {
            shard.cache.keep_inline(key, body, bytes);
        }
    }

    /// See [`crate::cache::CacheStore::evict_inline`]. The replicated state stays as it is.
    pub fn evict_inline(&mut self) -> bool {
        match self {
            Self::Meta(_) => false,
            Self::Data(shard) => shard.cache.evict_inline(),
        }
    }

    /// See [`crate::cache::CacheStore::shorten_history`]. The replicated state stays as it is.
    pub fn shorten_history(&mut self) {
        if let Self::Data(shard) = self {
            shard.cache.shorten_history();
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

    /// The latest time that a leader has reported for the [expiry clock](crate::types::clock); none if none has.
    #[must_use]
    pub fn reported_time(&self) -> Option<ShardTime> {
        match self {
            Self::Meta(_) => None,
            Self::Data(shard) => Some(shard.clock().time).filter(|time| time.0 > 0),
        }
    }

    /// The bodies that are alive. Looks at every message and value.
    #[must_use]
    pub fn live_bodies(&self) -> LiveBodies {
        match self {
            Self::Meta(_) => LiveBodies::default(),
            Self::Data(shard) => LiveBodies::counted(|| shard.bodies_after(LogIndex(0))),
        }
    }

    /// The log entries that brought a body which is alive, ascending: what has to be kept of the log when it is
    /// purged. Looks at every message and value.
    #[must_use]
    pub fn entries_with_bodies(&self) -> Vec<LogIndex> {
        self.live_bodies().entries().collect()
    }

    /// About how many bytes the state needs on disk, with its bodies. Looks at every partition and namespace.
    #[must_use]
    pub fn live_bytes(&self) -> u64 {
        /// Roughly what a session, a lock, a message or a key takes beside its body.
        const ITEM_BYTES: u64 = 64;
        match self {
            Self::Meta(_) => 0,
            Self::Data(shard) => shard.body_bytes() + shard.items() * ITEM_BYTES,
        }
    }

    /// How many keys of the cache have a value, or answers that are still remembered.
    #[must_use]
    pub fn cached_keys(&self) -> u64 {
        match self {
            Self::Meta(_) => 0,
            Self::Data(shard) => shard.cache.row_count() as u64,
        }
    }

    /// Answers a question from the present state.
    #[must_use]
    pub fn query(&self, query: &crate::shard::query::Query) -> crate::shard::query::Answer {
        match self {
            Self::Meta(meta) => meta.query(query),
            Self::Data(shard) => shard.query(query),
        }
    }
}
