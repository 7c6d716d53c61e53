//! `spec.sqs` of a `SyncQueue`: the attributes that only SQS clients obey.
//!
//! Invariant: [`crate::controllers::queue::definition`] checks everything once more.

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

/// The attributes that only SQS clients obey.
#[derive(Serialize, Deserialize, JsonSchema, Clone, Debug, Default, PartialEq, Eq)]
#[serde(rename_all = "camelCase")]
pub struct SqsAttributes {
    /// For how long a new message is hidden: 0 (default) to 900.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(range(max = 900))]
    pub delay_seconds: Option<u32>,
    /// How long a receive waits for a message, unless it says so itself: 0 (default) to 20.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(range(max = 20))]
    pub receive_message_wait_time_seconds: Option<u32>,
    /// For `.fifo` queues: a message without a deduplication id gets the hash of its body. Default `false`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub content_based_deduplication: Option<bool>,
    /// For `.fifo` queues: where a deduplication id counts. `queue` needs one partition, and is the default there.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(with = "DeduplicationScope")]
    pub deduplication_scope: Option<DeduplicationScope>,
    /// For `.fifo` queues: only reported, because Lockstep has no such limit. Default `perQueue`; `perMessageGroupId`
    /// needs the scope `messageGroup`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(with = "FifoThroughputLimit")]
    pub fifo_throughput_limit: Option<FifoThroughputLimit>,
    /// The `RedriveAllowPolicy`: names of up to 10 queues that may make this one their dead-letter queue. An empty list
    /// allows none. Default: all may.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(length(max = 10))]
    pub allowed_source_queues: Option<Vec<String>>,
}

/// Where a deduplication id counts.
#[derive(Serialize, Deserialize, JsonSchema, Clone, Copy, Debug, PartialEq, Eq)]
#[serde(rename_all = "camelCase")]
pub enum DeduplicationScope {
    /// In the whole queue.
    Queue,
    /// In its message group.
    MessageGroup,
}

/// What SQS's limit of throughput applies to.
#[derive(Serialize, Deserialize, JsonSchema, Clone, Copy, Debug, PartialEq, Eq)]
#[serde(rename_all = "camelCase")]
pub enum FifoThroughputLimit {
    /// The whole queue.
    PerQueue,
    /// Each message group.
    PerMessageGroupId,
}
