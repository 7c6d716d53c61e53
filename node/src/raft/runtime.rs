//! Raft's runtime: tokio, with the clock that counts leases.
//!
//! Invariant: every promise that Raft makes for a time (a follower's vote, a leader's lease) is
//! counted by [`BootTime`], which keeps counting while the machine sleeps.

use std::{any::type_name, future::Future, time::Duration};

use openraft::{AsyncRuntime, OptionalSend, impls::TokioRuntime};

use super::task_group;
use crate::process::boot_time::BootTime;

/// openraft's tasks that only pass messages, and so share their replica's [task group](task_group). Nothing but the names
/// of their types tells them apart. Any other runs alone: applying entries or sending a snapshot must not delay heartbeats.
const GROUPED: [&str; 6] = [
    "RaftCore",
    "ReplicationCore",
    "HeartbeatWorker",
    "DeadlineNotifier",
    "StepDownWatcher",
    "io_completion_forwarder",
];

impl openraft::Instant for BootTime {
    fn now() -> Self {
        Self::now()
    }

    fn checked_add(&self, duration: Duration) -> Option<Self> {
        Some(*self + duration).filter(|later| *later - *self == duration)
    }

    fn checked_sub(&self, duration: Duration) -> Option<Self> {
        Some(*self - duration).filter(|earlier| *self - *earlier == duration)
    }
}

/// See the module.
#[derive(Debug)]
pub struct Runtime(TokioRuntime);

impl AsyncRuntime for Runtime {
    type JoinError = task_group::JoinError;
    type JoinHandle<T: OptionalSend + 'static> = task_group::JoinHandle<T>;
    type Sleep = <TokioRuntime as AsyncRuntime>::Sleep;
    type Instant = BootTime;
    type TimeoutError = <TokioRuntime as AsyncRuntime>::TimeoutError;
    type Timeout<R, T: Future<Output = R> + OptionalSend> =
        <TokioRuntime as AsyncRuntime>::Timeout<R, T>;
    type ThreadLocalRng = <TokioRuntime as AsyncRuntime>::ThreadLocalRng;
    type Mpsc = <TokioRuntime as AsyncRuntime>::Mpsc;
    type Watch = <TokioRuntime as AsyncRuntime>::Watch;
    type Oneshot = <TokioRuntime as AsyncRuntime>::Oneshot;
    type Mutex<T: OptionalSend + 'static> = <TokioRuntime as AsyncRuntime>::Mutex<T>;

    fn spawn<T>(future: T) -> Self::JoinHandle<T::Output>
    where
        T: Future + OptionalSend + 'static,
        T::Output: OptionalSend + 'static,
    {
        if GROUPED.iter().any(|name| type_name::<T>().contains(name)) {
            task_group::spawn(Box::pin(future))
        } else {
            task_group::spawn_alone(Box::pin(future))
        }
    }

    fn sleep(duration: Duration) -> Self::Sleep {
        TokioRuntime::sleep(duration)
    }

    fn sleep_until(deadline: BootTime) -> Self::Sleep {
        TokioRuntime::sleep(deadline - BootTime::now())
    }

    fn timeout<R, F: Future<Output = R> + OptionalSend>(
        duration: Duration,
        future: F,
    ) -> Self::Timeout<R, F> {
        TokioRuntime::timeout(duration, future)
    }

    fn timeout_at<R, F: Future<Output = R> + OptionalSend>(
        deadline: BootTime,
        future: F,
    ) -> Self::Timeout<R, F> {
        TokioRuntime::timeout(deadline - BootTime::now(), future)
    }

    fn is_panic(join_error: &Self::JoinError) -> bool {
        *join_error == task_group::JoinError::Panicked
    }

    fn thread_rng() -> Self::ThreadLocalRng {
        TokioRuntime::thread_rng()
    }

    fn new(threads: usize) -> Self {
        Self(TokioRuntime::new(threads))
    }

    fn block_on<F, T>(&mut self, future: F) -> T
    where
        F: Future<Output = T>,
    {
        self.0.block_on(future)
    }
}
