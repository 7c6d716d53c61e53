//! Compacts RocksDB's tables when much in them was deleted or replaced, and little is being written or the disk is nearly full.
//!
//! RocksDB compacts as new tables arrive, so a node that has fallen quiet would keep dead records indefinitely.
//!
//! Invariant: a column family is compacted only after a quarter of its size has become stale, so this writes at most
//! a few times as much as was deleted. A replica that waits for room to catch up lowers that to a sixteenth.

use std::collections::{BTreeMap, VecDeque};

use super::{
    engine::{Engine, EngineError},
    family::Family,
};

/// A column family is compacted when this fraction of it is stale.
const STALE_SHARE: u64 = 4;
/// The same while somebody waits for the room.
const HURRIED_SHARE: u64 = 16;
/// Above every key.
const LAST_KEY: [u8; 32] = [0xff; 32];

/// See the module.
#[derive(Debug, Default)]
pub(in crate::storage) struct StaleTables {
    /// Bytes since the last compaction. RocksDB may have dropped some of them by itself.
    stale: BTreeMap<Family, u64>,
    /// What is left of the present compaction: ranges of about one table each.
    slices: VecDeque<(Family, Vec<u8>, Vec<u8>)>,
}

impl StaleTables {
    /// So many bytes in tables were deleted or replaced.
    pub(in crate::storage) fn add(&mut self, family: Family, bytes: u64) {
        let stale = self.stale.entry(family).or_default();
        *stale = stale.saturating_add(bytes);
    }

    /// Compacts one slice, if a column family has at least `least` stale bytes. Slices keep the collector responsive,
    /// and the need for free space small.
    pub(in crate::storage) fn compact(
        &mut self,
        engine: &Engine,
        least: u64,
        is_hurried: bool,
    ) -> Result<(), EngineError> {
        if let Some((family, from, to)) = self.slices.pop_front() {
            return engine.compact_range(family, &from, &to);
        }
        let share = if is_hurried {
            HURRIED_SHARE
        } else {
            STALE_SHARE
        };
        for (family, stale) in &mut self.stale {
            if *stale < least || *stale < engine.table_bytes(*family, &[], &LAST_KEY)? / share {
                continue;
            }
            engine.flush()?;
            let mut from = Vec::new();
            for to in engine.table_ends(*family)? {
                let from = std::mem::replace(&mut from, to.clone());
                self.slices.push_back((*family, from, to));
            }
            *stale = 0;
        }
        Ok(())
    }
}
