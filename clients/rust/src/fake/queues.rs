//! The fake's message queues.
//!
//! Invariant: it keeps the contract of the wire, with one partition a queue and without time: no lease runs
//! out and no delay is waited for unless a test says so.

use std::collections::{BTreeMap, BTreeSet, VecDeque};

use bytes::Bytes;
use lockstep_proto::queue::v1::{
    self as wire, ConsumeResponse, Deliveries, Delivery, Failure, LeasesLost, Message,
    MessageState, OpenConsumer, PublishRequest, PublishResult, QueueSettings, SettleResult,
    Settlement, consume_response::Response, publish_result::Result as Answer, settlement::Verdict,
};
use tokio::sync::mpsc;
use tonic::{Code, Status};

use super::Fault;

/// Tries of a message in a queue that says nothing of them.
const MAX_DELIVERIES: u32 = 16;

/// A stream to a consumer.
pub(super) struct Stream {
    pub(super) node: u64,
    pub(super) id: u64,
    pub(super) outbound: mpsc::Sender<Result<ConsumeResponse, Status>>,
}

/// All queues.
#[derive(Default)]
pub struct FakeQueues {
    /// By name.
    pub by_name: BTreeMap<String, FakeQueue>,
    /// Requests to publish as they came, with their nodes.
    pub publishes: Vec<(u64, PublishRequest)>,
    /// Consumers as they came, with their nodes.
    pub opens: Vec<(u64, OpenConsumer)>,
    /// What happens to requests to publish, one each.
    pub publish_faults: VecDeque<Fault>,
    /// What happens to requests to settle, one each.
    pub settle_faults: VecDeque<Fault>,
}

/// A queue of the fake.
#[derive(Default)]
pub struct FakeQueue {
    /// Its settings as they were given.
    pub settings: QueueSettings,
    /// Counts changes.
    pub revision: u64,
    /// By sequence.
    pub messages: BTreeMap<u64, FakeMessage>,
    /// How many were ever stored.
    pub last: u64,
    /// How many were acknowledged.
    pub acked: u64,
    /// Leases that were extended.
    pub extended: u64,
    /// Delays that consumers asked for.
    pub delays: Vec<u64>,
    /// How often they asked for the queue's backoff instead.
    pub backoffs: u64,
    numbers: BTreeSet<(u64, u64)>,
    floors: BTreeMap<u64, u64>,
    ids: BTreeSet<String>,
    consumers: BTreeMap<u64, Consumer>,
}

/// A message of the fake.
#[derive(Clone, Debug)]
pub struct FakeMessage {
    /// As it came.
    pub message: Message,
    /// Failed tries.
    pub attempts: u32,
    /// True if it was given up.
    pub dead: bool,
    /// Consumer and number of the delivery.
    pub lease: Option<(u64, u64)>,
}

#[derive(Default)]
struct Consumer {
    credit: u32,
    last: u64,
    stream: Option<Stream>,
}

impl FakeQueues {
    /// Makes every lease of a queue run out.
    pub fn expire_leases(&mut self, name: &str) {
        if let Some(queue) = self.by_name.get_mut(name) {
            queue.expire_leases();
            queue.deliver();
        }
    }

    pub(super) fn drop_streams(&mut self, which: impl Fn(u64) -> bool) {
        for consumer in self
            .by_name
            .values_mut()
            .flat_map(|queue| queue.consumers.values_mut())
        {
            consumer.stream.take_if(|stream| which(stream.node));
        }
    }

    /// Stores messages.
    pub(super) fn publish(
        &mut self,
        request: PublishRequest,
    ) -> Result<Vec<PublishResult>, Failure> {
        let queue = self.by_name.get_mut(&request.queue);
        let queue = queue.ok_or_else(|| failure(Code::NotFound, "QUEUE_NOT_FOUND"))?;
        let floor = queue.floors.entry(request.producer_id).or_default();
        *floor = request.answered_below.max(*floor);
        let producer = request.producer_id;
        let results = request.messages.into_iter().map(|message| PublishResult {
            result: Some(queue.store(producer, message)),
        });
        let results = results.collect();
        queue.deliver();
        Ok(results)
    }

    /// A consumer comes, for the first time or again.
    pub(super) fn attach(&mut self, open: &OpenConsumer, stream: Stream) -> Result<(), Failure> {
        let queue = self.by_name.get_mut(&open.queue);
        let queue = queue.ok_or_else(|| failure(Code::NotFound, "QUEUE_NOT_FOUND"))?;
        let id = open.consumer_id;
        let received = open.received.first().and_then(|receipt| parse(receipt));
        let received = received.map_or(0, |(_, number, _)| number);
        let consumer = queue.consumers.entry(id).or_default();
        consumer.credit = open.credit;
        stream.send(Response::Opened(wire::ConsumerOpened {
            consumer_id: id,
            visibility_ms: queue.settings.visibility_ms,
        }));
        consumer.stream = Some(stream);
        let again = queue.messages.iter().filter_map(|(sequence, message)| {
            let (by, number) = message.lease?;
            let missed = by == id && number > received;
            missed.then(|| delivery(*sequence, message, (by, number)))
        });
        let again: Vec<_> = again.collect();
        queue.send(id, again);
        queue.deliver();
        Ok(())
    }

    /// A consumer takes another number of messages at a time.
    pub(super) fn set_credit(&mut self, name: &str, consumer: u64, credit: u32) {
        if let Some(queue) = self.by_name.get_mut(name) {
            if let Some(known) = queue.consumers.get_mut(&consumer) {
                known.credit = credit;
            }
            queue.deliver();
        }
    }

    /// A consumer has closed its stream, and gives back what it has.
    pub(super) fn leave(&mut self, name: &str, consumer: u64, stream: u64) {
        let Some(queue) = self.by_name.get_mut(name) else {
            return;
        };
        let known = queue.consumers.get(&consumer);
        let present = known.and_then(|known| known.stream.as_ref());
        if present.is_none_or(|present| present.id != stream) {
            return;
        }
        queue.consumers.remove(&consumer);
        for message in queue.messages.values_mut() {
            message.lease.take_if(|(by, _)| *by == consumer);
        }
        queue.deliver();
    }

    /// Does what consumers say of their messages.
    pub(super) fn settle(&mut self, name: &str, settlements: &[Settlement]) -> Vec<SettleResult> {
        let Some(queue) = self.by_name.get_mut(name) else {
            return Vec::new();
        };
        let results = settlements.iter().map(|settlement| SettleResult {
            failure: queue.settle(settlement).err(),
        });
        let results = results.collect();
        queue.deliver();
        results
    }
}

impl FakeQueue {
    pub(super) fn new(settings: QueueSettings) -> Self {
        Self {
            settings,
            revision: 1,
            ..Self::default()
        }
    }

    /// How many messages wait, are with consumers, and are dead.
    #[must_use]
    pub fn counts(&self) -> (u64, u64, u64) {
        let count = |which: &dyn Fn(&FakeMessage) -> bool| {
            self.messages
                .values()
                .filter(|message| which(message))
                .count() as u64
        };
        (
            count(&|message| message.lease.is_none() && !message.dead),
            count(&|message| message.lease.is_some()),
            count(&|message| message.dead),
        )
    }

    /// How many consumers there are.
    #[must_use]
    pub fn consumer_count(&self) -> u64 {
        self.consumers.len() as u64
    }

    fn store(&mut self, producer: u64, message: Message) -> Answer {
        let number = (producer, message.number);
        let floor = self.floors.get(&producer).copied().unwrap_or_default();
        if message.number != 0 && message.number < floor {
            return Answer::Failure(failure(Code::FailedPrecondition, "DEDUP_FORGOTTEN"));
        }
        let is_known = message.number != 0 && !self.numbers.insert(number);
        if is_known || (!message.id.is_empty() && !self.ids.insert(message.id.clone())) {
            return Answer::Duplicate(wire::Duplicate::default());
        }
        self.last += 1;
        let message = FakeMessage {
            message,
            attempts: 0,
            dead: false,
            lease: None,
        };
        self.messages.insert(self.last, message);
        Answer::Stored(wire::Stored {
            partition: 0,
            sequence: self.last,
        })
    }

    fn settle(&mut self, settlement: &Settlement) -> Result<(), Failure> {
        let lost = || failure(Code::FailedPrecondition, "LEASE_LOST");
        let (consumer, number, sequence) = parse(&settlement.receipt).ok_or_else(lost)?;
        let message = self.messages.get_mut(&sequence).ok_or_else(lost)?;
        if message.lease != Some((consumer, number)) {
            return Err(lost());
        }
        let most = match self.settings.max_deliveries {
            0 => MAX_DELIVERIES,
            most => most,
        };
        match &settlement.verdict {
            Some(Verdict::Extend(_)) => {
                self.extended += 1;
                return Ok(());
            }
            Some(Verdict::Ack(_)) => {
                self.acked += 1;
                self.messages.remove(&sequence);
                return Ok(());
            }
            Some(Verdict::Nack(nack)) => {
                if nack.backoff {
                    self.backoffs += 1;
                } else {
                    self.delays.push(nack.delay_ms);
                }
                message.attempts += 1;
                message.dead = message.attempts >= most;
            }
            Some(Verdict::Reject(_)) => {
                message.attempts += 1;
                message.dead = true;
            }
            Some(Verdict::FollowUp(_)) => {
                return Err(failure(Code::Unimplemented, "UNIMPLEMENTED"));
            }
            Some(Verdict::GiveBack(_)) | None => {}
        }
        message.lease = None;
        Ok(())
    }

    fn expire_leases(&mut self) {
        for (sequence, message) in &mut self.messages {
            if let Some((consumer, number)) = message.lease.take() {
                message.attempts += 1;
                let known = self.consumers.get(&consumer);
                if let Some(stream) = known.and_then(|known| known.stream.as_ref()) {
                    let receipts = vec![receipt(consumer, number, *sequence)];
                    stream.send(Response::Lost(LeasesLost { receipts }));
                }
            }
        }
    }

    /// Leases messages to those who have room.
    pub(super) fn deliver(&mut self) {
        if self.settings.paused {
            return;
        }
        let ids: Vec<u64> = self.consumers.keys().copied().collect();
        for id in ids {
            let leased = self.messages.values();
            let leased = leased.filter(|message| message.lease.is_some_and(|(by, _)| by == id));
            let leased = leased.count();
            let Some(consumer) = self.consumers.get_mut(&id) else {
                continue;
            };
            if consumer.stream.is_none() {
                continue;
            }
            let room = (consumer.credit as usize).saturating_sub(leased);
            let ready = self.messages.iter_mut();
            let ready = ready.filter(|(_, message)| message.lease.is_none() && !message.dead);
            let mut deliveries = Vec::new();
            for (sequence, message) in ready.take(room) {
                consumer.last += 1;
                message.lease = Some((id, consumer.last));
                deliveries.push(delivery(*sequence, message, (id, consumer.last)));
            }
            self.send(id, deliveries);
        }
    }

    fn send(&self, consumer: u64, deliveries: Vec<Delivery>) {
        let consumer = self.consumers.get(&consumer);
        if let Some(stream) = consumer.and_then(|consumer| consumer.stream.as_ref())
            && !deliveries.is_empty()
        {
            stream.send(Response::Deliveries(Deliveries { deliveries }));
        }
    }

    /// What each message is, for a look at them.
    pub(super) fn peek(&self, after: u64, limit: usize) -> Vec<wire::PeekedMessage> {
        let messages = self.messages.range(after.saturating_add(1)..).take(limit);
        let messages = messages.map(|(sequence, message)| wire::PeekedMessage {
            partition: 0,
            sequence: *sequence,
            message: Some(message.message.clone()),
            state: match (message.dead, message.lease) {
                (true, _) => MessageState::Dead,
                (false, Some(_)) => MessageState::InFlight,
                (false, None) => MessageState::Ready,
            }
            .into(),
            attempts: message.attempts,
            age_ms: 1_000,
            origin: None,
            last_error: String::new(),
            bytes: u32::try_from(message.message.data.len()).unwrap_or(u32::MAX),
        });
        messages.collect()
    }
}

impl Stream {
    fn send(&self, response: Response) {
        let _full_or_gone = self.outbound.try_send(Ok(ConsumeResponse {
            response: Some(response),
        }));
    }
}

fn delivery(sequence: u64, message: &FakeMessage, lease: (u64, u64)) -> Delivery {
    Delivery {
        receipt: receipt(lease.0, lease.1, sequence),
        message: Some(message.message.clone()),
        partition: 0,
        sequence,
        attempts: message.attempts,
        age_ms: 1_000,
        lease_ms: 30_000,
        attempt_ms: 0,
        origin: None,
    }
}

fn receipt(consumer: u64, number: u64, sequence: u64) -> Bytes {
    format!("{consumer}/{number}/{sequence}").into()
}

fn parse(receipt: &[u8]) -> Option<(u64, u64, u64)> {
    let text = std::str::from_utf8(receipt).ok()?;
    let mut parts = text.split('/').map(|part| part.parse().ok());
    Some((parts.next()??, parts.next()??, parts.next()??))
}

pub(super) fn failure(code: Code, reason: &str) -> Failure {
    Failure {
        code: code.into(),
        reason: reason.to_owned(),
        message: format!("the fake says {reason}"),
        ..Failure::default()
    }
}
