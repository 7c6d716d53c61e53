//! This node's clients that wait for a key to get elements, and what their home has yet to hear of them.
//!
//! Invariant: a waiter that was woken either waits again or leaves, and its home is told which.

use std::{
    collections::{BTreeSet, HashMap},
    sync::Arc,
};

use bytes::Bytes;
use lockstep_model::{
    ShardId,
    cache::id::{Kind, NamespaceId},
    codec::encode_versioned,
};
use lockstep_proto::raft::v1 as wire;
use parking_lot::Mutex;
use tokio::{
    sync::{Notify, OwnedSemaphorePermit, Semaphore},
    time::Instant,
};

/// The keys that a node's clients wait for: some hundred thousand. It bounds the homes' tables too.
const MAX_BYTES: usize = 64 << 20;
/// What a key costs beside its name, here and at the home.
const KEY_BYTES: usize = 192;
/// Bytes after which a message takes no more waiters.
const MAX_MESSAGE_BYTES: usize = 1 << 20;

/// All waiters of a node.
pub struct Waiters {
    groups: Mutex<HashMap<(ShardId, NamespaceId), Arc<Group>>>,
    room: Arc<Semaphore>,
}

/// The waiters of one namespace in one shard. They share a stream to the home.
pub struct Group {
    /// Of their keys.
    pub shard: ShardId,
    /// Of their keys.
    pub namespace: NamespaceId,
    state: Mutex<State>,
    changed: Notify,
}

#[derive(Default)]
struct State {
    last_id: u64,
    members: HashMap<u64, Member>,
    /// Those that have begun to wait, or have left, since the last message.
    unreported: BTreeSet<u64>,
}

struct Member {
    keys: Vec<Bytes>,
    kind: Kind,
    since: Instant,
    is_reported: bool,
    is_woken: bool,
    wake: Arc<Notify>,
    room: OwnedSemaphorePermit,
}

/// A client's place in the queues of its keys, until it is dropped.
pub struct Waiter {
    group: Arc<Group>,
    id: u64,
    wake: Arc<Notify>,
}

impl Default for Waiters {
    fn default() -> Self {
        Self {
            groups: Mutex::default(),
            room: Arc::new(Semaphore::new(MAX_BYTES)),
        }
    }
}

impl Waiters {
    /// Adds a waiter; none if too many wait. `connect` gets its group if that is new.
    pub fn add(
        &self,
        (shard, namespace): (ShardId, NamespaceId),
        keys: Vec<Bytes>,
        kind: Kind,
        connect: impl FnOnce(Arc<Group>),
    ) -> Option<Waiter> {
        let bytes: usize = keys.iter().map(|key| key.len() + KEY_BYTES).sum();
        let room = Arc::clone(&self.room).try_acquire_many_owned(bytes.try_into().ok()?);
        let wake = Arc::new(Notify::new());
        let member = Member {
            keys,
            kind,
            since: Instant::now(),
            is_reported: false,
            is_woken: false,
            wake: Arc::clone(&wake),
            room: room.ok()?,
        };
        let mut groups = self.groups.lock();
        let group = groups.entry((shard, namespace)).or_insert_with(|| {
            let group = Arc::new(Group {
                shard,
                namespace,
                state: Mutex::default(),
                changed: Notify::new(),
            });
            connect(Arc::clone(&group));
            group
        });
        let mut state = group.state.lock();
        state.last_id += 1;
        let id = state.last_id;
        state.members.insert(id, member);
        state.unreported.insert(id);
        drop(state);
        group.changed.notify_one();
        let group = Arc::clone(group);
        Some(Waiter { group, id, wake })
    }

    /// Removes a group if it is empty. True if it is gone.
    pub fn retire(&self, group: &Group) -> bool {
        let mut groups = self.groups.lock();
        let is_empty = group.state.lock().members.is_empty();
        is_empty && groups.remove(&(group.shard, group.namespace)).is_some()
    }
}

impl Group {
    /// A new stream begins, whose home knows nobody.
    pub fn restart(&self) {
        let state = &mut *self.state.lock();
        state.unreported.clear();
        for (id, member) in &mut state.members {
            member.is_reported = false;
            if !member.is_woken {
                state.unreported.insert(*id);
            }
        }
    }

    /// The next message for the home, once there is something to say.
    pub async fn next_report(&self) -> wire::AwaitCacheKeysRequest {
        while self.state.lock().unreported.is_empty() {
            self.changed.notified().await;
        }
        let (mut report, mut bytes) = (wire::AwaitCacheKeysRequest::default(), 0);
        let mut state = self.state.lock();
        while bytes < MAX_MESSAGE_BYTES
            && let Some(id) = state.unreported.pop_first()
        {
            let Some(member) = state.members.get_mut(&id) else {
                report.left.push(id);
                continue;
            };
            member.is_reported = true;
            bytes += member.room.num_permits();
            let waited = member.since.elapsed().as_micros();
            report.waiting.push(wire::CacheWaiter {
                id,
                keys: member.keys.clone(),
                kind: encode_versioned(&member.kind).into(),
                waited_us: waited.try_into().unwrap_or(u64::MAX),
            });
        }
        report
    }

    /// The home has elements for these.
    pub fn wake(&self, ids: &[u64]) {
        let mut state = self.state.lock();
        for id in ids {
            if let Some(member) = state.members.get_mut(id) {
                member.is_woken = true;
                member.wake.notify_one();
            }
        }
    }
}

impl Waiter {
    /// Of its keys.
    #[must_use]
    pub fn namespace(&self) -> NamespaceId {
        self.group.namespace
    }

    /// Returns when one of its keys probably has an element for it. Cancel safe.
    pub async fn woken(&self) {
        self.wake.notified().await;
    }

    /// It has found nothing, and keeps its place.
    pub fn wait_again(&self) {
        let mut state = self.group.state.lock();
        if let Some(member) = state.members.get_mut(&self.id) {
            member.is_woken = false;
        }
        state.unreported.insert(self.id);
        self.group.changed.notify_one();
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
