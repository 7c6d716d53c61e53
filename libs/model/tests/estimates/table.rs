//! Measures shapes of state, and fails with all of those whose estimate is off.

use lockstep_model::{Machine, body::BodySource as _};

use crate::{
    allocator::{bytes_of, start_counting},
    world::{SmallBodies, World, data},
};

/// The bounds of an estimate, in percent of the real bytes.
#[derive(Clone, Copy)]
pub(crate) struct Band {
    pub(crate) least: u64,
    pub(crate) most: u64,
    /// After a snapshot, whose decoding fills the trees' nodes and keeps equal names and values once.
    pub(crate) most_restored: u64,
}

/// What holds unless a shape gives its reason.
pub(crate) const USUAL: Band = Band {
    least: 90,
    most: 115,
    most_restored: 170,
};

/// For state that is little but one B-tree: ascending keys fill its nodes to 55 %, and random ones to 68 %.
pub(crate) const ONE_TREE: Band = Band {
    least: 85,
    most: 120,
    ..USUAL
};

/// A comparison of real and estimated memory, which collects the shapes whose estimate is off.
pub(crate) struct Table {
    /// The real bytes of a shard without state, and its estimate.
    empty: (u64, u64),
    missed: Vec<String>,
}

impl Table {
    pub(crate) fn new() -> Self {
        start_counting();
        let (machine, _) = World::new().finish();
        let estimated = estimate(&machine);
        Self {
            empty: (bytes_of(machine), estimated),
            missed: Vec::new(),
        }
    }

    /// Builds a shape by applying commands, and once more from its snapshot.
    pub(crate) fn check(&mut self, shape: &str, band: Band, build: impl FnOnce(&mut World)) {
        let mut world = World::new();
        build(&mut world);
        let (machine, order) = world.finish();
        let mut restored = Machine::restore(&machine.snapshot()).unwrap();
        read_small_values(&mut restored);
        assert_eq!(estimate(&restored), estimate(&machine), "{shape}");
        let estimated = estimate(&machine) - self.empty.1;
        let order = bytes_of(order);
        let applied = bytes_of(machine) - self.empty.0 + order;
        let restored = bytes_of(restored) + order;
        let [first, second] = [applied, restored].map(|real| 100 * estimated / real);
        let line = format!(
            "{shape:<48} estimate {estimated:>9}, applied {applied:>9} ({first} %), restored {restored:>9} ({second} %)"
        );
        println!("{line}");
        if first.min(second) < band.least || first > band.most || second > band.most_restored {
            self.missed.push(line);
        }
    }

    pub(crate) fn finish(self) {
        assert!(self.missed.is_empty(), "off:\n{}", self.missed.join("\n"));
    }
}

/// A snapshot has no values. A replica keeps the small ones again once they are read.
fn read_small_values(machine: &mut Machine) {
    let (cache, mut small) = (data(machine).cache(), Vec::new());
    for (namespace, _) in cache.definitions() {
        for (key, _) in cache.list(namespace, &[], None) {
            let body = cache.row(namespace, key.name()).and_then(|it| it.body);
            small.extend(body.map(|body| (key, body)));
        }
    }
    for (key, body) in small {
        if let Some(bytes) = SmallBodies.bytes(body) {
            machine.keep_inline(&key, body, bytes);
        }
    }
}

/// All that a node counts for a shard.
fn estimate(machine: &Machine) -> u64 {
    let shard = data(machine);
    let queues = shard.queues().memory_by_queue().map(|(_, bytes)| bytes);
    let namespaces = shard.cache().memory_by_namespace().map(|(_, bytes)| bytes);
    let replies = shard.cache().reply_bytes() as u64;
    shard.lock_memory() + queues.chain(namespaces).sum::<u64>() + replies
}
