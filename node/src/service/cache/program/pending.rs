//! What a runner knows beyond the replicated state: the writes under way, and the values of counters.
//!
//! Invariant: a write leaves only once it is applied, or is not to be relied on.

use std::collections::{HashMap, hash_map::Entry};

use lockstep_model::cache::{
    Memory,
    id::{CacheKey, CacheValue, Version},
    view::{Found, Value},
};
use tokio::sync::Semaphore;

/// The longest value that is taken for a counter: a 64-bit integer.
const MAX_DIGITS: usize = 20;
/// What a counter costs beside its name.
const COUNTER_BYTES: usize = 160;
/// Bytes of counters that all runners of a node keep. An idle runner ends, and frees its share.
static COUNTER_ROOM: Semaphore = Semaphore::const_new(32 << 20);

#[derive(Default)]
pub(super) struct Pending {
    writes: HashMap<CacheKey, Found>,
    /// Reading a counter back from the log would cost several times as much as its increment.
    counters: HashMap<CacheKey, (Version, CacheValue)>,
    counter_bytes: usize,
}

impl Pending {
    pub(super) fn has_writes(&self) -> bool {
        !self.writes.is_empty()
    }

    /// What a key will hold, and true if that is not committed yet.
    pub(super) fn find(&self, memory: &Memory, key: &CacheKey) -> (Found, bool) {
        if let Some(found) = self.writes.get(key) {
            return (found.clone(), true);
        }
        let mut found = memory.found(key);
        if matches!(found.value, Some(Value::Stored(..)))
            && let Some((version, value)) = self.counters.get(key)
            && *version == found.version
        {
            found.value = Some(Value::Loaded(value.clone()));
        }
        (found, false)
    }

    /// These writes are proposed. Returns what [`Self::remove`] takes.
    pub(super) fn add(&mut self, written: Vec<(CacheKey, Found)>) -> Vec<(CacheKey, Version)> {
        let versions = written.iter().map(|(key, it)| (key.clone(), it.version));
        let versions = versions.collect();
        self.writes.extend(written);
        versions
    }

    pub(super) fn remove(&mut self, written: Vec<(CacheKey, Version)>) {
        for (key, version) in written {
            if let Entry::Occupied(write) = self.writes.entry(key)
                && write.get().version == version
                && let (key, found) = write.remove_entry()
                && let Some(Value::Loaded(value)) = found.value
                && is_counter(value.as_bytes())
            {
                self.keep_counter(key, version, value);
            }
        }
    }

    fn keep_counter(&mut self, key: CacheKey, version: Version, value: CacheValue) {
        let bytes = key.name().len() + COUNTER_BYTES;
        if self.counters.insert(key, (version, value)).is_some() {
            return;
        }
        match COUNTER_ROOM.try_acquire_many(u32::try_from(bytes).unwrap_or(u32::MAX)) {
            Ok(room) => {
                room.forget();
                self.counter_bytes += bytes;
            }
            // Those in use come back with their next write.
            Err(_) => self.clear_counters(),
        }
    }

    fn clear_counters(&mut self) {
        self.counters = HashMap::new();
        COUNTER_ROOM.add_permits(std::mem::take(&mut self.counter_bytes));
    }
}

impl Drop for Pending {
    fn drop(&mut self) {
        self.clear_counters();
    }
}

fn is_counter(value: &[u8]) -> bool {
    value.len() <= MAX_DIGITS && value.iter().all(|it| it.is_ascii_digit() || *it == b'-')
}
