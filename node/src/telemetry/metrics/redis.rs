//! Metrics of the Redis port.
//!
//! Invariant: only the names of served commands become labels.

use std::time::Duration;

use prometheus_client::{
    encoding::EncodeLabelSet,
    metrics::{counter::Counter, family::Family, histogram::Histogram},
    registry::{Registry, Unit},
};

#[derive(Clone, Debug, Hash, PartialEq, Eq, EncodeLabelSet)]
struct Command {
    command: &'static str,
}

#[derive(Clone, Debug, Hash, PartialEq, Eq, EncodeLabelSet)]
struct Kind {
    kind: &'static str,
}

/// Counted on the node that the client is connected to.
pub struct Redis {
    commands: Family<Command, Counter>,
    batches: Family<Kind, Histogram, fn() -> Histogram>,
}

impl Redis {
    pub(super) fn registered(registry: &mut Registry) -> Self {
        let redis = Self {
            commands: Family::default(),
            batches: Family::new_with_constructor(super::latency_histogram),
        };
        registry.register(
            "redis_commands",
            "Commands from Redis clients, by name",
            redis.commands.clone(),
        );
        registry.register_with_unit(
            "redis_batch_duration",
            "Time to answer the commands that a Redis client sent together, unless they were cache hits",
            Unit::Seconds,
            redis.batches.clone(),
        );
        redis
    }

    /// The counter of a command, to keep.
    pub(crate) fn calls_of(&self, command: &'static str) -> Counter {
        self.commands.get_or_create(&Command { command }).clone()
    }

    /// A batch was answered.
    pub(crate) fn ran(&self, is_read: bool, time: Duration) {
        let kind = if is_read { "read" } else { "write" };
        self.batches
            .get_or_create(&Kind { kind })
            .observe(time.as_secs_f64());
    }
}
