//! Decides where threads *stall*: they sleep as if they were preempted, and the node's other threads overtake their task.
//! This is what finds races between tasks.
//!
//! A *stall point* is an allocation, or a read of the boot clock. Nearly every task has one, so the product needs no hooks.

use std::{
    hash::{BuildHasher as _, BuildHasherDefault, DefaultHasher},
    time::Duration,
};

use rand::RngExt as _;

use super::{host::HostId, kernel::Kernel};
use crate::random::{MILLISECOND, log_uniform};

/// A thread that is not to stall reports its work after so many stall points.
const REPORT_EVERY: u32 = 100_000;
/// One of so many tasks is slow. A node has some dozen that run all the time.
const SLOW_TASK_RATIO: u64 = 20;
/// Each takes a worker thread.
pub const MAX_SLOW_TASKS: usize = 2;

/// How the nodes' threads stall at random. By default they do not.
#[derive(Clone, Copy, Debug, Default)]
pub struct Stalls {
    /// The chance for each time that a thread is scheduled.
    pub chance: f64,
    pub longest: Duration,
}

/// Long stalls of a few tasks. Random stalls mostly hit the busiest tasks, and these hit all alike.
pub(super) struct SlowTasks {
    host: HostId,
    until: Duration,
    stalled: usize,
}

impl Kernel {
    pub fn slow_down_tasks(&mut self, host: HostId, time: Duration) {
        self.slow_tasks = Some(SlowTasks {
            host,
            until: self.now + time,
            stalled: 0,
        });
    }

    /// Those of the running thread's host, while further tasks are to stall.
    fn open_slow_tasks(&mut self) -> Option<&mut SlowTasks> {
        let host = self.process().host;
        self.slow_tasks
            .as_mut()
            .filter(|it| it.host == host && self.now < it.until && it.stalled < MAX_SLOW_TASKS)
    }

    /// After how many stall points the running thread is to call [`Self::take_stall`].
    pub fn plan_stall(&mut self) -> u32 {
        // The checkers trust the times that clients record.
        let is_node = self.process().host != HostId::CLIENTS;
        let planned = if self.open_slow_tasks().is_some() {
            (self.rng.random_range(1..=8), None)
        } else if is_node && self.rng.random_bool(self.stalls.chance) {
            let stall = log_uniform(&mut self.rng, self.stalls.longest / 64, self.stalls.longest);
            let most = 1 << self.rng.random_range(0..8);
            (self.rng.random_range(1..=most), Some(stall))
        } else {
            (REPORT_EVERY, None)
        };
        self.thread().next_stall = planned;
        planned.0
    }

    /// How long the running thread stalls now, if it does.
    pub fn take_stall(&mut self) -> Option<Duration> {
        let (points, planned) = self.thread().next_stall;
        self.process().work += u64::from(points);
        let stall = planned.or_else(|| self.stall_slow_task())?;
        if stall > MILLISECOND
            && let Some(watchdog) = self.process().watchdog.take()
        {
            self.wake(watchdog);
        }
        Some(stall)
    }

    fn stall_slow_task(&mut self) -> Option<Duration> {
        let now = self.now;
        let slow = self.open_slow_tasks()?;
        let task = tokio::task::try_id()?;
        let hash = BuildHasherDefault::<DefaultHasher>::new().hash_one((task, slow.until));
        hash.is_multiple_of(SLOW_TASK_RATIO).then(|| {
            slow.stalled += 1;
            slow.until - now
        })
    }
}
