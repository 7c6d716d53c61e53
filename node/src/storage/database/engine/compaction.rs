//! [Paces](crate::storage::pace) RocksDB's compactions, through a filter that keeps every record and rests now and then.
//!
//! RocksDB's own rate limiter would slow flushes too, and could not yield on a disk that fills.
//!
//! Invariant: compactions run at full speed long before RocksDB would hold up writes for them.

use std::{
    ffi::CStr,
    sync::{
        Arc,
        atomic::{AtomicBool, AtomicU64, Ordering::Relaxed},
    },
};

use rocksdb::{
    DB,
    compaction_filter::{CompactionFilter, Decision},
    compaction_filter_factory::{CompactionFilterContext, CompactionFilterFactory},
};

use super::handle;
use crate::storage::{
    database::family::Family,
    pace::{Lag, Pace, Pacing, SPACE_TIME, Suspension},
};

const NAME: &CStr = c"lockstep.pace";
/// RocksDB compacts a column family when level 0 has so many tables.
const DUE_TABLES: u64 = 4;
/// With so many more, compactions take no rests. RocksDB holds up writes at twice as many more.
const LATE_TABLES: u64 = 8;

/// Gives each compaction its pace. Cheap to clone.
#[derive(Clone)]
pub(super) struct Compactions {
    pacing: Arc<Pacing>,
    waiting: Arc<Waiting>,
}

/// The tables that wait for a compaction. A filter cannot ask the database, so the writer does that for it.
#[derive(Default)]
struct Waiting {
    /// The most that any column family has at level 0.
    tables: AtomicU64,
    /// True if a compaction has read that since it was counted.
    is_read: AtomicBool,
}

impl Waiting {
    fn lag(&self) -> Lag {
        self.is_read.store(true, Relaxed);
        let late = self.tables.load(Relaxed).saturating_sub(DUE_TABLES);
        Lag::of(late.into(), LATE_TABLES.into())
    }
}

impl Compactions {
    pub(super) fn new(pacing: Arc<Pacing>) -> Self {
        let waiting = Arc::default();
        Self { pacing, waiting }
    }

    /// Call this before waiting for a lock that a manual compaction holds: writes queue up behind that wait.
    pub(super) fn hurry(&self) -> Suspension {
        self.pacing.suspend()
    }

    /// Call this before each write. It does nothing unless a compaction runs.
    pub(super) fn count_waiting(&self, db: &DB) {
        if self.waiting.is_read.swap(false, Relaxed) {
            let tables = Family::ALL.into_iter().filter_map(|family| {
                let family = handle(db, family).ok()?;
                let tables = db.property_int_value_cf(family, c"rocksdb.num-files-at-level0");
                tables.ok().flatten()
            });
            let most = tables.max().unwrap_or_default();
            self.waiting.tables.store(most, Relaxed);
        }
    }
}

impl CompactionFilterFactory for Compactions {
    type Filter = Compaction;

    fn create(&mut self, _: CompactionFilterContext) -> Compaction {
        Compaction {
            pace: self.pacing.begin(SPACE_TIME),
            waiting: Arc::clone(&self.waiting),
        }
    }

    fn name(&self) -> &CStr {
        NAME
    }
}

/// One that runs.
pub(super) struct Compaction {
    pace: Pace,
    waiting: Arc<Waiting>,
}

impl CompactionFilter for Compaction {
    fn filter(&mut self, _level: u32, key: &[u8], value: &[u8]) -> Decision {
        let bytes = key.len() + value.len();
        self.pace.worked(bytes, || self.waiting.lag());
        Decision::Keep
    }

    fn name(&self) -> &CStr {
        NAME
    }
}

#[cfg(test)]
mod tests {
    use std::sync::atomic::Ordering::Relaxed;

    use super::{DUE_TABLES, LATE_TABLES};
    use crate::storage::{Storage, database::family::Family, pace::Lag};

    #[tokio::test]
    async fn compactions_are_paced_until_tables_pile_up() {
        let dir = tempfile::tempdir().unwrap();
        let storage = Storage::open(dir.path()).unwrap();
        let engine = &storage.shared.records.engine;
        let waiting = &engine.settings.compactions.waiting;
        let add_table = |records: u32| {
            for key in 0..records {
                let value = Some(vec![7; 40]);
                engine.set(Family::Log, &key.to_be_bytes(), value).unwrap();
            }
            engine.flush().unwrap();
        };
        // More than a slice of work on any machine.
        add_table(50_000);
        add_table(50_000);
        engine.compact().unwrap();
        assert!(waiting.is_read.load(Relaxed), "it never thought of resting");

        engine.pause_compactions(&[Family::Log].into()).unwrap();
        for (tables, lag) in [(DUE_TABLES, Lag::NONE), (LATE_TABLES, Lag::FULL)] {
            (0..tables).for_each(|_| add_table(1));
            storage.put_meta("name", b"value").await.unwrap();
            assert_eq!(waiting.lag(), lag);
        }
    }
}
