//! SDK clients that delete their queue when a fault begins, and create it again. A copy of the deletion may be delayed
//! at a node or on a link, while another copy succeeds.
//!
//! Checks: a queue is there until its client deletes it.

use std::{convert::Infallible, sync::atomic::Ordering};

use anyhow::ensure;
use lockstep_client::{Client, ClientConfig, QueueOptions, Queues, Reason, RequestError};
use lockstep_harness::progress::{ClientProgress, ServedCounter};
use tokio::{
    task::JoinSet,
    time::{sleep, timeout},
};

use super::{FAULT_INJECTED, Load, MAJORITY_HEALED, Verdict, founders, report_failure};
use crate::{
    plan::Plan,
    random::{MILLISECOND, SECOND},
};

pub struct LateDeletions {
    progress: ClientProgress,
    clients: JoinSet<()>,
}

impl LateDeletions {
    pub async fn start(plan: &Plan) -> anyhow::Result<Self> {
        let (progress, mut clients) = (ClientProgress::default(), JoinSet::new());
        for id in 0..plan.founders {
            let mut endpoints = founders(plan);
            endpoints.rotate_left(id);
            let queues = Client::connect(ClientConfig::new(endpoints))
                .await?
                .queues();
            let client = recreate(queues, format!("late-{id}"), progress.add_client());
            clients.spawn(report_failure(client));
        }
        Ok(Self { progress, clients })
    }
}

async fn recreate(
    queues: Queues,
    name: String,
    served: ServedCounter,
) -> anyhow::Result<Infallible> {
    let options = QueueOptions::new().partitions(1);
    loop {
        while queues.declare_with(&name, &options).await.is_err() {
            sleep(200 * MILLISECOND).await;
        }
        served.increment();
        // It asks nothing between the fault and the deletion, or it would have found a healthy node by then.
        loop {
            let is_missing = is_not_found(&queues.get(&name).await);
            ensure!(
                !is_missing,
                "a late deletion has taken the next queue {name}"
            );
            let fault = timeout(SECOND, FAULT_INJECTED.notified()).await;
            let is_due = fault.is_ok() && rand::random_ratio(1, 2);
            if is_due || MAJORITY_HEALED.load(Ordering::Relaxed) {
                break;
            }
        }
        loop {
            let deleted = queues.delete(&name).await;
            if deleted.is_ok() || is_not_found(&deleted) {
                break;
            }
            sleep(200 * MILLISECOND).await;
        }
    }
}

fn is_not_found<T>(result: &Result<T, RequestError>) -> bool {
    matches!(result, Err(RequestError::Refused(error)) if error.reason == Reason::QueueNotFound)
}

impl Load for LateDeletions {
    fn progress(&self) -> Vec<u64> {
        self.progress.counts()
    }

    fn finish(mut self: Box<Self>, _: usize) -> Verdict {
        self.clients.abort_all();
        Box::pin(async { Ok(Vec::new()) })
    }
}
