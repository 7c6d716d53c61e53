//! Wakes the clients of all nodes that wait for this home's keys, longest wait first. These have begun to wait below cluster
//! version 5; later ones are in `blocked`.
//!
//! Invariant: while a key has elements and waiters, one of these is awake. That is checked against the committed state
//! whenever either changes, so no order of messages loses a wake-up. A wake-up only says "try": it hands nothing over.

use std::{
    collections::{BTreeMap, HashMap},
    sync::Arc,
    time::Duration,
};

use lockstep_model::cache::{
    id::{CacheKey, Kind, NamespaceId, Term},
    memory::Memory,
    view::Value,
};
use tokio::{sync::mpsc, time::Instant};

use super::ShardHome;

/// So many waiters are served one after the other, and so strictly in order. More elements wake more at once, or a
/// thousand workers would take a thousand commits.
const SERVED_IN_TURN: usize = 4;
/// How long a woken waiter may hold up those behind it: its node may be frozen.
const MAX_TURN: Duration = Duration::from_secs(1);

/// When a waiter began, its stream, and its id there.
type Place = (Instant, u64, u64);

/// What a client waits for.
pub struct Wait {
    /// One of these is to have elements.
    pub keys: Vec<CacheKey>,
    /// Keys of other kinds do not count.
    pub kind: Kind,
    /// By this node's clock. It decides only the order.
    pub since: Instant,
}

#[derive(Default)]
pub(super) struct WaitTable {
    last_stream: u64,
    streams: HashMap<u64, Stream>,
    queues: HashMap<CacheKey, Queue>,
}

struct Stream {
    namespace: NamespaceId,
    asleep: HashMap<u64, Wait>,
    /// For which key each was woken, and when.
    awake: HashMap<u64, (CacheKey, Instant)>,
    /// A waiter is in it at most once.
    woken: mpsc::UnboundedSender<u64>,
}

#[derive(Default)]
struct Queue {
    asleep: BTreeMap<Place, Kind>,
    awake: usize,
}

impl WaitTable {
    /// Forgets a waiter. If it was awake, returns the key for which it is another's turn.
    fn remove(&mut self, number: u64, id: u64) -> Option<CacheKey> {
        let stream = self.streams.get_mut(&number)?;
        if let Some((key, _)) = stream.awake.remove(&id) {
            self.shrink(&key, |queue| queue.awake -= 1);
            return Some(key);
        }
        let wait = stream.asleep.remove(&id)?;
        for key in &wait.keys {
            self.shrink(key, |queue| {
                queue.asleep.remove(&(wait.since, number, id));
            });
        }
        None
    }

    fn shrink(&mut self, key: &CacheKey, change: impl FnOnce(&mut Queue)) {
        if let Some(queue) = self.queues.get_mut(key) {
            change(queue);
            if queue.asleep.is_empty() && queue.awake == 0 {
                self.queues.remove(key);
            }
        }
    }

    fn insert(&mut self, number: u64, id: u64, wait: Wait) {
        let Some(stream) = self.streams.get_mut(&number) else {
            return;
        };
        for key in &wait.keys {
            let queue = self.queues.entry(key.clone()).or_default();
            queue.asleep.insert((wait.since, number, id), wait.kind);
        }
        stream.asleep.insert(id, wait);
    }

    /// The next waiter that a key has an element for.
    fn next(&self, key: &CacheKey, memory: &Memory) -> Option<Place> {
        let queue = self.queues.get(key)?;
        let Some(Value::Collection(collection)) = memory.found(key).value else {
            return None;
        };
        let (kind, elements) = (collection.kind(), collection.len());
        let servable = elements.min(queue.asleep.len() + queue.awake);
        if queue.awake > servable.saturating_sub(SERVED_IN_TURN) {
            return None;
        }
        let mut asleep = queue.asleep.iter();
        asleep.find_map(|(place, wanted)| (*wanted == kind).then_some(*place))
    }

    fn wake(&mut self, key: &CacheKey, memory: &Memory) {
        while let Some((_, number, id)) = self.next(key, memory) {
            self.remove(number, id);
            let Some(stream) = self.streams.get_mut(&number) else {
                return;
            };
            self.queues.entry(key.clone()).or_default().awake += 1;
            stream.awake.insert(id, (key.clone(), Instant::now()));
            let _ = stream.woken.send(id);
        }
    }
}

/// The waiters that one node has in a namespace, until this is dropped.
pub struct WaitStream {
    home: Arc<ShardHome>,
    term: Term,
    number: u64,
}

impl ShardHome {
    /// Also returns the ids of the waiters that are woken. None if the home is not here.
    #[must_use]
    pub fn open_wait_stream(
        self: &Arc<Self>,
        namespace: NamespaceId,
    ) -> Option<(WaitStream, mpsc::UnboundedReceiver<u64>)> {
        let term = self.term().filter(|term| self.leads(*term))?;
        let (woken, receiver) = mpsc::unbounded_channel();
        let stream = Stream {
            namespace,
            asleep: HashMap::new(),
            awake: HashMap::new(),
            woken,
        };
        let mut table = self.waits.lock();
        table.last_stream += 1;
        let (home, number) = (Arc::clone(self), table.last_stream);
        table.streams.insert(number, stream);
        Some((WaitStream { home, term, number }, receiver))
    }

    /// How many clients of all nodes are asleep in a namespace.
    #[must_use]
    pub fn count_waiters(&self, namespace: NamespaceId) -> usize {
        let table = self.waits.lock();
        let streams = table.streams.values();
        let streams = streams.filter(|stream| stream.namespace == namespace);
        streams.map(|stream| stream.asleep.len()).sum()
    }

    /// These keys, or their waiters, may have changed.
    pub(super) fn wake_waiters(&self, keys: &[CacheKey]) {
        let mut table = self.waits.lock();
        for key in keys {
            if table.queues.contains_key(key) {
                self.memory(|memory| table.wake(key, memory));
            }
        }
    }
}

impl WaitStream {
    /// Some waiters have left, and others wait, perhaps again.
    pub fn update(&self, left: &[u64], waiting: Vec<(u64, Wait)>) {
        let (mut table, mut keys) = (self.home.waits.lock(), Vec::new());
        for id in left {
            keys.extend(table.remove(self.number, *id));
        }
        for (id, wait) in waiting {
            keys.extend(table.remove(self.number, id));
            keys.extend_from_slice(&wait.keys);
            table.insert(self.number, id, wait);
        }
        drop(table);
        self.home.wake_waiters(&keys);
    }

    /// True if the home has moved, or a waiter has let its turn pass. A node that lives then opens another stream.
    #[must_use]
    pub fn is_stale(&self) -> bool {
        let turn = MAX_TURN + self.home.slack();
        let is_late = |it: &Stream| it.awake.values().any(|(_, at)| at.elapsed() > turn);
        let has_moved = !self.home.leads(self.term);
        let table = self.home.waits.lock();
        has_moved || table.streams.get(&self.number).is_none_or(is_late)
    }

    /// Forgets all its waiters, and returns their ids.
    pub fn clear(&self) -> Vec<u64> {
        let (mut table, mut ids) = (self.home.waits.lock(), Vec::<u64>::new());
        if let Some(stream) = table.streams.get(&self.number) {
            ids.extend(stream.asleep.keys().chain(stream.awake.keys()));
        }
        let keys = ids.iter().filter_map(|id| table.remove(self.number, *id));
        let keys: Vec<CacheKey> = keys.collect();
        drop(table);
        self.home.wake_waiters(&keys);
        ids
    }
}

impl Drop for WaitStream {
    fn drop(&mut self) {
        self.clear();
        self.home.waits.lock().streams.remove(&self.number);
    }
}
