//! The lines of an agent, in segments that are locked apart.
//!
//! Invariants: a segment's index names each of its slots once; a line that is busy or lent stays; and what lines take
//! is counted whenever one changes.
//!
//! Room is made as by a clock: the hand goes round the slots, and takes those that nobody has read since it passed
//! last. So a read only sets a mark, and needs no lock for itself.

mod purge;
mod slot;
mod slots;

use std::{
    collections::{BTreeSet, HashMap, HashSet},
    hash::{BuildHasher as _, RandomState},
    sync::atomic::{AtomicU64, AtomicUsize, Ordering},
};

use hashbrown::HashTable;
use lockstep_model::{
    Millis, ShardId,
    cache::{
        id::{CacheKey, CallId, NamespaceId},
        line::Acknowledge,
    },
};
use tokio::sync::oneshot;

pub use self::slot::{OpenLine, Slot};
use self::{purge::Purge, slots::Slots};
use super::agent::Answer;

/// Lines that are looked at to make room for one: more than come with it, so that the bound is reached again.
const LOOKS: usize = 32;
/// Lines of a segment that a scrape looks at: all segments together take a millisecond or two, and err by less than 1 %.
const SAMPLE: usize = 256;

/// When the writes of a namespace are acknowledged.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum Policy {
    /// When they are committed.
    #[default]
    Durable,
    /// At once; they are committed within this time.
    Local(Millis),
}

impl Policy {
    /// As lines are told it.
    #[must_use]
    pub const fn acknowledge(self) -> Acknowledge {
        match self {
            Self::Durable => Acknowledge::Durable,
            Self::Local(_) => Acknowledge::Local,
        }
    }
}

/// Some of the lines.
#[derive(Default)]
pub struct Segment {
    slots: Slots,
    /// Positions in `slots`, by the hash of the key.
    index: HashTable<u32>,
    /// The position that the clock looks at next.
    hand: usize,
    /// Namespaces that may have lines here, except those that are being purged.
    namespaces: BTreeSet<NamespaceId>,
    purge: Purge,
    /// Lines that wait for something.
    pub busy: HashSet<CacheKey>,
    /// Who waits for the answer to a call, and in which namespace.
    pub waiting: HashMap<CallId, (NamespaceId, oneshot::Sender<Answer>)>,
    /// What was found here.
    pub hits: Hits,
}

/// Reads that needed nobody else.
#[derive(Default)]
pub struct Hits {
    /// Of lines that others may have too.
    pub shared: AtomicU64,
    /// Of lines that nobody else has.
    pub exclusive: AtomicU64,
}

/// What all lines take together, and may take.
pub struct Room {
    used: AtomicUsize,
    capacity: AtomicUsize,
    /// The capacity while the node has memory to spare.
    configured: usize,
}

impl Room {
    /// Nothing is used.
    #[must_use]
    pub const fn new(capacity: usize) -> Self {
        Self {
            used: AtomicUsize::new(0),
            capacity: AtomicUsize::new(capacity),
            configured: capacity,
        }
    }

    /// Bytes that lines take.
    pub fn used(&self) -> usize {
        self.used.load(Ordering::Relaxed)
    }

    /// Bytes that they may take.
    pub fn capacity(&self) -> usize {
        self.capacity.load(Ordering::Relaxed)
    }

    /// They may take so many bytes from now on, or as many as are configured.
    pub fn resize(&self, capacity: usize) {
        self.capacity
            .store(capacity.min(self.configured), Ordering::Relaxed);
    }

    /// True if some have to go.
    pub fn is_short(&self) -> bool {
        self.used() > self.capacity()
    }
}

impl Segment {
    fn position(&self, hash: u64, key: (NamespaceId, &[u8])) -> Option<usize> {
        let is_it = |at: &u32| self.slots.get(*at as usize).map(Slot::key) == Some(key);
        self.index.find(hash, is_it).map(|at| *at as usize)
    }

    /// The slot of a key.
    pub fn get(&self, hash: u64, namespace: NamespaceId, name: &[u8]) -> Option<&Slot> {
        self.slots.get(self.position(hash, (namespace, name))?)
    }

    fn slot_mut(&mut self, hash: u64, key: &CacheKey) -> Option<&mut Slot> {
        let at = self.position(hash, (key.namespace(), key.name()))?;
        self.slots.get_mut(at)
    }

    /// The line of a key, if it is open.
    pub fn if_open(&mut self, hash: u64, key: &CacheKey) -> Option<&mut OpenLine> {
        self.slot_mut(hash, key)?.as_open_mut()
    }

    /// The line of a key, unpacked if need be. [`Self::settle`] has to follow.
    pub fn open(&mut self, hash: u64, key: &CacheKey) -> Option<&mut OpenLine> {
        self.slot_mut(hash, key)?.open()
    }

    /// A line has changed: notes whether it is busy, packs it if it can, and counts it.
    pub fn settle(&mut self, hash: u64, key: &CacheKey, room: &Room) {
        let Some(slot) = self.slot_mut(hash, key) else {
            return;
        };
        slot.settle(room);
        if slot.as_open().is_some_and(|open| open.line.is_busy()) {
            self.busy.insert(key.clone());
        } else {
            self.busy.remove(key);
        }
    }

    /// As [`Self::open`], for a call: makes the line if there is none, and marks it. None if the index is full.
    pub fn open_or_insert(
        &mut self,
        hash: u64,
        key: &CacheKey,
        shard: ShardId,
        hasher: &RandomState,
    ) -> Option<&mut OpenLine> {
        let len = self.slots.len();
        let found = self.position(hash, (key.namespace(), key.name()));
        if found.is_none() {
            let at = u32::try_from(len).ok()?;
            self.slots.push(Slot::new(key.clone(), shard));
            self.namespaces.insert(key.namespace());
            self.index
                .insert_unique(hash, at, rehash(&self.slots, hasher));
        }
        let slot = self.slots.get_mut(found.unwrap_or(len))?;
        slot.mark();
        slot.open()
    }

    /// Takes a slot out. The last one moves into its place.
    fn remove(&mut self, at: usize, hasher: &RandomState) -> Option<Slot> {
        let hash = hasher.hash_one(self.slots.get(at)?.key());
        let entry = self.index.find_entry(hash, |it| *it as usize == at);
        let (freed, _) = entry.ok()?.remove();
        let slot = self.slots.swap_remove(at)?;
        let last = self.slots.len();
        let moved = self.slots.get(at).map(|moved| hasher.hash_one(moved.key()));
        if let Some(entry) =
            moved.and_then(|hash| self.index.find_mut(hash, |it| *it as usize == last))
        {
            *entry = freed;
        }
        // A few large values may replace many small ones.
        if last < self.index.capacity() / 4 {
            self.index.shrink_to_fit(rehash(&self.slots, hasher));
        }
        Some(slot)
    }

    /// Lines that may go, if there is not enough room: taken out of the segment, to be told so. And those that
    /// are next, once near caches have returned their copies.
    pub fn make_room(&mut self, room: &Room, hasher: &RandomState) -> (Vec<Slot>, Vec<CacheKey>) {
        let (mut gone, mut lent, mut first_lent) = (Vec::new(), Vec::new(), None);
        for _ in 0..LOOKS.min(self.slots.len()) {
            let at = if self.hand < self.slots.len() {
                self.hand
            } else {
                0
            };
            let Some(slot) = self.slots.get(at).filter(|_| room.is_short()) else {
                break;
            };
            self.hand = at + 1;
            let open = slot.as_open();
            if open.is_some_and(|open| open.line.is_busy() || open.line.wants_back())
                || slot.take_mark()
            {
                continue;
            }
            if let Some(open) = open.filter(|open| open.line.is_lent()) {
                lent.push(open.key.clone());
                first_lent.get_or_insert(at);
            } else if let Some(slot) = self.remove(at, hasher) {
                room.used.fetch_sub(slot.bytes(), Ordering::Relaxed);
                gone.push(slot);
            }
        }
        self.hand = first_lent.unwrap_or(self.hand);
        (gone, lent)
    }

    /// Drops a line that is idle, and that no home counts on.
    pub fn discard(&mut self, hash: u64, key: &CacheKey, room: &Room, hasher: &RandomState) {
        let at = self.position(hash, (key.namespace(), key.name()));
        if let Some(slot) = at.and_then(|at| self.remove(at, hasher)) {
            room.used.fetch_sub(slot.bytes(), Ordering::Relaxed);
        }
    }

    /// How many lines it has.
    pub fn count(&self) -> usize {
        self.slots.len()
    }

    /// At most [`SAMPLE`] lines, evenly spaced, each with the number of lines that it stands for.
    pub fn sample(&self) -> impl Iterator<Item = (&Slot, usize)> {
        let count = self.slots.len();
        let step = count.div_ceil(SAMPLE).max(1);
        let places = (0..count).step_by(step);
        places.filter_map(move |at| Some((self.slots.get(at)?, step.min(count - at))))
    }
}

/// The hash of the key at a position.
fn rehash(slots: &Slots, hasher: &RandomState) -> impl Fn(&u32) -> u64 {
    |at| {
        slots
            .get(*at as usize)
            .map_or(0, |slot| hasher.hash_one(slot.key()))
    }
}
