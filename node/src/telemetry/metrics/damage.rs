//! Metrics of the scrub and of repairs.
//!
//! Invariant: damage counts as found once, however often it is read, so found minus repaired is what is left.

use prometheus_client::{metrics::counter::Counter, registry::Registry};

/// Counted when it happens.
#[derive(Default)]
pub struct Damage {
    /// Damaged records and files.
    pub found: Counter,
    /// Those that were replaced by a good copy, or are no longer needed.
    pub repaired: Counter,
    /// Bytes that the scrub has read.
    pub scrubbed_bytes: Counter,
    /// Whole passes of the scrub.
    pub scrub_passes: Counter,
}

impl Damage {
    pub(super) fn registered(registry: &mut Registry) -> Self {
        let all = Self::default();
        for (name, help, counter) in [
            (
                "damage_found",
                "Damaged records and files found on this node's disk",
                &all.found,
            ),
            (
                "damage_repaired",
                "Damaged records and files that were replaced, or are no longer needed",
                &all.repaired,
            ),
            (
                "scrubbed_bytes",
                "Bytes that the scrub has read and checked",
                &all.scrubbed_bytes,
            ),
            (
                "scrub_passes",
                "Completed passes of the scrub over all of this node's data",
                &all.scrub_passes,
            ),
        ] {
            registry.register(name, help, counter.clone());
        }
        all
    }
}
