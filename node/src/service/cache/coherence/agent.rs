//! This node's cache controller: it answers from its lines, and asks their homes for what it lacks.
//!
//! Invariants: a value is shown only if its line's lease was open when its reader came, or later; the bytes of lines,
//! and of calls that wait, are bounded.

mod calls;
mod eviction;
mod lending;
mod limits;
mod unread;
mod write_back;

use std::{
    collections::{BTreeMap, BTreeSet},
    hash::{BuildHasher as _, RandomState},
    sync::{
        Arc,
        atomic::{AtomicBool, AtomicU64, AtomicUsize, Ordering},
    },
    time::Duration,
};

use lockstep_model::{
    Millis, NodeId, Serial, ShardId,
    cache::{
        id::{
            AgentId, BootTime, CacheKey, CacheValue, CallId, ClientId, LeaseNumber, NamespaceId,
            Term, Version,
        },
        lease::Timing,
        line::{Access, Line, LineEffect, LineEvent, Mesi, deadline, time_left},
        message::{LineToAgent, LineToHome},
        operation::{Call, Operation},
        quota::Counted,
        view::Entry,
    },
};
use parking_lot::RwLock;
use tokio::sync::Notify;

use self::unread::Unread;
pub use self::{
    calls::Pending,
    unread::{Answer, UnreadValue},
};
use super::{
    children::Children,
    counts::{Counts, Holding},
    lease::Lease,
    lines::{Policy, Room, Segment, Slot},
    now,
};
use crate::service::cache::coherence::message::Letter;

/// Parts of the lines that are locked apart: several for each core of a large machine.
const SEGMENTS: usize = 64;
/// Most bytes of calls that wait for homes: some of the largest values. Less on a small node.
const MAX_WAITING_BYTES: usize = 128 << 20;
/// Bytes that a call takes beside its value, about.
const CALL_BYTES: usize = 256;
/// How long a call may take: an election, and the wait of a new home for agents that are gone.
pub const CALL_TIMEOUT: Duration = Duration::from_millis(PATIENCE.0);
/// How long a call waits for a key that only an absent Redis may know: as long as a short interruption lasts.
const CUT_OFF_TIMEOUT: Duration = Duration::from_secs(2);
/// The same for what a client has sent: from then on nobody waits for it.
pub const PATIENCE: Millis = Millis(10_000);

/// See the module.
pub struct Agent {
    /// Who it is, to homes.
    pub id: AgentId,
    /// Notified when a shard is used for the first time.
    pub wanted: Notify,
    /// Notified when there is something to report to a home.
    pub reports_due: Notify,
    /// Notified when a replica begins to want a read lease.
    pub read_lease_wanted: Notify,
    /// How long leases are.
    pub timing: Timing,
    /// What it did.
    pub counts: Counts,
    /// The near caches that borrow its lines.
    pub children: Children,
    leases: BTreeMap<ShardId, Lease>,
    segments: Box<[RwLock<Segment>]>,
    hasher: RandomState,
    room: Room,
    /// The segment that a sweep looks at next.
    hand: AtomicUsize,
    /// What lines took when the last sweep found none that could go; 0 if it made enough room.
    swept_to: AtomicUsize,
    /// Bytes of calls that wait.
    waiting: Arc<AtomicUsize>,
    /// The most of these.
    max_waiting: AtomicUsize,
    /// Bytes of small calls that wait beyond that bound.
    waiting_in_reserve: Arc<AtomicUsize>,
    unread: Unread,
    /// True once nothing is acknowledged before it is committed.
    is_stopping: AtomicBool,
    calls: AtomicU64,
    /// Stands for clients that do not number what they do.
    client: ClientId,
    serials: AtomicU64,
}

/// By what a client has its operation carried out once.
#[derive(Clone, Copy, Debug)]
pub struct Identity {
    /// The client.
    pub client: ClientId,
    /// Its number of the operation.
    pub serial: Serial,
    /// True if it may have been carried out before.
    pub is_repeat: bool,
    /// How long after it was sent the client gives it up.
    pub patience: Millis,
}

impl Identity {
    /// The call of an operation that was sent so long ago.
    #[must_use]
    pub fn call(self, age: Millis, operation: Operation) -> Call {
        Call {
            id: CallId(0),
            client: self.client,
            serial: self.serial,
            is_repeat: self.is_repeat,
            age,
            patience: self.patience.min(PATIENCE),
            operation,
        }
    }
}

/// What is asked of a key.
#[derive(Clone, Debug)]
pub struct Asked {
    /// The key.
    pub key: CacheKey,
    /// Its shard.
    pub shard: ShardId,
    /// When writes are acknowledged.
    pub policy: Policy,
    /// What the limit of its namespace counts, if there is one.
    pub limit: Option<Counted>,
    /// None: doing it again may have an effect again.
    pub identity: Option<Identity>,
    /// When it was sent, as far as is known.
    pub sent: BootTime,
    /// The operation.
    pub operation: Operation,
}

/// Why a call is not answered.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum CallError {
    /// Nothing was done: too much waits.
    Busy,
    /// Nothing was done: the key's home does not answer.
    NoHome(ShardId),
    /// Nothing was done: the key's home cannot ask the Redis behind it.
    NoRedis,
    /// The key's home does not answer, and what became of the call is unknown.
    Unknown(ShardId),
    /// The namespace was deleted, with all its keys.
    NamespaceGone(NamespaceId),
}

impl Agent {
    /// One without lines. It has leases from the homes of these shards, and its lines take up to `capacity` bytes.
    #[must_use]
    pub fn new(
        node: NodeId,
        shards: impl Iterator<Item = ShardId>,
        timing: Timing,
        capacity: usize,
    ) -> Self {
        Self {
            id: AgentId {
                node,
                incarnation: rand::random(),
            },
            wanted: Notify::new(),
            reports_due: Notify::new(),
            read_lease_wanted: Notify::new(),
            timing,
            counts: Counts::default(),
            children: Children::default(),
            leases: shards.map(|shard| (shard, Lease::new(shard))).collect(),
            segments: (0..SEGMENTS).map(|_| RwLock::default()).collect(),
            hasher: RandomState::new(),
            room: Room::new(capacity),
            hand: AtomicUsize::new(0),
            swept_to: AtomicUsize::new(0),
            waiting: Arc::default(),
            max_waiting: AtomicUsize::new(MAX_WAITING_BYTES),
            waiting_in_reserve: Arc::default(),
            unread: Unread::new(),
            is_stopping: AtomicBool::new(false),
            calls: AtomicU64::new(1),
            client: ClientId(rand::random_range(1..=u64::MAX)),
            serials: AtomicU64::new(1),
        }
    }

    /// An identity for an operation whose client gave it none.
    pub fn next_identity(&self) -> Identity {
        Identity {
            client: self.client,
            serial: Serial(self.serials.fetch_add(1, Ordering::Relaxed)),
            is_repeat: false,
            patience: PATIENCE,
        }
    }

    /// The leases from homes.
    pub fn leases(&self) -> impl Iterator<Item = &Lease> {
        self.leases.values()
    }

    /// The lease from the home of a shard.
    pub fn lease(&self, shard: ShardId) -> Option<&Lease> {
        self.leases.get(&shard)
    }

    fn hash(&self, namespace: NamespaceId, name: &[u8]) -> u64 {
        self.hasher.hash_one((namespace, name))
    }

    fn hash_of(&self, key: &CacheKey) -> u64 {
        self.hash(key.namespace(), key.name())
    }

    fn segment(&self, hash: u64) -> &RwLock<Segment> {
        // The table uses the other bits.
        let place = (hash >> 48) as usize % SEGMENTS;
        #[expect(clippy::indexing_slicing, reason = "there are SEGMENTS of them")]
        &self.segments[place]
    }

    /// What a key holds, if that is known here for sure.
    #[must_use]
    pub fn hit(
        &self,
        namespace: NamespaceId,
        name: &[u8],
    ) -> Option<(Option<CacheValue>, Version)> {
        let entry = self.hit_entry(namespace, name)?;
        Some((entry.value, entry.version))
    }

    /// As [`Self::hit`], with the time that the value has left.
    #[must_use]
    #[inline]
    pub fn hit_entry(&self, namespace: NamespaceId, name: &[u8]) -> Option<Entry> {
        let hash = self.hash(namespace, name);
        let segment = self.segment(hash).read();
        let slot = segment.get(hash, namespace, name)?;
        let lease = self.leases.get(&slot.shard)?.read();
        // Read last: the value was the latest at this moment.
        let now = now();
        let (value, version) = slot.hit(now, &lease.link)?;
        slot.mark();
        let hits = match slot.mesi(now, &lease.link) {
            Mesi::Shared => &segment.hits.shared,
            Mesi::Exclusive | Mesi::Modified | Mesi::Invalid => &segment.hits.exclusive,
        };
        hits.fetch_add(1, Ordering::Relaxed);
        Some(Entry {
            value,
            version,
            ttl: slot.expires().map(|deadline| time_left(deadline, now)),
        })
    }

    /// The value of a line with writes under way, as of the version that the home of a term has applied.
    #[must_use]
    pub fn hit_applied(
        &self,
        key: &CacheKey,
        term: Term,
        applied: Version,
    ) -> Option<Option<CacheValue>> {
        let hash = self.hash_of(key);
        let segment = self.segment(hash).read();
        let open = segment.get(hash, key.namespace(), key.name())?.as_open()?;
        let lease = self.leases.get(&open.shard)?.read();
        let value = open.line.applied_value(now(), &lease.link, applied);
        let value = value.filter(|_| lease.link.term() == term)?;
        segment.hits.exclusive.fetch_add(1, Ordering::Relaxed);
        Some(value.clone())
    }

    /// True if a key's line has calls or writes under way.
    #[must_use]
    pub fn is_busy(&self, key: &CacheKey) -> bool {
        let hash = self.hash_of(key);
        let segment = self.segment(hash).read();
        let slot = segment.get(hash, key.namespace(), key.name());
        slot.and_then(Slot::as_open)
            .is_some_and(|open| open.line.is_busy())
    }

    /// Asks for a line without waiting for it: the request outlives its call.
    pub fn prefetch(self: &Arc<Self>, read: Asked) {
        drop(self.begin(read));
    }

    /// Keeps a lease from a shard's home even without lines, because its renewals bring the news of namespaces.
    pub fn want_lease(&self, shard: ShardId) {
        if self.lease(shard).is_some_and(Lease::want) {
            self.wanted.notify_waiters();
        }
    }

    /// A home says something about a line.
    pub fn receive(self: &Arc<Self>, letter: Letter<LineToAgent>) {
        let hash = self.hash_of(&letter.key);
        let mut segment = self.segment(hash).write();
        let under = Some((letter.shard, letter.term, letter.lease));
        let is_outdated = matches!(
            letter.message,
            LineToAgent::Recall {
                may_read: false,
                ..
            }
        );
        let expires = letter.ttl.and_then(|left| {
            let open = segment.if_open(hash, &letter.key)?;
            Some(deadline(open.sent, left))
        });
        let event = match expires {
            Some(expires) => LineEvent::ReceiveExpiring(letter.message, expires),
            None => LineEvent::Receive(letter.message),
        };
        self.step(&mut segment, hash, &letter.key, under, event);
        if is_outdated {
            self.drop_outdated(&mut segment, hash, &letter.key);
        }
        self.make_room(&mut segment);
        drop(segment);
        self.sweep();
    }

    /// Namespaces of which it may have lines.
    #[must_use]
    pub fn namespaces(&self) -> BTreeSet<NamespaceId> {
        let mut all = BTreeSet::new();
        for segment in &self.segments {
            all.extend(segment.read().namespaces());
        }
        all
    }

    /// A namespace was deleted: nobody is told any more that something was written there. Its lines go with the
    /// next calls of [`Self::fit`].
    pub fn forget(&self, namespace: NamespaceId) {
        for segment in &self.segments {
            let mut segment = segment.write();
            segment.waiting.retain(|_, (of, _)| *of != namespace);
            segment.begin_purge(namespace);
        }
    }

    /// The lease from a shard's home has begun: what waits for it goes on.
    pub fn leased(self: &Arc<Self>, shard: ShardId) {
        for segment in &self.segments {
            let mut segment = segment.write();
            let busy: Vec<_> = segment.busy.iter().cloned().collect();
            for key in busy {
                let hash = self.hash_of(&key);
                if segment
                    .if_open(hash, &key)
                    .is_some_and(|slot| slot.shard == shard)
                {
                    self.step(&mut segment, hash, &key, None, LineEvent::LeaseChanged);
                }
            }
        }
    }

    /// Something happens to a line; if a home says it, then under a lease, or it is ignored.
    fn step(
        self: &Arc<Self>,
        segment: &mut Segment,
        hash: u64,
        key: &CacheKey,
        under: Option<(ShardId, Term, LeaseNumber)>,
        event: LineEvent,
    ) {
        let slot = segment.get(hash, key.namespace(), key.name());
        let shard = slot.map(|it| it.shard).or(under.map(|(shard, ..)| shard));
        let Some(lease) = shard.and_then(|shard| self.leases.get(&shard)) else {
            return;
        };
        let present = lease.read();
        let stands = |(shard, term, number)| {
            (lease.shard, present.link.term(), present.link.lease()) == (shard, term, number)
        };
        if !under.is_none_or(stands) {
            return;
        }
        self.counts.event(&event);
        let slot = segment.open(hash, key);
        // Also for calls that came before the stop, and have waited for their line since.
        let is_stopping = self.is_stopping.load(Ordering::Relaxed);
        let running = slot.as_ref().filter(|_| !is_stopping);
        let policy = running.map_or(Policy::Durable, |slot| slot.policy);
        let was_local = slot.as_ref().is_some_and(|slot| slot.was_local);
        let (mut requests, mut counted) = (lease.next_request(), None);
        let mut access = Access {
            now: now(),
            link: &present.link,
            acknowledge: policy.acknowledge(),
            requests: &mut requests,
            allowance: None,
        };
        let effects = match slot {
            Some(slot) => {
                let effects = self.step_line(lease, slot, &mut access, event);
                if effects.iter().any(awaits_answer) {
                    slot.sent = access.now;
                }
                if let Policy::Local(delay) = policy
                    && slot.line.has_unsent()
                    && !std::mem::replace(&mut slot.is_to_flush, true)
                {
                    self.flush_later(key.clone(), Duration::from_millis(delay.0));
                }
                effects
            }
            None => Line::default().step(&mut access, event),
        };
        segment.settle(hash, key, &self.room);
        for effect in effects {
            match effect {
                LineEffect::Answer(call, reply) => {
                    if let Some((_, answer)) = segment.waiting.remove(&call.id) {
                        let _ = answer.send(self.unread.answer(reply, &mut counted));
                    }
                }
                LineEffect::Lost => Counts::count(&self.counts.lost_writes),
                LineEffect::Send(mut message) => {
                    if was_local {
                        present.pin_ttl(access.now, &mut message);
                    }
                    self.counts.sent(&message);
                    present.send(lease.shard, key, message);
                }
            }
        }
    }

    /// What it has. Modified lines are counted; of many others, the states are estimated from a sample.
    #[must_use]
    pub fn holding(&self) -> Holding {
        let mut holding = self.holding_without_lines();
        let state = |slot: &Slot| {
            let lease = self.leases.get(&slot.shard);
            lease.map_or(Mesi::Invalid, |it| slot.mesi(now(), &it.read().link))
        };
        for segment in &self.segments {
            let segment = segment.read();
            for (slot, count) in segment.sample() {
                holding.add(state(slot), count);
            }
            for key in &segment.busy {
                let slot = segment.get(self.hash_of(key), key.namespace(), key.name());
                if let Some(slot) = slot.filter(|slot| state(slot) == Mesi::Modified) {
                    holding.note_modified(slot.bytes());
                }
            }
        }
        holding
    }

    /// Only the hits and the bytes of [`Self::holding`], which cost nothing.
    #[must_use]
    pub fn holding_without_lines(&self) -> Holding {
        let mut holding = Holding::default();
        for segment in &self.segments {
            let segment = segment.read();
            holding.hits_exclusive += segment.hits.exclusive.load(Ordering::Relaxed);
            holding.hits_shared += segment.hits.shared.load(Ordering::Relaxed);
        }
        holding.bytes = self.room.used() as u64;
        holding
    }

    /// The state of a key's line, and the version that it has.
    #[must_use]
    pub fn inspect(&self, key: &CacheKey) -> (Mesi, Option<Version>) {
        let hash = self.hash_of(key);
        let segment = self.segment(hash).read();
        let slot = segment.get(hash, key.namespace(), key.name());
        let lease = slot.and_then(|slot| self.leases.get(&slot.shard));
        let (Some(slot), Some(lease)) = (slot, lease) else {
            return (Mesi::Invalid, None);
        };
        let lease = lease.read();
        (slot.mesi(now(), &lease.link), slot.version())
    }
}

/// True for a message that the home answers. A line has one of them under way at a time.
const fn awaits_answer(effect: &LineEffect) -> bool {
    matches!(
        effect,
        LineEffect::Send(LineToHome::Ask { .. } | LineToHome::Write { .. })
    )
}

#[cfg(test)]
mod tests;
