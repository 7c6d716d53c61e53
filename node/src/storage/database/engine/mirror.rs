//! A copy in memory of the small records that no peer has: votes, marks, the node's own, and the heads of snapshots.
//! They are read from here when their table is damaged, and the table is rewritten from here.
//!
//! Invariant: a record here is the one in the database. Of a family that is *complete*, none is missing.

use std::collections::{BTreeMap, BTreeSet};

use lockstep_model::ShardId;
use rocksdb::{DB, IteratorMode};

use super::{Engine, EngineError, handle};
use crate::storage::{
    commit::high_water::Group,
    database::{family::Family, meta_record, op::Op},
    snapshots::snapshot_record::head_key,
};

/// Keys and their values, ascending.
pub(crate) type Mirrored = Vec<(Vec<u8>, Vec<u8>)>;

/// Five records for each shard, and a few of the node.
#[derive(Debug, Default)]
pub(super) struct Mirror {
    records: BTreeMap<(Family, Vec<u8>), Vec<u8>>,
    complete: BTreeSet<Family>,
}

impl Mirror {
    /// What can be read of a database that was just opened.
    pub(super) fn of(db: &DB) -> Result<Self, EngineError> {
        let mut mirror = Self::default();
        for family in [Family::Vote, Family::Meta] {
            let mut all = db.iterator_cf(handle(db, family)?, IteratorMode::Start);
            let read = all.try_for_each(|record| {
                let (key, value) = record?;
                mirror.records.insert((family, key.into()), value.into());
                Ok::<_, rocksdb::Error>(())
            });
            if read.is_ok() {
                mirror.complete.insert(family);
            }
        }
        let votes = mirror.records.keys();
        let votes = votes.filter(|(family, _)| *family == Family::Vote);
        let shards = votes.filter_map(|(_, key)| key.first_chunk().copied());
        let shards: BTreeSet<_> = shards.map(u32::from_be_bytes).collect();
        for shard in shards {
            let key = head_key(ShardId(shard));
            if let Ok(Some(head)) = db.get_cf(handle(db, Family::Snapshot)?, key) {
                mirror.records.insert((Family::Snapshot, key.into()), head);
            }
        }
        Ok(mirror)
    }

    /// Follows a group that the database has taken.
    pub(super) fn apply<'o>(&mut self, group: Group, ops: impl Iterator<Item = &'o Op>) {
        for op in ops {
            match op {
                // Chunks do not come this way, so that is a head.
                Op::Put(family @ (Family::Vote | Family::Meta | Family::Snapshot), key, value) => {
                    self.records.insert((*family, key.clone()), value.clone());
                }
                Op::DeleteRange(
                    family @ (Family::Vote | Family::Meta | Family::Snapshot),
                    from,
                    to,
                ) => {
                    let is_deleted =
                        |(of, key): &(Family, Vec<u8>)| of == family && from <= key && key < to;
                    self.records.retain(|record, _| !is_deleted(record));
                }
                Op::Put(..) | Op::DeleteRange(..) => {}
            }
        }
        let (key, value) = meta_record::of_group(group);
        self.records.insert((Family::Meta, key.into()), value);
    }

    /// The value of a key, or that it has none; the outer none if that is not known.
    pub(super) fn get(&self, family: Family, key: &[u8]) -> Option<Option<Vec<u8>>> {
        let value = self.records.get(&(family, key.into())).cloned();
        (value.is_some() || self.complete.contains(&family)).then_some(value)
    }
}

impl Engine {
    /// All records of a family from memory; none unless all are there.
    pub(crate) fn mirrored(&self, family: Family) -> Option<Mirrored> {
        let mirror = self.mirror.lock();
        let records = mirror.records.iter().filter(|((of, _), _)| *of == family);
        let records = records.map(|((_, key), value)| (key.clone(), value.clone()));
        mirror.complete.contains(&family).then(|| records.collect())
    }
}
