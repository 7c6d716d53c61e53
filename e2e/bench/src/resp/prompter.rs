//! Waits for Redis's replicas without the stalls that `WAITAOF` has by itself.
//!
//! A replica reports what it has synced when the primary asks, and otherwise once a second. The primary asks when a
//! client begins to wait, and the replica answers before it syncs that client's write. So only a later waiter releases
//! an earlier one, and if all clients wait at once, they stall for up to a second. The prompter then has the primary ask again.
//!
//! Invariant: it sends nothing while confirmations arrive, or while nobody waits.

use std::{
    net::SocketAddr,
    sync::{
        Arc,
        atomic::{AtomicU64, Ordering::Relaxed},
    },
    time::Duration,
};

use tokio::time::sleep;
use tokio_util::task::AbortOnDropHandle;

use super::{Connection, Request};
use crate::program::tolerate;

/// On the primary's disk and one replica's: two of three, as in Lockstep.
const WAIT: &str = "WAITAOF 1 1 0";
/// Reaches the replicas, so that the primary has to ask them, but is not written to any disk.
const PROMPT: &str = "PUBLISH prompt now;WAIT 1 0";
/// Longer than a round of replication takes, also in three zones.
const PATIENCE: Duration = Duration::from_millis(5);

#[derive(Default)]
struct Waits {
    begun: AtomicU64,
    ended: AtomicU64,
}

pub(crate) struct Prompter {
    wait: Request,
    waits: Arc<Waits>,
    _task: AbortOnDropHandle<()>,
}

impl Prompter {
    pub(crate) async fn start(primary: SocketAddr) -> anyhow::Result<Self> {
        let connection = Connection::open(primary).await?;
        let waits = Arc::new(Waits::default());
        let prompting = prompt(connection, Arc::clone(&waits));
        let task = tokio::spawn(async move {
            tolerate("prompting Redis's replicas", prompting.await);
        });
        Ok(Self {
            wait: Request::new(WAIT),
            waits,
            _task: AbortOnDropHandle::new(task),
        })
    }

    /// Sends a connection's pipeline with a `WAITAOF` in the same packet, and reads the replies.
    pub(crate) async fn confirm(&self, connection: &mut Connection) -> anyhow::Result<()> {
        connection.queue(&self.wait, || 0);
        self.during(connection.flush()).await
    }

    /// For a client that sends the `WAITAOF` itself.
    pub(crate) async fn during<F: Future>(&self, wait: F) -> F::Output {
        self.waits.begun.fetch_add(1, Relaxed);
        let answer = wait.await;
        self.waits.ended.fetch_add(1, Relaxed);
        answer
    }
}

async fn prompt(mut connection: Connection, waits: Arc<Waits>) -> anyhow::Result<()> {
    loop {
        let (ended, begun) = (waits.ended.load(Relaxed), waits.begun.load(Relaxed));
        sleep(PATIENCE).await;
        if begun > ended && waits.ended.load(Relaxed) == ended {
            connection.call(PROMPT).await?;
        }
    }
}

#[cfg(test)]
mod tests {
    use tokio::io::AsyncReadExt as _;

    use super::*;

    #[tokio::test]
    async fn a_wait_that_does_not_end_is_prompted() {
        let (near, mut far) = tokio::io::duplex(1_024);
        let waits = Arc::new(Waits::default());
        waits.begun.store(1, Relaxed);
        let wanted = Request::new(PROMPT).bytes;
        let mut sent = vec![0; wanted.len()];
        tokio::select! {
            ended = prompt(Connection::over(Box::new(near)), waits) => panic!("{ended:?}"),
            read = far.read_exact(&mut sent) => read.unwrap(),
        };
        assert_eq!(sent, wanted);
    }
}
