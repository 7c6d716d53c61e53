//! Metrics of queues: what each holds, and what became of its messages.
//!
//! Invariants: only the leader of a shard tells of the queues there, so that sums count nothing twice. At most
//! [`MAX_NAMED`] queues have series of their own, the same ones on every node; the series without a name are
//! those of all others together.

use std::{
    collections::BTreeMap,
    sync::{Arc, atomic::AtomicU64},
    time::Duration,
};

use lockstep_model::{
    Answer, Machine, MetaAnswer, MetaQuery, Query, QueueAnswer, QueueQuery, ShardId,
    page::MAX_PAGE,
    queue::{
        id::QueueId,
        query::{PartitionView, QueueView},
    },
};
use parking_lot::Mutex;
use prometheus_client::{
    encoding::EncodeLabelSet,
    metrics::{counter::Counter, family::Family, gauge::Gauge},
    registry::{Registry, Unit},
};
use tokio::time::timeout;

use crate::{cluster::router::Router, replica::Replica, telemetry::metrics};

/// Queues with series of their own, the first by name: with four partitions each has some 60 of them.
const MAX_NAMED: u32 = 200;
/// Partitions of such a queue with series of their own; the others of a shard are added up.
const MAX_NUMBERED: u32 = 16;
/// How long a scrape waits for the queues' names before it uses the last ones. It is short, because metrics matter most
/// when the meta shard is slow or has no quorum.
const NAMES_WAIT: Duration = Duration::from_millis(250);
/// How long the query for the names goes on in the background.
const NAMES_TIMEOUT: Duration = Duration::from_secs(5);

/// Of which queue, and where.
#[derive(Clone, Debug, Hash, PartialEq, Eq, EncodeLabelSet)]
struct Place {
    queue: String,
    shard: u32,
    partition: String,
}

/// Where messages stand.
#[derive(Clone, Debug, Hash, PartialEq, Eq, EncodeLabelSet)]
struct Standing {
    queue: String,
    shard: u32,
    partition: String,
    state: &'static str,
}

/// Why messages were dropped that nobody acknowledged.
#[derive(Clone, Debug, Hash, PartialEq, Eq, EncodeLabelSet)]
struct Loss {
    queue: String,
    shard: u32,
    partition: String,
    reason: &'static str,
}

#[derive(Clone, Debug, Hash, PartialEq, Eq, EncodeLabelSet)]
struct Refusal {
    queue: String,
    reason: String,
}

/// See the module.
#[derive(Default)]
pub(super) struct Queues {
    /// Those that have names in the series.
    names: Arc<Mutex<BTreeMap<QueueId, String>>>,
    messages: Family<Standing, Gauge<u64, AtomicU64>>,
    deliverable: Family<Place, Gauge<u64, AtomicU64>>,
    follow_ups: Family<Place, Gauge<u64, AtomicU64>>,
    bytes: Family<Place, Gauge<u64, AtomicU64>>,
    oldest: Family<Place, Gauge<f64, AtomicU64>>,
    consumers: Family<Place, Gauge<u64, AtomicU64>>,
    published: Family<Place, Counter>,
    acknowledged: Family<Place, Counter>,
    delivered: Family<Place, Counter>,
    failed: Family<Place, Counter>,
    dropped: Family<Loss, Counter>,
    refusals: Family<Refusal, Counter>,
}

impl Queues {
    pub(super) fn register(&self, registry: &mut Registry) {
        registry.register(
            "queue_messages",
            "Messages of the queue in the shard, by where they stand",
            self.messages.clone(),
        );
        registry.register_with_unit(
            "queue_size",
            "Their bodies together",
            Unit::Bytes,
            self.bytes.clone(),
        );
        registry.register_with_unit(
            "queue_oldest_age",
            "Age of the oldest message that is ready, delayed or in flight; 0 if there is none",
            Unit::Seconds,
            self.oldest.clone(),
        );
        for (name, help, gauge) in [
            (
                "queue_consumers",
                "Consumers that the partitions know",
                &self.consumers,
            ),
            (
                "queue_deliverable_messages",
                "Ready messages that consumers could get now",
                &self.deliverable,
            ),
            (
                "queue_follow_ups",
                "Follow-ups that have not arrived in their queues",
                &self.follow_ups,
            ),
        ] {
            registry.register(name, help, gauge.clone());
        }
        for (name, help, counter) in [
            ("queue_published", "Messages stored", &self.published),
            (
                "queue_acknowledged",
                "Messages that consumers were done with",
                &self.acknowledged,
            ),
            (
                "queue_delivered",
                "Deliveries, first ones and others",
                &self.delivered,
            ),
            (
                "queue_failed",
                "Deliveries that failed, or whose lease ran out",
                &self.failed,
            ),
        ] {
            registry.register(name, help, counter.clone());
        }
        registry.register(
            "queue_dropped",
            "Messages that left the queue without being acknowledged, by reason",
            self.dropped.clone(),
        );
        registry.register(
            "queue_refusals",
            "Messages that this node refused to publish, by reason",
            self.refusals.clone(),
        );
    }

    /// Learns which queues have names in the series. An answer that is too late for this scrape serves the next one.
    pub(super) async fn learn_names(&self, router: &Arc<Router>) {
        let (router, known) = (Arc::clone(router), Arc::clone(&self.names));
        let learning = tokio::spawn(async move {
            let query = Query::Meta(MetaQuery::Queues {
                after: None,
                limit: MAX_NAMED,
            });
            let answer = timeout(NAMES_TIMEOUT, router.query(ShardId::META, query)).await;
            if let Ok(Ok(Answer::Meta(MetaAnswer::Queues(page)))) = answer {
                let names = page.rows.into_iter();
                let names = names.map(|record| (record.queue, record.name.as_str().to_owned()));
                *known.lock() = names.collect();
            }
        });
        let _late = timeout(NAMES_WAIT, learning).await;
    }

    /// Only one at a time, and until the series are read.
    pub(super) fn look_up(&self, router: &Router) {
        self.clear();
        let names = self.names.lock().clone();
        let name = |queue: QueueId| names.get(&queue).cloned().unwrap_or_default();
        for replica in router.replicas() {
            if replica.is_followed() {
                each_queue(&replica, |view| {
                    for partition in &view.partitions {
                        let number = partition.partition.number.0;
                        let is_numbered = number < MAX_NUMBERED && names.contains_key(&view.queue);
                        let place = Place {
                            queue: name(view.queue),
                            shard: replica.shard.0,
                            partition: if is_numbered {
                                number.to_string()
                            } else {
                                String::new()
                            },
                        };
                        self.add(&place, partition);
                        let now = replica.time.now();
                        let age = partition.oldest.map_or(0, |oldest| now.since(oldest).0);
                        let oldest = self.oldest.get_or_create(&place);
                        oldest.set(oldest.get().max(age as f64 / 1e3));
                    }
                });
            }
        }
        for ((queue, reason), count) in metrics::get().queues.refusals() {
            let refusal = Refusal {
                queue: name(queue),
                reason: reason.to_owned(),
            };
            self.refusals.get_or_create(&refusal).inc_by(count);
        }
    }

    /// What is not led here any more has no series.
    fn clear(&self) {
        self.messages.clear();
        self.deliverable.clear();
        self.follow_ups.clear();
        self.bytes.clear();
        self.oldest.clear();
        self.consumers.clear();
        for counter in [
            &self.published,
            &self.acknowledged,
            &self.delivered,
            &self.failed,
        ] {
            counter.clear();
        }
        self.dropped.clear();
        self.refusals.clear();
    }

    fn add(&self, place: &Place, partition: &PartitionView) {
        let PartitionView { counts, totals, .. } = partition;
        for (state, count) in [
            ("ready", counts.ready),
            ("delayed", counts.delayed),
            ("in_flight", counts.leased),
            ("dead", counts.dead),
            ("moving", counts.moving),
        ] {
            let standing = Standing {
                queue: place.queue.clone(),
                shard: place.shard,
                partition: place.partition.clone(),
                state,
            };
            self.messages.get_or_create(&standing).inc_by(count);
        }
        for (gauge, count) in [
            (&self.bytes, counts.bytes),
            (&self.consumers, counts.consumers),
            (&self.deliverable, partition.deliverable),
            (&self.follow_ups, counts.follow_ups),
        ] {
            gauge.get_or_create(place).inc_by(count);
        }
        for (counter, count) in [
            (&self.published, totals.published),
            (&self.acknowledged, totals.acked),
            (&self.delivered, totals.delivered),
            (&self.failed, totals.failed),
        ] {
            counter.get_or_create(place).inc_by(count);
        }
        for (reason, count) in [
            ("expired", totals.expired),
            ("purged", totals.purged),
            ("overflow", totals.dropped),
            ("moved", totals.moved),
        ] {
            let loss = Loss {
                queue: place.queue.clone(),
                shard: place.shard,
                partition: place.partition.clone(),
                reason,
            };
            self.dropped.get_or_create(&loss).inc_by(count);
        }
    }
}

/// Shows every queue of a shard, a page at a time, so that nothing waits for long meanwhile.
fn each_queue(replica: &Replica, mut show: impl FnMut(&QueueView)) {
    let mut after = QueueId(0);
    loop {
        let query = Query::Queue(QueueQuery::List {
            after,
            limit: MAX_PAGE,
        });
        let answer = match &*replica.machine.read() {
            Machine::Data(shard) => shard.query(&query),
            Machine::Meta(_) => return,
        };
        let Answer::Queue(QueueAnswer::Queues(page)) = answer else {
            return;
        };
        let Some(last) = page.last() else { return };
        after = last.queue;
        page.iter().for_each(&mut show);
    }
}
