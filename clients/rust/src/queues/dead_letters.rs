//! Looking at messages that were given up, sending them back, and dropping them.
//!
//! A queue's *dead letters* are its dead messages, those that wait for room in another queue, and those that came from
//! another queue and are not with a consumer.
//!
//! Invariant: this adds nothing to what the nodes say.

use lockstep_proto::queue::v1::{
    DeleteDeadLetterRequest, PeekRequest, PurgeDeadLettersRequest, RedriveDeadLetterRequest,
    RedriveRequest, queue_service_client::QueueServiceClient,
};

use super::{Queues, info::PeekedMessage};
use crate::error::RequestError;

/// A peeked message, and why it failed.
#[derive(Clone, Debug, PartialEq)]
#[non_exhaustive]
pub struct PeekedDetails {
    /// The message.
    pub peeked: PeekedMessage,
    /// The last error text that a consumer gave, here or in the queue that the message came from.
    pub last_error: Option<String>,
}

/// What a redrive did.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
#[non_exhaustive]
pub struct Redriven {
    /// Messages that get another chance.
    pub messages: u64,
    /// Others that stay, because the queue that they came from does not exist.
    pub skipped: u64,
    /// Those of `messages` that have not arrived yet. They follow as soon as their queue has room.
    pub moving: u64,
}

impl Queues {
    /// As [`Self::peek`], with error texts.
    ///
    /// # Errors
    /// As [`Self::peek`].
    pub async fn peek_details(
        &self,
        name: &str,
        partition: u32,
        after_sequence: u64,
        limit: u32,
    ) -> Result<Vec<PeekedDetails>, RequestError> {
        self.peek_by(peek_request(name, partition, after_sequence, limit))
            .await
    }

    /// As [`Self::peek_details`], but only dead letters: messages that are dead or wait for room in another queue, and those
    /// that came from another queue and are not with a consumer.
    ///
    /// # Errors
    /// As [`Self::peek`].
    pub async fn dead_letters(
        &self,
        name: &str,
        partition: u32,
        after_sequence: u64,
        limit: u32,
    ) -> Result<Vec<PeekedDetails>, RequestError> {
        let mut request = peek_request(name, partition, after_sequence, limit);
        request.dead_only = true;
        self.peek_by(request).await
    }

    async fn peek_by(&self, request: PeekRequest) -> Result<Vec<PeekedDetails>, RequestError> {
        let seen = self.client.query(QueueServiceClient::peek, request).await?;
        let details = seen.messages.into_iter().map(|mut seen| PeekedDetails {
            last_error: Some(std::mem::take(&mut seen.last_error)).filter(|text| !text.is_empty()),
            peeked: seen.into(),
        });
        Ok(details.collect())
    }

    /// As [`Self::redrive`], and also says what stayed, or is still on its way.
    ///
    /// # Errors
    /// As [`Self::redrive`].
    pub async fn redrive_all(&self, name: &str) -> Result<Redriven, RequestError> {
        let request = RedriveRequest {
            queue: name.to_owned(),
        };
        let redriven = self.bulk(QueueServiceClient::redrive, request).await?;
        Ok(Redriven {
            messages: redriven.messages,
            skipped: redriven.skipped,
            moving: redriven.moving,
        })
    }

    /// Gives one of the [dead letters](Self::dead_letters) another chance, as [`Self::redrive`] does.
    ///
    /// # Errors
    /// If there is no such dead letter ([`Reason::DeadLetterNotFound`](crate::Reason::DeadLetterNotFound)), if the queue
    /// that it came from does not exist, or if the cluster does not answer.
    pub async fn redrive_dead_letter(
        &self,
        name: &str,
        partition: u32,
        sequence: u64,
    ) -> Result<Redriven, RequestError> {
        let request = RedriveDeadLetterRequest {
            queue: name.to_owned(),
            partition,
            sequence,
        };
        let redriven = self
            .client
            .unary(QueueServiceClient::redrive_dead_letter, request)
            .await?;
        Ok(Redriven {
            messages: 1,
            skipped: 0,
            moving: redriven.moving.into(),
        })
    }

    /// Drops one of the [dead letters](Self::dead_letters).
    ///
    /// # Errors
    /// If there is no such dead letter ([`Reason::DeadLetterNotFound`](crate::Reason::DeadLetterNotFound)), or if the
    /// cluster does not answer.
    pub async fn delete_dead_letter(
        &self,
        name: &str,
        partition: u32,
        sequence: u64,
    ) -> Result<(), RequestError> {
        let request = DeleteDeadLetterRequest {
            queue: name.to_owned(),
            partition,
            sequence,
        };
        self.client
            .unary(QueueServiceClient::delete_dead_letter, request)
            .await?;
        Ok(())
    }

    /// Drops all [dead letters](Self::dead_letters), and says how many.
    ///
    /// # Errors
    /// As [`Self::purge`].
    pub async fn purge_dead_letters(&self, name: &str) -> Result<u64, RequestError> {
        let request = PurgeDeadLettersRequest {
            queue: name.to_owned(),
        };
        let purged = self
            .bulk(QueueServiceClient::purge_dead_letters, request)
            .await?;
        Ok(purged.messages)
    }
}

fn peek_request(name: &str, partition: u32, after_sequence: u64, limit: u32) -> PeekRequest {
    PeekRequest {
        queue: name.to_owned(),
        partition,
        after_sequence,
        limit,
        ..PeekRequest::default()
    }
}
