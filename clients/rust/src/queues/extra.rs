//! The settings that [`QueueSettings`] does not have, purging messages that are with consumers, and cancelling
//! delayed ones.

use std::{collections::BTreeMap, time::Duration};

use lockstep_proto::queue::v1::{self as wire, queue_service_client::QueueServiceClient};

use super::{QueueSettings, Queues, RequestError, millis, to_millis};
use crate::{client::Effect, placement::Key};

/// More settings of a queue. Changing its [`QueueSettings`] leaves these as they are.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
#[non_exhaustive]
pub struct ExtraSettings {
    /// A message is dropped so long after it came, unless it is with a consumer or dead: 1 s to a year. Default never.
    pub retention: Option<Duration>,
    /// Every lease that runs out counts as a try, and its message is not delivered alone afterwards.
    pub count_timeouts: bool,
    /// At most 80, with 10 KiB together. Clients of Amazon SQS see them as tags, except those that begin with `sqs.`.
    pub labels: BTreeMap<String, String>,
    /// See [`QueueOptions::min_backoff`](super::QueueOptions::min_backoff).
    pub min_backoff: Option<Duration>,
    /// See [`QueueOptions::max_backoff`](super::QueueOptions::max_backoff).
    pub max_backoff: Option<Duration>,
    /// See [`QueueOptions::attempt_timeout`](super::QueueOptions::attempt_timeout).
    pub attempt_timeout: Option<Duration>,
    /// A dead letter holds back its key until it is redriven or deleted.
    pub dead_letters_block_key: bool,
    /// The queue cannot be deleted.
    pub deletion_protection: bool,
}

impl From<&wire::QueueSettings> for ExtraSettings {
    fn from(settings: &wire::QueueSettings) -> Self {
        let labels = settings.labels.clone().unwrap_or_default();
        let span = |ms: Option<u64>| ms.filter(|ms| *ms > 0).map(millis);
        Self {
            retention: span(settings.retention_ms),
            min_backoff: span(settings.min_backoff_ms),
            max_backoff: span(settings.max_backoff_ms),
            attempt_timeout: span(settings.attempt_timeout_ms),
            dead_letters_block_key: settings.dead_letters_block_key.unwrap_or_default(),
            deletion_protection: settings.deletion_protection.unwrap_or_default(),
            count_timeouts: settings.count_timeouts.unwrap_or_default(),
            labels: labels.pairs.into_iter().collect(),
        }
    }
}

impl ExtraSettings {
    pub(super) fn of(queue: &wire::Queue) -> Self {
        queue.settings.as_ref().map(Self::from).unwrap_or_default()
    }

    /// All settings of a queue: these, and the others.
    pub(super) fn to_wire(&self, settings: &QueueSettings) -> wire::QueueSettings {
        wire::QueueSettings {
            retention_ms: Some(self.retention.map_or(0, to_millis)),
            count_timeouts: Some(self.count_timeouts),
            min_backoff_ms: Some(self.min_backoff.map_or(0, to_millis)),
            max_backoff_ms: Some(self.max_backoff.map_or(0, to_millis)),
            attempt_timeout_ms: Some(self.attempt_timeout.map_or(0, to_millis)),
            dead_letters_block_key: Some(self.dead_letters_block_key),
            deletion_protection: Some(self.deletion_protection),
            labels: Some(wire::Labels {
                pairs: self.labels.clone().into_iter().collect(),
            }),
            ..settings.into()
        }
    }
}

impl Queues {
    /// The extra settings of a queue.
    ///
    /// # Errors
    /// If there is no such queue, or the cluster does not answer.
    pub async fn extra_settings(&self, name: &str) -> Result<ExtraSettings, RequestError> {
        Ok(self.read(name, false).await?.extra)
    }

    /// Changes the extra settings of a queue. True if they were others before.
    ///
    /// # Errors
    /// If there is no such queue, if the settings are refused, if somebody else changes the queue at the same time
    /// ([`crate::Reason::OtherRevision`]), or if the cluster does not answer.
    pub async fn change_extra_settings(
        &self,
        name: &str,
        change: impl FnOnce(&mut ExtraSettings),
    ) -> Result<bool, RequestError> {
        let found = self.read(name, false).await?;
        let mut extra = found.extra.clone();
        change(&mut extra);
        if extra == found.extra {
            return Ok(false);
        }
        let queue = found.info.queue;
        self.replace(name, queue.revision, extra.to_wire(&queue.settings))
            .await?;
        Ok(true)
    }

    /// Drops the delayed messages that have this [id](super::Message::id), however long ago they were published. The id can
    /// then be published again. Needs the right to publish.
    ///
    /// False if there is none: it was due before, or was cancelled already, perhaps by a try of this call whose answer
    /// was lost.
    ///
    /// # Errors
    /// If there is no such queue, or the cluster does not answer.
    pub async fn cancel_delayed(&self, name: &str, id: &str) -> Result<bool, RequestError> {
        let request = wire::CancelDelayedRequest {
            queue: name.to_owned(),
            id: id.to_owned(),
        };
        let (method, limit) = (
            QueueServiceClient::cancel_delayed,
            self.client.request_timeout(),
        );
        // Of two attempts at a time, the one that finds nothing might answer first.
        let answer = self
            .client
            .unary_for(limit, &Key::Any, Effect::Exclusive, method, request);
        Ok(answer.await?.cancelled)
    }

    /// As [`Self::purge`], and drops the messages that are with consumers too: their leases are lost.
    ///
    /// # Errors
    /// As [`Self::purge`].
    pub async fn purge_with_in_flight(&self, name: &str) -> Result<u64, RequestError> {
        let request = wire::PurgeRequest {
            queue: name.to_owned(),
            in_flight: true,
        };
        let purged = self.bulk(QueueServiceClient::purge, request).await?;
        Ok(purged.messages)
    }
}
