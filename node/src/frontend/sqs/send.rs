//! `SendMessage` and `SendMessageBatch`.
//!
//! Invariant: a message counts as sent once a majority has it on disk. A duplicate gets the id and the sequence number of
//! the first.

use std::sync::Arc;

use lockstep_model::queue::Definition;
use lockstep_proto::queue::v1::{self as pb, publish_result::Result as Stored};
use ring::digest::{SHA256, digest};
use serde::Serialize;

use super::{
    Call, Reply,
    attributes::{self, MAX_MESSAGE_BYTES},
    batch,
    error::{Error, Kind, bounded},
    is_fifo, message, reply,
    request::{Attributes, Batch, Outgoing},
};
use crate::{
    auth::Verb,
    process::clock,
    service::queues::{convert::max_data_bytes, definitions::Queue, sqs},
};

/// Longest group or deduplication id, as in SQS.
const MAX_ID_BYTES: usize = 128;

#[derive(Debug, Default, Serialize)]
#[serde(rename_all = "PascalCase")]
pub(super) struct Sent {
    message_id: String,
    #[serde(rename = "MD5OfMessageBody")]
    body: String,
    #[serde(
        rename = "MD5OfMessageAttributes",
        skip_serializing_if = "Option::is_none"
    )]
    attributes: Option<String>,
    #[serde(
        rename = "MD5OfMessageSystemAttributes",
        skip_serializing_if = "Option::is_none"
    )]
    system_attributes: Option<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    sequence_number: Option<String>,
}

/// The queue that messages go to, and what all of them carry.
pub(super) struct Envelope<'a> {
    pub(super) name: &'a str,
    pub(super) definition: &'a Definition,
    pub(super) sender: Option<&'a str>,
    pub(super) sent: String,
    /// For messages without an `AWSTraceHeader` of their own.
    pub(super) trace: Option<&'a str>,
}

impl Call<'_> {
    pub(super) async fn send(&self, mut request: Outgoing) -> Reply {
        let url = std::mem::take(&mut request.queue_url);
        let results = self.send_all(&self.queue_at(&url)?, vec![request]).await?;
        reply(&batch::only(results)?)
    }

    pub(super) async fn send_batch(&self, mut request: Batch<Outgoing>) -> Reply {
        let name = &*self.queue_at(&request.queue_url)?;
        let ids = request
            .entries
            .iter_mut()
            .map(|entry| std::mem::take(&mut entry.id));
        let ids: Vec<_> = ids.collect();
        batch::check_ids("SendMessageBatch", &ids)?;
        let bytes: usize = request.entries.iter().map(size).sum();
        if bytes > MAX_MESSAGE_BYTES as usize {
            return Err(Kind::BatchRequestTooLong.because(format!(
                "Batch requests cannot be longer than {MAX_MESSAGE_BYTES} bytes. You have sent {bytes} bytes."
            )));
        }
        batch::respond(&ids, self.send_all(name, request.entries).await?)
    }

    async fn send_all(
        &self,
        name: &str,
        entries: Vec<Outgoing>,
    ) -> Result<Vec<Result<Sent, Error>>, Error> {
        let queue = self
            .queues
            .remembered(self.caller, Verb::Publish, name)
            .await?;
        let results = self.send_to(&queue, &entries).await;
        // Nothing was stored, and the settings that this node remembers may be the reason.
        let is_doubtful = |error: &Error| {
            matches!(
                error.kind,
                Kind::QueueDoesNotExist | Kind::InvalidParameterValue
            )
        };
        let all_doubtful = |all: &Vec<Result<Sent, Error>>| {
            all.iter().all(|one| one.as_ref().is_err_and(is_doubtful))
        };
        if results.as_ref().map_or_else(is_doubtful, all_doubtful) {
            let current = self.queues.refreshed(self.caller, &queue).await?;
            if current.record.revision != queue.record.revision {
                return self.send_to(&current, &entries).await;
            }
        }
        results
    }

    async fn send_to(
        &self,
        queue: &Arc<Queue>,
        entries: &[Outgoing],
    ) -> Result<Vec<Result<Sent, Error>>, Error> {
        let name = queue.record.name.as_str();
        let envelope = Envelope {
            name,
            definition: &queue.record.definition,
            sender: self.caller.name().map(|name| &**name),
            sent: clock::now().0.to_string(),
            trace: self.trace_header(),
        };
        // As in SQS, these fail a whole batch: the rest of a group would overtake the message.
        entries
            .iter()
            .try_for_each(|entry| envelope.check_fifo(entry))?;
        let mut messages = Vec::with_capacity(entries.len());
        let mut checked = Vec::with_capacity(entries.len());
        for entry in entries {
            checked.push(envelope.convert(entry.clone()).map(|(message, sent)| {
                let id = message.id.clone();
                messages.push(message);
                (sent, id)
            }));
        }
        let mut results = Vec::new().into_iter();
        if !messages.is_empty() {
            let request = pb::PublishRequest {
                queue: name.to_owned(),
                messages,
                ..pb::PublishRequest::default()
            };
            results = self
                .queues
                .pinned(queue)
                .publish(self.caller, request)
                .await?
                .results
                .into_iter();
        }
        let all = checked.into_iter().map(|checked| {
            let (sent, id) = checked?;
            let result = results.next().and_then(|result| result.result);
            let (partition, sequence) = match result.ok_or_else(batch::unanswered)? {
                Stored::Stored(stored) => (stored.partition, stored.sequence),
                Stored::Duplicate(first) => (first.partition, first.sequence),
                Stored::Failure(failure) => return Err(failure.into()),
            };
            // A duplicate is sent at another time than the first.
            let salt = if id.is_empty() { &envelope.sent } else { &id };
            Ok(Sent {
                message_id: message::id(name, partition, sequence, salt),
                sequence_number: is_fifo(name)
                    .then(|| message::sequence_number(partition, sequence)),
                ..sent
            })
        });
        Ok(all.collect())
    }
}

fn size(entry: &Outgoing) -> usize {
    entry.message_body.len() + entry.message_attributes.as_ref().map_or(0, message::size)
}

impl Envelope<'_> {
    fn check_fifo(&self, entry: &Outgoing) -> Result<(), Error> {
        if !is_fifo(self.name) {
            return Ok(());
        }
        if entry.message_group_id.is_none() {
            return Err(Error::missing("MessageGroupId"));
        }
        if entry.message_deduplication_id.is_none()
            && !attributes::deduplicates_by_content(self.definition)
        {
            return Err(Kind::InvalidParameterValue.because(
                "The queue should either have ContentBasedDeduplication enabled or MessageDeduplicationId provided explicitly",
            ));
        }
        Ok(())
    }

    /// The message for the queue, and the digests for its sender.
    pub(super) fn convert(&self, entry: Outgoing) -> Result<(pb::Message, Sent), Error> {
        self.check_body(&entry)?;
        let attributes = entry.message_attributes.unwrap_or_default();
        let system = entry.message_system_attributes.unwrap_or_default();
        message::check(&attributes)?;
        let sent = Sent {
            body: message::md5(entry.message_body.as_bytes()),
            attributes: message::md5_of_attributes(&attributes),
            system_attributes: message::md5_of_attributes(&system),
            ..Sent::default()
        };
        let mut message = pb::Message {
            data: entry.message_body.into(),
            delay_ms: u64::from(self.delay(entry.delay_seconds)?) * 1_000,
            headers: message::into_headers(attributes),
            ..pb::Message::default()
        };
        let own = [
            (message::SENT, Some(self.sent.clone())),
            (message::SENDER, self.sender.map(str::to_owned)),
            (
                message::TRACE,
                trace_header(system)?.or_else(|| self.trace.map(str::to_owned)),
            ),
        ];
        let own = own
            .into_iter()
            .filter_map(|(name, value)| Some((name.to_owned(), value?)));
        message.headers.extend(own);
        let group = checked_id("MessageGroupId", entry.message_group_id)?;
        let id = checked_id("MessageDeduplicationId", entry.message_deduplication_id)?;
        self.address(&mut message, group, id)?;
        Ok((message, sent))
    }

    fn check_body(&self, entry: &Outgoing) -> Result<(), Error> {
        if entry.message_body.is_empty() {
            return Err(Error::missing("MessageBody"));
        }
        let limit = max_data_bytes(self.definition);
        if size(entry) > limit as usize {
            return Err(Kind::InvalidParameterValue.because(format!(
                "One or more parameters are invalid. Reason: Message must be shorter than {limit} bytes."
            )));
        }
        if !message::is_allowed(&entry.message_body) {
            return Err(Kind::InvalidMessageContents.because(
                "The message has characters that XML 1.0 does not allow: encode it, for example in base64.",
            ));
        }
        Ok(())
    }

    fn delay(&self, seconds: Option<i64>) -> Result<u32, Error> {
        match seconds {
            None => Ok(sqs::delay_seconds(self.definition)),
            // SQS takes no other delay for a single message of a FIFO queue.
            Some(0) if is_fifo(self.name) => Ok(sqs::delay_seconds(self.definition)),
            Some(seconds) if is_fifo(self.name) => Err(wrong_queue_type("DelaySeconds", seconds)),
            Some(seconds) => bounded("DelaySeconds", seconds, 0, sqs::MAX_DELAY_SECONDS),
        }
    }

    /// Gives a message its group and its deduplication id.
    fn address(
        &self,
        message: &mut pb::Message,
        group: Option<String>,
        id: Option<String>,
    ) -> Result<(), Error> {
        if !is_fifo(self.name) {
            if let Some(id) = id {
                return Err(wrong_queue_type("MessageDeduplicationId", id));
            }
            message
                .headers
                .extend(group.map(|group| (message::GROUP.to_owned(), group)));
            return Ok(());
        }
        message.key = group.unwrap_or_default();
        message.id = id.unwrap_or_else(|| hex::encode(digest(&SHA256, &message.data)));
        if sqs::deduplicates_by_group(self.definition) {
            let scoped = sqs::group_prefix(&message.key) + &message.id;
            let id = std::mem::replace(&mut message.id, scoped);
            message
                .headers
                .insert(message::DEDUPLICATION_ID.to_owned(), id);
        }
        Ok(())
    }
}

fn wrong_queue_type(parameter: &str, value: impl ToString) -> Error {
    Error::invalid(
        parameter,
        value,
        "The request include parameter that is not valid for this queue type.",
    )
}

pub(super) fn checked_id(parameter: &str, id: Option<String>) -> Result<Option<String>, Error> {
    let is_valid = |id: &str| {
        (1..=MAX_ID_BYTES).contains(&id.len()) && id.bytes().all(|byte| byte.is_ascii_graphic())
    };
    match id {
        Some(id) if !is_valid(&id) => {
            let reason = format!(
                "It must have 1 to {MAX_ID_BYTES} letters, digits and punctuation marks of ASCII."
            );
            Err(Error::invalid(parameter, id, &reason))
        }
        id => Ok(id),
    }
}

/// The one system attribute that a sender may set.
fn trace_header(mut system: Attributes) -> Result<Option<String>, Error> {
    message::check(&system)?;
    let trace = system.remove("AWSTraceHeader");
    if !system.is_empty()
        || trace
            .as_ref()
            .is_some_and(|trace| trace.data_type != "String")
    {
        let words = "The only message system attribute is AWSTraceHeader, of type String.";
        return Err(Kind::InvalidParameterValue.because(words));
    }
    Ok(trace.and_then(|trace| trace.string_value))
}
