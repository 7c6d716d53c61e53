//! The lines of an agent, in segments that are locked apart.
//!
//! Invariants: each line is once in its segment's table, and once in the order in which lines are looked at to
//! make room; a line that is busy or lent stays; and what lines take is counted whenever one changes.
//!
//! Room is made as by a clock: the hand passes lines in the order in which they came, and takes those that nobody has
//! read since it passed last. So a read only sets a mark, and needs no lock for itself.

use std::{
    collections::{HashMap, HashSet, VecDeque},
    sync::atomic::{AtomicBool, AtomicU64, AtomicUsize, Ordering},
};

use hashbrown::HashTable;
use lockstep_model::{
    Millis, ShardId,
    cache::{
        id::{CacheKey, CallId, NamespaceId},
        line::{Acknowledge, Line},
        operation::CallReply,
    },
};
use tokio::sync::oneshot;

/// Bytes that a line takes beside its key and value, about: its state, and its places in the tables.
const LINE_BYTES: usize = 256;
/// Lines that are looked at to make room for one: more than come with it, so that the bound is reached again.
const LOOKS: usize = 32;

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

/// A line, and what the agent knows beside it.
pub struct Slot {
    /// Which key.
    pub key: CacheKey,
    /// The key's shard.
    pub shard: ShardId,
    /// What the model says.
    pub line: Line,
    /// Of its namespace.
    pub policy: Policy,
    /// True while it is to be flushed.
    pub is_to_flush: bool,
    /// True while a timer waits for the end of its loans.
    pub is_to_reclaim: bool,
    /// Read since the hand passed last.
    used: AtomicBool,
    /// What it was counted with.
    bytes: usize,
}

/// Some of the lines.
#[derive(Default)]
pub struct Segment {
    table: HashTable<Box<Slot>>,
    /// In the order in which the hand passes them.
    clock: VecDeque<CacheKey>,
    /// Lines that wait for something.
    pub busy: HashSet<CacheKey>,
    /// Who waits for the answer to a call, and in which namespace.
    pub waiting: HashMap<CallId, (NamespaceId, oneshot::Sender<CallReply>)>,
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
    capacity: usize,
}

impl Room {
    /// Nothing is used.
    #[must_use]
    pub const fn new(capacity: usize) -> Self {
        Self {
            used: AtomicUsize::new(0),
            capacity,
        }
    }

    /// Bytes that lines take.
    pub fn used(&self) -> usize {
        self.used.load(Ordering::Relaxed)
    }

    /// Bytes that they may take.
    pub const fn capacity(&self) -> usize {
        self.capacity
    }

    /// True if some have to go.
    pub fn is_short(&self) -> bool {
        self.used() > self.capacity
    }
}

impl Slot {
    fn is(&self, namespace: NamespaceId, name: &[u8]) -> bool {
        self.key.name() == name && self.key.namespace() == namespace
    }

    /// It was read.
    pub fn mark(&self) {
        // Written only where that changes something: readers on other cores keep their copy.
        if !self.used.load(Ordering::Relaxed) {
            self.used.store(true, Ordering::Relaxed);
        }
    }

    /// Counts what it takes now.
    pub fn count(&mut self, room: &Room) {
        let bytes = LINE_BYTES + self.key.name().len() + self.line.bytes();
        // Wraps where it takes less than before, and so adds up.
        let more = bytes.wrapping_sub(self.bytes);
        room.used.fetch_add(more, Ordering::Relaxed);
        self.bytes = bytes;
    }
}

impl Segment {
    /// The line of a key.
    pub fn get(&self, hash: u64, namespace: NamespaceId, name: &[u8]) -> Option<&Slot> {
        let slot = self.table.find(hash, |slot| slot.is(namespace, name));
        slot.map(|slot| &**slot)
    }

    /// The same, to change it.
    pub fn get_mut(&mut self, hash: u64, key: &CacheKey) -> Option<&mut Slot> {
        let slot = self.table.find_mut(hash, |slot| slot.key == *key);
        slot.map(|slot| &mut **slot)
    }

    /// A line for a key that has none.
    pub fn insert(
        &mut self,
        hash: u64,
        key: &CacheKey,
        shard: ShardId,
        room: &Room,
        hasher: impl Fn(&CacheKey) -> u64,
    ) {
        let mut slot = Slot {
            key: key.clone(),
            shard,
            line: Line::default(),
            policy: Policy::default(),
            is_to_flush: false,
            is_to_reclaim: false,
            used: AtomicBool::new(true),
            bytes: 0,
        };
        slot.count(room);
        self.clock.push_back(key.clone());
        self.table
            .insert_unique(hash, Box::new(slot), |slot| hasher(&slot.key));
    }

    /// Lines that may go, if there is not enough room: taken out of the table, to be told so. And those that
    /// are next, once near caches have returned their copies.
    pub fn make_room(
        &mut self,
        room: &Room,
        hasher: impl Fn(&CacheKey) -> u64,
    ) -> (Vec<Box<Slot>>, Vec<CacheKey>) {
        let (mut gone, mut lent) = (Vec::new(), Vec::new());
        for _ in 0..LOOKS.min(self.clock.len()) {
            if !room.is_short() {
                break;
            }
            let Some(key) = self.clock.pop_front() else {
                break;
            };
            let found = self.table.find_entry(hasher(&key), |slot| slot.key == key);
            let Ok(found) = found else { continue };
            let slot = found.get();
            if slot.line.is_busy()
                || slot.line.wants_back()
                || slot.used.swap(false, Ordering::Relaxed)
            {
                self.clock.push_back(key);
                continue;
            }
            if slot.line.is_lent() {
                lent.push(key);
                continue;
            }
            let (slot, _) = found.remove();
            room.used.fetch_sub(slot.bytes, Ordering::Relaxed);
            gone.push(slot);
        }
        for key in lent.iter().rev() {
            self.clock.push_front(key.clone());
        }
        (gone, lent)
    }

    /// All lines.
    pub fn slots(&self) -> impl Iterator<Item = &Slot> {
        self.table.iter().map(|slot| &**slot)
    }
}
