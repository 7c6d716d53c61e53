//! Calls that no hit answers, from their admission to their answer.
//!
//! Invariants: the calls of a key are carried out in the order in which they were enqueued; a call whose caller is
//! gone is given up.

use std::{
    collections::HashSet,
    sync::{
        Arc,
        atomic::{AtomicUsize, Ordering},
    },
};

use lockstep_model::{
    ShardId,
    cache::{
        id::{CacheKey, CallId},
        line::{LineEvent, Mesi},
        operation::{Call, CallReply, Operation},
    },
};
use tokio::{sync::oneshot, time::timeout};

use super::{
    Agent, Answer, Asked, CALL_BYTES, CALL_TIMEOUT, CUT_OFF_TIMEOUT, CallError, UnreadValue,
};
use crate::service::cache::coherence::{counts::Counts, lines::Segment, now};

/// Calls of up to so many bytes have a reserve, so that a few large values do not refuse everybody's reads and small writes.
const SMALL_CALL_BYTES: usize = 16 << 10;
/// The reserve is one part in so many of the bytes that may wait.
const RESERVE_PARTS: usize = 8;

/// A call that has its place among those of its key.
pub struct Pending {
    agent: Arc<Agent>,
    id: CallId,
    key: CacheKey,
    shard: ShardId,
    answer: oneshot::Receiver<Answer>,
    /// True if it was answered or given up.
    is_over: bool,
    _bytes: Held,
}

/// Nobody waits for it any more: its client may ask another node.
impl Drop for Pending {
    fn drop(&mut self) {
        if !self.is_over {
            self.agent.give_up(&self.key, self.id);
        }
    }
}

/// Bytes of a call, for as long as its caller waits.
struct Held {
    waiting: Arc<AtomicUsize>,
    bytes: usize,
}

impl Held {
    /// Counts `bytes`, unless more than `most` are waiting.
    fn take(waiting: &Arc<AtomicUsize>, bytes: usize, most: usize) -> Option<Self> {
        let before = waiting.fetch_add(bytes, Ordering::Relaxed);
        let held = Self {
            waiting: Arc::clone(waiting),
            bytes,
        };
        (before <= most).then_some(held)
    }
}

impl Drop for Held {
    fn drop(&mut self) {
        self.waiting.fetch_sub(self.bytes, Ordering::Relaxed);
    }
}

impl Pending {
    /// Waits for the answer.
    ///
    /// # Errors
    /// If there is none in time, or the node has no room for the value that was read.
    pub async fn wait(self) -> Result<CallReply, CallError> {
        self.wait_counted().await.map(|(reply, _)| reply)
    }

    /// As [`Self::wait`], for a caller that keeps a large value for long. The value counts until its guard is dropped.
    ///
    /// # Errors
    /// The same.
    pub async fn wait_counted(
        mut self,
    ) -> Result<(CallReply, Option<Arc<UnreadValue>>), CallError> {
        let mut answer = timeout(CUT_OFF_TIMEOUT, &mut self.answer).await;
        if answer.is_err() && !self.agent.is_cut_off(self.shard, &self.key) {
            let left = CALL_TIMEOUT.saturating_sub(CUT_OFF_TIMEOUT);
            answer = timeout(left, &mut self.answer).await;
        }
        let is_cut_off = answer.is_err() && self.agent.is_cut_off(self.shard, &self.key);
        self.is_over = true;
        match answer {
            Ok(Ok(answer)) => answer.ok_or(CallError::Busy),
            Ok(Err(_)) => Err(CallError::NamespaceGone(self.key.namespace())),
            Err(_) if self.agent.give_up(&self.key, self.id) => Err(match is_cut_off {
                true => CallError::NoRedis,
                false => CallError::NoHome(self.shard),
            }),
            Err(_) => Err(CallError::Unknown(self.shard)),
        }
    }
}

impl Agent {
    /// Counts what a call takes, if there is room for it.
    fn admit(&self, key: &CacheKey, operation: &Operation) -> Result<Held, CallError> {
        let value = match operation {
            Operation::Put { value, .. } => value.as_bytes().len(),
            Operation::Add { .. }
            | Operation::MarkLoading { .. }
            | Operation::Get
            | Operation::Delete { .. }
            | Operation::Touch { .. } => 0,
        };
        let bytes = CALL_BYTES + key.name().len() + value;
        let most = self.max_waiting.load(Ordering::Relaxed);
        let mut held = Held::take(&self.waiting, bytes, most);
        if held.is_none() && bytes <= SMALL_CALL_BYTES {
            held = Held::take(&self.waiting_in_reserve, bytes, most / RESERVE_PARTS);
        }
        held.ok_or(CallError::Busy)
    }

    /// Makes room for another line. Lines that cannot go may take as much again as lines may.
    fn find_room(self: &Arc<Self>) -> Result<(), CallError> {
        self.sweep();
        let max_waiting = self.max_waiting.load(Ordering::Relaxed);
        let most = self.room.capacity().max(max_waiting).saturating_mul(2);
        if self.room.used() > most {
            // Lines may have become idle since the last sweep.
            self.sweep_to(most);
        }
        match self.room.used() > most {
            true => Err(CallError::Busy),
            false => Ok(()),
        }
    }

    /// Enqueues a single call and starts it, before another call can change its line's policy.
    ///
    /// # Errors
    /// If there is no room for it.
    pub fn begin(self: &Arc<Self>, asked: Asked) -> Result<Pending, CallError> {
        self.find_room()?;
        self.begin_without_room(asked)
    }

    /// As [`Self::begin`], for a call that adds nothing to the lines.
    pub(super) fn begin_without_room(self: &Arc<Self>, asked: Asked) -> Result<Pending, CallError> {
        self.enter(asked, |segment, hash, key| self.go_on(segment, hash, key))
    }

    /// Carries enqueued calls out. Those of one key share a commit.
    pub fn start<'a>(self: &Arc<Self>, calls: impl IntoIterator<Item = &'a Pending>) {
        let keys: HashSet<_> = calls.into_iter().map(|call| &call.key).collect();
        for key in keys {
            let hash = self.hash_of(key);
            self.go_on(&mut self.segment(hash).write(), hash, key);
        }
    }

    fn go_on(self: &Arc<Self>, segment: &mut Segment, hash: u64, key: &CacheKey) {
        self.step(segment, hash, key, None, LineEvent::LeaseChanged);
        self.make_room(segment);
    }

    /// Gives a call its place among those of its key. [`Self::start`] has to follow.
    ///
    /// # Errors
    /// If there is no room for it.
    pub fn enqueue(self: &Arc<Self>, asked: Asked) -> Result<Pending, CallError> {
        self.find_room()?;
        self.enter(asked, |segment, hash, key| {
            segment.settle(hash, key, &self.room);
        })
    }

    /// Enqueues a call, and runs `then` under the same lock.
    fn enter(
        self: &Arc<Self>,
        asked: Asked,
        then: impl FnOnce(&mut Segment, u64, &CacheKey),
    ) -> Result<Pending, CallError> {
        let Asked {
            key,
            shard,
            policy,
            limit,
            identity,
            sent,
            operation,
        } = asked;
        let lease = self.leases.get(&shard).ok_or(CallError::NoHome(shard))?;
        let held = self.admit(&key, &operation)?;
        let identity = identity.unwrap_or_else(|| self.next_identity());
        let now = now();
        if !operation.only_reads() {
            Counts::count(&self.counts.writes);
        }
        if !lease.read().link.is_open(now) {
            Counts::count(&self.counts.lease_waits);
        }
        let id = CallId(self.calls.fetch_add(1, Ordering::Relaxed));
        let call = Call {
            id,
            ..identity.call(now.since(sent), operation)
        };
        let (sender, answer) = oneshot::channel();
        let hash = self.hash_of(&key);
        {
            let mut segment = self.segment(hash).write();
            let open = segment.open_or_insert(hash, &key, shard, &self.hasher);
            let open = open.ok_or(CallError::Busy)?;
            open.set_policy(policy);
            // A line that owes its quota something keeps its limit.
            open.limit = limit.or(open.limit);
            open.line.enqueue(now, call);
            let namespace = key.namespace();
            segment.waiting.insert(id, (namespace, sender));
            then(&mut segment, hash, &key);
        }
        if lease.want() {
            self.wanted.notify_waiters();
        }
        Ok(Pending {
            agent: Arc::clone(self),
            id,
            key,
            shard,
            answer,
            is_over: false,
            _bytes: held,
        })
    }

    /// True if a key is not here, and its home cannot ask the Redis behind it.
    fn is_cut_off(&self, shard: ShardId, key: &CacheKey) -> bool {
        let lease = self.leases.get(&shard);
        let is_cut_off = lease.is_some_and(|lease| lease.is_cut_off(key.namespace()));
        is_cut_off && self.inspect(key).0 == Mesi::Invalid
    }

    /// True if a call was not carried out, and will not be.
    fn give_up(&self, key: &CacheKey, id: CallId) -> bool {
        let hash = self.hash_of(key);
        let mut segment = self.segment(hash).write();
        segment.waiting.remove(&id);
        let open = segment.if_open(hash, key);
        let is_undone = open.is_some_and(|open| open.line.give_up(id));
        segment.settle(hash, key, &self.room);
        is_undone
    }
}
