//! All state of the simulated operating system.
//!
//! Invariant: ids and descriptors are never reused, and nothing is iterated in the order of addresses.

use std::{
    collections::{BTreeMap, VecDeque},
    ffi::c_int,
    net::SocketAddrV4,
    time::Duration,
};

use rand::{SeedableRng as _, rngs::SmallRng};
use xxhash_rust::xxh3::Xxh3Default;

use super::{
    host::{Host, HostId, Process, ProcessId, ThreadId},
    link::Link,
    network::Socket,
    scheduler::Thread,
    stalls::{SlowTasks, Stalls},
};

/// When a timer is due, and a serial number that orders equal times.
pub(super) type TimerId = (Duration, u64);

pub(super) enum Timer {
    Wake(ThreadId),
    /// This socket's oldest packet arrives.
    Deliver(c_int),
}

pub(super) struct Kernel {
    pub now: Duration,
    pub rng: SmallRng,
    pub trace: Xxh3Default,
    pub timers: BTreeMap<TimerId, Timer>,
    timers_set: u64,
    pub hosts: Vec<Host>,
    pub processes: Vec<Process>,
    /// The process of the next new thread, if not its parent's.
    pub starting: Option<ProcessId>,
    pub threads: Vec<Thread>,
    pub running: ThreadId,
    pub runnable: Vec<ThreadId>,
    /// Waiting threads, by address.
    pub futexes: BTreeMap<usize, VecDeque<ThreadId>>,
    pub stalls: Stalls,
    pub slow_tasks: Option<SlowTasks>,
    /// By sender, then receiver.
    pub links: Vec<Vec<Link>>,
    pub sockets: Vec<Socket>,
    pub listeners: BTreeMap<SocketAddrV4, c_int>,
    /// Most bytes that a socket has sent and its peer has not read.
    pub window: usize,
}

impl Kernel {
    pub fn new(seed: u64, hosts: usize, window: usize) -> Self {
        let mut kernel = Self {
            now: Duration::ZERO,
            rng: SmallRng::seed_from_u64(seed),
            trace: Xxh3Default::new(),
            timers: BTreeMap::new(),
            timers_set: 0,
            hosts: vec![Host::HEALTHY; hosts],
            processes: vec![Process::on(HostId::CLIENTS)],
            starting: Some(ProcessId(0)),
            threads: Vec::new(),
            running: ThreadId(0),
            runnable: Vec::new(),
            futexes: BTreeMap::new(),
            stalls: Stalls::default(),
            slow_tasks: None,
            links: vec![vec![Link::Up(Duration::ZERO); hosts]; hosts],
            sockets: Vec::new(),
            listeners: BTreeMap::new(),
            window,
        };
        kernel.add_thread();
        kernel.schedule();
        kernel
    }

    /// The running thread.
    pub fn thread(&mut self) -> &mut Thread {
        &mut self.threads[self.running.0]
    }

    /// The running thread's process.
    pub fn process(&mut self) -> &mut Process {
        let process = self.thread().process;
        &mut self.processes[process.0]
    }

    /// The running thread's host.
    pub fn host(&mut self) -> &Host {
        let host = self.process().host;
        &self.hosts[host.0]
    }

    /// Reads a clock of the running thread's host. That changes nothing, because RocksDB does it unpredictably.
    pub fn clock(&mut self, clock: libc::clockid_t) -> Duration {
        match clock {
            libc::CLOCK_REALTIME | libc::CLOCK_REALTIME_COARSE => self.now + self.host().unix_time,
            libc::CLOCK_THREAD_CPUTIME_ID | libc::CLOCK_PROCESS_CPUTIME_ID => Duration::ZERO,
            _ => self.now + self.host().uptime,
        }
    }

    pub fn set_timer(&mut self, due: Duration, timer: Timer) -> TimerId {
        self.timers_set += 1;
        self.timers.insert((due, self.timers_set), timer);
        (due, self.timers_set)
    }
}
