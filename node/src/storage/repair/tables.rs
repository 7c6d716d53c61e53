//! Replaces the damaged tables that are on the list, and keeps RocksDB from compacting them until then.
//!
//! Invariant: a table is replaced only when all that is needed of it can be had; until then the database keeps it.

use std::collections::BTreeSet;

use super::{LocalReplicas, salvage::Salvage};
use crate::{
    process::blocking::spawn_blocking,
    storage::{
        Storage,
        commit::writer::{Durability, WriteFailed},
        database::{
            corrupt::RecordId,
            engine::{EngineError, Table},
            family::Family,
            records::{ReadError, Records},
        },
    },
};

/// A table stays for now.
#[derive(Debug, thiserror::Error)]
pub enum TableError {
    /// Something that it hides is needed. If that is on the list of damage, it is fetched first.
    #[error(transparent)]
    Read(#[from] ReadError),
    /// The database fails.
    #[error(transparent)]
    Engine(#[from] EngineError),
    /// The storage has stopped.
    #[error(transparent)]
    Write(#[from] WriteFailed),
    /// There is no room for the copy.
    #[error("replacing a damaged table takes {} MiB of free space: free some on the volume, or enlarge it", .bytes >> 20)]
    NoRoom {
        /// What has to be free.
        bytes: u64,
    },
    /// A compaction that began earlier still reads it.
    #[error("table {name} is still in use")]
    InUse {
        /// The file.
        name: String,
    },
    /// The runtime is shutting down.
    #[error("the node is stopping")]
    Stopping,
}

impl Storage {
    /// Replaces every damaged table, as far as it can. With `thorough` each goes with its whole column family, which
    /// also works for a table that RocksDB will not delete alone. Writes wait meanwhile.
    ///
    /// # Errors
    /// Why the last table stays that does.
    pub async fn replace_tables(
        &self,
        replicas: LocalReplicas,
        thorough: bool,
    ) -> Result<(), TableError> {
        self.stop_compacting_damage().await?;
        let storage = self.clone();
        let replace = spawn_blocking(move || {
            let records = &storage.shared.records;
            let mut outcome = Ok(());
            for name in damaged_tables(records) {
                outcome = storage
                    .replace_table(name, &replicas, thorough)
                    .and(outcome);
            }
            if records.engine.unchecked().is_some() && damaged_tables(records).is_empty() {
                records.engine.resume_checks()?;
                if let Some(cause) = records.engine.unchecked() {
                    records.damage.report_table(&cause);
                }
            }
            pause_compactions(records)?;
            outcome
        });
        replace.await.map_err(|_| TableError::Stopping)?
    }

    /// Keeps compactions away from the damaged tables that are on the list, so that RocksDB takes writes.
    ///
    /// # Errors
    /// If the database fails.
    pub async fn stop_compacting_damage(&self) -> Result<(), TableError> {
        // Any write makes the writer reopen a database that has stopped.
        let writer = &self.shared.writer;
        writer.write(Vec::new(), Durability::Synced).await?;
        let records = self.shared.records.clone();
        let paused = spawn_blocking(move || pause_compactions(&records)).await;
        Ok(paused.map_err(|_| TableError::Stopping)??)
    }

    /// Deletes all tables of the logs if one of them is damaged. Call this only when no shard has any entry in its log, as
    /// after a recovery: a damaged block would still keep the replicas from opening.
    ///
    /// # Errors
    /// If the database fails.
    pub async fn drop_damaged_logs(&self) -> Result<(), TableError> {
        self.stop_compacting_damage().await?;
        let records = self.shared.records.clone();
        let dropped = spawn_blocking(move || -> Result<(), TableError> {
            if damaged_families(&records)?.contains(&Family::Log) {
                let logs = Table::whole(Family::Log);
                records.engine.rewrite(&logs, |_| Ok(()))?;
            }
            Ok(())
        });
        dropped.await.map_err(|_| TableError::Stopping)?
    }

    fn replace_table(
        &self,
        name: String,
        replicas: &LocalReplicas,
        thorough: bool,
    ) -> Result<(), TableError> {
        let (records, space) = (&self.shared.records, &self.shared.space);
        let engine = &records.engine;
        if let Some(table) = engine.table(&name)? {
            let table = if thorough {
                Table::whole(table.family)
            } else {
                table
            };
            space.check_marks();
            let bytes =
                engine.table_bytes(table.family, &table.from, &table.to)? + space.budget().segment;
            if space.free() < bytes {
                return Err(TableError::NoRoom { bytes });
            }
            let salvage = Salvage {
                shared: &self.shared,
                replicas,
                table: &table,
            };
            // A dry run, which lists what has to be fetched without holding up the writer.
            salvage.copy(&mut |_, _| Ok(()))?;
            engine.rewrite(&table, |put| salvage.copy(put))?;
            if engine.table(&name)?.is_some() {
                return Err(TableError::InUse { name });
            }
        }
        records.damage.repaired(&RecordId::Table { name });
        Ok(())
    }
}

fn damaged_tables(records: &Records) -> Vec<String> {
    let mut names = Vec::new();
    for corrupt in records.damage.all() {
        if let RecordId::Table { name } = corrupt.record {
            names.push(name);
        }
    }
    names
}

fn damaged_families(records: &Records) -> Result<BTreeSet<Family>, EngineError> {
    let mut families = BTreeSet::new();
    for name in damaged_tables(records) {
        families.extend(records.engine.table(&name)?.map(|table| table.family));
    }
    Ok(families)
}

/// Of the families that have a damaged table, and of no other.
fn pause_compactions(records: &Records) -> Result<(), EngineError> {
    let families = damaged_families(records)?;
    records.engine.pause_compactions(&families)
}
