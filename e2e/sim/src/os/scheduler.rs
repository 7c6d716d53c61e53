//! Chooses the thread that runs next, and advances time.
//!
//! Invariant: time jumps ahead only when no thread can run.

use std::{sync::atomic::AtomicU32, time::Duration};

use rand::{RngExt as _, SeedableRng as _, rngs::SmallRng};

use super::{
    host::{HostId, ProcessId, ThreadId},
    kernel::{Kernel, Timer, TimerId},
};
use crate::random::MICROSECOND;

/// Timeouts end up to so much later, like Linux's.
const TIMER_SLACK: Duration = Duration::from_micros(50);
/// A thread switch counts as so many stall points.
const SWITCH_WORK: u64 = 20;
/// A node that passes so many and is never idle is in a busy loop.
const MAX_WORK: u64 = 2_000_000;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum State {
    Runnable,
    Stalled,
    AwaitingStall,
    Sleeping,
    Polling,
    Futex(usize),
    Joining(ThreadId),
    Ended,
}

pub(super) struct Thread {
    pub process: ProcessId,
    pub state: State,
    /// The real futex on which it waits for its turn.
    pub turn: &'static AtomicU32,
    pub handle: libc::pthread_t,
    /// What `getrandom` gives it.
    pub entropy: SmallRng,
    pub has_timed_out: bool,
    timeout: Option<TimerId>,
    /// After how many stall points it asks again, and how long it stalls there.
    pub next_stall: (u32, Option<Duration>),
}

impl Kernel {
    pub fn add_thread(&mut self) -> ThreadId {
        let thread = Thread {
            process: self
                .starting
                .take()
                .unwrap_or_else(|| self.thread().process),
            state: State::Sleeping,
            turn: Box::leak(Box::default()),
            handle: 0,
            entropy: SmallRng::from_rng(&mut self.rng),
            has_timed_out: false,
            timeout: None,
            next_stall: (0, None),
        };
        let id = ThreadId(self.threads.len());
        self.threads.push(thread);
        self.wake(id);
        id
    }

    /// Makes the running thread wait, or end.
    pub fn suspend(&mut self, state: State, timeout: Option<Duration>) {
        let me = self.running;
        let timeout = timeout.map(|timeout| {
            let slack = self.rng.random_range(MICROSECOND..TIMER_SLACK);
            self.set_timer((self.now + slack).saturating_add(timeout), Timer::Wake(me))
        });
        let thread = self.thread();
        (thread.state, thread.timeout, thread.has_timed_out) = (state, timeout, false);
        match state {
            State::Stalled => return,
            State::AwaitingStall => self.process().watchdog = Some(me),
            State::Futex(address) => self.futexes.entry(address).or_default().push_back(me),
            State::Polling => self.process().poller = Some(me),
            State::Ended => self.wake_all(State::Joining(me)),
            State::Runnable | State::Sleeping | State::Joining(_) => {}
        }
        let process = self.process();
        process.active_threads -= 1;
        if process.active_threads == 0 {
            process.work = 0;
        }
    }

    /// Ends a thread's wait.
    pub fn wake(&mut self, id: ThreadId) {
        let thread = &mut self.threads[id.0];
        let process = &mut self.processes[thread.process.0];
        if let Some(timeout) = thread.timeout.take() {
            self.timers.remove(&timeout);
        }
        if let State::Futex(address) = thread.state {
            self.futexes
                .entry(address)
                .or_default()
                .retain(|waiter| *waiter != id);
        }
        process.poller.take_if(|poller| *poller == id);
        process.active_threads += usize::from(thread.state != State::Stalled);
        thread.state = State::Runnable;
        process
            .frozen
            .as_mut()
            .unwrap_or(&mut self.runnable)
            .push(id);
    }

    fn wake_all(&mut self, state: State) {
        for id in 0..self.threads.len() {
            if self.threads[id].state == state {
                self.wake(ThreadId(id));
            }
        }
    }

    /// Wakes the oldest waiters of a futex, and says how many.
    pub fn wake_futex(&mut self, address: usize, most: u32) -> u32 {
        for woken in 0..most {
            match self
                .futexes
                .get(&address)
                .and_then(|waiters| waiters.front())
            {
                Some(waiter) => self.wake(*waiter),
                None => return woken,
            }
        }
        most
    }

    /// Chooses the next running thread.
    pub fn schedule(&mut self) {
        self.now += MICROSECOND;
        while let Some(timer) = self.timers.first_entry()
            && (self.runnable.is_empty() || timer.key().0 <= self.now)
        {
            self.now = self.now.max(timer.key().0);
            match timer.remove() {
                Timer::Wake(thread) => {
                    self.threads[thread.0].has_timed_out = true;
                    self.wake(thread);
                }
                Timer::Deliver(socket) => self.deliver(socket),
            }
        }
        assert!(!self.runnable.is_empty(), "all threads wait for ever");
        let chosen = self.rng.random_range(0..self.runnable.len());
        self.running = self.runnable.swap_remove(chosen);
        let switch = self.now.as_nanos() << 32 | self.running.0 as u128;
        self.trace.update(&switch.to_le_bytes());
        self.process().work += SWITCH_WORK;
    }

    pub fn is_in_busy_loop(&mut self) -> bool {
        let process = self.process();
        process.host != HostId::CLIENTS && process.work > MAX_WORK
    }

    /// True if all other threads wait.
    pub fn end_stalls(&mut self) -> bool {
        self.slow_tasks = None;
        self.wake_all(State::Stalled);
        self.runnable.is_empty()
    }

    pub fn freeze(&mut self, process: ProcessId) {
        self.processes[process.0].frozen.get_or_insert_default();
    }

    pub fn thaw(&mut self, process: ProcessId) {
        let frozen = self.processes[process.0].frozen.take();
        self.runnable.extend(frozen.unwrap_or_default());
    }
}
