//! The sources of the scripts that clients have loaded through any node.
//!
//! Invariant: scripts that only `EVAL` brought are evicted first, so a program that generates them displaces none of
//! `SCRIPT LOAD`.

use std::{
    collections::HashMap,
    time::{Duration, Instant},
};

use bytes::Bytes;
use lockstep_proto::raft::v2 as pb;

use super::{Databases, TenantId};
use crate::process::memory::{Buffers, Permit, PermitKind};

/// All sources: some hundred times what a large library loads.
pub const MAX_SOURCE_BYTES: usize = 16 << 20;
/// What a script costs beside its source.
const FIXED_BYTES: usize = 256;
/// So many scripts that only `EVAL` brought stay although nobody uses them: twice as many as in Redis 7.4.
const KEPT_UNUSED: usize = 1_000;
/// The others go after so long without use, or generated scripts would pile up for hours.
const IDLE: Duration = Duration::from_secs(600);
/// How often those are looked for, while new scripts come.
const SWEEP: Duration = Duration::from_secs(60);

/// The SHA-1 of a source, by which clients name it.
pub type Sha = [u8; 20];

struct Script {
    source: Bytes,
    databases: Databases,
    is_pinned: bool,
    loaded: Instant,
    used: Instant,
}

pub(super) struct Scripts {
    by_sha: HashMap<(TenantId, Sha), Script>,
    bytes: usize,
    /// An eviction does not shrink it, so that new scripts on a full node only take the place of old ones.
    permit: Permit,
    next_sweep: Option<Instant>,
    pub(super) flushes: u64,
}

impl Scripts {
    pub(super) fn new(buffers: &Buffers) -> Self {
        Self {
            by_sha: HashMap::new(),
            bytes: 0,
            permit: buffers.permit_anyway(PermitKind::Scripts, 0),
            next_sweep: None,
            flushes: 0,
        }
    }

    pub(super) fn get(&mut self, tenant: TenantId, sha: &Sha) -> Option<(Bytes, Databases)> {
        let script = self.by_sha.get_mut(&(tenant, *sha))?;
        script.used = Instant::now();
        Some((script.source.clone(), script.databases))
    }

    pub(super) fn load(&mut self, new: &pb::BrokerScript, at: Instant) {
        let Ok(sha) = Sha::try_from(&new.sha[..]) else {
            return;
        };
        let key = (TenantId::decode(&new.tenant), sha);
        let bytes = new.source.len() + FIXED_BYTES;
        if !self.by_sha.contains_key(&key) {
            self.forget_unused(at);
            let wanted = self.permit.bytes().max(self.bytes + bytes);
            if wanted > MAX_SOURCE_BYTES || self.permit.resize(wanted).is_err() {
                self.evict(self.permit.bytes());
            }
            self.bytes += bytes;
        }
        let script = self.by_sha.entry(key).or_insert_with(|| Script {
            source: Bytes::copy_from_slice(&new.source),
            databases: Databases::default(),
            is_pinned: false,
            loaded: at,
            used: at,
        });
        script.databases.0 |= new.databases;
        script.is_pinned |= new.is_pinned;
        script.loaded = script.loaded.max(at);
        script.used = script.used.max(at);
    }

    /// Whether each is pinned, when it was used, and its key. Those that go first come first.
    fn eviction_order(&self) -> Vec<(bool, Instant, (TenantId, Sha))> {
        let mut order: Vec<_> = self
            .by_sha
            .iter()
            .map(|(key, it)| (it.is_pinned, it.used, *key))
            .collect();
        order.sort_unstable();
        order
    }

    fn remove(&mut self, key: &(TenantId, Sha)) {
        if let Some(script) = self.by_sha.remove(key) {
            self.bytes -= script.source.len() + FIXED_BYTES;
        }
    }

    /// Frees an eighth of the room, because it has to sort all.
    fn evict(&mut self, room: usize) {
        for (_, _, key) in self.eviction_order() {
            if self.bytes > room / 8 * 7 {
                self.remove(&key);
            }
        }
    }

    fn forget_unused(&mut self, now: Instant) {
        if self.by_sha.len() <= KEPT_UNUSED || self.next_sweep > Some(now) {
            return;
        }
        self.next_sweep = Some(now + SWEEP);
        let mut order = self.eviction_order();
        order.retain(|(is_pinned, ..)| !is_pinned);
        order.truncate(order.len().saturating_sub(KEPT_UNUSED));
        for (_, used, key) in order {
            if used + IDLE < now {
                self.remove(&key);
                self.permit.resize_anyway(self.bytes);
            }
        }
    }

    /// A flush that arrives late spares what was loaded after it.
    pub(super) fn flush(&mut self, flush: &pb::BrokerFlush, at: Instant) {
        let flushed = TenantId::decode(&flush.tenant);
        self.flushes += 1;
        self.by_sha.retain(|(tenant, _), script| {
            if *tenant == flushed && script.loaded <= at {
                script.databases.0 &= !flush.databases;
            }
            script.databases.0 != 0
        });
        self.bytes = self
            .by_sha
            .values()
            .map(|it| it.source.len() + FIXED_BYTES)
            .sum();
        self.permit.resize_anyway(self.bytes);
    }

    pub(super) fn snapshot(&self) -> Vec<pb::BrokerScript> {
        let all = self
            .by_sha
            .iter()
            .map(|((tenant, sha), script)| pb::BrokerScript {
                sha: Bytes::copy_from_slice(sha),
                source: script.source.clone(),
                databases: script.databases.0,
                is_pinned: script.is_pinned,
                tenant: tenant.encode(),
            });
        all.collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::process::memory::{Memory, MemoryUser};

    fn sha(nth: u64) -> Sha {
        let mut sha = Sha::default();
        sha[..8].copy_from_slice(&nth.to_be_bytes());
        sha
    }

    #[test]
    fn sources_keep_their_size_once_the_node_is_full() {
        let memory = Memory::using(0);
        let (mut scripts, began) = (Scripts::new(&memory.buffers()), Instant::now());
        for nth in 0..200 {
            if nth == 50 {
                memory.hold(&[(MemoryUser::Locks, 60 << 20)]);
            }
            let script = pb::BrokerScript {
                sha: Bytes::copy_from_slice(&sha(nth)),
                source: Bytes::from(vec![b' '; (100 << 10) - FIXED_BYTES]),
                databases: 1,
                is_pinned: true,
                tenant: TenantId::SHARED.encode(),
            };
            scripts.load(&script, began + Duration::from_secs(nth));
            assert!(scripts.bytes <= 50 * (100 << 10));
        }
        assert!(scripts.by_sha.len() > 50 * 7 / 8);
        assert!(scripts.get(TenantId::SHARED, &sha(199)).is_some());
    }

    #[test]
    fn generated_scripts_do_not_pile_up_and_loaded_ones_stay() {
        let (mut scripts, began) = (Scripts::new(&Memory::using(0).buffers()), Instant::now());
        for second in 0..3_600 {
            let script = pb::BrokerScript {
                sha: Bytes::copy_from_slice(&sha(second)),
                source: Bytes::from_static(b"return 1"),
                databases: 1,
                is_pinned: second == 0,
                tenant: TenantId::SHARED.encode(),
            };
            scripts.load(&script, began + Duration::from_secs(second));
            assert!(scripts.by_sha.len() < KEPT_UNUSED + 100);
        }
        let mut has = |nth| scripts.get(TenantId::SHARED, &sha(nth)).is_some();
        assert_eq!([has(0), has(1), has(2_600)], [true, false, true]);
    }
}
