//! Clients that take one short turn after the other, each in a session of its own.
//!
//! Invariant: a turn ends at its first failure, so each of its checks knows the outcome of all its earlier calls.

use std::{sync::Arc, time::Duration};

use lockstep_harness::progress::{ClientProgress, ServedCounter};
use tokio::{task::JoinSet, time::timeout};
use tonic::{Status, transport::Channel};

use super::{FAULT_INJECTED, Load, Verdict, calls::Session};
use crate::{admin::connect, cluster::hosts, plan::Plan, report};

const CLIENTS: usize = 3;
/// Longer than a failover, and short enough that an abandoned lock is soon free.
const TTL: Duration = Duration::from_secs(4);
/// How long a turn waits for a lock.
pub const LOCK_WAIT: Duration = Duration::from_secs(2);
const MAX_PAUSE: Duration = Duration::from_secs(2);

pub trait Turn: Send + Sync + 'static {
    /// A failed call is an error. A wrong answer ends the run, through [`check`].
    fn take(&self, session: &mut Session) -> impl Future<Output = Result<(), Status>> + Send;
}

/// Ends the run with a finding unless something holds.
pub fn check(holds: bool, finding: impl FnOnce() -> String) {
    if !holds {
        report::fail(finding);
    }
}

pub struct Turns {
    progress: ClientProgress,
    clients: JoinSet<()>,
}

impl Turns {
    pub fn start(plan: &Plan, turn: impl Turn) -> Self {
        let nodes: Vec<_> = hosts(plan.founders).map(connect).collect();
        let (turn, progress) = (Arc::new(turn), ClientProgress::default());
        let clients = (0..CLIENTS)
            .map(|_| run_client(Arc::clone(&turn), nodes.clone(), progress.add_client()))
            .collect();
        Self { progress, clients }
    }
}

async fn run_client<T: Turn>(turn: Arc<T>, mut nodes: Vec<Channel>, served: ServedCounter) {
    loop {
        let is_served = match Session::open(&nodes[0], TTL).await {
            Ok(mut session) => {
                let taken = turn.take(&mut session).await;
                if let Err(status) = &taken {
                    tracing::debug!(session = session.id, %status, "a turn has failed");
                }
                // If this fails, the session expires.
                let _ = session.close().await;
                taken.is_ok()
            }
            Err(_) => false,
        };
        if is_served {
            served.increment();
        }
        if !is_served || rand::random_ratio(1, 4) {
            nodes.rotate_left(1);
        }
        let pause = rand::random_range(Duration::ZERO..MAX_PAUSE);
        let _ = timeout(pause, FAULT_INJECTED.notified()).await;
    }
}

impl Load for Turns {
    fn progress(&self) -> Vec<u64> {
        self.progress.counts()
    }

    fn finish(mut self: Box<Self>, _: usize) -> Verdict {
        self.clients.abort_all();
        Box::pin(async { Ok(Vec::new()) })
    }
}
