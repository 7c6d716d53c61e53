//! Manifests can say every setting that the API has.

use std::{collections::BTreeSet, fs, path::Path};

use prost_reflect::{DescriptorPool, DynamicMessage, prost::Message};
use serde_json::{Value, json};

use super::{cache, external::External, queue};
use crate::crd::v1alpha1::{Services, SyncCache, SyncQueue};

fn define<K: External>(mut spec: Value) -> K::Definition {
    spec["clusterRef"] = json!({"name": "demo"});
    let object = json!({"metadata": {"name": "orders.fifo"}, "spec": spec});
    let object: K = serde_json::from_value(object).unwrap();
    object.define(&Services::default(), None).unwrap()
}

/// The fields that have the same value in all of these messages.
fn constant_fields(name: &str, messages: &[impl Message]) -> Vec<String> {
    let pool = DescriptorPool::decode(lockstep_proto::FILE_DESCRIPTOR_SET).unwrap();
    let descriptor = pool.get_message_by_name(name).unwrap();
    let messages: Vec<DynamicMessage> = messages
        .iter()
        .map(|one| DynamicMessage::decode(descriptor.clone(), &*one.encode_to_vec()).unwrap())
        .collect();
    let constant = descriptor.fields().filter(|field| {
        // An absent message reads as an empty one.
        let first = (messages[0].has_field(field), messages[0].get_field(field));
        messages
            .iter()
            .all(|one| (one.has_field(field), one.get_field(field)) == first)
    });
    constant.map(|field| field.name().to_owned()).collect()
}

fn full_queue() -> Value {
    json!({
        "partitions": 2, "visibilityTimeout": "0s", "maxMessageSize": "1Ki", "messageIdWindow": "1h",
        "maxInFlight": 7, "ordering": "SingleConsumer", "paused": true, "requireEncryption": true,
        "deadLetter": {"unlimitedDeliveries": true, "countTimeouts": true, "queueName": "dead.fifo"},
        "limits": {"messages": 10, "bytes": "1Mi", "overflow": "DropOldest"},
        "retention": "96h", "labels": {"team": "shop"},
        "sqs": {
            "delaySeconds": 5, "receiveMessageWaitTimeSeconds": 20, "contentBasedDeduplication": true,
            "deduplicationScope": "messageGroup", "fifoThroughputLimit": "perMessageGroupId",
            "allowedSourceQueues": [],
        },
    })
}

#[test]
fn every_queue_setting_has_a_field_and_is_read_back() {
    let retrying = json!({
        "retry": {"minBackoff": "2s", "maxBackoff": "1h", "attemptTimeout": "5m"},
        "deadLetter": {"blockKey": true}, "deletionProtection": true,
    });
    let definitions = [json!({}), full_queue(), retrying].map(define::<SyncQueue>);
    let settings = definitions.each_ref().map(queue::service::settings);
    let missing = constant_fields("lockstep.queue.v1.QueueSettings", &settings);
    assert!(missing.is_empty(), "SyncQueue cannot set {missing:?}");
    assert_eq!(settings.map(queue::service::definition), definitions);
}

#[test]
fn every_cache_setting_has_a_field_and_is_read_back() {
    let specs = [
        json!({
            "defaultTtl": "1h", "maxValueSize": "1Ki", "maxSizePerShard": "1Mi", "eviction": "LRU",
            "nearCache": false, "oneShard": true, "requireEncryption": true,
            "deletionProtection": true,
        }),
        json!({"writePolicy": "WriteBackLocal", "backing": {"redis": {"secretName": "redis"}}}),
        json!({"oneShard": false}),
    ];
    let definitions = specs.map(define::<SyncCache>);
    let settings = definitions.each_ref().map(cache::service::settings);
    let missing = constant_fields("lockstep.cache.v1.NamespaceSettings", &settings);
    assert!(missing.is_empty(), "SyncCache cannot set {missing:?}");
    assert_eq!(settings.map(cache::service::definition), definitions);
}

/// Collects the constants that name labels of the SQS port. No schema lists them.
fn find_sqs_labels(path: &Path, found: &mut BTreeSet<String>) {
    if path.is_dir() {
        for entry in fs::read_dir(path).unwrap() {
            find_sqs_labels(&entry.unwrap().path(), found);
        }
        return;
    }
    let source = fs::read_to_string(path).unwrap_or_default();
    let rests = source.split("str = \"sqs.").skip(1);
    let names = rests.filter_map(|rest| rest.split('"').next().filter(|name| !name.is_empty()));
    found.extend(names.map(|name| format!("sqs.{name}")));
}

#[test]
fn every_sqs_attribute_has_a_field() {
    let mut stored = BTreeSet::new();
    for sources in ["../node/src", "../libs/model/src"] {
        find_sqs_labels(Path::new(sources), &mut stored);
    }
    // The port writes the first three by itself, derives the policy from `spec.deadLetter`, and has no KMS.
    for name in [
        "CreatedTimestamp",
        "LastModifiedTimestamp",
        "DetachedDeadLetterQueue",
        "RedrivePolicy",
        "KmsDataKeyReusePeriodSeconds",
    ] {
        stored.remove(&format!("sqs.{name}"));
    }
    let mut labels = define::<SyncQueue>(full_queue()).labels;
    labels.remove("team");
    assert_eq!(labels.into_keys().collect::<BTreeSet<_>>(), stored);
}

#[test]
fn a_redis_database_gets_the_defaults_of_the_port() {
    for (spec, expected) in [
        (json!({"cacheName": "redis-0"}), (16 << 20, true)),
        (json!({"cacheName": "shop.redis-63"}), (16 << 20, true)),
        (
            json!({"cacheName": "redis-0", "maxSizePerShard": "8Mi"}),
            (8 << 20, true),
        ),
        (
            json!({"cacheName": "redis-0", "maxValueSize": "1Mi", "oneShard": false}),
            (1 << 20, false),
        ),
        (
            json!({"cacheName": "redis-0", "writePolicy": "WriteBackLocal"}),
            (16 << 20, false),
        ),
        (json!({"cacheName": "redis-like"}), (1 << 20, false)),
    ] {
        let found = define::<SyncCache>(spec.clone());
        assert_eq!(
            (found.max_value_bytes, found.has_one_shard),
            expected,
            "{spec}"
        );
    }
    let existing = define::<SyncCache>(json!({"cacheName": "redis-0", "oneShard": false}));
    let object = json!({"metadata": {"name": "redis-0"}, "spec": {"clusterRef": {"name": "demo"}}});
    let object: SyncCache = serde_json::from_value(object).unwrap();
    assert_eq!(
        object
            .define(&Services::default(), Some(&existing))
            .unwrap(),
        existing
    );
}
