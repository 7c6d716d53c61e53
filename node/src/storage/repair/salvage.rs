//! Copies the records of a key range that has a damaged table in it.
//!
//! An iterator cannot pass a damaged block, which hides all keys between its first and its last, also those in other
//! tables. In such a *gap* the records that are needed are read by their keys instead. That finds the copies that a
//! repair has written since, because RocksDB looks at newer data first.
//!
//! Invariant: the copy fails unless it has every log entry that a replica needs. It may lack chunks of a snapshot, but
//! only of an open replica, which builds a new one from memory.

use std::ops::Range;

use lockstep_model::ShardId;

use super::LocalReplicas;
use crate::storage::{
    BodyStore, Shared,
    database::{
        corrupt::RecordId,
        engine::{EngineError, PutRaw, Table},
        family::Family,
        records::{ReadError, shard_range},
    },
    log::{log_entry, place_record},
    snapshots::{
        snapshot_record::{Generation, chunk_key, head_key},
        snapshot_store::current_head,
    },
};

/// The keys that a damaged block hides.
type Gap<'k> = Range<&'k [u8]>;

/// One range, and who knows what is needed of it.
pub(super) struct Salvage<'a> {
    pub(super) shared: &'a Shared,
    pub(super) replicas: &'a LocalReplicas,
    pub(super) table: &'a Table,
}

impl Salvage<'_> {
    /// Puts the records in the order of their keys. Entries that are needed and hidden go to the list of damage. Blocks.
    pub(super) fn copy(&self, put: PutRaw<'_>) -> Result<(), ReadError> {
        let Table {
            family, from, to, ..
        } = self.table;
        let engine = &self.shared.records.engine;
        if let Some(mirrored) = engine.mirrored(*family) {
            let mut within = mirrored.iter().filter(|(key, _)| from <= key && key < to);
            return Ok(within.try_for_each(|(key, value)| put(key, value))?);
        }
        let mut next = from.clone();
        if *family == Family::Place {
            // The log has the same records.
            return Ok(
                self.copy_readable(Family::Log, &mut next, &mut |key, value| {
                    match place_record::find(key, value) {
                        Ok(Some(_)) => put(key, value),
                        Ok(None) | Err(_) => Ok(()),
                    }
                })?,
            );
        }
        loop {
            match self.copy_readable(*family, &mut next, put) {
                Ok(()) => return Ok(()),
                // A vote in a gap could not be told from one that was never cast.
                Err(error)
                    if !error.is_corruption() || matches!(family, Family::Vote | Family::Meta) =>
                {
                    return Err(error.into());
                }
                Err(_) => {}
            }
            let end = self.end_of_gap(&next)?;
            self.fill(&(next.as_slice()..end.as_slice()), put)?;
            if end >= *to {
                return Ok(());
            }
            next = end;
        }
    }

    /// Copies from the key `next` on, and leaves there the first key that may not have been copied.
    fn copy_readable(
        &self,
        family: Family,
        next: &mut Vec<u8>,
        put: PutRaw<'_>,
    ) -> Result<(), EngineError> {
        let db = self.shared.records.engine.read()?;
        let mut records = db.iterate(family, next.clone(), self.table.to.clone())?;
        records.seek_to_first();
        while let Some((key, value)) = records.item() {
            put(key, value)?;
            next.clear();
            next.extend_from_slice(key);
            next.push(0);
            records.next();
        }
        Ok(records.status()?)
    }

    /// A key after `begin` from which an iterator can go on, or the end of the range. It bisects the keys' first 16 bytes.
    fn end_of_gap(&self, begin: &[u8]) -> Result<Vec<u8>, EngineError> {
        let Table { family, to, .. } = self.table;
        let db = self.shared.records.engine.read()?;
        let mut prefix = [0; 16];
        prefix
            .iter_mut()
            .zip(begin)
            .for_each(|(to, from)| *to = *from);
        let (mut hidden, mut readable) = (u128::from_be_bytes(prefix), u128::MAX);
        while readable - hidden > 1 {
            let middle = hidden.midpoint(readable);
            let key = middle.to_be_bytes().to_vec();
            let is_readable = key >= *to || {
                let mut records = db.iterate(*family, key, to.clone())?;
                records.seek_to_first();
                records.status().is_ok()
            };
            if is_readable {
                readable = middle;
            } else {
                hidden = middle;
            }
        }
        Ok(match readable {
            u128::MAX => to.clone(),
            key => key.to_be_bytes().to_vec().min(to.clone()),
        })
    }

    fn fill(&self, gap: &Gap<'_>, put: PutRaw<'_>) -> Result<(), ReadError> {
        let is_in_gap = |shard: &ShardId| {
            let (from, to) = shard_range(*shard);
            from.as_slice() < gap.end && gap.start < to.as_slice()
        };
        let emptied = self.shared.shards.emptied.lock().clone();
        let mut closed = self.replicas.closed.iter();
        if let Some(shard) = closed.find(|shard| is_in_gap(shard) && !emptied.contains(shard)) {
            let what = format!("it may have records of shard {shard}, whose replica is closed");
            return Err(EngineError::Rewrite(what).into());
        }
        let mut outcome = Ok(());
        for (shard, open) in self
            .replicas
            .open
            .iter()
            .filter(|(shard, _)| is_in_gap(shard))
        {
            // After a failure the other shards' entries are still listed, so that all are fetched at once. Nothing more
            // is put: a later key would say that there is none before it.
            let mut discard = |_: &[u8], _: &[u8]| Ok(());
            let put: PutRaw<'_> = if outcome.is_ok() {
                &mut *put
            } else {
                &mut discard
            };
            let filled = if self.table.family == Family::Snapshot {
                self.fill_snapshot(*shard, gap, put)
            } else {
                self.fill_entries(*shard, open, gap, put)
            };
            outcome = outcome.and(filled);
        }
        outcome
    }

    fn fill_entries(
        &self,
        shard: ShardId,
        open: &BodyStore,
        gap: &Gap<'_>,
        put: PutRaw<'_>,
    ) -> Result<(), ReadError> {
        let (records, family) = (&self.shared.records, self.table.family);
        // In this order: an entry leaves the log only after a snapshot has said whether it stays alive.
        let log = open.log.tail.lock().indexes();
        let alive = open.kept.alive();
        let log = if family == Family::Log {
            log
        } else {
            u64::MAX..u64::MAX
        };
        let purged = alive.iter_from(0).take_while(|index| *index < log.start);
        let mut outcome = Ok(());
        for index in purged.chain(log.clone()) {
            let key = log_entry::key(shard, index);
            if !gap.contains(&key.as_slice()) {
                continue;
            }
            let has = |family| records.engine.get(family, &key).ok().flatten();
            let value = match records.engine.get(family, &key) {
                Ok(value) => value,
                Err(_) if family == Family::Body && has(Family::Log).is_some() => None,
                Err(_) if family == Family::Log && has(Family::Place).is_some() => {
                    has(Family::Place)
                }
                Err(_) if !log.contains(&index) && has(Family::Body).is_some() => None,
                // The writer still has it.
                Err(_) if log.contains(&index) && !open.log.tail.lock().is_written(index) => None,
                Err(error) => {
                    outcome = Err(records.failed(RecordId::LogEntry { shard, index }, error));
                    None
                }
            };
            if let (Some(value), Ok(())) = (value, &outcome) {
                put(&key, &value)?;
            }
        }
        outcome
    }

    /// The head, its chunks, and those that a snapshot which is being written has added.
    fn fill_snapshot(
        &self,
        shard: ShardId,
        gap: &Gap<'_>,
        put: PutRaw<'_>,
    ) -> Result<(), ReadError> {
        let records = &self.shared.records;
        let key = head_key(shard);
        // An open replica's head is in memory, so one that cannot be read does not exist.
        let stored = records.engine.get(Family::Snapshot, &key).ok().flatten();
        let head = match &stored {
            Some(_) => current_head(records, shard)?,
            None => None,
        };
        if let Some(value) = stored.filter(|_| gap.contains(&key.as_slice())) {
            put(&key, &value)?;
        }
        let (current, named) =
            head.map_or((Generation::default(), 0), |it| (it.generation, it.chunks));
        for (generation, named) in [(current, named), (current.next(), 0)] {
            for number in 0..u32::MAX {
                let key = chunk_key(shard, generation, number);
                let is_hidden = gap.contains(&key.as_slice());
                if number < named && !is_hidden {
                    continue;
                }
                match records.engine.get(Family::Snapshot, &key) {
                    Ok(Some(value)) if is_hidden => put(&key, &value)?,
                    Ok(Some(_)) => {}
                    Err(error) if number < named => {
                        records.failed(RecordId::chunk(shard, generation, number), error);
                    }
                    Ok(None) | Err(_) => break,
                }
            }
        }
        Ok(())
    }
}
