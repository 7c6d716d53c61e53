//! The headline figures and their goals.
//!
//! Invariant: each goal of a load that was asked for has a figure. What could not be measured is not a number, and short.

mod cache;
mod commands;
pub mod environment;
mod goals;
mod keys;
mod libraries;
mod locks;
mod options;
mod port;
mod queues;
mod samples;
mod scale;
mod soak;
mod traffic;
mod waiting;

use lockstep_harness::figure::Figures;

use self::{
    libraries::{
        calls, jobs,
        languages::{GO, JAVA, NODE, PYTHON},
    },
    samples::Samples,
};
pub use self::{options::Options, scale::Setup};

/// What can be measured by itself.
#[derive(Clone, Copy, Debug, PartialEq, Eq, clap::ValueEnum)]
pub enum Row {
    /// GET and reads of collections on the Redis port, against one Redis.
    #[value(alias = "get")]
    Reads,
    /// Nine reads to one write, of strings and of hashes with a TTL, against a replicated Redis.
    Mixed,
    /// Single writes and small transactions, against a replicated Redis.
    #[value(alias = "set")]
    Writes,
    /// Short scripts, against a replicated Redis.
    Scripts,
    /// Bull and BullMQ, against a replicated Redis that waits for no replica.
    Jobs,
    /// Pipelined SET on 2 million keys for a minute, against a replicated Redis.
    Large,
    /// The Python client, against redis-py on the same cluster.
    Python,
    /// The Java client, against Curator on ZooKeeper, RabbitMQ's client, and Lettuce on the same cluster.
    Java,
    /// The Node.js client, against BullMQ on Redis, and ioredis on the same cluster.
    Node,
    /// The Go client, against etcd's, and go-redis on the same cluster.
    Go,
    /// Writes beside 1,000 watches of other keys, against writes without them.
    Watches,
    /// The CPU time of an SQS message with 300 long polls, against that with 6.
    Polls,
    /// The CPU time of an idle node, against a release's.
    Idle,
    /// One client, 256, and 2,000 pairs a second, against etcd, ZooKeeper and a release.
    Locks,
    /// 5 % and 50 % writes, in one shard and in eight, against a replicated Redis and a release.
    Cache,
    /// 512 producers, against synced JetStream, RabbitMQ and a release.
    Queue,
    /// The CPU time of a key's first read and of scanning it, and its memory.
    Keys,
    /// The capacity of each set-up for 16 queues.
    ScaleQueues,
    /// The capacity of each set-up for 100,000 uniform keys with 5 % writes.
    ScaleCache,
    /// The slowest answers during thirty minutes on 5 million keys, beside a replicated Redis.
    Soak,
}

impl Row {
    /// Whether one thread makes its load, as in `redis-benchmark`.
    #[must_use]
    pub const fn is_single_threaded(self) -> bool {
        self.supports_tls() || matches!(self, Self::Large | Self::Keys | Self::Soak)
    }

    /// Whether Lockstep and the peer can both run it with TLS.
    #[must_use]
    pub const fn supports_tls(self) -> bool {
        matches!(
            self,
            Self::Reads | Self::Mixed | Self::Writes | Self::Scripts
        )
    }

    /// The names that `--loads` chooses from. A row without any is always measured whole.
    #[must_use]
    pub fn loads(self) -> Vec<&'static str> {
        let mut loads: Vec<_> = commands::of(self).map(|load| load.name).collect();
        if self == Self::Jobs {
            loads.extend(jobs::LIBRARIES);
        }
        let languages = [
            (Self::Python, &PYTHON),
            (Self::Java, &JAVA),
            (Self::Node, &NODE),
            (Self::Go, &GO),
        ];
        for (_, language) in languages.into_iter().filter(|(row, _)| *row == self) {
            let own = language.comparisons.iter().flat_map(|it| it.loads);
            loads.extend(own.map(|(name, _)| *name));
        }
        loads
    }

    /// Measures it, and adds its figures.
    ///
    /// # Errors
    /// If a measurement fails. Those before it have their figures.
    pub async fn measure(self, options: &Options, figures: &mut Figures) -> anyhow::Result<()> {
        let samples = &mut Samples::default();
        let mut options = options.clone();
        if !matches!(self, Self::Idle | Self::Locks | Self::Cache | Self::Queue) {
            options.release = None;
        }
        let options = &options;
        let measured = match self {
            Self::Reads | Self::Mixed | Self::Writes | Self::Scripts | Self::Large => {
                Box::pin(commands::measure(self, options, samples)).await
            }
            Self::Jobs => Box::pin(jobs::measure(options, samples)).await,
            Self::Python => Box::pin(calls::measure(&PYTHON, options, samples)).await,
            Self::Java => Box::pin(calls::measure(&JAVA, options, samples)).await,
            Self::Node => Box::pin(calls::measure(&NODE, options, samples)).await,
            Self::Go => Box::pin(calls::measure(&GO, options, samples)).await,
            Self::Watches => Box::pin(waiting::watches(options, samples)).await,
            Self::Polls => Box::pin(waiting::polls(options, samples)).await,
            Self::Idle => Box::pin(waiting::idle(options, samples)).await,
            Self::Locks => Box::pin(locks::measure(options, samples)).await,
            Self::Cache => Box::pin(cache::measure(options, samples)).await,
            Self::Queue => Box::pin(queues::measure(options, samples)).await,
            Self::Keys => Box::pin(keys::measure(options, samples)).await,
            Self::ScaleQueues => Box::pin(scale::of_queues(options, samples)).await,
            Self::ScaleCache => Box::pin(scale::of_cache(options, samples)).await,
            Self::Soak => Box::pin(soak::measure(options, samples)).await,
        };
        samples.add_figures(figures);
        goals::add_figures(self, samples, options, figures);
        measured
    }
}
