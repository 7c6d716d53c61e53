//! The simulated operating system: threads, clocks, randomness, TCP and the journal's disk.
//!
//! This program defines the libc functions that reach these, so nodes and clients run unchanged. Their threads are real,
//! but only one runs at a time, and time jumps ahead when all wait. RocksDB's own threads are not simulated.
//!
//! Invariant: whatever a simulated thread observes follows from the seed.

#![expect(unsafe_code, reason = "it defines libc's functions and the allocator")]

mod allocator;
mod host;
mod kernel;
mod libc_calls;
mod link;
mod network;
mod rocksdb_threads;
mod scheduler;
mod stalls;
mod switch;

use std::{mem, thread, time::Duration};

use self::{host::Process, kernel::Kernel, scheduler::State};
pub use self::{
    host::{Host, HostId, JournalWrite, ProcessId, VOLUME_BYTES},
    link::Link,
    stalls::{MAX_SLOW_TASKS, Stalls},
    switch::{set_counting, unsimulated},
};

/// With so many threads, parking_lot's table grows to a size that suits twice as many.
const PARKED_THREADS: usize = 342;
const A_CENTURY: Duration = Duration::from_secs(100 * 365 * 86_400);

fn with<T>(work: impl FnOnce(&mut Kernel) -> T) -> T {
    switch::enter(work).expect("only simulated threads control the simulation")
}

/// Makes the calling thread the first simulated one, on the clients' host. A socket buffers `window` bytes.
pub fn boot(seed: u64, hosts: usize, window: usize) {
    switch::boot(Kernel::new(seed, hosts, window));
    disable_fair_unlocking();
}

/// parking_lot unlocks fairly at times that depend on a lock's address, and addresses differ between runs. Those times
/// count from when its table last grew, so this grows it in the far future.
fn disable_fair_unlocking() {
    let uptime = configure(HostId::CLIENTS, |host| {
        mem::replace(&mut host.uptime, A_CENTURY)
    });
    thread::scope(|scope| {
        for _ in 0..PARKED_THREADS {
            scope.spawn(|| {
                let mutex = parking_lot::Mutex::new(());
                parking_lot::Condvar::new().wait_for(&mut mutex.lock(), Duration::from_millis(10));
            });
        }
    });
    configure(HostId::CLIENTS, |host| host.uptime = uptime);
}

/// Keeps this process on the nth of its CPUs, or else on the one that Linux has chosen. Switching threads between CPUs is
/// much slower.
pub fn pin_to_cpu(nth: Option<usize>) {
    let cpus = 0..libc::CPU_SETSIZE as usize;
    // SAFETY: all zeros are an empty set, the calls get its size, and only `cpus` are used as indexes.
    unsafe {
        let (mut allowed, mut only): (libc::cpu_set_t, libc::cpu_set_t) = mem::zeroed();
        libc::sched_getaffinity(0, size_of_val(&allowed), &raw mut allowed);
        let chosen = nth.and_then(|nth| {
            cpus.clone()
                .filter(|cpu| libc::CPU_ISSET(*cpu, &allowed))
                .cycle()
                .nth(nth)
        });
        let cpu = chosen.unwrap_or(libc::sched_getcpu() as usize);
        if cpus.contains(&cpu) {
            libc::CPU_SET(cpu, &mut only);
            libc::sched_setaffinity(0, size_of_val(&only), &raw const only);
        }
    }
}

/// Ends the real process without the destructors of RocksDB, whose databases are still open.
pub fn exit() -> ! {
    // SAFETY: it has no preconditions.
    unsafe { libc::_exit(0) }
}

/// Where the simulation is.
#[derive(Default)]
pub struct Position {
    pub time: Duration,
    /// The calling thread's.
    pub host: HostId,
    /// A hash of all thread switches and all bytes sent so far.
    pub trace: u64,
}

/// All zeros outside of the simulation.
pub fn position() -> Position {
    let position = switch::enter(|kernel| Position {
        time: kernel.now,
        host: kernel.process().host,
        trace: kernel.trace.digest(),
    });
    position.unwrap_or_default()
}

/// Starts a process, which may have one tokio runtime.
pub fn spawn(host: HostId, main: impl FnOnce() + Send + 'static) -> ProcessId {
    let process = with(|kernel| {
        kernel.hosts[host.0].has_power = true;
        kernel.processes.push(Process::on(host));
        *kernel
            .starting
            .insert(ProcessId(kernel.processes.len() - 1))
    });
    // As large as a main thread's stack.
    let started = thread::Builder::new().stack_size(8 << 20).spawn(main);
    started.expect("a thread starts");
    process
}

/// Stops a process, like SIGSTOP.
pub fn freeze(process: ProcessId) {
    // All nodes share some statics, such as the metrics, so no thread may stop while it holds or awaits their locks.
    let stalls = set_stalls(Stalls::default());
    while !with(Kernel::end_stalls) {
        thread::sleep(Duration::from_micros(1));
    }
    with(|kernel| kernel.freeze(process));
    set_stalls(stalls);
}

/// Continues a frozen process.
pub fn thaw(process: ProcessId) {
    with(|kernel| kernel.thaw(process));
}

/// Ends a process, like SIGKILL. Returns its journal's unsynced writes, oldest first.
pub fn kill(process: ProcessId) -> Vec<JournalWrite> {
    freeze(process);
    with(|kernel| {
        kernel.close_all(process);
        mem::take(&mut kernel.processes[process.0].unsynced)
    })
}

/// Resets all connections of a host.
pub fn reset_connections(host: HostId) {
    with(|kernel| kernel.reset_all(host));
}

/// Reads or changes a host.
pub fn configure<T>(host: HostId, change: impl FnOnce(&mut Host) -> T) -> T {
    with(|kernel| change(&mut kernel.hosts[host.0]))
}

/// Changes the link in one direction.
pub fn set_link(from: HostId, to: HostId, link: Link) {
    with(|kernel| kernel.links[from.0][to.0] = link);
}

/// Sets how the nodes' threads stall, and returns the previous setting.
pub fn set_stalls(stalls: Stalls) -> Stalls {
    with(|kernel| mem::replace(&mut kernel.stalls, stalls))
}

/// Stalls a few of a node's tasks, from when they next run until so much time from now.
pub fn slow_down_tasks(host: HostId, time: Duration) {
    with(|kernel| kernel.slow_down_tasks(host, time));
}

/// Waits until another thread of this process stalls.
pub fn await_stall() {
    switch::wait(State::AwaitingStall, None);
}
