//! Checks that leaders' leases never overlap. Clients would see an overlap only if they read at that very moment.
//!
//! A replica with assertions emits an event whenever it relies on its lease. Within a shard, the terms of these never fall.

use std::{collections::BTreeMap, fmt::Debug};

use parking_lot::Mutex;
use tracing::{
    Event,
    field::{Field, Visit},
};

use crate::os::{self, HostId};

/// The target of those events.
pub const TARGET: &str = "lockstep_node::lease";

/// The latest lease of each shard.
static LATEST: Mutex<BTreeMap<u64, Lease>> = Mutex::new(BTreeMap::new());

#[derive(Clone, Copy, Debug, Default)]
struct Lease {
    shard: u64,
    term: u64,
    host: HostId,
}

impl Visit for Lease {
    fn record_u64(&mut self, field: &Field, value: u64) {
        match field.name() {
            "shard" => self.shard = value,
            "term" => self.term = value,
            _ => {}
        }
    }

    fn record_debug(&mut self, _: &Field, _: &dyn Debug) {}
}

pub fn check(event: &Event<'_>) -> Result<(), String> {
    let mut lease = Lease {
        host: os::position().host,
        ..Lease::default()
    };
    event.record(&mut lease);
    match LATEST.lock().insert(lease.shard, lease) {
        Some(later) if later.term > lease.term => {
            Err(format!("it relies on {lease:?} after {later:?}"))
        }
        _ => Ok(()),
    }
}

/// Who has led a shard last.
pub fn holder(shard: u32) -> Option<HostId> {
    LATEST.lock().get(&shard.into()).map(|lease| lease.host)
}
