//! Light clients of all five kinds, on every shard, that measure how long they are not served.
//!
//! Invariant: a wait runs from the first attempt at a round until its success, so an error is no answer.

use std::{collections::BTreeMap, time::Duration};

use futures::future::join_all;
use lockstep_harness::{balancer::Balancer, cluster::Cluster, console::say};
use tokio::time::{Instant, sleep, timeout};
use tokio_util::sync::CancellationToken;

use super::{
    WAIT_LIMIT,
    front_ends::{RedisProbe, SqsProbe},
};
use crate::gaps::Probe;

/// Between two rounds, and before a retry: there are dozens of clients.
const PAUSE: Duration = Duration::from_millis(300);
/// A client gives up a round after so long.
pub(super) const GIVE_UP: Duration = Duration::from_secs(25);

/// The longest wait of each kind of client.
pub(super) type Waits = BTreeMap<&'static str, Duration>;

pub(super) struct Clients(Vec<Client>);

struct Client {
    kind: &'static str,
    /// What it uses, for messages.
    target: String,
    protocol: Protocol,
    rounds: u64,
}

enum Protocol {
    Sdk(Box<Probe>),
    Sqs(SqsProbe),
    Redis(RedisProbe),
}

impl Clients {
    /// So many `sets`, each with an SDK client of each service, which uses all shards, and an SQS and a Redis client of
    /// each shard. Their sessions have this TTL.
    pub(super) async fn create(
        cluster: &Cluster,
        balancer: &Balancer,
        sets: usize,
        ttl: Duration,
    ) -> anyhow::Result<Self> {
        let (endpoints, mut clients) = (cluster.endpoints(), Vec::new());
        let mut add = |kind, target, protocol| {
            clients.push(Client {
                kind,
                target,
                protocol,
                rounds: 0,
            });
        };
        for nth in 0..sets {
            let name = format!("probe-{nth}");
            for (kind, probe) in
                Probe::each(&endpoints, &name, cluster.options().shards, ttl).await?
            {
                add(kind, name.clone(), Protocol::Sdk(Box::new(probe)));
            }
        }
        for (shard, probe) in SqsProbe::spread(cluster, balancer.sqs, sets).await? {
            add("sqs", format!("shard {shard}"), Protocol::Sqs(probe));
        }
        for (shard, probe) in RedisProbe::spread(cluster, balancer.redis, sets).await? {
            add("redis", format!("shard {shard}"), Protocol::Redis(probe));
        }
        Ok(Self(clients))
    }

    /// Reconnects the SQS and Redis clients one after another, so that the balancer gives each shard one on each node.
    pub(super) async fn reconnect(&mut self) -> anyhow::Result<()> {
        for client in &mut self.0 {
            match &mut client.protocol {
                Protocol::Sdk(_) => {}
                Protocol::Sqs(probe) => probe.reconnect().await?,
                Protocol::Redis(probe) => probe.reconnect().await?,
            }
        }
        Ok(())
    }

    /// Works until `event` is over and each client has finished its round.
    pub(super) async fn during<T>(&mut self, event: impl Future<Output = T>) -> (T, Waits) {
        let over = CancellationToken::new();
        let event = async {
            let _ends = over.drop_guard_ref();
            event.await
        };
        let working = self.0.iter_mut().map(|client| Box::pin(client.run(&over)));
        let (result, all) = tokio::join!(event, join_all(working));
        let mut waits = Waits::new();
        for (client, wait) in self.0.iter().zip(all) {
            let longest = waits.entry(client.kind).or_default();
            *longest = wait.max(*longest);
        }
        (result, waits)
    }
}

impl Client {
    /// Returns its longest wait.
    async fn run(&mut self, over: &CancellationToken) -> Duration {
        let (begin, mut longest) = (Instant::now(), Duration::ZERO);
        while !over.is_cancelled() {
            self.rounds += 1;
            let (since, mut errors) = (Instant::now(), Vec::new());
            let attempts = async {
                while let Err(error) = self.protocol.round(self.rounds).await {
                    errors.push(format!("{:.1?}: {error:#}", since.elapsed()));
                    sleep(PAUSE).await;
                }
            };
            let _gave_up = timeout(GIVE_UP, attempts).await;
            let wait = since.elapsed();
            if wait.as_secs_f64() > WAIT_LIMIT {
                say(format_args!(
                    "  {} client of {} waited {wait:.1?} from {:.1?} on; {} errors, first {:?}, last {:?}",
                    self.kind,
                    self.target,
                    since - begin,
                    errors.len(),
                    errors.first(),
                    errors.last(),
                ));
            }
            longest = longest.max(wait);
            sleep(PAUSE).await;
        }
        longest
    }
}

impl Protocol {
    async fn round(&mut self, number: u64) -> anyhow::Result<()> {
        match self {
            Self::Sdk(probe) => probe.round(number).await,
            Self::Sqs(probe) => probe.round().await,
            Self::Redis(probe) => probe.round(number).await,
        }
    }
}
