//! Passes the CPU from one simulated thread to the next.
//!
//! Invariant: only the running thread has a pointer to the kernel, and it gives that up while it uses the kernel. So
//! there is never a second reference, and what the kernel itself calls reaches the real libc.

use std::{
    cell::Cell,
    ptr::{self, NonNull},
    sync::atomic::{AtomicPtr, AtomicU32, Ordering},
    time::Duration,
};

use super::{kernel::Kernel, rocksdb_threads, scheduler::State};

static KERNEL: AtomicPtr<Kernel> = AtomicPtr::new(ptr::null_mut());

thread_local! {
    static ACCESS: Cell<Option<NonNull<Kernel>>> = const { Cell::new(None) };
    /// Stall points until this thread may stall.
    static COUNTDOWN: Cell<u32> = const { Cell::new(u32::MAX) };
    static IS_COUNTING: Cell<bool> = const { Cell::new(true) };
}

/// While it is off, this thread's stall points have no effect on the simulation.
pub fn set_counting(is_on: bool) {
    IS_COUNTING.set(is_on);
}

pub(super) fn boot(kernel: Kernel) {
    let kernel = Box::into_raw(Box::new(kernel));
    assert!(
        KERNEL.swap(kernel, Ordering::AcqRel).is_null(),
        "a process runs one simulation"
    );
    ACCESS.set(NonNull::new(kernel));
}

/// None unless the calling thread is simulated.
#[inline]
pub(super) fn enter<T>(work: impl FnOnce(&mut Kernel) -> T) -> Option<T> {
    let mut kernel = ACCESS.get()?;
    // SAFETY: the kernel is never freed, and this is the only reference to it by the module's invariant.
    Some(unsimulated(|| work(unsafe { kernel.as_mut() })))
}

/// Runs `work` on the real operating system. The simulation stands still meanwhile.
#[inline]
pub fn unsimulated<T>(work: impl FnOnce() -> T) -> T {
    let access = ACCESS.take();
    let result = work();
    ACCESS.set(access);
    result
}

/// Lets other threads run until this one is woken. Says whether it timed out; none unless it is simulated.
pub(super) fn wait(state: State, timeout: Option<Duration>) -> Option<bool> {
    let (own, next) = enter(|kernel| {
        let own = kernel.thread().turn;
        kernel.suspend(state, timeout);
        kernel.schedule();
        (own, kernel.thread().turn)
    })?;
    ACCESS.set(None);
    next.store(1, Ordering::Release);
    if !ptr::eq(own, next) {
        futex(next, libc::FUTEX_WAKE, 1);
    }
    if state != State::Ended {
        await_turn(own);
    }
    enter(|kernel| kernel.thread().has_timed_out)
}

/// Returns when the scheduler has chosen this thread.
pub(super) fn await_turn(turn: &AtomicU32) {
    while turn.swap(0, Ordering::Acquire) == 0 {
        futex(turn, libc::FUTEX_WAIT, 0);
    }
    ACCESS.set(NonNull::new(KERNEL.load(Ordering::Acquire)));
    resume();
}

fn resume() {
    COUNTDOWN.set(enter(Kernel::plan_stall).unwrap_or(u32::MAX));
    // The panic hook ends the process, so this never unwinds out of the allocator.
    assert!(
        enter(Kernel::is_in_busy_loop) != Some(true),
        "a busy loop: the node is never idle"
    );
}

/// Stalls a simulated thread, if that is due.
#[inline]
pub(super) fn stall_point() {
    if rocksdb_threads::may_be_busy() {
        enter(|_| rocksdb_threads::await_idle());
    }
    if ACCESS.get().is_some()
        && IS_COUNTING.get()
        && COUNTDOWN.replace(COUNTDOWN.get().saturating_sub(1)) == 1
    {
        match enter(Kernel::take_stall).flatten() {
            Some(stall) => drop(wait(State::Stalled, Some(stall))),
            None => resume(),
        }
    }
}

/// This thread does not stall before its next wait.
pub(super) fn cancel_stall() {
    COUNTDOWN.set(u32::MAX);
}

fn futex(word: &AtomicU32, operation: libc::c_int, value: u32) {
    let (operation, no_timeout) = (
        operation | libc::FUTEX_PRIVATE_FLAG,
        ptr::null::<libc::timespec>(),
    );
    // SAFETY: the word outlives the call.
    unsafe { libc::syscall(libc::SYS_futex, word.as_ptr(), operation, value, no_timeout) };
}
