//! The headline figures and their goals, in one short run.
//!
//! A row starts its servers once, and they take turns in each round. Those that wait are idle.
//!
//! Invariant: each goal of a row that was asked for has a figure. What could not be measured is not a number, and short.

mod cache;
pub mod environment;
mod goals;
mod keys;
mod locks;
mod queues;
mod samples;
mod scale;
mod strings;

use std::time::Duration;

use clap::value_parser;
use lockstep_harness::figure::Figures;

use self::samples::Samples;
pub use self::scale::Setup;
use crate::load::Span;

/// Streams open, and sessions become known to their shards. Caches get none: it would hide their first reads.
const WARMUP: Duration = Duration::from_millis(400);

/// What can be measured by itself.
#[derive(Clone, Copy, Debug, PartialEq, Eq, clap::ValueEnum)]
pub enum Row {
    /// GET on the Redis port after all keys were written, against one Redis.
    Get,
    /// SET and INCR on the Redis port, against a replicated Redis.
    Set,
    /// The CPU time of a key's first read and of scanning it, and its memory.
    Keys,
    /// One client, 256, and 2,000 pairs a second, against etcd.
    Locks,
    /// 5 % and 50 % writes, in one shard and in eight, against a replicated Redis.
    Cache,
    /// 512 producers, against synced JetStream and RabbitMQ.
    Queue,
    /// The capacity of each set-up for 16 queues.
    ScaleQueues,
    /// The capacity of each set-up for 100,000 uniform keys with 5 % writes.
    ScaleCache,
}

/// How much is measured.
#[derive(Clone, Debug, clap::Args)]
pub struct Options {
    /// How often each measurement is made; the median counts.
    #[arg(long, default_value_t = 5, value_parser = value_parser!(u32).range(1..))]
    pub rounds: u32,
    /// How long each takes, in milliseconds, except on the Redis port.
    #[arg(long, default_value_t = 1_500, value_parser = value_parser!(u32).range(100..))]
    pub millis: u32,
    /// Reads of each on the Redis port; half as many writes, and four times as many of both in pipelines.
    #[arg(long, default_value_t = 30_000, value_parser = value_parser!(u32).range(1_000..))]
    pub requests: u32,
    /// The clusters of the scale rows, as NODES:SHARDS.
    #[arg(long, value_delimiter = ',', default_value = "3:1,3:3,3:8,6:6,9:9")]
    pub setups: Vec<Setup>,
    /// Callers for each node in the scale rows.
    #[arg(long, default_value_t = 170, value_parser = value_parser!(u16).range(16..))]
    pub callers: u16,
}

impl Options {
    fn span(&self, warmup: Duration) -> Span {
        let measured = Duration::from_millis(self.millis.into());
        Span { warmup, measured }
    }
}

impl Row {
    /// Whether one thread makes its load, as in `redis-benchmark`.
    #[must_use]
    pub const fn is_single_threaded(self) -> bool {
        matches!(self, Self::Get | Self::Set | Self::Keys)
    }

    /// Measures it, and adds its figures.
    ///
    /// # Errors
    /// If a measurement fails. Those before it have their figures.
    pub async fn measure(self, options: &Options, figures: &mut Figures) -> anyhow::Result<()> {
        let samples = &mut Samples::default();
        let measured = match self {
            Self::Get => Box::pin(strings::reads(options, samples)).await,
            Self::Set => Box::pin(strings::writes(options, samples)).await,
            Self::Keys => Box::pin(keys::measure(options, samples)).await,
            Self::Locks => Box::pin(locks::measure(options, samples)).await,
            Self::Cache => Box::pin(cache::measure(options, samples)).await,
            Self::Queue => Box::pin(queues::measure(options, samples)).await,
            Self::ScaleQueues => Box::pin(scale::of_queues(options, samples)).await,
            Self::ScaleCache => Box::pin(scale::of_cache(options, samples)).await,
        };
        samples.add_figures(figures);
        goals::add_figures(self, samples, &options.setups, figures);
        measured
    }
}
