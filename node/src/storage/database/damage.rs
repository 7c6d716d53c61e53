//! The list of damage that was found and is not repaired yet. Readers add to it, and the repair works it off.
//!
//! Invariant: each record is logged and counted once when it is found, and once when it is repaired.

use std::{
    collections::BTreeMap,
    io,
    path::Path,
    sync::Arc,
    time::{Duration, Instant},
};

use lockstep_model::ShardId;
use parking_lot::Mutex;
use tokio::{sync::watch, time::timeout_at};

use super::{
    corrupt::{CorruptRecord, RecordId},
    engine::EngineError,
    record::Problem,
};
use crate::telemetry::metrics;

/// Most entries and chunks in the list, which is about 2 MiB. More are found again once these are repaired.
const MAX_RECORDS: usize = 4_096;
/// For how long after damage was found its readers wait for the repair: many times what fetching an entry takes, and
/// half of the shortest lease of a message.
const REPAIR_WAIT: Duration = Duration::from_millis(500);

#[derive(Debug)]
struct Found {
    corrupt: CorruptRecord,
    at: Instant,
    /// Every other replica has said that its copy is damaged too.
    is_lost: bool,
}

/// The damage of one storage. Clones share it.
#[derive(Clone, Debug)]
pub(crate) struct Damage {
    path: Arc<Path>,
    found: Arc<Mutex<BTreeMap<RecordId, Found>>>,
    changed: watch::Sender<()>,
}

impl Damage {
    pub(crate) fn new(path: &Path) -> Self {
        Self {
            path: path.into(),
            found: Arc::default(),
            changed: watch::Sender::new(()),
        }
    }

    /// Lists a damaged record, and returns the error for it.
    pub(crate) fn report(&self, record: RecordId, problem: Problem) -> CorruptRecord {
        let corrupt = CorruptRecord {
            record: record.clone(),
            problem,
            path: self.path.to_path_buf(),
        };
        let mut found = self.found.lock();
        let is_one_of_many = matches!(
            record,
            RecordId::LogEntry { .. } | RecordId::SnapshotChunk { .. }
        );
        if found.contains_key(&record) || (is_one_of_many && found.len() >= MAX_RECORDS) {
            return corrupt;
        }
        let listed = Found {
            corrupt: corrupt.clone(),
            at: Instant::now(),
            is_lost: false,
        };
        found.insert(record, listed);
        drop(found);
        tracing::error!(shard = corrupt.shard().map(|shard| shard.0), error = %corrupt, "corrupt record");
        metrics::get().damage.found.inc();
        self.changed.send_replace(());
        corrupt
    }

    /// Lists the table that an error blames, if it blames one.
    pub(crate) fn report_table(&self, error: &EngineError) {
        if let Some(name) = error.damaged_table() {
            self.report(RecordId::Table { name }, Problem::Engine(error.to_string()));
        }
    }

    /// Takes a record off the list: it was replaced, or is no longer needed.
    pub(crate) fn repaired(&self, record: &RecordId) {
        if self.found.lock().remove(record).is_some() {
            tracing::warn!(%record, "damage repaired: check the disk if this happens again");
            metrics::get().damage.repaired.inc();
            self.changed.send_replace(());
        }
    }

    /// Takes a shard off the list, whose records are gone. Its vote is not.
    pub(crate) fn forget(&self, shard: ShardId) {
        let gone = self.all().into_iter().map(|corrupt| corrupt.record);
        gone.filter(|record| record.shard() == Some(shard) && *record != RecordId::Vote { shard })
            .for_each(|record| self.repaired(&record));
    }

    /// Notes whether every other replica's copy is damaged too. True if that is news.
    pub(crate) fn set_lost(&self, record: &RecordId, is_lost: bool) -> bool {
        let mut found = self.found.lock();
        let found = found.get_mut(record);
        found.is_some_and(|found| std::mem::replace(&mut found.is_lost, is_lost) != is_lost)
    }

    pub(crate) fn is_lost(&self, record: &RecordId) -> bool {
        let found = self.found.lock();
        found.get(record).is_some_and(|found| found.is_lost)
    }

    pub(crate) fn contains(&self, record: &RecordId) -> bool {
        self.found.lock().contains_key(record)
    }

    /// True if the content of a shard's snapshot is damaged.
    pub(crate) fn is_in_snapshot(&self, shard: ShardId) -> bool {
        self.found.lock().keys().any(|record| {
            let is_content = matches!(
                record,
                RecordId::SnapshotChunk { .. } | RecordId::Snapshot { .. }
            );
            is_content && record.shard() == Some(shard)
        })
    }

    /// The oldest damage in a shard.
    pub(crate) fn of(&self, shard: ShardId) -> Option<CorruptRecord> {
        let found = self.found.lock();
        let of_shard = found
            .values()
            .filter(|it| it.corrupt.shard() == Some(shard));
        let oldest = of_shard.min_by_key(|found| found.at);
        oldest.map(|found| found.corrupt.clone())
    }

    pub(crate) fn all(&self) -> Vec<CorruptRecord> {
        let found = self.found.lock();
        found.values().map(|found| found.corrupt.clone()).collect()
    }

    /// Tells whenever the list changes.
    pub(crate) fn watch(&self) -> watch::Receiver<()> {
        self.changed.subscribe()
    }

    /// Reads, and once more if that meets damage which is repaired within [`REPAIR_WAIT`].
    pub(crate) async fn retrying<T, F>(&self, read: impl Fn() -> F) -> io::Result<T>
    where
        F: Future<Output = io::Result<T>>,
    {
        let error = match read().await {
            Err(error) => error,
            read @ Ok(_) => return read,
        };
        let Some(record) = CorruptRecord::behind(&error).map(|it| it.record.clone()) else {
            return Err(error);
        };
        let mut changes = self.watch();
        loop {
            let since = self.found.lock().get(&record).map(|found| found.at);
            let Some(since) = since else {
                return read().await;
            };
            let deadline = (since + REPAIR_WAIT).into();
            if timeout_at(deadline, changes.changed()).await.is_err() {
                return Err(error);
            }
        }
    }
}
