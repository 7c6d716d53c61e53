//! `ReceiveMessage`.
//!
//! Invariant: a message is returned only once it is hidden for as long as its caller asked.

use std::{collections::BTreeMap, sync::Arc, time::Duration};

use base64::{Engine as _, engine::general_purpose::STANDARD};
use lockstep_model::{
    Millis, Timestamp,
    queue::{attempt::ReceiveAttempt, command::SqsMode, id::Sequence},
};
use lockstep_proto::queue::v1 as pb;
use serde::Serialize;
use tokio::time::{Instant, timeout, timeout_at};

use super::{
    ACCOUNT, Call, Reply, arn,
    attributes::{self, MAX_VISIBILITY_SECONDS, MAX_WAIT_SECONDS},
    error::{Error, Kind, bounded},
    handle, is_fifo, message,
    polls::Outcome,
    reply,
    request::{Attribute, Attributes, Receive},
    send::checked_id,
    settle::hide_for,
};
use crate::{
    auth::{Right, Service, Verb},
    error::{fault::Fault, reason::Reason},
    process::clock,
    service::queues::{
        attempt,
        consumer::Delivered,
        definitions::Queue,
        receipt::Receipt,
        receive::{cut_at_gaps, limits_consumers},
    },
};

/// A lease this near to what a call asks for is not worth another log entry.
const LEASE_TOLERANCE_MS: u64 = 500;
/// How long a poll at a stopping node waits for the port to close.
const STOP_WAIT: Duration = Duration::from_secs(1);

/// Most messages of one call, as in SQS.
const MAX_MESSAGES: u32 = 10;
/// The attribute of a native message whose data is not text, and comes in base64.
const ENCODING: &str = "lockstep.encoding";

#[derive(Serialize)]
#[serde(rename_all = "PascalCase")]
struct Received {
    /// Some SDKs fail on an empty list, which SQS never sends.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    messages: Vec<Message>,
}

#[derive(Serialize)]
#[serde(rename_all = "PascalCase")]
struct Message {
    message_id: String,
    receipt_handle: String,
    body: String,
    #[serde(rename = "MD5OfBody")]
    md5: String,
    #[serde(skip_serializing_if = "BTreeMap::is_empty")]
    attributes: BTreeMap<&'static str, String>,
    #[serde(skip_serializing_if = "BTreeMap::is_empty")]
    message_attributes: Attributes,
    #[serde(
        rename = "MD5OfMessageAttributes",
        skip_serializing_if = "Option::is_none"
    )]
    md5_of_attributes: Option<String>,
}

impl Call<'_> {
    pub(super) async fn receive(&self, request: Receive) -> Reply {
        let name = &*self.queue_at(&request.queue_url)?;
        let queue = self
            .queues
            .remembered(self.caller, Verb::Consume, name)
            .await?;
        match Box::pin(self.receive_from(&queue, &request)).await {
            // A new queue of its name has its own wait time and visibility timeout.
            Err(error) if error.kind == Kind::QueueDoesNotExist => {
                let current = self.queues.refreshed(self.caller, &queue).await?;
                Box::pin(self.receive_from(&current, &request)).await
            }
            received => received,
        }
    }

    async fn receive_from(&self, queue: &Arc<Queue>, request: &Receive) -> Reply {
        let name = queue.record.name.as_str();
        let [most, wait, hidden] = numbers(request)?;
        let definition = &queue.record.definition;
        let wait = wait.unwrap_or_else(|| attributes::wait_seconds(definition));
        let hidden = hidden.or_else(|| attributes::hides_nothing(definition).then_some(0));
        // SQS takes it for a standard queue too, where it has no effect.
        let attempt = request.receive_request_attempt_id.clone();
        let attempt = checked_id("ReceiveRequestAttemptId", attempt.filter(|_| is_fifo(name)))?;
        let entry = &self.server.services.entry;
        let receiving = async {
            let _guard = entry.drain().guard()?;
            let wait = Duration::from_secs(wait.into());
            let polling = self.poll(queue, most.unwrap_or(1), wait);
            if let Some(id) = attempt.filter(|_| hidden != Some(0)) {
                let by = hidden.map_or(definition.visibility, |it| Millis(u64::from(it) * 1_000));
                return self.attempt(queue, &id, by, polling).await;
            }
            let deliveries = polling.await?;
            match hidden {
                Some(seconds) => self.hide(name, deliveries, seconds).await,
                None => Ok(deliveries),
            }
        };
        let deliveries = match Box::pin(receiving).await {
            Err(fault) if fault.reason == Reason::ShuttingDown => {
                // Its connection closes then, so that its next poll goes to another node.
                let _ = timeout(STOP_WAIT, self.server.stop.cancelled()).await;
                Vec::new()
            }
            received => received?,
        };
        let messages = deliveries
            .into_iter()
            .map(|delivered| self.convert(queue, request, delivered));
        reply(&Received {
            messages: messages.collect(),
        })
    }

    async fn poll(
        &self,
        queue: &Arc<Queue>,
        most: u32,
        wait: Duration,
    ) -> Result<Vec<Delivered>, Fault> {
        let until = Instant::now() + wait;
        let mut turn = None;
        if !wait.is_zero() {
            let access = self.caller.access(Service::Queue, "Receive");
            let right = Right::on_names(&access, Verb::Consume, [queue.record.name.as_str()]);
            let waiting = Box::pin(async { Ok(self.server.polls.turn(queue.record.queue).await) });
            let Ok(given) = timeout_at(until, right.during(waiting)).await else {
                // Others have watched the queue all the time.
                return Ok(Vec::new());
            };
            turn = Some(given?);
        }
        let began = Instant::now();
        let left = until.saturating_duration_since(began);
        let request = pb::ReceiveRequest {
            queue: queue.record.name.as_str().to_owned(),
            max_messages: most,
            wait_ms: u64::try_from(left.as_millis()).unwrap_or_default(),
        };
        let mode = if is_fifo(&request.queue) {
            SqsMode::Fifo
        } else {
            SqsMode::Standard
        };
        let deliveries = self
            .queues
            .pinned(queue)
            .receive_for_sqs(self.caller, request, mode)
            .await?;
        if let Some(turn) = turn {
            let oldest = deliveries.iter().map(|one| one.delivery.age_ms).max();
            turn.finish(match oldest {
                // This poll's consumer may be full now, so the next message needs another.
                Some(_) if limits_consumers(queue) => Outcome::Backlog,
                Some(_) | None => Outcome::of(began.elapsed(), oldest.map(Duration::from_millis)),
            });
        }
        Ok(deliveries)
    }

    /// Returns the messages that a receive of this id has got, or else polls. Either way they are hidden for so long.
    async fn attempt(
        &self,
        queue: &Queue,
        id: &str,
        by: Millis,
        polling: impl Future<Output = Result<Vec<Delivered>, Fault>>,
    ) -> Result<Vec<Delivered>, Fault> {
        let id = attempt::id_of(self.caller, id);
        let hide = |attempt, all: &[Delivered]| {
            let receipts: Vec<_> = all.iter().map(|one| one.receipt).collect();
            async move {
                let queues = self.queues;
                queues
                    .hide_for_attempt(self.caller, queue, attempt, &receipts, by)
                    .await
            }
        };
        if let Some((attempt, all)) = self.queues.find_attempt(self.caller, queue, id).await?
            && hide(attempt, &all).await?.len() == all.len()
        {
            return Ok(all);
        }
        let mut all = polling.await?;
        if !all.is_empty() {
            let attempt = ReceiveAttempt {
                at: clock::now(),
                id,
                messages: u32::try_from(all.len()).unwrap_or(MAX_MESSAGES),
            };
            let hidden = hide(attempt, &all).await?;
            all.retain(|one| hidden.contains(&one.receipt));
            cut_at_gaps(&mut all);
        }
        Ok(all)
    }

    /// Changes the visibility of messages that were just received. Returns those for which that worked.
    async fn hide(
        &self,
        name: &str,
        deliveries: Vec<Delivered>,
        seconds: u32,
    ) -> Result<Vec<Delivered>, Fault> {
        // By the leases, because this node's copy of the definition may be old.
        let is_as_asked = |one: &Delivered| {
            seconds > 0
                && one.delivery.lease_ms.abs_diff(u64::from(seconds) * 1_000) <= LEASE_TOLERANCE_MS
        };
        if deliveries.iter().all(is_as_asked) {
            return Ok(deliveries);
        }
        let settlements = deliveries.iter().map(|one| pb::Settlement {
            receipt: one.delivery.receipt.clone(),
            verdict: Some(hide_for(seconds)),
        });
        let request = pb::SettleRequest {
            queue: name.to_owned(),
            settlements: settlements.collect(),
        };
        let results = self.queues.settle(self.caller, request).await?.results;
        let hidden = deliveries
            .into_iter()
            .zip(results)
            .filter(|(_, result)| result.failure.is_none());
        let mut hidden = hidden.map(|(delivery, _)| delivery).collect();
        cut_at_gaps(&mut hidden);
        Ok(hidden)
    }

    fn convert(&self, queue: &Queue, request: &Receive, delivered: Delivered) -> Message {
        let mut delivery = delivered.delivery;
        let name = queue.record.name.as_str();
        let content = delivery.message.take().unwrap_or_default();
        let names = request
            .message_attribute_names
            .as_deref()
            .unwrap_or_default();
        let is_wanted = |name: &str| names.iter().any(|pattern| matches(pattern, name));
        let mut message_attributes = message::of_headers(&content.headers, is_wanted);
        let carries = |text: &String| self.protocol.carries(text);
        message_attributes.retain(|name, value| carries(name) && value.texts().all(carries));
        let body = match str::from_utf8(&content.data) {
            Ok(text) if self.protocol.carries(text) => text.to_owned(),
            Ok(_) | Err(_) => {
                message_attributes
                    .insert(ENCODING.to_owned(), Attribute::text("base64".to_owned()));
                STANDARD.encode(&content.data)
            }
        };
        let receipt = if is_fifo(name) {
            delivery.receipt.clone()
        } else {
            Receipt::extended(&delivery.receipt, Sequence(delivery.sequence))
        };
        let names = [
            &request.attribute_names,
            &request.message_system_attribute_names,
        ];
        let names: Vec<_> = names.into_iter().flatten().flatten().collect();
        let message_id = self.message_id(queue, &delivery, &content);
        let mut attributes = BTreeMap::new();
        if !names.is_empty() {
            attributes =
                self.system_attributes(name, &delivery, &content, delivered.first_received);
            if is_fifo(name) {
                // Every FIFO message has a group. One without a key is ordered with no other.
                let group = attributes.entry("MessageGroupId");
                group.or_insert_with(|| message_id.clone());
            }
            if delivery.origin.is_some() && (is_fifo(name) || !content.id.is_empty()) {
                // Sent back with its first id, a dead letter would be dropped as a duplicate.
                attributes.insert("MessageDeduplicationId", message_id.clone());
            }
            attributes.retain(|name, _| names.iter().any(|pattern| matches(pattern, name)));
        }
        Message {
            message_id,
            receipt_handle: handle::encode(self.cluster, &receipt),
            md5: message::md5(body.as_bytes()),
            body,
            attributes,
            md5_of_attributes: message::md5_of_attributes(&message_attributes),
            message_attributes,
        }
    }

    /// The id that its sender was given. A dead letter keeps it.
    fn message_id(&self, queue: &Queue, delivery: &pb::Delivery, content: &pb::Message) -> String {
        let (name, partition, sequence) = match &delivery.origin {
            Some(origin) => (origin.queue.as_str(), origin.partition, origin.sequence),
            None => (
                queue.record.name.as_str(),
                delivery.partition,
                delivery.sequence,
            ),
        };
        let id = Some(&content.id).filter(|id| !id.is_empty());
        match id.or_else(|| content.headers.get(message::SENT)) {
            Some(salt) => message::id(name, partition, sequence, salt),
            None => {
                let salt = format!("{} {}", self.cluster, queue.record.queue);
                message::id(name, partition, sequence, &salt)
            }
        }
    }

    fn system_attributes(
        &self,
        name: &str,
        delivery: &pb::Delivery,
        content: &pb::Message,
        first_received: Option<Timestamp>,
    ) -> BTreeMap<&'static str, String> {
        let header = |name: &str| content.headers.get(name).cloned();
        let unless_empty = |text: &str| (!text.is_empty()).then(|| text.to_owned());
        let (now, origin) = (clock::now().0, delivery.origin.as_ref());
        let published = || now.saturating_sub(delivery.age_ms).to_string();
        let earlier =
            u64::from(delivery.attempts) + origin.map_or(0, |origin| u64::from(origin.attempts));
        let number =
            is_fifo(name).then(|| message::sequence_number(delivery.partition, delivery.sequence));
        let all = [
            (
                "SenderId",
                Some(header(message::SENDER).unwrap_or_else(|| ACCOUNT.to_owned())),
            ),
            (
                "SentTimestamp",
                Some(header(message::SENT).unwrap_or_else(published)),
            ),
            ("ApproximateReceiveCount", Some((earlier + 1).to_string())),
            (
                "ApproximateFirstReceiveTimestamp",
                Some(first_received.map_or(now, |time| time.0).to_string()),
            ),
            ("SequenceNumber", number),
            (
                "MessageGroupId",
                unless_empty(&content.key).or_else(|| header(message::GROUP)),
            ),
            (
                "MessageDeduplicationId",
                header(message::DEDUPLICATION_ID).or_else(|| unless_empty(&content.id)),
            ),
            ("AWSTraceHeader", header(message::TRACE)),
            (
                "DeadLetterQueueSourceArn",
                origin.map(|origin| arn(self.region, &origin.queue)),
            ),
        ];
        all.into_iter()
            .filter_map(|(name, value)| Some((name, value?)))
            .collect()
    }
}

/// Its `MaxNumberOfMessages`, `WaitTimeSeconds` and `VisibilityTimeout`.
fn numbers(request: &Receive) -> Result<[Option<u32>; 3], Error> {
    let number = |parameter, value: Option<i64>, min, max| {
        value
            .map(|value| bounded(parameter, value, min, max))
            .transpose()
    };
    Ok([
        number(
            "MaxNumberOfMessages",
            request.max_number_of_messages,
            1,
            MAX_MESSAGES,
        )?,
        number(
            "WaitTimeSeconds",
            request.wait_time_seconds,
            0,
            MAX_WAIT_SECONDS,
        )?,
        number(
            "VisibilityTimeout",
            request.visibility_timeout,
            0,
            MAX_VISIBILITY_SECONDS,
        )?,
    ])
}

/// True if a name is asked for by `All`, by itself, or by a prefix with `.*`.
fn matches(pattern: &str, name: &str) -> bool {
    let prefix = pattern
        .strip_suffix(".*")
        .or_else(|| pattern.strip_suffix('*'));
    pattern == "All" || pattern == name || prefix.is_some_and(|prefix| name.starts_with(prefix))
}
