//! A client that fills the nodes' memory with a list and deletes it, again and again, beside a neighbour with a few keys.
//!
//! Checks: the list is refused near the soft limit, and never passes the hard limit. The neighbour is never refused. A
//! deletion makes room.

use std::{convert::Infallible, time::Duration};

use anyhow::ensure;
use lockstep_harness::progress::{ClientProgress, ServedCounter};
use redis::{AsyncTypedCommands as _, RedisResult, aio::MultiplexedConnection};
use tokio::{
    task::JoinSet,
    time::{Instant, sleep, timeout},
};

use super::{Load, Pacer, Verdict, calls::connect_redis, report_failure};
use crate::{
    os::HostId,
    plan::{Fault, Plan, SMALL_MEMORY_BYTES},
    random::MILLISECOND,
};

const LIST: &str = "filling/list";
const ELEMENT_BYTES: u64 = 64 << 10;
/// The limits of a node with so little memory, in elements.
const SOFT_LIMIT: u64 = SMALL_MEMORY_BYTES / 2 / ELEMENT_BYTES;
const HARD_LIMIT: u64 = SOFT_LIMIT / 8 * 9;
/// Between two pushes. It keeps them as slow beside these limits as real ones are beside real limits.
const PAUSE: Duration = Duration::from_millis(30);
/// So many pushes are refused before the list is deleted, while the neighbour works beside it.
const REFUSALS: u32 = 50;
const ANSWER_TIMEOUT: Duration = Duration::from_secs(4);
/// Within this time a node that has not applied a deletion is no longer counted among the voters.
const ROOM_TIMEOUT: Duration = Duration::from_secs(10);

pub struct Filling {
    progress: ClientProgress,
    clients: JoinSet<()>,
}

impl Filling {
    pub fn start(plan: &Plan) -> Self {
        let (progress, mut clients) = (ClientProgress::default(), JoinSet::new());
        let is_alone = !plan.has_any(&[Fault::LowSpace, Fault::LowMemory]);
        let (nodes, [large, small]) = (plan.founders, [(); 2].map(|()| progress.add_client()));
        clients.spawn(report_failure(fill(nodes, is_alone, large)));
        clients.spawn(report_failure(neighbour(nodes, is_alone, small)));
        Self { progress, clients }
    }
}

/// Sends a command to a database on any node. None if it got no answer, or one that says nothing about memory.
async fn send<T>(
    nodes: usize,
    database: u8,
    command: impl AsyncFnOnce(&mut MultiplexedConnection) -> RedisResult<T>,
) -> Option<Result<T, String>> {
    let attempt = async {
        let mut connection = connect_redis(HostId(rand::random_range(1..=nodes)))
            .await
            .ok()?;
        redis::cmd("SELECT")
            .arg(database)
            .exec_async(&mut connection)
            .await
            .ok()?;
        match command(&mut connection).await {
            Ok(reply) => Some(Ok(reply)),
            Err(error) => (error.code() == Some("OOM")).then(|| Err(error.to_string())),
        }
    };
    timeout(ANSWER_TIMEOUT, attempt).await.ok()?
}

/// `is_alone`: no fault takes memory or disk space.
async fn fill(nodes: usize, is_alone: bool, served: ServedCounter) -> anyhow::Result<Infallible> {
    let element = vec![7_u8; ELEMENT_BYTES as usize];
    let (mut refusals, mut deleted) = (0, Instant::now());
    loop {
        sleep(PAUSE).await;
        let push = async |to: &mut MultiplexedConnection| to.rpush(LIST, &element).await;
        match send(nodes, 1, push).await {
            Some(Ok(length)) => {
                ensure!(length as u64 <= HARD_LIMIT, "{length} elements were taken")
            }
            Some(Err(refusal)) => {
                refusals += 1;
                let count = async |to: &mut MultiplexedConnection| to.llen(LIST).await;
                if is_alone
                    && deleted.elapsed() > ROOM_TIMEOUT
                    && let Some(Ok(length)) = send(nodes, 1, count).await
                {
                    ensure!(
                        length as u64 >= SOFT_LIMIT * 3 / 4,
                        "at {length} elements: {refusal}"
                    );
                }
            }
            None => continue,
        }
        served.increment();
        while refusals >= REFUSALS {
            let delete = async |to: &mut MultiplexedConnection| to.del(LIST).await;
            match send(nodes, 1, delete).await {
                Some(Ok(_)) => (refusals, deleted) = (0, Instant::now()),
                Some(Err(refusal)) => anyhow::bail!("a deletion was refused: {refusal}"),
                None => sleep(200 * MILLISECOND).await,
            }
        }
    }
}

async fn neighbour(
    nodes: usize,
    is_alone: bool,
    served: ServedCounter,
) -> anyhow::Result<Infallible> {
    let (mut key, mut pacer) = (0_u64, Pacer::default());
    loop {
        pacer.pause().await;
        key += 1;
        match send(nodes, 2, async |to: &mut MultiplexedConnection| {
            to.set(key, 1).await
        })
        .await
        {
            Some(Err(refusal)) if is_alone => anyhow::bail!("the neighbour was refused: {refusal}"),
            Some(_) => served.increment(),
            None => {}
        }
    }
}

impl Load for Filling {
    fn progress(&self) -> Vec<u64> {
        self.progress.counts()
    }

    fn finish(mut self: Box<Self>, _: usize) -> Verdict {
        self.clients.abort_all();
        Box::pin(async { Ok(Vec::new()) })
    }
}
