//! Brings back what a backup holds.
//!
//! Invariant: what is there already stays as it is: settings of queues and namespaces, and values of keys. A queue
//! only gains the dead-letter queue and the limits that it lacks.

use std::panic;

use lockstep_proto::{
    cache::v1::{ExecuteRequest, cache_service_client::CacheServiceClient, lifetime, operation},
    queue::v1::{
        PublishRequest, PublishResponse, publish_result::Result as Told,
        queue_service_client::QueueServiceClient,
    },
};
use tokio::{
    task::JoinSet,
    time::{Duration, Instant, sleep},
};

use super::{Content, ContentError, Piece, read::is};
use crate::{
    backoff,
    cache::CacheError,
    client::Client,
    error::{Disposition, Reason, RequestError, ServerError},
    millis::millis,
    queues::QueueSettings,
};

/// How long messages are tried: enough for several elections.
const PUBLISH_LIMIT: Duration = Duration::from_secs(60);

impl Client {
    /// Brings a piece back; they have to come in the order in which they were read. Safe to repeat for an hour.
    ///
    /// # Errors
    /// If the cluster refuses it, or does not answer.
    pub async fn restore_content(&self, content: Content) -> Result<(), ContentError> {
        match content.0 {
            Piece::Queue(request) => {
                let created = self.unary(QueueServiceClient::create_queue, request);
                let there = [Reason::QueueExists, Reason::QueueManaged];
                Ok(unless(created.await.map(|_| ()), &there)?)
            }
            Piece::Settings(request) => {
                let settings = QueueSettings::from(request.settings.unwrap_or_default());
                let queues = self.queues();
                let changed = queues.change(&request.name, |present| {
                    if present.dead_letter_queue.is_none() {
                        present
                            .dead_letter_queue
                            .clone_from(&settings.dead_letter_queue);
                    }
                    present.max_length = present.max_length.or(settings.max_length);
                    present.max_bytes = present.max_bytes.or(settings.max_bytes);
                    present.max_message_bytes =
                        present.max_message_bytes.min(settings.max_message_bytes);
                });
                let managed = [Reason::QueueManaged];
                Ok(unless(changed.await.map(|_| ()), &managed)?)
            }
            Piece::Messages(request) => Ok(self.publish_all(request).await?),
            Piece::Namespace(request) => {
                let created = self.unary(CacheServiceClient::create_namespace, request);
                let there = [Reason::NamespaceExists, Reason::NamespaceManaged];
                Ok(unless(created.await.map(|_| ()), &there)?)
            }
            Piece::Accounts(saved) => Ok(self.accounts().restore(saved).await?),
            Piece::Values(request) => Ok(self.put_all(request).await?),
        }
    }

    /// Sends messages until all of them are stored.
    async fn publish_all(&self, mut request: PublishRequest) -> Result<(), RequestError> {
        // Earlier releases stored messages that expire before they are due. Nobody could ever get them.
        let messages = &mut request.messages;
        messages.retain(|message| message.ttl_ms == 0 || message.delay_ms < message.ttl_ms);
        if messages.is_empty() {
            return Ok(());
        }
        let begin = Instant::now();
        let mut failures = 0;
        loop {
            let told = self.unary(QueueServiceClient::publish, request.clone());
            let told = match told.await {
                Ok(told) => told,
                Err(error) if is(&error, &[Reason::DedupForgotten]) => return Ok(()),
                Err(error) => return Err(error),
            };
            let Some(error) = first_refusal(told) else {
                return Ok(());
            };
            let may_help = error.disposition() == Disposition::Retry;
            if !may_help || begin.elapsed() > PUBLISH_LIMIT {
                return Err(error.into());
            }
            failures += 1;
            sleep(backoff::pause(failures)).await;
        }
    }

    async fn put_all(&self, request: ExecuteRequest) -> Result<(), CacheError> {
        let cache = self.cache(request.namespace);
        let mut puts = JoinSet::new();
        for operation in request.operations {
            let Some(operation::Operation::Put(put)) = operation.operation else {
                continue;
            };
            let lifetime = put.lifetime.and_then(|lifetime| lifetime.lifetime);
            let ttl = match lifetime {
                Some(lifetime::Lifetime::TtlMs(ttl)) => Some(millis(ttl)),
                Some(_) | None => None,
            };
            let put = cache.put(&operation.key, put.value).ttl(ttl).if_absent();
            puts.spawn(put.into_future());
        }
        while let Some(written) = puts.join_next().await {
            match written {
                Ok(written) => {
                    let _written_or_there = written?;
                }
                Err(failed) => panic::resume_unwind(failed.into_panic()),
            }
        }
        Ok(())
    }
}

/// No error if the cluster refused for one of these reasons.
pub(super) fn unless(
    done: Result<(), RequestError>,
    reasons: &[Reason],
) -> Result<(), RequestError> {
    match done {
        Err(error) if is(&error, reasons) => Ok(()),
        done => done,
    }
}

/// Why a message was not stored, if one was not. What is forgotten was stored by an earlier try: only then were later
/// ones sent.
fn first_refusal(answer: PublishResponse) -> Option<ServerError> {
    let mut refusals = answer
        .results
        .into_iter()
        .filter_map(|one| match one.result {
            Some(Told::Failure(failure)) => Some(ServerError::from_failure(failure)),
            Some(Told::Stored(_) | Told::Duplicate(_)) | None => None,
        });
    refusals.find(|error| error.reason != Reason::DedupForgotten)
}
