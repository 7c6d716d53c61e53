//! Metrics of the Redis port.
//!
//! Invariant: only the names of served commands become labels.

use std::time::Duration;

use prometheus_client::{
    encoding::EncodeLabelSet,
    metrics::{counter::Counter, family::Family, gauge::Gauge, histogram::Histogram},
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

#[derive(Clone, Debug, Hash, PartialEq, Eq, EncodeLabelSet)]
struct Reason {
    reason: &'static str,
}

/// Counted on the node that the client is connected to.
pub struct Redis {
    commands: Family<Command, Counter>,
    batches: Family<Kind, Histogram, fn() -> Histogram>,
    closed_subscribers: Family<Reason, Counter>,
    pub(crate) subscriptions: Gauge,
    pub(crate) deliveries: Counter,
    pub(crate) backlog_bytes: Gauge,
    pub(crate) peer_timeouts: Counter,
}

impl Redis {
    pub(super) fn registered(registry: &mut Registry) -> Self {
        let redis = Self {
            commands: Family::default(),
            batches: Family::new_with_constructor(super::latency_histogram),
            closed_subscribers: Family::default(),
            subscriptions: Gauge::default(),
            deliveries: Counter::default(),
            backlog_bytes: Gauge::default(),
            peer_timeouts: Counter::default(),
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
        registry.register(
            "redis_subscriptions",
            "Channels and patterns that Redis clients have subscribed to",
            redis.subscriptions.clone(),
        );
        registry.register(
            "redis_deliveries",
            "Published messages, once for each subscription that they reached",
            redis.deliveries.clone(),
        );
        registry.register(
            "redis_closed_subscribers",
            "Subscribers whose connections the node has closed",
            redis.closed_subscribers.clone(),
        );
        registry.register_with_unit(
            "redis_backlog",
            "Published messages and other events that a peer has not acknowledged",
            Unit::Bytes,
            redis.backlog_bytes.clone(),
        );
        registry.register(
            "redis_peer_timeouts",
            "Times that a Redis client has waited in vain for another node to confirm a message, subscription or script",
            redis.peer_timeouts.clone(),
        );
        redis
    }

    /// A subscriber gets no more messages.
    pub(crate) fn closed_subscriber(&self, reason: &'static str) {
        self.closed_subscribers
            .get_or_create(&Reason { reason })
            .inc();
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
