//! Waits for RocksDB's flushes and compactions, whose threads are not simulated. A node can tell how far they have come
//! by what it finds after a crash.
//!
//! Invariant: after RocksDB has synced a file, no simulated thread passes a stall point until those threads are idle.

use std::{
    ffi::{c_char, c_void},
    fs,
    path::PathBuf,
    sync::{
        Mutex,
        atomic::{AtomicBool, Ordering},
    },
    thread,
    time::Duration,
};

const POLL: Duration = Duration::from_micros(100);

static HAS_SYNCED: AtomicBool = AtomicBool::new(false);
/// The threads' `stat` files, unless there may be new ones.
static THREADS: Mutex<Option<Vec<PathBuf>>> = Mutex::new(None);

/// RocksDB syncs whenever its set of tables changes, which is when it schedules compactions.
pub(super) fn note_sync() {
    HAS_SYNCED.store(true, Ordering::Relaxed);
}

pub(super) fn note_new_thread() {
    *THREADS.lock().expect("a panic ends the process") = None;
}

#[inline]
pub(super) fn may_be_busy() -> bool {
    HAS_SYNCED.load(Ordering::Relaxed)
}

/// Call it outside of the simulation.
#[cold]
pub(super) fn await_idle() {
    let mut threads = THREADS.lock().expect("a panic ends the process");
    let threads = threads.get_or_insert_with(find);
    let is_busy = |stat| fs::read_to_string(stat).is_ok_and(|stat| !stat.contains(") S "));
    HAS_SYNCED.store(false, Ordering::Relaxed);
    // Twice, because a thread may wake one that was already looked at.
    while threads.iter().chain(&*threads).any(is_busy) || HAS_SYNCED.swap(false, Ordering::Relaxed)
    {
        thread::sleep(POLL);
    }
}

/// Drops no table file, like RocksDB while all are at level 0. Their levels differ between runs despite the wait, and
/// would decide whether the node has records left to delete.
#[unsafe(export_name = "__wrap_rocksdb_delete_file_in_range_cf")]
extern "C" fn drop_no_tables(
    _db: *mut c_void,
    _family: *mut c_void,
    _from: *const c_char,
    _from_length: usize,
    _to: *const c_char,
    _to_length: usize,
    _error: *mut *mut c_char,
) {
}

fn find() -> Vec<PathBuf> {
    let all = fs::read_dir("/proc/self/task").expect("/proc is mounted");
    all.flatten()
        .map(|thread| thread.path().join("stat"))
        .filter(|stat| fs::read_to_string(stat).is_ok_and(|stat| stat.contains("(rocksdb:")))
        .collect()
}
