//! Reads keys and values for a batch, and records what each run has read without a reservation.
//!
//! Invariant: the pending writes are locked before the state machine, so no write is missed on its way into that.

use std::sync::{
    Arc,
    atomic::{AtomicBool, Ordering::Relaxed},
};

use lockstep_model::{
    body::BodyRef,
    cache::{
        CacheStore,
        content::Answers,
        id::{CacheKey, CacheValue, NamespaceId, Version},
        operation::Call,
        view::{Found, Keyspace},
    },
};
use parking_lot::Mutex;

use super::pending::Pending;
use crate::{
    process::{long_lock::LongMutex, memory::BufferCharge},
    service::cache::coherence::home::ShardHome,
};

/// Most bytes of values that are read from the log for one program.
pub(super) const MAX_READ_BYTES: usize = 32 << 20;
/// So many of a batch are not charged, so a node can be drained while its pool is full.
const UNCHARGED_BYTES: usize = 128 << 10;
/// Keys that are looked up at a time: the shard applies nothing meanwhile.
const LOOKUPS_AT_ONCE: usize = 2_048;

pub(super) struct Source {
    pub(super) home: Arc<ShardHome>,
    pub(super) namespace: NamespaceId,
    pub(super) one_shard: bool,
    pub(super) pending: Arc<LongMutex<Pending>>,
    /// True once the batch has seen a write that is not committed.
    pub(super) is_speculative: AtomicBool,
    pub(super) run: Mutex<RunReads>,
    /// The bytes of values that the batch has read from the log, and their charge.
    pub(super) loaded: Mutex<(usize, BufferCharge)>,
}

/// What one run of a program has read.
#[derive(Default)]
pub(super) struct RunReads {
    /// True if its thread may wait for the disk.
    pub(super) may_block: bool,
    /// Of the values that it has asked the log for.
    pub(super) bytes: usize,
    /// The versions of the keys that were not reserved.
    pub(super) unreserved: Vec<(CacheKey, Version)>,
    /// True if it has listed keys, and was shown none.
    pub(super) lacks_listing: bool,
    /// True if the node's buffers had no room for a value.
    pub(super) lacks_room: bool,
}

impl Source {
    /// Charges values that are about to be read, and the copy that reading makes. False if they must not be.
    pub(super) fn admit(&self, bytes: usize) -> bool {
        let (loaded, charge) = &mut *self.loaded.lock();
        let total = *loaded + bytes;
        let has_room = total <= UNCHARGED_BYTES || charge.grow_now(total + bytes).is_ok();
        if has_room {
            *loaded = total;
        }
        has_room
    }

    /// The view has ended, and the values with it.
    pub(super) fn release(&self) {
        self.loaded.lock().1.set(0);
    }

    pub(super) fn find_all(&self, keys: &[CacheKey]) -> Vec<(CacheKey, Found)> {
        let mut all = Vec::with_capacity(keys.len());
        for keys in keys.chunks(LOOKUPS_AT_ONCE) {
            let pending = self.pending.lock();
            self.home.store(|store| {
                for (key, mut found) in keys.iter().zip(store.found_all(keys)) {
                    if let Some(newer) = pending.find(key, &found) {
                        found = newer.clone();
                        self.is_speculative.store(true, Relaxed);
                    }
                    all.push((key.clone(), found));
                }
            });
        }
        all
    }
}

/// A source as its view uses it.
pub(super) struct SharedSource(pub(super) Arc<Source>);

impl Keyspace for SharedSource {
    fn find(&self, key: &CacheKey) -> Found {
        let found = self.0.find_all(std::slice::from_ref(key)).pop();
        let found = found.map(|(_, found)| found).unwrap_or_default();
        self.0
            .run
            .lock()
            .unreserved
            .push((key.clone(), found.version));
        found
    }

    fn list(
        &self,
        prefix: &[u8],
        after: Option<&CacheKey>,
        limit: usize,
    ) -> Vec<(CacheKey, Found)> {
        let source = &self.0;
        // A transaction expects nothing of keys that were only listed, so it could not tell if such writes were lost.
        let has_writes = source.pending.lock().has_writes();
        let mut run = source.run.lock();
        if has_writes || !source.one_shard || !run.may_block {
            run.lacks_listing = true;
            return Vec::new();
        }
        let page = source.home.store(|store| {
            let keys = store.list(source.namespace, prefix, after);
            keys.take(limit).collect()
        });
        page.unwrap_or_default()
    }

    fn load(&self, body: BodyRef) -> Option<CacheValue> {
        let mut run = self.0.run.lock();
        if !run.may_block {
            return None;
        }
        run.bytes += body.length as usize;
        if run.bytes > MAX_READ_BYTES {
            return None;
        }
        run.lacks_room = run.lacks_room || !self.0.admit(body.length as usize);
        (!run.lacks_room).then(|| self.0.home.value_blocking(body))?
    }

    fn forgotten_deletion(&self) -> Version {
        let (home, namespace) = (&self.0.home, self.0.namespace);
        let version = home.store(|store| store.forgotten_deletion(namespace));
        version.unwrap_or_default()
    }

    fn answers(&self, key: &CacheKey, call: &Call) -> Option<Answers> {
        let pending = self.0.pending.lock();
        let (version, mut answers) = self.0.home.store(|store| store.answers(key))?;
        for later in pending.answers(key, version) {
            if later.find(call.client, call.serial).is_some() {
                return None;
            }
            answers.merge(later);
        }
        Some(answers)
    }

    fn floor(&self) -> Version {
        self.0.home.store(CacheStore::floor).unwrap_or_default()
    }

    fn is_complete(&self) -> bool {
        self.0.one_shard
    }
}
