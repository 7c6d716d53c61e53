//! This node's clients that wait for a key to get elements, and what their home has yet to hear of them.
//!
//! Invariant: the home runs a waiter's command for it. The waiter gets one outcome, and the home then forgets it. Only the
//! task of a client's connection tells the home that the client is connected, because only that sees the socket.

use std::{
    collections::{BTreeSet, HashMap},
    sync::Arc,
    time::Duration,
};

use bytes::Bytes;
use lockstep_model::{ShardId, cache::id::NamespaceId, meta::NamespaceRecord};
use lockstep_proto::raft::v2 as wire;
use parking_lot::Mutex;
use tokio::{
    sync::Notify,
    time::{Instant, timeout},
};

use crate::{
    error::{fault::Fault, reason::Reason},
    process::memory::{Buffers, Permit, PermitKind},
};

/// What a waiter takes beside its keys and its command, here or at the home.
const WAITER_BYTES: usize = 1 << 10;
/// What a key takes here beside its name: its arguments, and its place among the waiter's keys.
const KEY_BYTES: usize = 128;
/// A waiter with some dozen keys takes no more. Larger ones have a share of their own, and so never use up theirs.
const SMALL_BYTES: usize = 16 << 10;
/// Bytes after which a message takes no more waiters.
const MAX_MESSAGE_BYTES: usize = 1 << 20;

/// A permit for a waiter whose command and cohorts have `bytes`, and whose keys take `key_bytes` each beside their names.
#[must_use]
pub fn permit(buffers: &Buffers, keys: &[Bytes], key_bytes: usize, bytes: usize) -> Option<Permit> {
    let keys: usize = keys.iter().map(|key| key_bytes + key.len()).sum();
    let bytes = WAITER_BYTES + keys + bytes;
    let kind = match bytes <= SMALL_BYTES {
        true => PermitKind::SmallWaiters,
        false => PermitKind::LargeWaiters,
    };
    buffers.permit(kind, bytes).ok()
}

/// What a client is told that gets none.
#[must_use]
pub fn refusal() -> Fault {
    let words = "a node has no memory left for blocked clients: wait for fewer keys at a time, or add memory";
    Fault::new(tonic::Code::ResourceExhausted, Reason::MemoryLow, words)
}

/// All waiters of a node.
#[derive(Default)]
pub struct Waiters {
    groups: Mutex<HashMap<(ShardId, NamespaceId), Arc<Group>>>,
}

/// The waiters of one namespace in one shard. They share a stream to the home.
pub struct Group {
    /// Of their keys.
    pub shard: ShardId,
    /// Of their keys.
    pub record: NamespaceRecord,
    state: Mutex<State>,
    changed: Notify,
}

#[derive(Default)]
struct State {
    last_id: u64,
    members: HashMap<u64, Member>,
    /// Those that have begun to wait, or have left, since the last message.
    unreported: BTreeSet<u64>,
    /// Those that the home has asked about, each with true if its client is connected.
    answers: Vec<(u64, bool)>,
    /// The slots of commands that have their outcome, each with its last sequence number. There are as many as have ever
    /// waited at once. A slot whose command may still run is never used again.
    free_slots: Vec<(u64, u64)>,
}

/// What a client waits for.
pub struct Wanted {
    /// Of one shard.
    pub keys: Vec<Bytes>,
    /// Its command, for the interpreter.
    pub code: Bytes,
    /// What it waits for in each key, for the interpreter too.
    pub cohorts: Bytes,
    /// The longest wait is served first.
    pub since: Instant,
}

/// How the wait of a command has ended.
#[derive(Debug, PartialEq, Eq)]
pub enum Ending {
    /// It has taken nothing.
    Woken,
    /// It has run, with this reply.
    Served(Bytes),
    /// It may have run.
    Unknown,
}

struct Member {
    keys: Vec<Bytes>,
    since: Instant,
    command: wire::CacheWaiterCommand,
    /// To the present stream.
    is_reported: bool,
    /// To any stream.
    was_reported: bool,
    is_leaving: bool,
    /// The home waits to hear whether its client is connected.
    is_asked: bool,
    is_woken: bool,
    /// Set if its command has run.
    served: Option<Ending>,
    wake: Arc<Notify>,
    permit: Permit,
}

/// A client's place in the queues of its keys, until it is dropped.
pub struct Waiter {
    group: Arc<Group>,
    id: u64,
    wake: Arc<Notify>,
    /// See [`Wanted::since`].
    pub since: Instant,
}

impl Waiters {
    /// Adds a waiter; none if the node has no memory for it. `connect` gets its group if that is new.
    pub fn add(
        &self,
        buffers: &Buffers,
        (shard, record): (ShardId, &NamespaceRecord),
        wanted: Wanted,
        connect: impl FnOnce(Arc<Group>),
    ) -> Option<Waiter> {
        let bytes = wanted.code.len() + wanted.cohorts.len();
        let permit = permit(buffers, &wanted.keys, KEY_BYTES, bytes)?;
        let mut groups = self.groups.lock();
        let group = groups.entry((shard, record.namespace)).or_insert_with(|| {
            let group = Arc::new(Group {
                shard,
                record: record.clone(),
                state: Mutex::default(),
                changed: Notify::new(),
            });
            connect(Arc::clone(&group));
            group
        });
        let mut state = group.state.lock();
        let free = state.free_slots.pop();
        let (slot, last) = free.unwrap_or_else(|| (rand::random(), 0));
        let command = wire::CacheWaiterCommand {
            code: wanted.code,
            cohort: wanted.cohorts,
            slot,
            sequence: last + 1,
        };
        state.last_id += 1;
        let waiter = Waiter {
            group: Arc::clone(group),
            id: state.last_id,
            wake: Arc::new(Notify::new()),
            since: wanted.since,
        };
        let member = Member {
            keys: wanted.keys,
            since: wanted.since,
            command,
            is_reported: false,
            was_reported: false,
            is_leaving: false,
            is_asked: false,
            is_woken: false,
            served: None,
            wake: Arc::clone(&waiter.wake),
            permit,
        };
        state.members.insert(waiter.id, member);
        state.unreported.insert(waiter.id);
        drop(state);
        group.changed.notify_one();
        Some(waiter)
    }

    /// Removes a group if it is empty. True if it is gone.
    pub fn retire(&self, group: &Group) -> bool {
        let mut groups = self.groups.lock();
        let is_empty = group.state.lock().members.is_empty();
        is_empty
            && groups
                .remove(&(group.shard, group.record.namespace))
                .is_some()
    }
}

impl State {
    fn has_news(&self) -> bool {
        !self.unreported.is_empty() || !self.answers.is_empty()
    }
}

impl Group {
    /// A new stream begins, whose home knows nobody.
    pub fn restart(&self) {
        let state = &mut *self.state.lock();
        state.unreported.clear();
        state.answers.clear();
        for (id, member) in &mut state.members {
            (member.is_reported, member.is_asked) = (false, false);
            if !member.is_woken {
                state.unreported.insert(*id);
            }
        }
    }

    /// The next message for the home, once there is something to say.
    pub async fn next_report(&self) -> wire::AwaitCacheKeysRequest {
        while !self.state.lock().has_news() {
            self.changed.notified().await;
        }
        let (mut report, mut bytes) = (wire::AwaitCacheKeysRequest::default(), 0);
        let mut state = self.state.lock();
        for (id, is_connected) in std::mem::take(&mut state.answers) {
            match is_connected {
                true => report.connected.push(id),
                false => report.left.push(id),
            }
        }
        while bytes < MAX_MESSAGE_BYTES
            && let Some(id) = state.unreported.pop_first()
        {
            let Some(member) = state.members.get_mut(&id) else {
                report.left.push(id);
                continue;
            };
            (member.is_reported, member.was_reported) = (true, true);
            bytes += member.permit.bytes();
            let waited = member.since.elapsed().as_micros();
            report.waiting.push(wire::CacheWaiter {
                id,
                keys: member.keys.clone(),
                waited_us: waited.try_into().unwrap_or(u64::MAX),
                command: Some(member.command.clone()),
                is_leaving: member.is_leaving,
            });
        }
        report
    }

    /// The home asks about some, and has woken or served others.
    pub fn hear(&self, notice: wire::AwaitCacheKeysResponse) {
        let woken = notice.woken.into_iter().map(|id| (id, None));
        let served = notice.served.into_iter();
        let served = served.map(|it| {
            (
                it.id,
                Some(it.reply.map_or(Ending::Unknown, Ending::Served)),
            )
        });
        let state = &mut *self.state.lock();
        for id in notice.asked {
            if let Some(member) = state.members.get_mut(&id) {
                member.is_asked = true;
                member.wake.notify_one();
            } else {
                state.answers.push((id, false));
                self.changed.notify_one();
            }
        }
        for (id, served) in served.chain(woken) {
            // One that leaves just when it is served is answered twice.
            if let Some(member) = state.members.get_mut(&id).filter(|it| !it.is_woken) {
                (member.is_woken, member.served) = (true, served);
                member.wake.notify_one();
                state.unreported.remove(&id);
            }
        }
    }
}

impl Waiter {
    /// Returns when its command has its outcome. At each poll `may_take` vouches for its client, so look at the socket
    /// first. Cancel safe.
    pub async fn woken(&self, may_take: impl Fn() -> bool) {
        while !self.answer(&may_take) {
            self.wake.notified().await;
        }
    }

    /// Tells the home whether the client may take an element, if that has asked. True if the command has its outcome.
    fn answer(&self, may_take: impl Fn() -> bool) -> bool {
        let state = &mut *self.group.state.lock();
        let Some(member) = state.members.get_mut(&self.id) else {
            return false;
        };
        if std::mem::take(&mut member.is_asked) {
            state.answers.push((self.id, may_take()));
            self.group.changed.notify_one();
        }
        member.is_woken
    }

    /// Ends the wait of a command. Only the home can tell whether that has run, so this waits for it, up to `patience`.
    /// A client that `may_take` an element may still be served meanwhile.
    pub async fn leave(&self, patience: Duration, may_take: impl Fn() -> bool) -> Ending {
        let ended = async {
            loop {
                self.answer(&may_take);
                if let Some(ending) = self.try_leave() {
                    return ending;
                }
                self.wake.notified().await;
            }
        };
        timeout(patience, ended).await.unwrap_or(Ending::Unknown)
    }

    fn try_leave(&self) -> Option<Ending> {
        let state = &mut *self.group.state.lock();
        let member = state.members.get_mut(&self.id)?;
        if member.is_woken || !member.was_reported {
            let member = state.members.remove(&self.id)?;
            state.unreported.remove(&self.id);
            let slot = (member.command.slot, member.command.sequence);
            state.free_slots.push(slot);
            return Some(member.served.unwrap_or(Ending::Woken));
        }
        if !std::mem::replace(&mut member.is_leaving, true) {
            state.unreported.insert(self.id);
            self.group.changed.notify_one();
        }
        None
    }
}

impl Drop for Waiter {
    fn drop(&mut self) {
        let mut state = self.group.state.lock();
        let member = state.members.remove(&self.id);
        if member.is_some_and(|member| member.is_reported) {
            state.unreported.insert(self.id);
            self.group.changed.notify_one();
        } else {
            state.unreported.remove(&self.id);
        }
    }
}
