//! Creating queues, and changing their settings.
//!
//! Invariant: a setting that was asked for is applied, or the call fails. Only a declaration leaves a queue that exists
//! as it is.

use lockstep_proto::queue::v1::{
    self as wire, CreateQueueRequest, DeclareQueueRequest, UpdateQueueRequest,
    queue_service_client::QueueServiceClient,
};
use tonic::Code;

use super::{ExtraSettings, Queue, QueueOptions, QueueSettings, Queues};
use crate::error::{Reason, RequestError, ServerError};

/// How often a queue is looked at anew because somebody else has changed it meanwhile.
const CHANGE_TRIES: u32 = 10;

impl Queues {
    /// Creates a queue: 1 to 255 bytes of UTF-8 without control characters. If it exists with the same settings, that
    /// is no error.
    ///
    /// # Errors
    /// If a setting is out of bounds, if the queue exists with other settings ([`Reason::QueueExists`]), or if the
    /// cluster does not answer.
    pub async fn create_with(
        &self,
        name: &str,
        options: &QueueOptions,
    ) -> Result<Queue, RequestError> {
        let queue = self.send_create(name, options.to_wire()).await?;
        // Nodes compare all other settings of a queue that exists.
        if options.differs_in_pause(&queue.settings) {
            let message = "the queue exists, and differs in whether it is paused: pause or resume it, or leave that option out";
            return Err(ServerError::new(Code::AlreadyExists, Reason::QueueExists, message).into());
        }
        Ok(queue)
    }

    /// Creates a queue unless one of this name exists, which keeps its settings: for a program's start. Needs only the
    /// right to use the queue and its dead-letter queue.
    ///
    /// # Errors
    /// If the settings of a new queue are refused, or if the cluster does not answer.
    pub async fn declare_with(
        &self,
        name: &str,
        options: &QueueOptions,
    ) -> Result<Queue, RequestError> {
        self.send_declare(name, options.to_wire()).await
    }

    /// Changes the settings that `options` name, in one step. The others stay, even if somebody else changes them at the
    /// same time. Returns the queue as it is now.
    ///
    /// # Errors
    /// If there is no such queue, if something else manages it ([`Reason::QueueManaged`]), if its partitions would change
    /// ([`Reason::FixedPartitions`]), if the settings are refused, or if the cluster does not answer.
    pub async fn change_with(
        &self,
        name: &str,
        options: &QueueOptions,
    ) -> Result<Queue, RequestError> {
        self.modify(name, |settings, extra| options.apply(settings, extra))
            .await
    }

    /// As [`Self::create_with`], from whole settings. A queue that exists may be paused or not.
    ///
    /// # Errors
    /// As [`Self::create_with`].
    pub async fn create(
        &self,
        name: &str,
        settings: &QueueSettings,
    ) -> Result<Queue, RequestError> {
        self.send_create(name, settings.into()).await
    }

    /// As [`Self::declare_with`], from whole settings.
    ///
    /// # Errors
    /// As [`Self::declare_with`].
    pub async fn declare(
        &self,
        name: &str,
        settings: &QueueSettings,
    ) -> Result<Queue, RequestError> {
        self.send_declare(name, settings.into()).await
    }

    /// As [`Self::change_with`], for a change that depends on the present settings: `change` may be called again if
    /// somebody else changes the queue at the same time.
    ///
    /// # Errors
    /// As [`Self::change_with`].
    pub async fn change(
        &self,
        name: &str,
        change: impl Fn(&mut QueueSettings),
    ) -> Result<Queue, RequestError> {
        self.modify(name, move |settings, _| change(settings)).await
    }

    /// Replaces the settings of a queue, if it is still at the revision that the decision is based on
    /// ([`Queue::revision`]). Its [`ExtraSettings`] stay. Returns the queue as it is now.
    ///
    /// # Errors
    /// If it has changed since ([`Reason::OtherRevision`]); otherwise as [`Self::change_with`].
    pub async fn update(
        &self,
        name: &str,
        expected_revision: u64,
        settings: &QueueSettings,
    ) -> Result<Queue, RequestError> {
        self.replace(name, expected_revision, settings.into()).await
    }

    async fn modify(
        &self,
        name: &str,
        change: impl Fn(&mut QueueSettings, &mut ExtraSettings),
    ) -> Result<Queue, RequestError> {
        let mut tries = 1;
        loop {
            let found = self.read(name, false).await?;
            let queue = found.info.queue;
            let (mut settings, mut extra) = (queue.settings.clone(), found.extra.clone());
            change(&mut settings, &mut extra);
            let settings = if extra != found.extra {
                extra.to_wire(&settings)
            } else if settings != queue.settings {
                (&settings).into()
            } else {
                return Ok(queue);
            };
            match self.replace(name, queue.revision, settings).await {
                // It may be our own change, if its answer was lost.
                Err(RequestError::Refused(error))
                    if error.reason == Reason::OtherRevision && tries < CHANGE_TRIES =>
                {
                    tries += 1;
                }
                updated => return updated,
            }
        }
    }

    async fn send_create(
        &self,
        name: &str,
        settings: wire::QueueSettings,
    ) -> Result<Queue, RequestError> {
        let request = CreateQueueRequest {
            name: name.to_owned(),
            settings: Some(settings),
            manager: String::new(),
        };
        let created = self.client.unary(QueueServiceClient::create_queue, request);
        Ok(created.await?.queue.unwrap_or_default().into())
    }

    async fn send_declare(
        &self,
        name: &str,
        settings: wire::QueueSettings,
    ) -> Result<Queue, RequestError> {
        let request = DeclareQueueRequest {
            name: name.to_owned(),
            settings: Some(settings),
        };
        let declared = self
            .client
            .unary(QueueServiceClient::declare_queue, request);
        Ok(declared.await?.queue.unwrap_or_default().into())
    }

    pub(super) async fn replace(
        &self,
        name: &str,
        expected_revision: u64,
        settings: wire::QueueSettings,
    ) -> Result<Queue, RequestError> {
        let request = UpdateQueueRequest {
            name: name.to_owned(),
            settings: Some(settings),
            expected_revision,
            manager: String::new(),
        };
        let updated = self.client.unary(QueueServiceClient::update_queue, request);
        Ok(updated.await?.queue.unwrap_or_default().into())
    }
}
