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
        // Any write makes the writer reopen a database that has stopped.
        self.shared
            .writer
            .write(Vec::new(), Durability::Synced)
            .await?;
        let storage = self.clone();
        let replace = spawn_blocking(move || {
            let records = &storage.shared.records;
            pause_compactions(records)?;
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

/// Of the families that have a damaged table, and of no other.
fn pause_compactions(records: &Records) -> Result<(), EngineError> {
    let mut families = BTreeSet::new();
    for name in damaged_tables(records) {
        families.extend(records.engine.table(&name)?.map(|table| table.family));
    }
    records.engine.pause_compactions(&families)
}
