//! The drills' loads and checkers.

use std::{sync::Arc, time::Duration};

use lockstep_client::{Client, NamespaceOptions};
use lockstep_drill::{
    caches::{CacheLoad, Summary, collections::CollectionLoad, redis},
    checker::{Expectations, Judge},
    load::{self, Door, LoadOptions},
    queues::{QueueLoad, TopicLoad},
};
use lockstep_harness::figure::Figures;
use lockstep_proto::cache::v1::WritePolicy;
use rand::rngs::StdRng;
use tokio::{task::JoinSet, time::sleep};

use super::{
    FAULT_INJECTED, Load, Verdict, calls::spread_locks, founders, random_write_policy, sdk,
};
use crate::{
    admin::connect,
    cluster::{REDIS_PORT, SQS_PORT, addresses},
    os::HostId,
    plan::{Fault, Plan},
    random::{SECOND, pick},
};

/// Of the queue and the namespace.
const NAME: &str = "native";
const CLIENTS: usize = 4;
/// So few that clients wait for each other.
const LOCKS_PER_SHARD: usize = 2;
/// How long the same keys are hot. Checking a key takes exponential time in its writes with unknown outcomes.
const KEY_LIFETIME: Duration = Duration::from_secs(4);

pub struct Locks {
    load: load::Load,
    expectations: Expectations,
}

impl Locks {
    pub async fn start(plan: &Plan) -> anyhow::Result<Self> {
        let arena = spread_locks(LOCKS_PER_SHARD).await?;
        let sessions_survive = plan.is_routine();
        let mut options = LoadOptions::new(CLIENTS, rand::random());
        if !sessions_survive {
            options.ttl = pick(&mut rand::rng(), [2, 4, 10]) * SECOND;
        }
        let load = load::Load::start(&Arc::new(arena), &founders(plan), &options);
        Ok(Self {
            load,
            expectations: Expectations { sessions_survive },
        })
    }
}

impl Load for Locks {
    fn progress(&self) -> Vec<u64> {
        [
            self.load.arena().grants.counts(),
            self.load.progress.counts(),
        ]
        .concat()
    }

    fn finish(self: Box<Self>, _: usize) -> Verdict {
        Box::pin(async move {
            let arena = Arc::clone(self.load.arena());
            let finished = self.load.finish().await;
            let mut violations = Judge::new(self.expectations)
                .judge(&finished.history)
                .violations;
            violations.extend(
                arena
                    .wait_empty_behind(&[Door::new(connect(HostId(1)))])
                    .await?,
            );
            let failure = finished.failure.map(|error| format!("{error:#}"));
            Ok(violations
                .iter()
                .map(ToString::to_string)
                .chain(failure)
                .collect())
        })
    }
}

pub async fn queue(plan: &Plan) -> anyhow::Result<QueueLoad> {
    QueueLoad::start(&founders(plan), NAME, CLIENTS, rand::random()).await
}

pub async fn sqs(plan: &Plan) -> anyhow::Result<QueueLoad> {
    QueueLoad::through_sqs(
        &founders(plan),
        &addresses(plan.founders, SQS_PORT),
        CLIENTS,
        rand::random(),
    )
    .await
}

impl Load for QueueLoad {
    fn progress(&self) -> Vec<u64> {
        self.ledger().progress.counts()
    }

    fn finish(self: Box<Self>, _: usize) -> Verdict {
        Box::pin(async { Ok(Self::finish(*self).await?.violations) })
    }
}

pub async fn topic(plan: &Plan) -> anyhow::Result<TopicLoad> {
    TopicLoad::start(&founders(plan), CLIENTS, rand::random()).await
}

impl Load for TopicLoad {
    fn progress(&self) -> Vec<u64> {
        self.subscriptions()
            .iter()
            .flat_map(Load::progress)
            .chain(self.progress.counts())
            .collect()
    }

    fn finish(self: Box<Self>, _: usize) -> Verdict {
        Box::pin(async { Ok(Self::finish(*self).await?.violations) })
    }
}

pub struct Cache {
    load: CacheLoad,
    collections: Option<CollectionLoad>,
    tasks: JoinSet<()>,
}

impl Cache {
    pub async fn native(plan: &Plan) -> anyhow::Result<Self> {
        let policy = random_write_policy();
        let load =
            CacheLoad::start(&founders(plan), NAME, 2 * CLIENTS, policy, rand::random()).await?;
        let mut cache = Self::new(
            load,
            None,
            policy == WritePolicy::BackLocal && !plan.is_routine(),
        );
        if plan.is_routine() {
            cache.tasks.spawn(change_policies(sdk(plan).await?));
        }
        Ok(cache)
    }

    pub async fn redis(plan: &Plan) -> anyhow::Result<Self> {
        let mut load = CacheLoad::start(
            &founders(plan),
            redis::NAMESPACE,
            1,
            WritePolicy::Back,
            rand::random(),
        )
        .await?;
        if plan.has_any(&[Fault::LowSpace, Fault::LowMemory]) {
            load.ledger().allow_out_of_memory();
        }
        let (ports, rng) = (
            addresses(plan.founders, REDIS_PORT),
            &mut rand::make_rng::<StdRng>(),
        );
        let collections = rand::random::<bool>()
            .then(|| CollectionLoad::start(ports.clone(), load.ledger(), rng));
        load.add_redis_clients(&ports, if collections.is_some() { 1 } else { CLIENTS }, rng);
        Ok(Self::new(load, collections, false))
    }

    fn new(load: CacheLoad, collections: Option<CollectionLoad>, may_lose_writes: bool) -> Self {
        let ledger = Arc::clone(load.ledger());
        let mut tasks = JoinSet::new();
        tasks.spawn(async move {
            loop {
                if may_lose_writes {
                    ledger.allow_loss();
                }
                sleep(KEY_LIFETIME).await;
                ledger.next_cycle();
            }
        });
        Self {
            load,
            collections,
            tasks,
        }
    }
}

/// Under routine faults every write policy is linearizable, and so is any change between them.
async fn change_policies(client: Client) {
    use lockstep_client::WritePolicy::{Back, BackLocal, Through};
    loop {
        FAULT_INJECTED.notified().await;
        let options = NamespaceOptions::new().write_policy(pick(
            &mut rand::rng(),
            [Back, BackLocal { delay: SECOND / 10 }, Through],
        ));
        let changed = client.namespaces().change_with(NAME, &options).await;
        tracing::info!(?options, is_changed = changed.is_ok());
    }
}

impl Load for Cache {
    fn progress(&self) -> Vec<u64> {
        let ledger = self.load.ledger();
        [ledger.writes().to_vec(), ledger.progress.counts()].concat()
    }

    fn finish(self: Box<Self>, _: usize) -> Verdict {
        let Self {
            load,
            collections,
            tasks,
        } = *self;
        drop(tasks);
        Box::pin(async move {
            let mut of_collections = Summary::default();
            let check_collections = async {
                let Some(collections) = collections else {
                    return Ok(());
                };
                collections
                    .finish(&mut of_collections, &mut Figures::new("collections"))
                    .await
            };
            let ((), of_keys) =
                tokio::try_join!(check_collections, load.finish(rand::make_rng::<StdRng>()))?;
            let mut violations = [of_keys.violations, of_collections.violations].concat();
            if of_keys.lost > 0 {
                violations.push(format!("{} acknowledged increments are lost", of_keys.lost));
            }
            if of_keys.undecided + of_collections.undecided > 0 {
                violations.push("the checker has given up on a history".to_owned());
            }
            Ok(violations)
        })
    }
}
