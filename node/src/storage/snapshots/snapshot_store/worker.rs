//! The one thread that writes the snapshots of all shards.
//!
//! RocksDB takes about 4 MiB of buffers to write one, and glibc keeps them in an arena of each thread that has. On
//! tokio's blocking threads, they would add up to what a node with a full cache has left for locks and queues.
//!
//! Invariant: the runtime waits for a job before it shuts down, as for any blocking task.

use std::{
    io,
    panic::{AssertUnwindSafe, catch_unwind},
    sync::{OnceLock, mpsc},
    thread,
};

use crate::process::blocking::spawn_blocking;

type Job = Box<dyn FnOnce() + Send>;

/// Its thread starts with the first job, and ends after it is dropped.
#[derive(Default)]
pub(crate) struct SnapshotWorker {
    /// Holds at most one job of each replica.
    jobs: OnceLock<io::Result<mpsc::Sender<Job>>>,
}

fn start() -> io::Result<mpsc::Sender<Job>> {
    let (jobs, queued) = mpsc::channel::<Job>();
    thread::Builder::new()
        .name("snapshots".to_owned())
        .spawn(move || {
            for job in queued {
                // Its caller gets an error.
                let _ = catch_unwind(AssertUnwindSafe(job));
            }
        })?;
    Ok(jobs)
}

impl SnapshotWorker {
    /// Runs a job after those that came before.
    pub(super) async fn run<T: Send + 'static>(
        &self,
        job: impl FnOnce() -> T + Send + 'static,
    ) -> io::Result<T> {
        let jobs = self.jobs.get_or_init(start).as_ref().cloned();
        let jobs = jobs.map_err(|error| io::Error::other(error.to_string()))?;
        let wait = move || {
            let (done, result) = mpsc::channel();
            // Either failure closes the channel of the result.
            let _ = jobs.send(Box::new(move || drop(done.send(job()))));
            result
                .recv()
                .map_err(|_| io::Error::other("the thread that writes snapshots has panicked"))
        };
        spawn_blocking(wait).await.map_err(io::Error::other)?
    }
}
