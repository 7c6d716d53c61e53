//! Threads, futexes, clocks and randomness.

use std::{
    ffi::{c_int, c_long, c_uint, c_void},
    ptr, slice,
    sync::{
        LazyLock,
        atomic::{AtomicU32, Ordering},
    },
    time::Duration,
};

use libc::{clockid_t, pthread_attr_t, pthread_t, timespec};
use rand::Rng as _;

use super::fail;
use crate::os::{
    host::ThreadId,
    rocksdb_threads,
    scheduler::State,
    switch::{await_turn, cancel_stall, enter, stall_point, unsimulated, wait},
};

/// How often glibc calls a key's destructor if it sets the key again.
const DESTRUCTOR_ROUNDS: usize = 4;

type ThreadMain = extern "C" fn(*mut c_void) -> *mut c_void;

struct ThreadStart {
    main: ThreadMain,
    argument: *mut c_void,
    turn: &'static AtomicU32,
}

/// Its destructor ends a simulated thread, after those of all other thread-locals.
static EXIT_KEY: LazyLock<libc::pthread_key_t> = LazyLock::new(|| {
    let mut key = 0;
    // SAFETY: the pointer is valid.
    unsafe { libc::pthread_key_create(&raw mut key, Some(exit_in_last_round)) };
    key
});

extern "C" fn exit_in_last_round(round: *mut c_void) {
    if round.addr() < DESTRUCTOR_ROUNDS {
        // SAFETY: the key exists, and its value is only a counter.
        unsafe { libc::pthread_setspecific(*EXIT_KEY, round.wrapping_byte_add(1)) };
    } else {
        wait(State::Ended, None);
    }
}

extern "C" fn start_thread(start: *mut c_void) -> *mut c_void {
    // SAFETY: `pthread_create` below has leaked this box for this thread.
    let start = unsafe { Box::from_raw(start.cast::<ThreadStart>()) };
    await_turn(start.turn);
    // Rust enters each thread in a B-tree by an address, so its first allocations differ between runs.
    cancel_stall();
    exit_in_last_round(ptr::null_mut());
    (start.main)(start.argument)
}

fn duration(time: &timespec) -> Duration {
    Duration::new(time.tv_sec as u64, time.tv_nsec as u32)
}

fn time_until(clock: clockid_t, deadline: &timespec) -> Option<Duration> {
    enter(|kernel| duration(deadline).saturating_sub(kernel.clock(clock)))
}

/// Rust's futexes are private. The C++ library's are not, and may be shared with RocksDB's threads.
///
/// # Safety
/// As for the system call. A word that is woken may be freed already.
unsafe fn futex(
    word: *mut u32,
    operation: c_int,
    value: u32,
    timeout: *const timespec,
) -> Option<c_long> {
    let is_absolute = match operation ^ libc::FUTEX_PRIVATE_FLAG {
        libc::FUTEX_WAKE => return enter(|kernel| kernel.wake_futex(word.addr(), value).into()),
        libc::FUTEX_WAIT => false,
        libc::FUTEX_WAIT_BITSET => true,
        _ => return None,
    };
    // SAFETY: a wait has a valid word, and a valid timeout or none.
    let (found, timeout) = unsafe {
        (
            AtomicU32::from_ptr(word).load(Ordering::Relaxed),
            timeout.as_ref(),
        )
    };
    if found != value {
        return Some(fail(libc::EAGAIN));
    }
    let timeout = match timeout {
        Some(deadline) if is_absolute => time_until(libc::CLOCK_MONOTONIC, deadline),
        relative => relative.map(duration),
    };
    let has_timed_out = wait(State::Futex(word.addr()), timeout)?;
    Some(if has_timed_out {
        fail(libc::ETIMEDOUT)
    } else {
        0
    })
}

replace! {
    /// Rust passes attributes and C++ does not, which tells our threads from RocksDB's.
    fn pthread_create(handle: *mut pthread_t, attributes: *const pthread_attr_t, main: ThreadMain, argument: *mut c_void) -> c_int {
        if attributes.is_null() {
            rocksdb_threads::note_new_thread();
            return None;
        }
        enter(|kernel| {
            let id = kernel.add_thread();
            let thread = &mut kernel.threads[id.0];
            let start = Box::into_raw(Box::new(ThreadStart { main, argument, turn: thread.turn }));
            let errno = pthread_create(handle, attributes, start_thread, start.cast());
            assert!(errno == 0, "this machine allows no more threads");
            thread.handle = *handle;
            0
        })
    }

    fn pthread_join(handle: pthread_t, result: *mut *mut c_void) -> c_int {
        let live = enter(|kernel| kernel.threads.iter().position(|it| it.handle == handle && it.state != State::Ended))??;
        wait(State::Joining(ThreadId(live)), None);
        Some(unsimulated(|| pthread_join(handle, result)))
    }

    fn syscall(number: c_long, a: *mut c_void, b: usize, c: usize, d: *mut c_void, e: usize, f: usize) -> c_long {
        match number {
            libc::SYS_futex => futex(a.cast(), b as c_int, c as u32, d.cast()),
            libc::SYS_getrandom => Some(getrandom(a, b, 0) as c_long),
            _ => None,
        }
    }

    fn getrandom(buffer: *mut c_void, length: usize, flags: c_uint) -> isize {
        if length > 0 {
            buffer.write_bytes(0, length);
            enter(|kernel| kernel.thread().entropy.fill_bytes(slice::from_raw_parts_mut(buffer.cast(), length)));
        }
        Some(length as isize)
    }

    /// The SDK sends it in a session's labels.
    fn getpid() -> libc::pid_t {
        Some(libc::pid_t::MAX)
    }

    fn clock_gettime(clock: clockid_t, time: *mut timespec) -> c_int {
        // RocksDB reads the other clocks too, and unpredictably.
        let may_stall = || (clock == libc::CLOCK_BOOTTIME).then(stall_point);
        may_stall();
        let now = enter(|kernel| kernel.clock(clock))?;
        may_stall();
        time.write(timespec { tv_sec: now.as_secs() as _, tv_nsec: now.subsec_nanos().into() });
        Some(0)
    }

    fn nanosleep(time: *const timespec, left: *mut timespec) -> c_int {
        Some(clock_nanosleep(libc::CLOCK_MONOTONIC, 0, time, left))
    }

    fn clock_nanosleep(clock: clockid_t, flags: c_int, time: *const timespec, left: *mut timespec) -> c_int {
        let timeout = if flags == libc::TIMER_ABSTIME { time_until(clock, &*time)? } else { duration(&*time) };
        wait(State::Sleeping, Some(timeout)).map(|_| 0)
    }
}
