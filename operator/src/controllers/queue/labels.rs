//! A queue's labels: those of `spec.labels`, and `spec.sqs` as the SQS port stores its attributes.
//!
//! Invariant: each of the two fields replaces its own labels if it is there, and leaves them alone if it is not.

use std::collections::BTreeMap;

use lockstep_model::queue::labels::{DetachedDeadLetter, Labels};
use serde_json::{Value, json};

use super::definition::{Check, is_name};
use crate::{
    controllers::cluster::validate::duration,
    crd::v1alpha1::{DeduplicationScope, FifoThroughputLimit, SqsAttributes, SyncQueueSpec},
};

const SQS_PREFIX: &str = "sqs.";
/// The bounds of SQS.
const MAX_DELAY_SECONDS: u32 = 900;
const MAX_WAIT_SECONDS: u32 = 20;
const MAX_SOURCE_QUEUES: usize = 10;

/// The labels that a queue is to have, given those that it has.
pub(super) fn merge(
    spec: &SyncQueueSpec,
    mut labels: BTreeMap<String, String>,
) -> BTreeMap<String, String> {
    // Only the spec names the dead-letter queue, also of a queue that it adopts.
    labels.remove(DetachedDeadLetter::LABEL);
    if let Some(given) = &spec.labels {
        labels.retain(|key, _| key.starts_with(SQS_PREFIX));
        labels.extend(given.clone());
    }
    for (name, value) in spec.sqs.iter().flat_map(|sqs| attributes(spec, sqs)) {
        let key = format!("{SQS_PREFIX}{name}");
        match value.as_str() {
            Some(text) => labels.insert(key, text.to_owned()),
            None if value.is_null() => labels.remove(&key),
            None => labels.insert(key, value.to_string()),
        };
    }
    labels
}

/// No lease is that short, so the SQS port keeps such a timeout in a label.
pub(super) fn has_zero_visibility(spec: &SyncQueueSpec) -> bool {
    let visibility = spec.visibility_timeout.as_deref().and_then(duration);
    spec.sqs.is_some() && visibility.is_some_and(|time| time.is_zero())
}

fn attributes(spec: &SyncQueueSpec, sqs: &SqsAttributes) -> [(&'static str, Value); 7] {
    let wait = sqs.receive_message_wait_time_seconds;
    let by_content = sqs.content_based_deduplication;
    let sources = sqs.allowed_source_queues.as_deref();
    let visibility = has_zero_visibility(spec).then_some(0);
    [
        ("DelaySeconds", json!(sqs.delay_seconds)),
        ("ReceiveMessageWaitTimeSeconds", json!(wait)),
        ("ContentBasedDeduplication", json!(by_content)),
        ("DeduplicationScope", json!(sqs.deduplication_scope)),
        ("FifoThroughputLimit", json!(sqs.fifo_throughput_limit)),
        ("RedriveAllowPolicy", json!(sources.map(allow_policy))),
        ("VisibilityTimeout", json!(visibility)),
    ]
}

fn allow_policy(sources: &[String]) -> Value {
    if sources.is_empty() {
        return json!({"redrivePermission": "denyAll"});
    }
    let arn = |name| format!("arn:aws:sqs:us-east-1:000000000000:{name}");
    let arns: Vec<String> = sources.iter().map(arn).collect();
    json!({"redrivePermission": "byQueue", "sourceQueueArns": arns})
}

/// The checks of both fields, for a queue that would get these `labels`.
pub(super) fn checks(
    spec: &SyncQueueSpec,
    labels: &BTreeMap<String, String>,
    is_fifo: bool,
    partitions: u32,
) -> [Check; 8] {
    let sqs = spec.sqs.clone().unwrap_or_default();
    let mut keys = spec.labels.iter().flat_map(BTreeMap::keys);
    let sources = sqs.allowed_source_queues.unwrap_or_default();
    let has_fifo_attributes = sqs.content_based_deduplication == Some(true)
        || sqs.deduplication_scope.is_some()
        || sqs.fifo_throughput_limit.is_some();
    [
        (
            "spec.labels",
            !keys.any(|key| key.starts_with(SQS_PREFIX)),
            "must have no key that begins with `sqs.`: use spec.sqs",
        ),
        (
            "spec.labels",
            Labels::new(labels.clone()).is_ok(),
            "must be at most 80 labels and 10Ki, together with spec.sqs",
        ),
        (
            "spec.sqs.delaySeconds",
            sqs.delay_seconds.unwrap_or(0) <= MAX_DELAY_SECONDS,
            "must be 0 to 900",
        ),
        (
            "spec.sqs.receiveMessageWaitTimeSeconds",
            sqs.receive_message_wait_time_seconds.unwrap_or(0) <= MAX_WAIT_SECONDS,
            "must be 0 to 20",
        ),
        (
            "spec.sqs",
            is_fifo || !has_fifo_attributes,
            "has attributes of FIFO queues: leave them out, or use a name that ends in .fifo",
        ),
        (
            "spec.sqs.deduplicationScope",
            sqs.deduplication_scope != Some(DeduplicationScope::Queue) || partitions == 1,
            "must be messageGroup, because the queue has several partitions",
        ),
        (
            "spec.sqs.fifoThroughputLimit",
            sqs.fifo_throughput_limit != Some(FifoThroughputLimit::PerMessageGroupId)
                || sqs.deduplication_scope == Some(DeduplicationScope::MessageGroup),
            "perMessageGroupId needs spec.sqs.deduplicationScope messageGroup",
        ),
        (
            "spec.sqs.allowedSourceQueues",
            sources.len() <= MAX_SOURCE_QUEUES && sources.iter().all(|name| is_name(name)),
            "must be at most 10 names of queues, of 1 to 255 bytes each",
        ),
    ]
}
