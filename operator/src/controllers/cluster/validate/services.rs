//! Checks `spec.queue` and `spec.cache`.
//!
//! Invariant: what passes is within the bounds that nodes check when they start.

use std::time::Duration;

use k8s_openapi::apimachinery::pkg::util::intstr::IntOrString;

use super::{Checker, bytes, duration};
use crate::crd::v1alpha1::{QueueService, SyncClusterSpec};

/// Most partitions: as many as there may be shards.
pub(crate) const MAX_PARTITIONS: u32 = 1_024;
/// Shortest time for which a consumer may have a message.
pub(crate) const MIN_VISIBILITY: Duration = Duration::from_secs(1);
/// Longest such time.
pub(crate) const MAX_VISIBILITY: Duration = Duration::from_secs(12 * 3_600);
/// Most attempts at a message.
pub(crate) const MAX_DELIVERIES: u32 = 1_000;
/// The largest message that a queue may allow, in bytes.
pub(crate) const MAX_MESSAGE_BYTES: u64 = 1 << 20;
/// Least memory for a node's cache, in bytes.
const MIN_CAPACITY: u64 = 1 << 20;
/// Most such memory.
const MAX_CAPACITY: u64 = 16 << 40;

impl Checker {
    pub(super) fn queue(&mut self, queue: &QueueService) {
        if let Some(partitions) = queue.partitions {
            self.bound("spec.queue.partitions", partitions, 1, MAX_PARTITIONS);
        }
        if let Some(deliveries) = queue.max_deliveries {
            self.bound("spec.queue.maxDeliveries", deliveries, 1, MAX_DELIVERIES);
        }
        if let Some(text) = &queue.visibility_timeout
            && !duration(text).is_some_and(|time| (MIN_VISIBILITY..=MAX_VISIBILITY).contains(&time))
        {
            self.problem(
                "spec.queue.visibilityTimeout",
                format!("is {text}; must be a time from 1s to 12h"),
            );
        }
        if let Some(text) = &queue.max_message_size
            && !bytes(text).is_some_and(|size| (1..=MAX_MESSAGE_BYTES).contains(&size))
        {
            self.problem(
                "spec.queue.maxMessageSize",
                format!("is {text}; must be a size up to 1Mi"),
            );
        }
    }

    pub(super) fn cache(&mut self, spec: &SyncClusterSpec) {
        const FIELD: &str = "spec.cache.capacity";
        let Some(text) = &spec.cache.capacity else {
            return;
        };
        let capacity = bytes(text).unwrap_or(0);
        let limit = spec.resources.limits.get("memory");
        let limit = limit.and_then(|limit| match limit {
            IntOrString::Int(number) => u64::try_from(*number).ok(),
            IntOrString::String(text) => bytes(text),
        });
        if !(MIN_CAPACITY..=MAX_CAPACITY).contains(&capacity) {
            self.problem(FIELD, format!("is {text}; must be 1Mi to 16Ti"));
        } else if limit.is_some_and(|limit| capacity >= limit) {
            self.problem(FIELD, format!("is {text}; must be less than spec.resources.limits.memory, or nodes are killed when their cache fills"));
        }
    }
}
