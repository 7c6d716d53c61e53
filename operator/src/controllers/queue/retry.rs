//! The retry policy that a `SyncQueue` asks for.
//!
//! Invariant: what the spec leaves out stays as the queue has it.

use std::time::Duration;

use lockstep_model::queue::command::MAX_SPAN;

use super::definition::Check;
use crate::{
    controllers::cluster::validate::{duration, services::MIN_VISIBILITY},
    crd::v1alpha1::SyncQueueSpec,
};

/// What becomes of attempts that fail or hang. A time of zero is not set.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct RetryPolicy {
    /// The delay after the first failed attempt.
    pub min_backoff: Duration,
    /// The longest such delay.
    pub max_backoff: Duration,
    /// How long an attempt may take.
    pub attempt_timeout: Duration,
    /// A dead letter holds back its key.
    pub blocks_key: bool,
}

/// What cannot be read is out of bounds.
pub(super) fn merge(spec: &SyncQueueSpec, mut policy: RetryPolicy) -> RetryPolicy {
    let read = |text: Option<&str>| {
        text.map_or(Duration::ZERO, |it| duration(it).unwrap_or(Duration::MAX))
    };
    if let Some(retry) = &spec.retry {
        policy.min_backoff = read(retry.min_backoff.as_deref());
        policy.max_backoff = read(retry.max_backoff.as_deref());
        policy.attempt_timeout = read(retry.attempt_timeout.as_deref());
    }
    policy.blocks_key = spec.dead_letter.block_key.unwrap_or(policy.blocks_key);
    policy
}

pub(super) fn checks(spec: &SyncQueueSpec, policy: &RetryPolicy) -> [Check; 4] {
    let fits = |time: Duration, least| {
        time.is_zero() || (least..=Duration::from_millis(MAX_SPAN.0)).contains(&time)
    };
    [
        (
            "spec.retry.minBackoff",
            fits(policy.min_backoff, Duration::ZERO),
            "must be a time up to 8760h, such as 5s",
        ),
        (
            "spec.retry.maxBackoff",
            fits(policy.max_backoff, policy.min_backoff),
            "must be a time from spec.retry.minBackoff to 8760h, such as 1h",
        ),
        (
            "spec.retry.attemptTimeout",
            fits(policy.attempt_timeout, MIN_VISIBILITY),
            "must be a time from 1s to 8760h, such as 5m",
        ),
        (
            "spec.deadLetter.blockKey",
            !policy.blocks_key || spec.dead_letter.queue_name.is_none(),
            "does not go with spec.deadLetter.queueName: set it to false, or leave that out",
        ),
    ]
}
