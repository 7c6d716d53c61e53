//! Workers that wait in `BLMOVE` at each node, and a client that pushes jobs. Each node's workers have their own
//! destination, so the lists show for whom a job was taken.
//!
//! Checks: no job is taken for a node that was frozen or dead before its push. Each confirmed job is in exactly one list.

use std::{collections::BTreeSet, convert::Infallible, sync::Arc, time::Duration};

use anyhow::ensure;
use lockstep_harness::progress::{ClientProgress, ServedCounter};
use parking_lot::Mutex;
use redis::{AsyncTypedCommands as _, Direction, LposOptions, aio::MultiplexedConnection};
use tokio::{
    task::JoinSet,
    time::{Instant, timeout},
};

use super::{Load, Pacer, Verdict, calls::connect_redis, report_failure};
use crate::{admin::eventually, cluster::hosts, os::HostId, outages, plan::Plan};

const JOBS: &str = "blocked/jobs";
const WORKERS_PER_NODE: usize = 2;
const WAIT: Duration = Duration::from_secs(10);
/// For a push with its check.
const PUSH_TIMEOUT: Duration = Duration::from_secs(4);

type Confirmed = Arc<Mutex<BTreeSet<u64>>>;

pub struct BlockedClients {
    nodes: usize,
    progress: ClientProgress,
    confirmed: Confirmed,
    clients: JoinSet<()>,
}

impl BlockedClients {
    pub fn start(plan: &Plan) -> Self {
        let (progress, confirmed) = (ClientProgress::default(), Confirmed::default());
        // One count for all, because the workers of a broken node are not served.
        let received = progress.add_client();
        let mut clients: JoinSet<()> = (0..WORKERS_PER_NODE)
            .flat_map(|_| hosts(plan.founders))
            .map(|host| work(host, received.clone()))
            .collect();
        clients.spawn(report_failure(push(plan.founders, Arc::clone(&confirmed))));
        Self {
            nodes: plan.founders,
            progress,
            confirmed,
            clients,
        }
    }
}

fn taken(host: HostId) -> String {
    format!("blocked/{host}")
}

async fn work(host: HostId, received: ServedCounter) {
    let mut pacer = Pacer::default();
    loop {
        pacer.pause().await;
        let Ok(mut connection) = connect_redis(host).await else {
            continue;
        };
        loop {
            let (from, to, seconds) = (Direction::Left, Direction::Right, WAIT.as_secs_f64());
            let moved = connection.blmove(JOBS, taken(host), from, to, seconds);
            match timeout(2 * WAIT, moved).await {
                Ok(Ok(Some(_))) => received.increment(),
                Ok(Ok(None)) => {}
                Ok(Err(_)) | Err(_) => break,
            }
        }
    }
}

async fn push(nodes: usize, confirmed: Confirmed) -> anyhow::Result<Infallible> {
    let (mut job, mut pacer) = (0, Pacer::default());
    loop {
        pacer.pause().await;
        job += 1;
        let attempt = async {
            let mut connection = connect_redis(HostId(rand::random_range(1..=nodes))).await?;
            let sent = Instant::now();
            connection.rpush(JOBS, job).await?;
            confirmed.lock().insert(job);
            stopped_taker(&mut connection, nodes, job, sent).await
        };
        if let Ok(Ok(host)) = timeout(PUSH_TIMEOUT, attempt).await {
            ensure!(
                host.is_none(),
                "job {job} was taken for {host:?}, which had stopped"
            );
        }
    }
}

/// The node for which a job was taken, although it has not run since the job was sent.
async fn stopped_taker(
    connection: &mut MultiplexedConnection,
    nodes: usize,
    job: u64,
    sent: Instant,
) -> anyhow::Result<Option<HostId>> {
    for host in hosts(nodes).filter(|host| outages::has_lasted(*host, sent)) {
        let found: Option<u64> = connection
            .lpos(taken(host), job, LposOptions::default())
            .await?;
        if found.is_some() && outages::has_lasted(host, sent) {
            return Ok(Some(host));
        }
    }
    Ok(None)
}

impl Load for BlockedClients {
    fn progress(&self) -> Vec<u64> {
        self.progress.counts()
    }

    fn finish(mut self: Box<Self>, _: usize) -> Verdict {
        self.clients.abort_all();
        Box::pin(async move {
            let mut read = redis::pipe();
            for list in hosts(self.nodes).map(taken).chain([JOBS.to_owned()]) {
                read.atomic().lrange(list, 0, -1);
            }
            let read = async || {
                Ok(read
                    .query_async(&mut connect_redis(HostId(1)).await?)
                    .await?)
            };
            let lists: Vec<Vec<u64>> = eventually("the lists are read", read).await?;
            let mut found = BTreeSet::new();
            for job in lists.into_iter().flatten() {
                ensure!(found.insert(job), "job {job} is there twice");
            }
            let confirmed = self.confirmed.lock();
            let lost = confirmed.difference(&found);
            Ok(lost.map(|job| format!("job {job} is lost")).collect())
        })
    }
}
