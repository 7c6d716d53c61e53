//! Entries for a follower that the majority does not need.
//!
//! A majority commits an entry, so the slowest follower's work speeds up nothing. A follower whose last answer came after
//! the commit is *spare*: it gets the entries of a few milliseconds together, and those of all shards at the same time, so
//! they share one message and one sync. As soon as an answer of its comes before the commit, it gets every entry at once
//! again. The holder of a read lease is never spare.
//!
//! Invariant: no entry is held back for longer than [`PERIOD`], which is thus all that the loss of the faster follower
//! can add to a commit.

use std::{sync::LazyLock, time::Duration};

use openraft::raft::AppendEntriesRequest;
use tokio::time::Instant;

use crate::{
    net::peer::replicate::Turn,
    raft::{
        config::MAX_PAYLOAD_ENTRIES,
        types::{Payload, TypeConfig},
    },
};

/// How often held entries leave.
const PERIOD: Duration = Duration::from_millis(8);
/// So many bytes leave at once: a message and a sync of their own cost little beside them.
const MAX_BYTES: usize = 64 << 10;

/// What is held back.
pub(super) struct Held {
    pub(super) request: AppendEntriesRequest<TypeConfig>,
    pub(super) turn: Turn,
    /// When it leaves.
    pub(super) due: Instant,
}

impl Held {
    pub(super) fn new(request: AppendEntriesRequest<TypeConfig>, turn: Turn) -> Self {
        static ORIGIN: LazyLock<Instant> = LazyLock::new(Instant::now);
        let now = Instant::now();
        let past = now.saturating_duration_since(*ORIGIN).as_nanos() % PERIOD.as_nanos();
        let past = Duration::from_nanos(u64::try_from(past).unwrap_or_default());
        Self {
            request,
            turn,
            due: now + PERIOD - past,
        }
    }

    /// Adds Raft's next request. False if that does not begin where these entries end.
    pub(super) fn add(&mut self, next: AppendEntriesRequest<TypeConfig>) -> bool {
        let last = self.request.entries.last().map(|entry| entry.log_id);
        let follows = next.prev_log_id == last && next.vote == self.request.vote;
        if follows {
            self.request.leader_commit = next.leader_commit;
            self.request.entries.extend(next.entries);
        }
        follows
    }

    /// True if it should leave now.
    pub(super) fn is_full(&self) -> bool {
        let entries = &self.request.entries;
        let bytes = entries.iter().map(|entry| match &entry.payload {
            Payload::Normal(content) => content.0.len(),
            // The next step of a change of members waits for it.
            Payload::Blank | Payload::Membership(_) => MAX_BYTES,
        });
        entries.len() as u64 >= MAX_PAYLOAD_ENTRIES || bytes.sum::<usize>() >= MAX_BYTES
    }
}
