//! Tests of the storage as a whole: what Raft demands, what a restart finds, what damage does.

mod backlog;
mod bodies;
mod corruption;
mod cuts;
mod encryption;
mod format;
mod log;
mod machine;
mod migrated;
mod placed_entries;
mod reopen;
mod repair;
mod snapshots;
mod space;
mod suite;

use std::{collections::BTreeSet, fs, os::unix::fs::FileExt as _, path::Path};

use bytes::Bytes;
use lockstep_model::ShardId;
use openraft::storage::{RaftLogStorage, RaftLogStorageExt};

use super::{
    LogStore, Storage, commit::journal::Place, database::family::Family, log::place_record,
};
use crate::raft::types::{BatchBytes, Entry, LeaderId, LogId, Membership, Payload, PeerAddress};

fn id(term: u64, index: u64) -> LogId {
    LogId {
        leader_id: LeaderId { term, node_id: 1 },
        index,
    }
}

fn blank(term: u64, index: u64) -> Entry {
    Entry {
        log_id: id(term, index),
        payload: Payload::Blank,
    }
}

/// An entry with a batch of these bytes, and no bodies.
fn batch(term: u64, index: u64, bytes: &[u8]) -> Entry {
    let content = [&0_u32.to_le_bytes(), bytes].concat();
    let payload = Payload::Normal(BatchBytes(Bytes::from(content)));
    Entry {
        log_id: id(term, index),
        payload,
    }
}

fn membership(voters: impl IntoIterator<Item = u64>) -> Membership {
    let voters: BTreeSet<u64> = voters.into_iter().collect();
    let nodes = voters
        .iter()
        .map(|id| (*id, PeerAddress(format!("node-{id}:7401"))));
    Membership::new(
        vec![voters.clone()],
        nodes.collect::<std::collections::BTreeMap<_, _>>(),
    )
    .unwrap()
}

fn open(dir: &Path) -> Storage {
    Storage::open(dir).unwrap()
}

/// Appends and waits until it is durable.
async fn append(log: &mut LogStore, entries: Vec<Entry>) {
    log.blocking_append(entries).await.unwrap();
}

/// All entries of a log.
async fn all(log: &mut LogStore) -> Vec<Entry> {
    use openraft::RaftLogReader;
    log.get_log_reader()
        .await
        .try_get_log_entries(..)
        .await
        .unwrap()
}

impl Storage {
    /// Sets a record behind the storage's back. That of an entry in the journal is changed there if it keeps its length.
    fn tamper(
        &self,
        family: Family,
        key: &[u8],
        change: impl FnOnce(Option<Vec<u8>>) -> Option<Vec<u8>>,
    ) {
        let (value, place) = self.record(family, key);
        match (change(value), place) {
            (Some(value), Some(place)) if value.len() == place.length as usize => {
                let salt = format!("{:016x}", place.segment.salt);
                let files = fs::read_dir(self.shared.dir.join("journal")).unwrap();
                let mut files = files.map(|file| file.unwrap().path());
                let path = files.find(|path| path.to_str().unwrap().contains(&salt));
                let file = fs::File::options().write(true).open(path.unwrap()).unwrap();
                file.write_all_at(&value, place.offset).unwrap();
            }
            (value, _) => self.shared.records.engine.set(family, key, value).unwrap(),
        }
    }

    /// A record as it is stored, and its place if it is in the journal.
    fn record(&self, family: Family, key: &[u8]) -> (Option<Vec<u8>>, Option<Place>) {
        let records = &self.shared.records;
        let pinned = records.segments.pin();
        let value = records.engine.get(family, key).unwrap();
        let place = value
            .as_ref()
            .and_then(|it| place_record::find(key, it).ok()?);
        let placed = place.map(|place| pinned.read(place).unwrap());
        (placed.or(value), place)
    }

    /// Moves an entry into the database, where earlier releases kept the small ones.
    pub(super) fn move_to_table(&self, key: &[u8]) {
        let (engine, (value, _)) = (&self.shared.records.engine, self.record(Family::Log, key));
        engine.set(Family::Log, key, value).unwrap();
        engine.set(Family::Place, key, None).unwrap();
    }

    /// Flips the bits of one byte of a value.
    fn flip(&self, family: Family, key: &[u8], at: usize) {
        self.tamper(family, key, |value| {
            let mut value = value.expect("the record is there");
            value[at] ^= 0xff;
            Some(value)
        });
    }
}

const SHARD: ShardId = ShardId(3);
