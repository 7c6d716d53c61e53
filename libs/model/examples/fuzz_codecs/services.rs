//! Commands and queries of queues, the cache and the meta shard that fit a small world.
//!
//! Invariant: they name few queues, namespaces and keys, so that most of them meet what earlier ones left.

use lockstep_model::{
    CacheCommand, CacheQuery, Command, Machine, MetaQuery, Query, QueueCommand, QueueQuery,
    cache::id::{CacheKey, NamespaceId, Version},
    queue::id::{ConsumerEpoch, DeliveryNumber, QueueId, Sequence},
};
use proptest::{
    prelude::*,
    sample::select,
    strategy::ValueTree as _,
    test_runner::{Config, TestRng, TestRunner},
};

use crate::{arbitrary, queue_commands};

/// The strategies, which take long to build, and their source of randomness.
pub(crate) struct Services {
    runner: TestRunner,
    queue: BoxedStrategy<QueueCommand>,
    cache: BoxedStrategy<(CacheCommand, CacheKey)>,
    meta: BoxedStrategy<Command>,
    query: BoxedStrategy<Query>,
}

impl Services {
    pub(crate) fn new(rng: TestRng) -> Self {
        Self {
            runner: TestRunner::new_with_rng(Config::default(), rng),
            queue: queue_commands::command().boxed(),
            cache: (arbitrary::cache::command(), key()).boxed(),
            meta: arbitrary::meta_command().prop_map(Command::Meta).boxed(),
            query: query().boxed(),
        }
    }

    pub(crate) fn queue_command(&mut self) -> Option<Command> {
        value(&self.queue, &mut self.runner).map(Command::Queue)
    }

    pub(crate) fn meta_command(&mut self) -> Option<Command> {
        value(&self.meta, &mut self.runner)
    }

    /// Any command, aimed at one of the few keys and at the version that the machine has of it.
    pub(crate) fn cache_command(&mut self, machine: &Machine) -> Option<Command> {
        let (mut command, aim) = value(&self.cache, &mut self.runner)?;
        let present = match machine {
            Machine::Data(shard) => shard.cache().get(&aim).version,
            Machine::Meta(_) => Version::NONE,
        };
        match &mut command {
            CacheCommand::Set { namespace, .. } | CacheCommand::Saved { namespace, .. } => {
                *namespace = aim.namespace();
            }
            CacheCommand::Write { key, write } => {
                (*key, write.base, write.version) = (aim, present, present);
                write.version.sequence = present.sequence.saturating_add(1);
            }
            CacheCommand::Expire { key, version, .. }
            | CacheCommand::ExpireTraced { key, version, .. }
            | CacheCommand::Lapse { key, version, .. }
            | CacheCommand::Release { key, version } => {
                (*key, *version) = (aim, present);
            }
            CacheCommand::Load { key, load } => (*key, load.at) = (aim, machine.now()),
            // A namespace that is removed never comes back: one of them stays.
            CacheCommand::Remove { namespace } => *namespace = NamespaceId(2 + namespace.0 % 16),
            CacheCommand::Admit { agent } | CacheCommand::Dismiss { agent } => {
                agent.node.0 %= 2;
                agent.incarnation %= 2;
            }
            CacheCommand::Transact(transaction) => {
                if let Some((_, mut step)) = transaction.0.pop_first() {
                    step.expected = step.expected.map(|_| present);
                    transaction.0 = [(aim, step)].into();
                }
            }
            CacheCommand::Commit(commit) | CacheCommand::CommitAnswers { commit, .. } => {
                if let Some((_, mut step)) = commit.transaction.0.pop_first() {
                    step.expected = step.expected.map(|_| present);
                    commit.transaction.0 = [(aim, step)].into();
                }
            }
            CacheCommand::ArchiveAnswers { keys } => *keys = vec![aim],
            CacheCommand::BeginFlush { namespace, .. } | CacheCommand::EndFlush { namespace } => {
                *namespace = aim.namespace();
            }
            CacheCommand::Forget | CacheCommand::ForgetTraced | CacheCommand::ForgetDeletions => {}
        }
        Some(command.into())
    }

    pub(crate) fn query(&mut self) -> Query {
        value(&self.query, &mut self.runner).unwrap_or(Query::Meta(MetaQuery::Cluster))
    }
}

/// A value of a strategy; none if it refuses to give one, which none here does.
pub(crate) fn value<S: Strategy>(strategy: &S, runner: &mut TestRunner) -> Option<S::Value> {
    let tree = strategy.new_tree(runner).ok()?;
    Some(tree.current())
}

pub(crate) fn key() -> impl Strategy<Value = CacheKey> {
    (1..3_u64, b'a'..b'd').prop_filter_map("a key", |(namespace, name)| {
        CacheKey::new(NamespaceId(namespace), &[name]).ok()
    })
}

fn query() -> impl Strategy<Value = Query> {
    let parts = (queue_commands::partition(), key(), 0..3_u64, 1..9_u32);
    parts.prop_flat_map(|(partition, key, nth, limit)| {
        let (queue, namespace, consumer) = (partition.queue, key.namespace(), ConsumerEpoch(nth));
        select(vec![
            Query::Queue(QueueQuery::Describe { queue }),
            Query::Queue(QueueQuery::List {
                after: QueueId(nth),
                limit,
            }),
            Query::Queue(QueueQuery::Peek {
                partition,
                after: Sequence(nth),
                limit,
            }),
            Query::Queue(QueueQuery::Holds {
                partition,
                consumer,
                number: DeliveryNumber(limit.into()),
            }),
            Query::Queue(QueueQuery::Consumers {
                partition,
                after: consumer,
                limit,
            }),
            Query::Cache(CacheQuery::Describe { namespace }),
            Query::Cache(CacheQuery::List {
                after: NamespaceId(nth),
                limit,
            }),
            Query::Cache(CacheQuery::Scan {
                namespace,
                prefix: Vec::new(),
                after: (nth == 0).then(|| key.clone()),
                limit,
            }),
            Query::Cache(CacheQuery::Get { key }),
            Query::Cache(CacheQuery::Agents),
            Query::Meta(MetaQuery::QueueOfId { queue }),
            Query::Meta(MetaQuery::UntoldQueues { limit }),
            Query::Meta(MetaQuery::UntoldNamespaces { limit }),
        ])
    })
}
