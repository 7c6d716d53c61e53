//! The history of one replica of a stopped node. Whatever is damaged there is read from other stopped nodes.
//!
//! Invariant: another replica's entry or snapshot is used only up to the index to which both are
//! [known to have the same entries](Survey::shared_with).

use std::{io, sync::Arc};

use lockstep_model::{
    Batch, LogIndex, Machine, ShardId,
    live_bodies::{EntryBodies, LiveBodies},
};

use super::{
    Storage,
    bodies::body_store::entry_in,
    database::{corrupt::RecordId, family::Family, record::Problem, records::ReadError},
    log::log_entry,
    machine::empty,
    succession::{Replayed, replay},
    survey::{Survey, SurveyError},
};
use crate::{
    process::blocking::spawn_blocking,
    raft::term_jump,
    raft::types::{Entry, Payload},
    storage::migration::first_entries::{self, Assembly},
};

/// How many bytes of entries are in memory while they are copied.
const PIECE_BYTES: usize = 8 << 20;
/// Why a replica that was [receiving a migrated state](first_entries::is_partial) has no history.
const PARTIAL: &str =
    "the node has only a part of the migrated state; the shard's last leader has all of it";

/// A replica that has a part of the history.
#[derive(Clone, Debug)]
struct Holder {
    storage: Storage,
    survey: Survey,
    /// Up to this index its entries are those of the history.
    shared: u64,
}

/// See the module.
#[derive(Clone, Debug)]
pub struct History {
    shard: ShardId,
    own: Holder,
    others: Vec<Holder>,
}

impl History {
    /// The history of a replica. `others` are further replicas of its shard in the same cluster.
    #[must_use]
    pub fn new(
        shard: ShardId,
        storage: &Storage,
        survey: &Survey,
        others: &[(&Storage, &Survey)],
    ) -> Self {
        let holder = |storage: &Storage, survey: &Survey, shared: u64| Holder {
            storage: storage.clone(),
            survey: survey.clone(),
            shared,
        };
        let others = others.iter().copied().filter_map(|(storage, other)| {
            let shared = survey.shared_with(other)?;
            Some(holder(storage, other, shared))
        });
        Self {
            shard,
            own: holder(storage, survey, survey.last.index),
            others: others.collect(),
        }
    }

    fn holders(&self) -> impl Iterator<Item = &Holder> {
        std::iter::once(&self.own).chain(&self.others)
    }

    /// Applies all entries to the first snapshot from which none is lacking. Blocks.
    ///
    /// # Errors
    /// Why the first snapshot leads nowhere, if none does.
    pub fn replay(&self) -> Result<Replayed, SurveyError> {
        let shard = self.shard;
        let last = self.own.survey.last;
        if first_entries::is_partial(&last) {
            let index = last.index.saturating_add(1);
            let problem = Problem::Content(PARTIAL.to_owned());
            let records = &self.own.storage.shared.records;
            return Err(records
                .corrupt(RecordId::LogEntry { shard, index }, problem)
                .into());
        }
        let mut failure = None;
        for base in self.holders() {
            if base.survey.snapshot.map(|covered| covered.index) > Some(base.shared) {
                continue;
            }
            let start =
                |snapshot: Option<&[u8]>| snapshot.map_or(Ok(empty(shard)), Machine::restore);
            let read = |index: u64| -> Result<Vec<Entry>, ReadError> {
                if index > self.own.shared {
                    return Ok(Vec::new());
                }
                Ok(vec![self.entry(index, is_whole)?])
            };
            let mut assembly = Assembly::default();
            let mut last = base.survey.snapshot;
            let apply = |machine: &mut Machine, entry: &Entry| {
                let before = last.replace(entry.log_id);
                if let Some(seconds) = term_jump::between(before, entry.log_id) {
                    machine.resume_after_rollback(seconds);
                }
                apply(machine, &mut assembly, entry)
            };
            match replay(&base.storage.shared.records, shard, start, apply, read) {
                Ok(replayed) => return Ok(replayed),
                Err(error) => failure = failure.or(Some(error)),
            }
        }
        Err(failure.unwrap_or(SurveyError::Absent(shard)))
    }

    /// Keeps the entries with these bodies in a directory, durably.
    ///
    /// # Errors
    /// If one has no good copy, or the disk fails.
    pub async fn copy_bodies(&self, bodies: &Arc<LiveBodies>, to: &Storage) -> io::Result<()> {
        let mut wanted = bodies.entries().next();
        while let Some(first) = wanted {
            let (history, bodies) = (self.clone(), Arc::clone(bodies));
            let read = spawn_blocking(move || history.piece(&bodies, first));
            let (piece, next) = read.await.map_err(io::Error::other)??;
            to.keep_entries(self.shard, piece).await?;
            wanted = next;
        }
        Ok(())
    }

    /// Entries with bodies from `first` on, and the one after them. Blocks.
    fn piece(
        &self,
        bodies: &LiveBodies,
        first: LogIndex,
    ) -> Result<(Vec<Entry>, Option<LogIndex>), ReadError> {
        let (mut piece, mut bytes, mut next) = (Vec::new(), 0, Some(first));
        while let Some(index) = next.filter(|_| bytes < PIECE_BYTES) {
            let alive = bodies.of(index);
            // A body that every copy lacks has died in a later committed state.
            let entry = self
                .entry(index.0, |entry| has_all(entry, alive))
                .or_else(|_| self.entry(index.0, |_| true))?;
            bytes += log_entry::size_in_memory(&entry);
            piece.push(entry);
            next = bodies.entry_after(index);
        }
        Ok((piece, next))
    }

    /// The first good copy of an entry that fits. Replicas trim purged entries, each by itself.
    fn entry(&self, index: u64, fits: impl Fn(&Entry) -> bool) -> Result<Entry, ReadError> {
        let shard = self.shard;
        let mut failure = None;
        for holder in self.holders().filter(|holder| index <= holder.shared) {
            // Beyond the committed index, what came for a snapshot may differ from the log's entry.
            let families: &[Family] = if Some(index) <= holder.survey.committed {
                &[Family::Body, Family::Log]
            } else {
                &[Family::Log]
            };
            for family in families {
                match entry_in(&holder.storage.shared.records, *family, shard, index) {
                    Ok(Some(entry)) if fits(&entry) => return Ok(entry),
                    Ok(_) => {}
                    Err(error) => failure = failure.or(Some(error)),
                }
            }
        }
        let records = &self.own.storage.shared.records;
        let missing = || records.corrupt(RecordId::LogEntry { shard, index }, Problem::Missing);
        Err(failure.unwrap_or_else(missing))
    }
}

/// False if it was trimmed, and so cannot be applied.
fn is_whole(entry: &Entry) -> bool {
    !matches!(&entry.payload, Payload::Normal(content) if content.batch().is_err())
}

fn has_all(entry: &Entry, alive: Option<EntryBodies<'_>>) -> bool {
    let (Payload::Normal(content), Some(alive)) = (&entry.payload, alive) else {
        return false;
    };
    !alive.ordinals().any(|ordinal| content.has_dropped(ordinal))
}

fn apply(machine: &mut Machine, assembly: &mut Assembly, entry: &Entry) -> Result<(), String> {
    if let Some(migrated) = assembly.add(entry).map_err(|error| error.to_string())? {
        *machine = migrated;
    } else if let Payload::Normal(content) = &entry.payload
        && !first_entries::is_one(&entry.log_id)
    {
        let bytes = content.batch().map_err(|error| error.to_string())?;
        let batch = Batch::decode(bytes).map_err(|error| error.to_string())?;
        // Whoever waits for an effect is gone.
        let _ = machine.apply(LogIndex(entry.log_id.index), batch);
    }
    Ok(())
}
