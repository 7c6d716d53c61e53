//! What a `SyncQueue` asks for, in the cluster's own units.
//!
//! Invariant: a [`Definition`] is within the bounds that nodes check, also where the API server checked none; all
//! that is wrong is reported at once, each with its field and what would be right.

use std::{collections::BTreeMap, time::Duration};

use lockstep_model::queue::definition::{MAX_RETENTION, UNLIMITED_DELIVERIES};

use super::{
    labels,
    retry::{self, RetryPolicy},
};
use crate::{
    controllers::{
        cluster::validate::{
            Problem, bytes, duration,
            services::{
                MAX_DELIVERIES, MAX_MESSAGE_BYTES, MAX_PARTITIONS, MAX_VISIBILITY, MIN_VISIBILITY,
            },
        },
        external::plan,
    },
    crd::v1alpha1::{DeduplicationScope, Ordering, Overflow, QueueService, SyncQueue},
};

/// Partitions where neither the queue nor its cluster names any; as the nodes have it.
const PARTITIONS: u32 = 4;
/// Likewise, the time for which a consumer may have a message.
const VISIBILITY: &str = "30s";
/// Likewise, the attempts at a message.
const DELIVERIES: u32 = 16;
/// Longest name of a queue, in bytes.
const MAX_NAME_BYTES: usize = 255;
/// Longest time for which ids of messages are remembered.
const MAX_ID_WINDOW: Duration = Duration::from_secs(24 * 3_600);
/// Most deliveries that a consumer may have of a partition.
const MAX_IN_FLIGHT: u32 = 4_096;
/// Most messages of a partition: nodes take this for no bound.
const MAX_LENGTH: u64 = 1 << 40;
/// Most bytes of a partition: nodes take this for no bound.
const MAX_BYTES: u64 = 1 << 50;

/// What a queue is to be.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Definition {
    /// Its partitions, which are fixed.
    pub partitions: u32,
    /// For how long a consumer may have a message.
    pub visibility: Duration,
    /// The largest message, in bytes.
    pub max_message_bytes: u64,
    /// For how long ids of messages are remembered.
    pub id_window: Duration,
    /// Most deliveries that a consumer may have of a partition.
    pub max_in_flight: u32,
    /// How often a message is tried.
    pub max_deliveries: u32,
    /// The queue for what was tried so often; none: it stays.
    pub dead_letter: Option<String>,
    /// Each partition has one consumer at a time.
    pub is_single_consumer: bool,
    /// Most messages of each partition; none: no bound but room.
    pub max_messages: Option<u64>,
    /// Most bytes of each partition's messages; none: no bound but room.
    pub max_bytes: Option<u64>,
    /// A full queue drops its oldest message, and refuses none.
    pub drops_oldest: bool,
    /// Nothing is delivered.
    pub is_paused: bool,
    /// Every node must encrypt its disk.
    pub requires_encryption: bool,
    /// After how long a message is dropped; zero: never.
    pub retention: Duration,
    /// Every lease that runs out counts as a try.
    pub counts_timeouts: bool,
    /// All its labels, those with SQS's attributes too.
    pub labels: BTreeMap<String, String>,
    /// What becomes of attempts that fail or hang.
    pub retry: RetryPolicy,
    /// It cannot be deleted.
    pub is_protected: bool,
}

impl plan::Definition for Definition {
    const CONTENTS: &'static str = "messages";

    fn conflict(&self, found: &Self) -> Option<String> {
        let partitions = found.partitions;
        (partitions != self.partitions).then(|| {
            format!(
                "the queue has {partitions} partitions, which are fixed: remove spec.partitions, or create an object for another queue"
            )
        })
    }

    fn is_protected(&self) -> bool {
        self.is_protected
    }

    fn unprotected(&self) -> Self {
        Self {
            is_protected: false,
            ..self.clone()
        }
    }
}

/// The queue's name in its cluster.
#[must_use]
pub fn name(queue: &SyncQueue) -> &str {
    let own = queue.metadata.name.as_deref().unwrap_or_default();
    queue.spec.queue_name.as_deref().unwrap_or(own)
}

pub(super) fn is_name(name: &str) -> bool {
    (1..=MAX_NAME_BYTES).contains(&name.len()) && !name.contains(char::is_control)
}

fn is_fifo(queue: &SyncQueue) -> bool {
    name(queue).strip_suffix(".fifo").is_some()
}

/// A field, whether it is good, and what to do if not.
pub(super) type Check = (&'static str, bool, &'static str);

/// What a spec says in words or leaves to its cluster, as numbers; what cannot be read is out of bounds.
struct Amounts {
    partitions: u32,
    max_deliveries: u32,
    /// The most that the cluster allows for `max_message_bytes`.
    message_limit: u64,
    visibility: Duration,
    id_window: Duration,
    retention: Duration,
    max_message_bytes: u64,
    max_messages: Option<u64>,
    max_bytes: Option<u64>,
}

fn default_partitions(queue: &SyncQueue, defaults: &QueueService) -> u32 {
    let sqs = queue.spec.sqs.as_ref();
    let scope = sqs.and_then(|sqs| sqs.deduplication_scope);
    // Each partition knows only the ids of its own messages.
    if is_fifo(queue) && scope != Some(DeduplicationScope::MessageGroup) {
        return 1;
    }
    defaults.partitions.unwrap_or(PARTITIONS)
}

fn amounts(queue: &SyncQueue, defaults: &QueueService, found: Option<&Definition>) -> Amounts {
    let spec = &queue.spec;
    let partitions = spec.partitions.or(found.map(|found| found.partitions));
    let partitions = partitions.unwrap_or_else(|| default_partitions(queue, defaults));
    let visibility = spec.visibility_timeout.as_deref();
    let visibility = visibility.or(defaults.visibility_timeout.as_deref());
    let deliveries = spec.dead_letter.max_deliveries.or(defaults.max_deliveries);
    let size = |text: &Option<String>| text.as_deref().map(|text| bytes(text).unwrap_or(0));
    let message_limit = size(&defaults.max_message_size).unwrap_or(MAX_MESSAGE_BYTES);
    // Partitions share the limits equally: where a message goes depends on its key, not on free space.
    let share = |all: u64| all.div_ceil(u64::from(partitions.max(1)));
    let max_bytes = spec.limits.bytes.as_deref();
    Amounts {
        partitions,
        max_deliveries: deliveries.unwrap_or(DELIVERIES),
        message_limit: message_limit.min(MAX_MESSAGE_BYTES),
        visibility: if labels::has_zero_visibility(spec) {
            MIN_VISIBILITY
        } else {
            duration(visibility.unwrap_or(VISIBILITY)).unwrap_or_default()
        },
        id_window: duration(&spec.message_id_window).unwrap_or_default(),
        retention: match &spec.retention {
            Some(text) => duration(text).unwrap_or(Duration::MAX),
            None => found.map_or(Duration::ZERO, |found| found.retention),
        },
        max_message_bytes: size(&spec.max_message_size).unwrap_or(message_limit),
        max_messages: spec.limits.messages.map(share),
        max_bytes: max_bytes.map(|text| bytes(text).map_or(0, share)),
    }
}

/// Fills a spec in from its cluster's defaults, and checks it.
///
/// A queue that was `found` keeps its partitions, whatever the default has become. It also keeps its retention, labels,
/// retry policy, protection and counting of timeouts unless the spec has them: a manifest that adopts a queue need not repeat them.
///
/// # Errors
/// With everything that is wrong.
pub fn define(
    queue: &SyncQueue,
    defaults: &QueueService,
    found: Option<&Definition>,
) -> Result<Definition, Vec<Problem>> {
    let spec = &queue.spec;
    let amounts = amounts(queue, defaults, found);
    let partitions = amounts.partitions;
    let present = found.map(|found| found.labels.clone());
    let labels = labels::merge(spec, present.unwrap_or_default());
    let retry = retry::merge(spec, found.map(|found| found.retry).unwrap_or_default());
    let problems: Vec<Problem> = checks(queue, &amounts)
        .into_iter()
        .chain(labels::checks(spec, &labels, is_fifo(queue), partitions))
        .chain(retry::checks(spec, &retry))
        .filter(|(_, is_good, _)| !is_good)
        .map(|(field, _, remedy)| Problem {
            field,
            remedy: remedy.to_owned(),
        })
        .collect();
    if !problems.is_empty() {
        return Err(problems);
    }
    let counts_timeouts = found.is_some_and(|found| found.counts_timeouts);
    let is_protected = found.is_some_and(|found| found.is_protected);
    Ok(Definition {
        partitions,
        visibility: amounts.visibility,
        max_message_bytes: amounts.max_message_bytes,
        id_window: amounts.id_window,
        max_in_flight: spec.max_in_flight,
        max_deliveries: if spec.dead_letter.unlimited_deliveries == Some(true) {
            UNLIMITED_DELIVERIES
        } else {
            amounts.max_deliveries
        },
        dead_letter: spec.dead_letter.queue_name.clone(),
        is_single_consumer: match spec.ordering {
            Ordering::Keyed => false,
            Ordering::SingleConsumer => true,
        },
        max_messages: amounts.max_messages.filter(|most| *most < MAX_LENGTH),
        max_bytes: amounts.max_bytes.filter(|most| *most < MAX_BYTES),
        drops_oldest: match spec.limits.overflow {
            Overflow::Reject => false,
            Overflow::DropOldest => true,
        },
        is_paused: spec.paused,
        requires_encryption: spec.require_encryption.unwrap_or(false),
        retention: amounts.retention,
        counts_timeouts: spec.dead_letter.count_timeouts.unwrap_or(counts_timeouts),
        labels,
        retry,
        is_protected: spec.deletion_protection.unwrap_or(is_protected),
    })
}

fn checks(queue: &SyncQueue, amounts: &Amounts) -> [Check; 12] {
    let spec = &queue.spec;
    let dead_letter = spec.dead_letter.queue_name.as_deref();
    [
        (
            "spec.queueName",
            is_name(name(queue)),
            "must have 1 to 255 bytes, without control characters",
        ),
        (
            "spec.partitions",
            (1..=MAX_PARTITIONS).contains(&amounts.partitions),
            "must be 1 to 1024",
        ),
        (
            "spec.visibilityTimeout",
            (MIN_VISIBILITY..=MAX_VISIBILITY).contains(&amounts.visibility),
            "must be a time from 1s to 12h, such as 30s",
        ),
        (
            "spec.maxMessageSize",
            (1..=amounts.message_limit).contains(&amounts.max_message_bytes),
            "must be a size up to 1Mi, and up to the cluster's spec.queue.maxMessageSize",
        ),
        (
            "spec.messageIdWindow",
            (Duration::from_millis(1)..=MAX_ID_WINDOW).contains(&amounts.id_window),
            "must be a time up to 24h, such as 5m",
        ),
        (
            "spec.maxInFlight",
            (1..=MAX_IN_FLIGHT).contains(&spec.max_in_flight),
            "must be 1 to 4096",
        ),
        (
            "spec.deadLetter.maxDeliveries",
            (1..=MAX_DELIVERIES).contains(&amounts.max_deliveries),
            "must be 1 to 1000",
        ),
        (
            "spec.deadLetter.queueName",
            dead_letter.is_none_or(|other| is_name(other) && other != name(queue)),
            "must be the name of another queue of the cluster, of 1 to 255 bytes",
        ),
        (
            "spec.limits.messages",
            spec.limits.messages != Some(0),
            "must be at least 1; leave it out for no limit",
        ),
        (
            "spec.limits.bytes",
            amounts
                .max_bytes
                .is_none_or(|bytes| bytes >= amounts.max_message_bytes.max(1)),
            "must be a size such as 10Gi, enough for a message of spec.maxMessageSize in each partition",
        ),
        (
            "spec.deadLetter.unlimitedDeliveries",
            spec.dead_letter.unlimited_deliveries != Some(true)
                || spec.dead_letter.max_deliveries.is_none(),
            "does not go with spec.deadLetter.maxDeliveries: leave one out",
        ),
        (
            "spec.retention",
            amounts.retention <= Duration::from_millis(MAX_RETENTION.0),
            "must be a time up to 8760h, such as 96h, or 0s to keep messages for ever",
        ),
    ]
}

#[cfg(test)]
mod tests {
    use serde_json::{Value, json};

    use super::*;

    fn define(queue: &SyncQueue) -> Result<Definition, Vec<Problem>> {
        super::define(queue, &QueueService::default(), None)
    }

    fn queue(spec: &Value) -> SyncQueue {
        let mut queue = json!({
            "apiVersion": "lockstep.dev/v1alpha1", "kind": "SyncQueue",
            "metadata": {"name": "orders"}, "spec": {"clusterRef": {"name": "demo"}},
        });
        for (field, value) in spec.as_object().unwrap() {
            queue["spec"][field] = value.clone();
        }
        serde_json::from_value(queue).unwrap()
    }

    #[test]
    fn a_queue_that_says_nothing_is_as_documented() {
        let queue = queue(&json!({}));
        assert_eq!(name(&queue), "orders");
        let expected = Definition {
            partitions: 4,
            visibility: Duration::from_secs(30),
            max_message_bytes: 1 << 20,
            id_window: Duration::from_secs(300),
            max_in_flight: 4_096,
            max_deliveries: 16,
            dead_letter: None,
            is_single_consumer: false,
            max_messages: None,
            max_bytes: None,
            drops_oldest: false,
            is_paused: false,
            requires_encryption: false,
            retention: Duration::ZERO,
            counts_timeouts: false,
            labels: BTreeMap::new(),
            retry: RetryPolicy::default(),
            is_protected: false,
        };
        assert_eq!(define(&queue), Ok(expected));
    }

    #[test]
    fn partitions_share_the_limits() {
        let spec = json!({"partitions": 3, "limits": {"messages": 100, "bytes": "3Gi"}});
        let definition = define(&queue(&spec)).unwrap();
        let limits = (definition.max_messages, definition.max_bytes);
        assert_eq!(limits, (Some(34), Some(1 << 30)));
    }

    fn redefine(found: &Definition, spec: &Value) -> Definition {
        super::define(&queue(spec), &QueueService::default(), Some(found)).unwrap()
    }

    #[test]
    fn only_a_new_fifo_queue_gets_one_partition() {
        let mut spec = json!({"queueName": "a.fifo"});
        assert_eq!(define(&queue(&spec)).unwrap().partitions, 1);
        let found = define(&queue(&json!({"partitions": 3}))).unwrap();
        assert_eq!(redefine(&found, &spec).partitions, 3);
        spec["sqs"] = json!({"deduplicationScope": "messageGroup"});
        assert_eq!(define(&queue(&spec)).unwrap().partitions, 4);
    }

    #[test]
    fn retention_labels_and_attributes_stay_until_the_spec_has_them() {
        let spec = json!({
            "queueName": "a.fifo", "retention": "1h", "labels": {"a": "b"}, "deletionProtection": true,
            "deadLetter": {"countTimeouts": true, "blockKey": true}, "retry": {"minBackoff": "5s", "attemptTimeout": "1m"},
            "sqs": {"delaySeconds": 5, "deduplicationScope": "queue", "allowedSourceQueues": ["b.fifo"]},
        });
        let found = define(&queue(&spec)).unwrap();
        assert_eq!(redefine(&found, &json!({})), found);
        let policy = r#"{"redrivePermission":"byQueue","sourceQueueArns":["arn:aws:sqs:us-east-1:000000000000:b.fifo"]}"#;
        assert_eq!(
            json!(redefine(&found, &json!({"labels": {}})).labels),
            json!({"sqs.DelaySeconds": "5", "sqs.DeduplicationScope": "queue", "sqs.RedriveAllowPolicy": policy}),
        );
        let reset = json!({
            "retention": "0s", "deadLetter": {"countTimeouts": false, "blockKey": false}, "sqs": {}, "retry": {},
            "deletionProtection": false,
        });
        let bare = define(&queue(&json!({"partitions": 1, "labels": {"a": "b"}})));
        assert_eq!(Ok(redefine(&found, &reset)), bare);
    }

    #[test]
    fn each_bad_field_is_named() {
        for (spec, field) in [
            (json!({"queueName": ""}), "spec.queueName"),
            (json!({"partitions": 0}), "spec.partitions"),
            (json!({"partitions": 1025}), "spec.partitions"),
            (json!({"visibilityTimeout": "0"}), "spec.visibilityTimeout"),
            (
                json!({"visibilityTimeout": "12h1s"}),
                "spec.visibilityTimeout",
            ),
            (json!({"maxMessageSize": "2Mi"}), "spec.maxMessageSize"),
            (json!({"messageIdWindow": "25h"}), "spec.messageIdWindow"),
            (json!({"maxInFlight": 5000}), "spec.maxInFlight"),
            (
                json!({"deadLetter": {"maxDeliveries": 0}}),
                "spec.deadLetter.maxDeliveries",
            ),
            (
                json!({"deadLetter": {"queueName": "orders"}}),
                "spec.deadLetter.queueName",
            ),
            (json!({"limits": {"messages": 0}}), "spec.limits.messages"),
            (json!({"limits": {"bytes": "3Mi"}}), "spec.limits.bytes"),
            (json!({"limits": {"bytes": "much"}}), "spec.limits.bytes"),
            (json!({"retention": "8761h"}), "spec.retention"),
            (json!({"retention": "long"}), "spec.retention"),
            (
                json!({"retry": {"minBackoff": "8761h"}}),
                "spec.retry.minBackoff",
            ),
            (
                json!({"retry": {"minBackoff": "2s", "maxBackoff": "1s"}}),
                "spec.retry.maxBackoff",
            ),
            (
                json!({"retry": {"attemptTimeout": "999ms"}}),
                "spec.retry.attemptTimeout",
            ),
            (
                json!({"deadLetter": {"blockKey": true, "queueName": "dead"}}),
                "spec.deadLetter.blockKey",
            ),
            (
                json!({"deadLetter": {"maxDeliveries": 2, "unlimitedDeliveries": true}}),
                "spec.deadLetter.unlimitedDeliveries",
            ),
            (json!({"labels": {"sqs.a": "1"}}), "spec.labels"),
            (json!({"labels": {"a": "x".repeat(11_000)}}), "spec.labels"),
            (
                json!({"sqs": {"delaySeconds": 901}}),
                "spec.sqs.delaySeconds",
            ),
            (
                json!({"sqs": {"contentBasedDeduplication": true}}),
                "spec.sqs",
            ),
            (
                json!({"queueName": "a.fifo", "partitions": 2, "sqs": {"deduplicationScope": "queue"}}),
                "spec.sqs.deduplicationScope",
            ),
            (
                json!({"sqs": {"allowedSourceQueues": [""]}}),
                "spec.sqs.allowedSourceQueues",
            ),
        ] {
            let problems = define(&queue(&spec)).unwrap_err();
            let fields: Vec<&str> = problems.iter().map(|problem| problem.field).collect();
            assert_eq!(fields, [field], "{spec}");
        }
    }
}
