//! Runs long background work at a low CPU priority, so that requests go first on a node whose cores are busy.
//!
//! Invariant: the caller's own priority never changes. A process without privileges could not raise it again.

use std::{panic::resume_unwind, thread};

/// Added to the caller's nice value. Linux then gives the thread a tenth of the CPU time of each that it competes with.
#[cfg(target_os = "linux")]
const NICE_INCREMENT: i32 = 10;

/// The CPU priority of a piece of work.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Priority {
    /// That of requests.
    Normal,
    /// For work whose delay costs only memory or disk space that the node can spare.
    Low,
}

impl Priority {
    /// Does the work, and blocks meanwhile. The work's panic becomes the caller's.
    pub fn run<T: Send>(self, work: impl FnOnce() -> T + Send) -> T {
        if self == Self::Normal {
            return work();
        }
        let mut work = Some(work);
        let done = thread::scope(|scope| {
            let builder = thread::Builder::new().name("background".to_owned());
            let thread = builder.spawn_scoped(scope, || {
                lower_own_priority();
                work.take().map(|work| work())
            });
            let joined = thread.ok()?.join();
            joined.unwrap_or_else(|panic| resume_unwind(panic))
        });
        match (done, work) {
            (Some(done), _) => done,
            // The process may start no more threads.
            (None, Some(work)) => work(),
            (None, None) => unreachable!("a thread that takes the work returns its result"),
        }
    }
}

/// Only on Linux is the nice value that of a thread; elsewhere it would slow the whole node.
fn lower_own_priority() {
    #[cfg(target_os = "linux")]
    if let Err(error) = rustix::process::nice(NICE_INCREMENT) {
        tracing::debug!(%error, "background work keeps the priority of requests");
    }
}

#[cfg(test)]
#[cfg(target_os = "linux")]
mod tests {
    use super::*;

    fn own_nice() -> i32 {
        rustix::process::getpriority_process(None).unwrap()
    }

    #[test]
    fn only_the_work_gets_the_low_priority() {
        let before = own_nice();
        let lowered = (before + NICE_INCREMENT).min(19);
        assert_eq!(Priority::Low.run(own_nice), lowered);
        assert_eq!([Priority::Normal.run(own_nice), own_nice()], [before; 2]);
    }

    #[test]
    #[should_panic(expected = "of the work")]
    fn a_panic_reaches_the_caller() {
        Priority::Low.run(|| panic!("of the work"));
    }
}
