//! Clients write values with a TTL, and read them through any node just before and just after its end.
//!
//! Checks: a value lasts as long as its TTL and no longer, and never comes back.

use std::{
    convert::Infallible,
    sync::{
        Arc,
        atomic::{AtomicU64, Ordering},
    },
    time::Duration,
};

use anyhow::ensure;
use lockstep_proto::cache::v1::{self as pb, cache_service_client::CacheServiceClient};
use tokio::{
    task::JoinSet,
    time::{Instant, sleep, sleep_until},
};
use tonic::transport::Channel;

use super::{Load, Verdict, random_write_policy, report_failure};
use crate::{
    admin::connect,
    cluster::hosts,
    plan::{Fault, Plan},
    random::{MILLISECOND, SECOND},
};

const NAMESPACE: &str = "expiry";
const CLIENTS: usize = 6;
/// Clocks count whole milliseconds.
const ROUNDING: Duration = Duration::from_millis(5);

pub struct Expiry {
    shared: Arc<Shared>,
    clients: JoinSet<()>,
}

struct Shared {
    nodes: Vec<CacheServiceClient<Channel>>,
    is_durable: bool,
    /// How far the replicas' expiry clocks may be apart; none if there is no bound.
    skew: Option<Duration>,
    rounds: [AtomicU64; CLIENTS],
}

/// A replica's clock is behind its leader's by the delay of the quickest entry, and a new replica has seen few.
fn clock_skew(plan: &Plan) -> Option<Duration> {
    let may_lose_all =
        plan.has_any(&[Fault::Crash, Fault::PowerLoss]) || plan.has_any(Fault::DESTRUCTIVE);
    let has_new_replicas = may_lose_all || plan.has_any(&[Fault::Restart, Fault::Scale]);
    if may_lose_all && plan.has_any(&[Fault::WrongClock]) {
        // After all replicas were down, the wall clocks decide.
        None
    } else if has_new_replicas && plan.has_any(Fault::ALL_SLOW) {
        Some(3 * SECOND)
    } else if has_new_replicas {
        Some(SECOND)
    } else {
        Some(ROUNDING + 2 * (plan.peer_latency + plan.sync_time))
    }
}

impl Expiry {
    pub async fn start(plan: &Plan) -> anyhow::Result<Self> {
        let policy = random_write_policy();
        let shared = Arc::new(Shared {
            nodes: hosts(plan.founders)
                .map(connect)
                .map(CacheServiceClient::new)
                .collect(),
            is_durable: policy != pb::WritePolicy::BackLocal,
            skew: clock_skew(plan),
            rounds: Default::default(),
        });
        let request = pb::CreateNamespaceRequest {
            name: NAMESPACE.to_owned(),
            settings: Some(pb::NamespaceSettings {
                write_policy: policy.into(),
                spread: true,
                ..Default::default()
            }),
            ..Default::default()
        };
        shared.any_node().create_namespace(request).await?;
        let clients = (0..CLIENTS)
            .map(|id| report_failure(Arc::clone(&shared).run_client(id)))
            .collect();
        Ok(Self { shared, clients })
    }
}

impl Shared {
    fn any_node(&self) -> CacheServiceClient<Channel> {
        self.nodes[rand::random_range(0..self.nodes.len())].clone()
    }

    async fn run_client(self: Arc<Self>, id: usize) -> anyhow::Result<Infallible> {
        loop {
            let key = format!("{id}/{}", crate::os::position().time.as_millis());
            let ttl_ms = rand::random_range(200..3_000);
            let request = pb::PutRequest {
                namespace: NAMESPACE.to_owned(),
                key: key.clone().into(),
                value: "value".into(),
                lifetime: Some(pb::Lifetime {
                    lifetime: Some(pb::lifetime::Lifetime::TtlMs(ttl_ms)),
                }),
                ..Default::default()
            };
            let (sent, ttl) = (Instant::now(), Duration::from_millis(ttl_ms));
            if self.any_node().put(request).await.is_ok() {
                self.rounds[id].fetch_add(1, Ordering::Relaxed);
                self.watch(&key, sent + ttl, Instant::now() + ttl).await?;
            }
            sleep(100 * MILLISECOND).await;
        }
    }

    /// Reads a value whose TTL ends between these times.
    async fn watch(&self, key: &str, earliest: Instant, latest: Instant) -> anyhow::Result<()> {
        let skew = self.skew.unwrap_or_default();
        let before = earliest - skew - rand::random_range(10..100) * MILLISECOND;
        let mut was_absent = false;
        for due in [before, latest, latest + skew] {
            sleep_until(due).await;
            let request = pb::GetRequest {
                namespace: NAMESPACE.to_owned(),
                key: key.to_owned().into(),
            };
            let late = Instant::now() - latest;
            let Ok(answer) = self.any_node().get(request).await else {
                continue;
            };
            let early = earliest - Instant::now();
            if answer.into_inner().value.is_some() {
                ensure!(
                    self.skew.is_none() || late < skew,
                    "{key} is there {late:?} after its TTL"
                );
                ensure!(!was_absent, "{key} has come back");
            } else if self.is_durable {
                ensure!(
                    self.skew.is_none() || early < skew,
                    "{key} is gone {early:?} before its TTL ends"
                );
                was_absent = true;
            }
        }
        Ok(())
    }
}

impl Load for Expiry {
    fn progress(&self) -> Vec<u64> {
        self.shared
            .rounds
            .iter()
            .map(|rounds| rounds.load(Ordering::Relaxed))
            .collect()
    }

    fn finish(mut self: Box<Self>, _: usize) -> Verdict {
        self.clients.abort_all();
        Box::pin(async { Ok(Vec::new()) })
    }
}
