//! Flips bits in a stopped node's log entries and snapshots.
//!
//! It changes records through RocksDB, because the bytes of the table files differ between runs of a seed. So the node
//! finds the damage by its own checksums.
//!
//! Invariant: it damages only what the other replicas can replace, so no vote, no snapshot's head, and no entry that may be
//! uncommitted.

use std::path::Path;

use anyhow::Context as _;
use rand::{RngExt as _, rngs::StdRng, seq::IndexedRandom as _};
use rocksdb::{ColumnFamily, ColumnFamilyDescriptor, DB, IteratorMode, Options, WriteOptions};

/// The column families of log entries, of those that came with a snapshot, and of snapshots.
const FAMILIES: [&str; 3] = ["log", "body", "snapshot"];
/// Most records at a time.
const MAX_RECORDS: usize = 3;
/// Every key begins with its shard.
const SHARD_BYTES: usize = 4;
/// What follows the shard in the key of a commit mark (`node/src/storage/log/log_mark.rs`).
const COMMIT_MARK: u8 = 2;
/// Where the index is in a commit mark: after version, kind, term and node.
const MARKED_INDEX: std::ops::Range<usize> = 18..26;

/// A key and its value.
type Record = (Box<[u8]>, Box<[u8]>);

/// Damages records of one column family in a data directory, and names them.
pub fn flip_bits(directory: &Path, rng: &mut StdRng) -> anyhow::Result<Vec<String>> {
    let path = directory.join("db");
    if !path.join("CURRENT").exists() {
        return Ok(Vec::new());
    }
    let mut options = Options::default();
    options.set_disable_auto_compactions(true);
    let names = DB::list_cf(&options, &path)?.into_iter();
    let families = names.map(|name| ColumnFamilyDescriptor::new(name, options.clone()));
    let db = DB::open_cf_descriptors(&options, &path, families)?;
    let mut candidates = Vec::new();
    for name in FAMILIES {
        let records = replaceable(&db, name)?;
        if !records.is_empty() {
            candidates.push((name, records));
        }
    }
    let Some((name, records)) = candidates.choose(rng) else {
        return Ok(Vec::new());
    };
    let (family, mut unlogged) = (family(&db, name)?, WriteOptions::default());
    unlogged.disable_wal(true);
    let (count, mut damaged) = (rng.random_range(1..=MAX_RECORDS), Vec::new());
    for (key, value) in records.sample(rng, count) {
        let mut value = value.to_vec();
        let bit = rng.random_range(0..8 * value.len());
        value[bit / 8] ^= 1_u8 << (bit % 8);
        db.put_cf_opt(family, key, value, &unlogged)?;
        let key: String = key.iter().map(|byte| format!("{byte:02x}")).collect();
        damaged.push(format!("bit {bit} of {name} {key}"));
    }
    db.flush_cf(family)?;
    Ok(damaged)
}

fn family<'a>(db: &'a DB, name: &str) -> anyhow::Result<&'a ColumnFamily> {
    let family = db.cf_handle(name);
    family.with_context(|| format!("there is no column family {name}"))
}

fn replaceable(db: &DB, name: &str) -> anyhow::Result<Vec<Record>> {
    let mut records = Vec::new();
    for record in db.iterator_cf(family(db, name)?, IteratorMode::Start) {
        let (key, value) = record?;
        let is_replaceable = match name {
            "log" => is_committed(db, &key)?,
            // The shortest key is that of the snapshot's head.
            "snapshot" => key.len() > SHARD_BYTES + 1,
            _ => true,
        };
        if is_replaceable {
            records.push((key, value));
        }
    }
    Ok(records)
}

/// Indexes are big endian, so they compare as bytes.
fn is_committed(db: &DB, entry: &[u8]) -> anyhow::Result<bool> {
    let (shard, index) = entry.split_at(SHARD_BYTES);
    let mut key = shard.to_vec();
    key.push(COMMIT_MARK);
    let mark = db.get_cf(family(db, "vote")?, key)?;
    Ok(mark.is_some_and(|mark| *index <= mark[MARKED_INDEX]))
}
