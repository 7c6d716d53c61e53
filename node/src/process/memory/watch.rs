//! The task that measures what a node holds.
//!
//! Invariant: while memory or disk space is not ample, the users' sizes are at most [`USERS_LOOKS`] looks old.

use std::{
    sync::{Arc, atomic::Ordering::Relaxed},
    time::Duration,
};

use tokio_util::sync::CancellationToken;

use super::{Memory, Users, host, pages::Pages};
use crate::process::ticks::Ticks;

/// How often memory is measured: little is taken on in that time beside what is left to small users.
const LOOK: Duration = Duration::from_millis(100);
/// Every so many looks, the limit and the users' sizes are read again, and what is unused is freed.
const IDLE_LOOKS: u64 = 50;
/// While they can decide a refusal, the users' sizes are read every so many looks.
const USERS_LOOKS: u64 = 2;
/// A shortage is logged at most once in so many looks: a full node can reach its soft limit many times a second.
const LOG_LOOKS: u64 = 10;

/// The logical size of all states.
#[derive(Clone, Copy, Debug)]
pub struct StateSize {
    /// In bytes.
    pub bytes: u64,
    /// False if a shard was busy, so that an earlier size stands in for it.
    pub is_current: bool,
}

/// What a node's replicas and its cache hold in memory.
pub trait Holdings {
    /// False while the node starts.
    fn is_loaded(&self) -> bool;

    /// Measures the states. Unless it is to `read_all`, it may miss the very latest entries.
    fn state(&mut self, read_all: bool) -> StateSize;

    /// Divides the states among their users.
    fn users(&mut self) -> Users;

    /// False if the users' sizes can decide a refusal in a shard.
    fn has_ample_room(&self) -> bool;

    /// Holds the copies that can be dropped to so many bytes. Returns how many they take.
    fn fit_copies(&mut self, room: u64) -> u64;

    /// Frees what nobody needs any more.
    fn free_unused(&self);
}

/// Measures now and then, until cancelled.
pub async fn watch(
    memory: Arc<Memory>,
    mut holdings: impl Holdings,
    ticks: Ticks,
    stop: CancellationToken,
) {
    let (mut pages, mut was_short, mut was_loaded) = (Pages::default(), false, false);
    let mut looks = ticks.every(LOOK);
    for look in 0_u64.. {
        tokio::select! {
            () = stop.cancelled() => return,
            _ = looks.tick() => {}
        }
        let is_due = look.is_multiple_of(IDLE_LOOKS);
        if is_due {
            memory.read_limit();
        }
        let is_loaded = holdings.is_loaded();
        memory.claims.settle(|has_ended| {
            let state = holdings.state(has_ended);
            memory.state.store(state.bytes, Relaxed);
            state.is_current
        });
        memory.learn_resident(host::resident().unwrap_or(0), was_loaded);
        was_loaded = is_loaded;
        memory.learn_shortage();
        pages.tend(&memory);
        if is_due || memory.is_tight() {
            holdings.free_unused();
        }
        let is_decisive = memory.is_tight() || memory.has_quotas() || !holdings.has_ample_room();
        if is_due || (is_decisive && look.is_multiple_of(USERS_LOOKS)) {
            let users = holdings.users();
            *memory.users.write() = users;
        }
        let copies = holdings.fit_copies(memory.room_for_copies());
        memory.copies.store(copies, Relaxed);
        if look.is_multiple_of(LOG_LOOKS) {
            log_change(&memory, &mut was_short);
        }
    }
}

fn log_change(memory: &Memory, was_short: &mut bool) {
    let problem = memory.problem();
    if std::mem::replace(was_short, problem.is_some()) != problem.is_some() {
        let [data_mib, used_mib, limit_mib] =
            [memory.counted(), memory.resident(), memory.limit()].map(|bytes| bytes >> 20);
        match problem {
            Some(problem) => tracing::warn!(data_mib, used_mib, limit_mib, "{problem}"),
            None => tracing::info!(data_mib, used_mib, limit_mib, "there is memory again"),
        }
    }
}
