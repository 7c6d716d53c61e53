//! Reads the cache's values from their rows or else from the log, and holds the inline copies to their share of memory.
//!
//! Invariant: a value is asked for by its place in the log, so a write in between changes neither what is returned nor
//! what its row keeps. All of this locks the state machine: the caller must not hold it.

use std::{sync::Arc, time::Duration};

use lockstep_model::{
    Machine,
    body::BodyRef,
    cache::id::{CacheKey, CacheValue},
};

use super::Replica;
use crate::storage::Storage;

/// Steps of eviction each time that memory is measured: a few milliseconds, and more rows than are written meanwhile.
const EVICTION_STEPS: usize = 8;
/// The measuring of memory must go on while a shard applies a huge entry, so it waits no longer for one.
const LOCK_WAIT: Duration = Duration::from_millis(10);

impl Replica {
    /// The bytes of values, in order; none for one that is gone or cannot be read.
    pub async fn cache_values(&self, wanted: &[(CacheKey, BodyRef)]) -> Vec<Option<CacheValue>> {
        let (mut values, mut missing) = (Vec::with_capacity(wanted.len()), Vec::new());
        for (at, (key, body)) in wanted.iter().enumerate() {
            let value = self.inline_value(key, *body);
            if value.is_none() {
                missing.push((*body, at, key));
            }
            values.push(value);
        }
        // In the order of the log, so that each entry is read once.
        missing.sort_unstable();
        let bodies: Vec<BodyRef> = missing.iter().map(|(body, ..)| *body).collect();
        let read = self.bodies.bodies(&bodies).await;
        for ((body, at, key), bytes) in missing.into_iter().zip(read) {
            if let Some((value, bytes)) = values.get_mut(at).zip(bytes) {
                self.keep_inline(key, body, &bytes);
                *value = CacheValue::new(&bytes).ok();
            }
        }
        values
    }

    /// Puts a value that was read from the log into its row, if it is small and the node has room.
    pub fn keep_inline(&self, key: &CacheKey, body: BodyRef, bytes: &[u8]) {
        if self.bodies.admit_inline(body) {
            self.machine.write().keep_inline(key, body, bytes);
        }
    }

    /// A body that this replica has in its key's row. None during a heavy entry: the log has the body too.
    #[must_use]
    pub fn inline_value(&self, key: &CacheKey, body: BodyRef) -> Option<CacheValue> {
        let Machine::Data(shard) = &*self.machine.read_unless_heavy()? else {
            return None;
        };
        let row = shard.cache().row(key.namespace(), key.name());
        row.filter(|row| row.body == Some(body))?.value()
    }

    /// The length of a key's value; 0 for none, and for a collection.
    #[must_use]
    pub fn value_bytes(&self, key: &CacheKey) -> usize {
        let Machine::Data(shard) = &*self.machine.read() else {
            return 0;
        };
        let row = shard.cache().row(key.namespace(), key.name());
        row.and_then(|row| row.body)
            .map_or(0, |body| body.length as usize)
    }

    fn inline_bytes(&self) -> Option<u64> {
        Some(match &*self.machine.try_read_for(LOCK_WAIT)? {
            Machine::Data(shard) => shard.cache().inline_bytes(),
            Machine::Meta(_) => 0,
        })
    }
}

/// Holds inline values to the `room` of all copies, and returns their bytes; none while a shard is busy. They are added only up to
/// half of it, because evicting them walks all rows, and frees pages only towards the end.
#[must_use]
pub fn fit(replicas: &[Arc<Replica>], storage: &Storage, room: u64) -> Option<u64> {
    let inline: Option<u64> = replicas.iter().map(|it| it.inline_bytes()).sum();
    let inline = inline?;
    storage.allow_inline((room / 2).saturating_sub(inline));
    if inline > room {
        evict(replicas);
    }
    Some(inline)
}

fn evict(replicas: &[Arc<Replica>]) {
    let mut steps = 0;
    for replica in replicas {
        while steps < EVICTION_STEPS
            && let Some(mut machine) = replica.machine.try_write_for(LOCK_WAIT)
            && machine.evict_inline()
        {
            steps += 1;
        }
    }
}
