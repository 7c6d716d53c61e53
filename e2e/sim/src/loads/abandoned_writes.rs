//! One Redis client at each node, which closes its connection when a write has timed out.
//!
//! Checks: a write that was sent to a frozen node, and given up before that node ran again, is never applied. Not in runs
//! with cut or slow links: there the close may arrive seconds after the write.

use std::{sync::Arc, time::Duration};

use lockstep_harness::progress::{ClientProgress, ServedCounter};
use parking_lot::Mutex;
use redis::AsyncTypedCommands as _;
use tokio::{
    task::JoinSet,
    time::{Instant, sleep, timeout},
};

use super::{Load, Pacer, Verdict, calls::connect_redis};
use crate::{
    admin::eventually,
    cluster::hosts,
    os::HostId,
    outages,
    plan::{Fault, Plan},
};

/// The shortest default of well-known clients.
const TIMEOUT: Duration = Duration::from_secs(2);
/// Longer than a close takes to reach a node.
const CLOSING: Duration = Duration::from_millis(500);

/// The keys of the writes that must not be applied.
type Abandoned = Arc<Mutex<Vec<String>>>;

pub struct AbandonedWrites {
    progress: ClientProgress,
    abandoned: Abandoned,
    is_checked: bool,
    clients: JoinSet<()>,
}

impl AbandonedWrites {
    pub fn start(plan: &Plan) -> Self {
        let (progress, abandoned) = (ClientProgress::default(), Abandoned::default());
        // One count for all, because the client of a broken node is not served.
        let served = progress.add_client();
        let clients = hosts(plan.founders)
            .map(|host| write(host, served.clone(), Arc::clone(&abandoned)))
            .collect();
        Self {
            progress,
            abandoned,
            is_checked: !plan.has_any(&[Fault::Cut, Fault::SlowLink, Fault::LateRequests]),
            clients,
        }
    }
}

async fn write(host: HostId, served: ServedCounter, abandoned: Abandoned) {
    let (mut keys, mut pacer) = ((0..).map(|nth| format!("{host}/{nth}")), Pacer::default());
    loop {
        pacer.pause().await;
        let Ok(mut connection) = connect_redis(host).await else {
            continue;
        };
        for key in keys.by_ref() {
            pacer.pause().await;
            let sent = Instant::now();
            if let Ok(Ok(())) = timeout(TIMEOUT, connection.set(&key, 1)).await {
                served.increment();
                continue;
            }
            drop(connection);
            sleep(CLOSING).await;
            if outages::has_lasted(host, sent) {
                abandoned.lock().push(key);
            }
            break;
        }
    }
}

impl Load for AbandonedWrites {
    fn progress(&self) -> Vec<u64> {
        self.progress.counts()
    }

    fn finish(mut self: Box<Self>, _: usize) -> Verdict {
        self.clients.abort_all();
        Box::pin(async move {
            let abandoned = std::mem::take(&mut *self.abandoned.lock());
            let mut findings = Vec::new();
            for key in abandoned.iter().filter(|_| self.is_checked) {
                let exists = async || Ok(connect_redis(HostId(1)).await?.exists(key).await?);
                if eventually("a key is read", exists).await? {
                    findings.push(format!("the abandoned write of {key} was applied"));
                }
            }
            Ok(findings)
        })
    }
}
