//! How much of each segment of the journal the database needs.
//!
//! It sums up the places [block by block](crate::storage::log::blocks), and reads only the blocks that have changed. So
//! entries that lie still cost no time, and a few bytes of memory for each block and segment. Nothing of it is on disk.
//!
//! Invariant: after an update has succeeded, it has every place that the database had before it and still has. So a segment
//! that was kept before the update, and of which nothing is needed by this count, has no place.

use std::{collections::BTreeMap, io};

use crate::storage::{
    commit::journal::{CHANGE_HEAD_BYTES, Generation, Place},
    database::{
        engine::{Engine, EngineError},
        family::Family,
    },
    log::{
        blocks::{Block, Changed},
        log_entry::Key,
        place_record,
    },
    pace::Pace,
};

/// What an entry takes in a segment beside its record. Without it, a segment full of small entries would look sparse.
const ENTRY_OVERHEAD: u64 = (CHANGE_HEAD_BYTES + size_of::<Key>()) as u64;

/// A count of the bytes that are still needed in each segment of the journal.
#[derive(Debug)]
pub(in crate::storage) struct SegmentUse {
    /// The bytes that each block has in each segment.
    blocks: BTreeMap<Block, Box<[(Generation, u64)]>>,
    /// The sums of those.
    needed: BTreeMap<Generation, u64>,
    uncounted: Changed,
}

impl SegmentUse {
    /// Its first update reads all places.
    pub(in crate::storage) fn new() -> Self {
        Self {
            blocks: BTreeMap::new(),
            needed: BTreeMap::new(),
            uncounted: Changed::all(),
        }
    }

    /// Counts the blocks that have changed, and says how many places it has read. Blocks.
    ///
    /// # Errors
    /// If a place cannot be read. The next update goes on there.
    pub(in crate::storage) fn update(
        &mut self,
        engine: &Engine,
        pace: &mut Pace,
    ) -> io::Result<usize> {
        self.uncounted.merge(engine.take_changed());
        let mut read = 0;
        while let Some((mut next, last)) = self.uncounted.pop() {
            while next <= last {
                let places = first_places(engine, next, last)
                    .inspect_err(|_| self.uncounted.add_range(next, last))?;
                let block = places.first().map_or(last, |(key, _)| Block::of(key));
                self.forget(next, block);
                self.add(block, &places);
                read += places.len();
                next = block.next();
                pace.rest();
            }
        }
        Ok(read)
    }

    fn forget(&mut self, first: Block, last: Block) {
        while let Some((&block, _)) = self.blocks.range(first..=last).next() {
            for (segment, bytes) in self.blocks.remove(&block).unwrap_or_default() {
                match self.needed(segment) - bytes {
                    0 => self.needed.remove(&segment),
                    rest => self.needed.insert(segment, rest),
                };
            }
        }
    }

    fn add(&mut self, block: Block, places: &[(Key, Place)]) {
        let mut sums = BTreeMap::<Generation, u64>::new();
        for (_, place) in places {
            *sums.entry(place.segment).or_default() += u64::from(place.length) + ENTRY_OVERHEAD;
        }
        for (segment, bytes) in &sums {
            *self.needed.entry(*segment).or_default() += bytes;
        }
        if !sums.is_empty() {
            self.blocks.insert(block, sums.into_iter().collect());
        }
    }

    /// The bytes that a segment's entries would take if they were copied.
    pub(in crate::storage) fn needed(&self, segment: Generation) -> u64 {
        self.needed.get(&segment).copied().unwrap_or_default()
    }

    /// The blocks that have entries in any of these segments, ascending.
    pub(in crate::storage) fn blocks_in(&self, segments: &[Generation]) -> Vec<Block> {
        let blocks = self.blocks.iter();
        let found = blocks.filter(|(_, sums)| sums.iter().any(|(it, _)| segments.contains(it)));
        found.map(|(block, _)| *block).collect()
    }
}

/// The places of the first block that has any, from one block up to and with another.
///
/// # Errors
/// If one cannot be read.
pub(in crate::storage) fn first_places(
    engine: &Engine,
    first: Block,
    last: Block,
) -> io::Result<Vec<(Key, Place)>> {
    let db = engine.read()?;
    let mut records = db.iterate(Family::Place, first.start(), last.next().start())?;
    records.seek_to_first();
    let (mut places, block) = (Vec::new(), records.key().map(Block::of));
    while let Some((key, value)) = records.item()
        && Some(Block::of(key)) == block
    {
        let place = place_record::decode(key, value).map_err(io::Error::other)?;
        places.push((Key::try_from(key).map_err(io::Error::other)?, place));
        records.next();
    }
    records.status().map_err(EngineError::from)?;
    Ok(places)
}

#[cfg(test)]
mod tests {
    use std::{fs::File, path::Path};

    use lockstep_model::ShardId;
    use rand::{RngExt as _, SeedableRng as _, rngs::StdRng};

    use super::*;
    use crate::storage::{
        commit::high_water::Group,
        database::{op::Op, records::shard_range},
        log::log_entry,
        pace::{SPACE_TIME, tests::pacing},
    };

    /// A database without a collector, which would take the changes.
    struct Counted {
        engine: Engine,
        usage: SegmentUse,
        pace: Pace,
    }

    const fn segment(number: u64) -> Generation {
        Generation { number, salt: 7 }
    }

    fn put(shard: u32, index: u64) -> Op {
        let key = log_entry::key(ShardId(shard), index);
        Op::Put(Family::Log, key.to_vec(), Vec::new())
    }

    impl Counted {
        fn open(dir: &Path) -> Self {
            let (lock, pacing) = (File::open(dir).unwrap(), pacing());
            pacing.end();
            Self {
                pace: pacing.begin(SPACE_TIME),
                engine: Engine::open(dir, 4 << 20, None, pacing, lock).unwrap(),
                usage: SegmentUse::new(),
            }
        }

        /// Each entry has 100 bytes in a segment.
        fn apply(&self, ops: &[Op], number: u64) {
            let place = Place {
                segment: segment(number),
                offset: 0,
                length: 100,
            };
            let places = vec![place; ops.len()];
            self.engine.apply(Group(1), ops.iter(), &places).unwrap();
        }

        fn update(&mut self) -> io::Result<usize> {
            self.usage.update(&self.engine, &mut self.pace)
        }
    }

    #[test]
    fn it_has_the_places_of_the_database_after_any_changes() {
        const SHARDS: [u32; 3] = [0, 1, u32::MAX];
        const INDEXES: [u64; 8] = [0, 1, 4_095, 4_096, 4_097, 20_000, 1 << 40, u64::MAX];
        let seed = rand::random();
        let (mut rng, dir) = (StdRng::seed_from_u64(seed), tempfile::tempdir().unwrap());
        let (mut counted, mut naive) = (Counted::open(dir.path()), BTreeMap::new());
        for _ in 0..2_000 {
            let (shard, number) = (SHARDS[rng.random_range(0..3)], rng.random_range(0..4));
            let [one, other] = [(); 2].map(|()| INDEXES[rng.random_range(0..8)]);
            let (from, to) = match rng.random_range(0..20) {
                0 => shard_range(ShardId(shard)),
                _ => (
                    log_entry::key(ShardId(shard), one.min(other)).to_vec(),
                    log_entry::key_after(ShardId(shard), one.max(other)),
                ),
            };
            if rng.random_ratio(1, 4) {
                naive.retain(|key: &Vec<u8>, _| *key < from || *key >= to);
                counted.apply(&[Op::DeleteRange(Family::Log, from, to)], number);
            } else {
                naive.insert(log_entry::key(ShardId(shard), one).to_vec(), number);
                counted.apply(&[put(shard, one)], number);
            }
            if rng.random_ratio(1, 3) {
                counted.update().unwrap();
                let mut expected = BTreeMap::new();
                for number in naive.values() {
                    *expected.entry(segment(*number)).or_default() += 122;
                }
                assert_eq!(counted.usage.needed, expected, "seed {seed}");
            }
        }
    }

    #[test]
    fn it_reads_only_the_blocks_that_have_changed_and_those_that_it_failed_to_read() {
        let dir = tempfile::tempdir().unwrap();
        let mut counted = Counted::open(dir.path());
        let entries: Vec<_> = (0..10_000).map(|index| put(1, index)).collect();
        counted.apply(&entries, 1);
        let key = log_entry::key(ShardId(1), 5_000);
        let (engine, good) = (&counted.engine, counted.engine.get(Family::Place, &key));
        engine.set(Family::Place, &key, Some(vec![0])).unwrap();
        assert!(counted.update().is_err() && counted.update().is_err());
        let engine = &counted.engine;
        engine.set(Family::Place, &key, good.unwrap()).unwrap();
        assert_eq!(counted.update().unwrap(), 10_000 - 4_096);
        assert_eq!(counted.usage.needed(segment(1)), 10_000 * 122);

        assert_eq!(counted.update().unwrap(), 0);
        counted.apply(&[put(1, 5_000)], 2);
        assert_eq!(counted.update().unwrap(), 4_096);
        assert_eq!(counted.usage.blocks_in(&[segment(2)]), [Block::of(&key)]);
    }
}
