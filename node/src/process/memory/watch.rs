//! The task that measures the node's memory and its users.
//!
//! Invariant: above [`TARGET`], the users' sizes and the baseline are at most [`USERS_LOOKS`] looks old.

use std::{
    sync::{Arc, atomic::Ordering},
    time::Duration,
};

use tokio_util::sync::CancellationToken;

use super::{Memory, Share, TARGET, Users, baseline::Baseline, gaps::Gaps, pages};
use crate::process::ticks::Ticks;

/// How often memory is measured: little is taken on in that time beside what is left above the mark.
const LOOK: Duration = Duration::from_millis(100);
/// Every so many looks, the limit and the users' sizes are read again, and log entries that were there the last time leave
/// memory. They would hold on to pages that are otherwise free, long after the last write.
const AGING_LOOKS: u64 = 50;
/// Above [`TARGET`], or if there are quotas, the users' sizes are read every so many looks.
const USERS_LOOKS: u64 = 2;

/// Measures memory now and then, until cancelled. After each look, the cache may `fit` itself into its share. Now and
/// then, the shards are to `free_unused` memory, and to `measure` their users.
pub async fn watch(
    memory: Arc<Memory>,
    fit: impl Fn(&Memory, &mut Share),
    free_unused: impl Fn(),
    mut measure: impl FnMut() -> Users,
    ticks: Ticks,
    stop: CancellationToken,
) {
    let (mut share, mut gaps) = (Share::default(), Gaps::default());
    let mut baseline = Baseline::default();
    let mut has_grown = false;
    let mut purging = pages::Purging::default();
    let mut looks = ticks.every(LOOK);
    for look in 0_u64.. {
        tokio::select! {
            () = stop.cancelled() => return,
            _ = looks.tick() => {}
        }
        pages::return_unused_pages();
        let is_aging = look.is_multiple_of(AGING_LOOKS);
        if is_aging {
            memory.read_limit();
        }
        memory.look(&mut gaps);
        lockstep_allocator::purge_promptly(purging.is_urgent(memory.spare()));
        if !has_grown && memory.used() > pages::MAX_BYTES_IN_HUGE_PAGES {
            has_grown = true;
            pages::stop_huge_pages();
        }
        let is_half_full = memory.used() > memory.mark(TARGET);
        memory.note_half_full(is_half_full);
        if is_aging || is_half_full {
            free_unused();
        }
        let is_watched = is_half_full || memory.has_quotas();
        if is_aging || (is_watched && look.is_multiple_of(USERS_LOOKS)) {
            let users = measure();
            let stored = users.bytes.values().sum();
            let unusable = memory.unusable_gaps.load(Ordering::Relaxed);
            let bytes = baseline.measure(memory.live(), unusable, stored, memory.limit());
            memory.baseline.store(bytes, Ordering::Relaxed);
            *memory.users.write() = users;
        }
        fit(&memory, &mut share);
        let is_tight = share.is_tight(memory.limit(), memory.used());
        memory.tight.store(is_tight, Ordering::Relaxed);
    }
}
