//! A replica's [read leases](lockstep_model::cache::read_lease): the one that it holds, or those that it has granted.
//!
//! Invariant: only the cache waits here. Entries are committed and applied whatever the holders do.

use std::{
    collections::VecDeque,
    sync::{
        Arc,
        atomic::{AtomicU64, Ordering::Relaxed},
    },
    time::Duration,
};

use lockstep_model::{
    Batch, Command, LogIndex, Millis, NodeId, ShardTime,
    cache::{
        id::{AgentId, BootTime},
        read_lease::{self, Announcement, Changed, HolderId, ReadLease},
    },
};
use lockstep_proto::raft::v2 as pb;
use parking_lot::{Mutex, RwLock};
use tokio::{sync::Notify, time::timeout};

use crate::{
    process::boot_time,
    raft::{
        batch_bytes::LARGE_BYTES,
        config::MAX_PAYLOAD_ENTRIES,
        types::{BatchBytes, LogId},
    },
    storage::{DecodedBatches, DecodedGuard},
};

/// Marks of a shard, in 32 KiB. At 10,000 writes a second, about one in a hundred is of an entry that is under way.
const SLOTS: usize = 4_096;
/// Entries that stay decoded from their receipt until they are applied: more than a leader has in flight.
const MAX_DECODED: usize = 8;
/// A larger entry is decoded again. Its bodies would stay in memory with it.
const MAX_DECODED_BYTES: usize = 256 << 10;
/// A follower that lacks more entries than two messages bring is catching up. With a lease it would only hold up writes.
const MAX_LAG: u64 = 2 * MAX_PAYLOAD_ENTRIES;
/// A follower keeps its lease for so long after its last read.
const IDLE: Millis = Millis(1_000);
/// Several leases. Only a deposed leader that hears no other waits so long.
const VISIBLE_TIMEOUT: Millis = Millis(2_000);

/// A replica's read leases, shared by its tasks, which can wait here until an entry is visible.
pub struct ReadLeases {
    me: NodeId,
    /// See [`HolderId::replica`].
    pub opening: u64,
    state: RwLock<State>,
    /// Notified when more is visible.
    advanced: Notify,
    /// Until when it wants a lease.
    wanted_until: AtomicU64,
    /// With their indexes.
    decoded: Mutex<VecDeque<(u64, DecodedGuard)>>,
}

struct State {
    leases: read_lease::ReadLeases,
    clock: LeaderClock,
}

/// The leader's clocks, which decide what has expired.
#[derive(Clone, Copy, Debug, Default)]
pub struct LeaderClock {
    /// Its expiry clock.
    pub time: ShardTime,
    /// The same moment in Unix milliseconds.
    pub unix_ms: u64,
    /// By this node's clock, that moment or an earlier one. So a TTL is never too long here.
    pub at: BootTime,
}

/// The right to show what was just read.
#[derive(Clone, Copy, Debug)]
pub struct Covered {
    /// Raft's term of the lease.
    pub term: u64,
    /// The leader's clocks now.
    pub clock: LeaderClock,
}

fn now() -> BootTime {
    BootTime(boot_time::BootTime::now().millis())
}

fn changes(batch: &Batch) -> impl Iterator<Item = Changed<'_>> {
    batch.commands.iter().flat_map(Command::cache_changes)
}

impl ReadLeases {
    /// Of a replica that opens on this node.
    #[must_use]
    pub fn new(me: NodeId) -> Self {
        Self {
            me,
            opening: rand::random(),
            state: RwLock::new(State {
                leases: read_lease::ReadLeases::new(SLOTS),
                clock: LeaderClock::default(),
            }),
            advanced: Notify::new(),
            wanted_until: AtomicU64::new(0),
            decoded: Mutex::default(),
        }
    }

    fn change<T>(&self, change: impl FnOnce(&mut read_lease::ReadLeases, BootTime) -> T) -> T {
        let mut state = self.state.write();
        let before = state.leases.visible();
        let result = change(&mut state.leases, now());
        // Nobody waits unless a change was hidden.
        let wakes = before < state.leases.changed().min(state.leases.visible());
        drop(state);
        if wakes {
            self.advanced.notify_waiters();
        }
        result
    }

    /// An entry is about to be applied.
    pub(super) fn apply(&self, entry: LogId, batch: Option<&Batch>) {
        let leader = entry.leader_id;
        let own_term = (leader.node_id == self.me.0).then_some(leader.term);
        let changes = batch.into_iter().flat_map(changes);
        self.change(|leases, now| leases.apply(now, LogIndex(entry.index), own_term, changes));
        self.decoded
            .lock()
            .retain(|(index, _)| *index > entry.index);
    }

    /// The state is about to be replaced by a snapshot that ends with this entry.
    pub(super) fn install(&self, index: LogIndex) {
        self.change(|leases, _| leases.install(index));
    }

    /// True if the leader may show the applied state of these keys.
    pub fn is_visible<'k>(&self, keys: impl IntoIterator<Item = Changed<'k>>) -> bool {
        self.state.read().leases.is_visible(keys)
    }

    /// True once all that is applied now may be shown; that takes at most a lease, unless this replica is cut off.
    pub async fn await_visible(&self) -> bool {
        let (wanted, visible) = {
            let leases = &self.state.read().leases;
            (leases.changed(), leases.visible())
        };
        wanted <= visible || Box::pin(self.wait_for(wanted)).await
    }

    async fn wait_for(&self, wanted: LogIndex) -> bool {
        let deadline = now().plus(VISIBLE_TIMEOUT);
        loop {
            let advanced = self.advanced.notified();
            let (visible, next_end, now) = self.change(|leases, now| {
                leases.tick(now);
                (leases.visible(), leases.next_end(), now)
            });
            if wanted <= visible || now >= deadline {
                return wanted <= visible;
            }
            let pause = next_end.unwrap_or(deadline).since(now);
            let _due = timeout(Duration::from_millis(pause.0), advanced).await;
        }
    }

    /// Whether a follower may show the applied state of these keys. The caller holds the machine's lock.
    pub fn covers<'k>(&self, keys: impl IntoIterator<Item = Changed<'k>>) -> Option<Covered> {
        let state = self.state.read();
        let now = now();
        let term = state.leases.covers(now, keys)?;
        let (LeaderClock { time, unix_ms, at }, wanted) = (state.clock, now.plus(IDLE));
        if self.wanted_until.load(Relaxed) != wanted.0 {
            self.wanted_until.store(wanted.0, Relaxed);
        }
        let passed = now.since(at);
        let clock = LeaderClock {
            time: time.plus(passed),
            unix_ms: unix_ms.saturating_add(passed.0),
            at: now,
        };
        Some(Covered { term, clock })
    }

    /// True while this replica holds a lease.
    #[must_use]
    pub fn is_held(&self) -> bool {
        self.state.read().leases.is_held(now())
    }

    /// A read could have used a lease. True if none was wanted until now.
    pub fn want(&self) -> bool {
        let now = now();
        self.wanted_until.swap(now.plus(IDLE).0, Relaxed) <= now.0
    }

    /// True if it has had reads lately, and could answer them.
    #[must_use]
    pub fn is_wanted(&self) -> bool {
        now().0 < self.wanted_until.load(Relaxed) && self.state.read().leases.lag() <= MAX_LAG
    }

    /// A lease has come that was asked for at `clock.at`.
    pub fn hold(&self, lease: ReadLease, clock: LeaderClock) {
        let mut state = self.state.write();
        state.leases.hold(clock.at, lease);
        state.clock = clock;
    }

    /// Marks the keys of a leader's message, before Raft sees it. True if a receipt is due.
    pub(super) fn receive(
        &self,
        request: &pb::AppendRequest,
        batches: &Arc<DecodedBatches>,
    ) -> bool {
        let term = request.vote.unwrap_or_default().term;
        let previous = request.prev_log_id.map_or(0, |id| id.index);
        let decoded = request.wants_receipt.then(|| decode(&request.entries));
        let is_marked = self.change(|leases, _| {
            leases.hear_visible(LogIndex(request.visible));
            if let Some(Some(decoded)) = &decoded {
                let entries = decoded
                    .iter()
                    .map(|it| it.iter().flat_map(|it| changes(&it.1)));
                return leases.receive(term, LogIndex(previous), entries);
            }
            let last = request.entries.last().and_then(|entry| entry.log_id);
            let skipped = last.map_or(previous, |id| id.index);
            leases.receive(term, LogIndex(skipped), [[]; 0])
        });
        let decoded =
            (previous.saturating_add(1)..=u64::MAX).zip(decoded.flatten().unwrap_or_default());
        let mut kept = self.decoded.lock();
        for (index, entry) in decoded {
            if let Some((content, batch)) = entry.filter(|it| it.0.0.len() <= MAX_DECODED_BYTES) {
                kept.push_back((index, batches.keep(&content, batch)));
            }
        }
        let excess = kept.len().saturating_sub(MAX_DECODED);
        kept.drain(..excess);
        is_marked && request.wants_receipt
    }

    /// Completes a message of this leader's, which is about to leave.
    pub fn announce(&self, request: &mut pb::AppendRequest) {
        let term = request.vote.unwrap_or_default().term;
        let follower = NodeId(request.to.as_ref().map_or(0, |to| to.node_id));
        let last = request.entries.last().and_then(|entry| entry.log_id);
        let last = LogIndex(last.map_or(0, |id| id.index));
        let committed = request.leader_commit.filter(|id| id.term == term);
        let committed = committed.map(|id| LogIndex(id.index));
        let Announcement {
            visible,
            wants_receipt,
        } = self.change(|leases, now| leases.announce(now, (term, follower), last, committed));
        (request.visible, request.wants_receipt) = (visible.0, wants_receipt);
    }

    /// True if a follower may hold a lease from this replica.
    #[must_use]
    pub fn is_held_by(&self, follower: NodeId) -> bool {
        self.state.read().leases.is_held_by(now(), follower)
    }

    /// A follower has marked the entries of a term up to `index`.
    pub fn take_receipt(&self, from: (u64, NodeId), index: LogIndex) {
        self.change(|leases, now| leases.take_receipt(now, from, index));
    }

    pub(super) fn grant(&self, term: u64, holder: HolderId) -> Option<ReadLease> {
        self.change(|leases, now| leases.grant(now, term, holder))
    }

    /// An agent reads nothing any more, and never will.
    pub fn release(&self, agent: AgentId) {
        self.change(|leases, now| leases.release(now, |holder| holder.agent == agent));
    }

    /// The leader of this term knows that nobody reads under a lease of an earlier one.
    pub fn end_earlier_leases(&self, term: u64) {
        self.change(|leases, now| leases.end_earlier_leases(now, term));
    }
}

/// Each entry's batch, if it has one. None if that would take long, or fails: the follower then reads nothing until it has
/// applied them all.
fn decode(entries: &[pb::Entry]) -> Option<Vec<Option<(BatchBytes, Batch)>>> {
    let mut bytes = 0;
    let decoded = entries.iter().map(|entry| {
        let Some(pb::entry::Payload::Batch(content)) = &entry.payload else {
            return Some(None);
        };
        let content = BatchBytes(content.clone());
        let encoded = content.batch().ok()?;
        bytes += encoded.len();
        let batch = (bytes <= LARGE_BYTES).then(|| Batch::decode(encoded).ok())??;
        Some(Some((content, batch)))
    });
    decoded.collect()
}

impl super::Replica {
    /// Marks the keys of a leader's message, before Raft sees it. True if a receipt is due.
    pub fn mark(&self, request: &pb::AppendRequest) -> bool {
        self.read_leases.receive(request, &self.decoded)
    }

    /// Grants or renews a read lease, if this replica surely leads.
    #[must_use]
    pub fn grant_read_lease(&self, holder: HolderId) -> Option<ReadLease> {
        let term = self.term();
        let leads = self.leads() && self.term() == term && self.time.is_synced();
        leads.then(|| self.read_leases.grant(term, holder))?
    }
}
