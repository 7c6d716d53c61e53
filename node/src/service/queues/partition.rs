//! Serves one consumer at one partition, on the node that leads its shard.
//!
//! Invariants: deliveries go out in the order of their numbers, each with its body; a consumer that comes back is
//! sent what it has leased and not received, under the same numbers; the stream ends when the lead is lost, so that
//! the consumer finds the next leader.

use std::{collections::BTreeMap, pin::pin, sync::Arc, time::Duration};

use bytes::Bytes;
use futures::{Stream, StreamExt as _};
use lockstep_model::{
    Answer, Machine, Query, QueueAnswer, QueueCommand, QueueQuery, QueueReply, Reply,
    queue::{
        Delivery, Head, Origin,
        command::{DeathReason, MAX_VERDICTS, MoveCause, Received, Settlement, SqsMode, Verdict},
        id::{
            ConsumerEpoch, ConsumerId, DeliveryNumber, MessagePriority, PartitionId,
            PartitionNumber, QueueId,
        },
    },
};
use lockstep_proto::raft::v2::{
    self as pb, consume_partition_request::Request, consume_partition_response::Response,
};
use tokio::{sync::mpsc, time::sleep};
use tonic::Status;

use super::key_reader;
use crate::{
    auth::charged,
    error::{fault::Fault, reason::Reason},
    net::request::RequestError,
    process::memory::{MessageCharge, StreamAllowance},
    replica::{
        Replica,
        consumers::{ConsumerEvent, Registration},
    },
    storage::LastEntry,
};

/// Bytes of bodies in one message, unless one alone is larger: small enough not to hold up others on the connection.
const MESSAGE_BYTES: usize = 256 << 10;

/// What a delivery on its way takes beside its body.
pub(super) const DELIVERY_BYTES: usize = 128;
/// What a consumer takes for each partition, on its own node and on the leader.
pub const CONSUMER_BYTES: usize = StreamAllowance::OWN_BYTES + (8 << 10);

/// How long a consumer's stream pauses after messages were given back, so that it is not offered them in a loop.
const GIVE_BACK_PAUSE: Duration = Duration::from_millis(100);

/// Where answers go.
pub type Answers = mpsc::Sender<Result<pb::ConsumePartitionResponse, Status>>;

/// Serves a consumer until it leaves, or this replica does not lead any more.
///
/// # Errors
/// With the reason why it cannot be served here.
pub async fn serve(
    replica: Arc<Replica>,
    attach: pb::AttachConsumer,
    requests: impl Stream<Item = pb::ConsumePartitionRequest> + Send,
    answers: &Answers,
) -> Result<(), Status> {
    if !replica.probably_leads() {
        return Err(moved());
    }
    replica.consumers.lead(replica.term());
    let partition = PartitionId {
        queue: QueueId(attach.queue_id),
        number: PartitionNumber(attach.partition),
    };
    let session = Session {
        replica: &replica,
        partition,
        answers,
        room: replica.node_memory().buffers().stream_allowance(),
    };
    session.run(attach, requests).await
}

fn moved() -> Status {
    Status::unavailable("this node does not lead the partition's shard")
}

struct Session<'a> {
    replica: &'a Replica,
    partition: PartitionId,
    answers: &'a Answers,
    room: StreamAllowance,
}

impl Session<'_> {
    async fn run(
        &self,
        attach: pb::AttachConsumer,
        requests: impl Stream<Item = pb::ConsumePartitionRequest> + Send,
    ) -> Result<(), Status> {
        let consumers = &self.replica.consumers;
        let standing = attach.standing_credit;
        let mut epoch = ConsumerEpoch(attach.epoch);
        // Registered first: what it has not received is sent while the command is applied.
        let (mut place, mut events) = consumers.register(self.partition, epoch, standing);
        let mut last = DeliveryNumber(attach.last_delivery);
        let (mut found, mut is_new) = self.attach(attach.consumer_id, epoch, last).await?;
        if found != epoch {
            (epoch, last) = (found, DeliveryNumber(0));
            (place, events) = consumers.register(self.partition, epoch, standing);
            if !is_new {
                // The partition knows it from an attach whose answer was lost.
                (found, is_new) = self.attach(attach.consumer_id, epoch, last).await?;
                if found != epoch {
                    return Err(moved());
                }
            }
        }
        match (attach.is_sqs, attach.is_fifo) {
            (true, true) => place.set_sqs(SqsMode::Fifo),
            (true, false) => place.set_sqs(SqsMode::Standard),
            (false, _) => {}
        }
        // Before the consumer decides where its credit goes.
        let is_idle = self.is_idle();
        if !is_idle {
            self.tell(epoch, &place, ConsumerEvent::Ready).await?;
        }
        let head = head_of(self.replica, self.partition);
        if head != Head::Plain {
            consumers.announce(self.partition, head);
            self.tell(epoch, &place, ConsumerEvent::Head).await?;
        }
        let attached = pb::ConsumerAttached {
            epoch: epoch.0,
            is_new,
            leased: self.leased_to(epoch),
        };
        self.answer(Response::Attached(attached)).await?;
        let (missed, others) = sort(&mut events, last);
        self.deliver(epoch, missed).await?;
        for event in others {
            self.tell(epoch, &place, event).await?;
        }
        if !is_idle {
            // A new leader does not know where messages wait.
            consumers.available(self.partition);
        }
        let serving = pin!(self.converse(epoch, &place, events, requests));
        place.crowd.run(serving).await
    }

    async fn converse(
        &self,
        epoch: ConsumerEpoch,
        place: &Registration<'_>,
        mut events: mpsc::UnboundedReceiver<ConsumerEvent>,
        requests: impl Stream<Item = pb::ConsumePartitionRequest> + Send,
    ) -> Result<(), Status> {
        let mut requests = pin!(requests);
        loop {
            tokio::select! {
                event = events.recv() => match event {
                    Some(event) => self.tell(epoch, place, event).await?,
                    None => return Err(moved()),
                },
                request = requests.next() => match request {
                    Some(request) => self.carry_out(place, request).await?,
                    None => return Ok(()),
                },
                () = self.answers.closed() => return Ok(()),
            }
        }
    }

    async fn carry_out(
        &self,
        place: &Registration<'_>,
        request: pb::ConsumePartitionRequest,
    ) -> Result<(), Status> {
        match request.request {
            Some(Request::Credit(credit)) => place.add_credit(credit),
            Some(Request::Reserved(reserved)) => {
                place.reserve(
                    head_from_wire(reserved.head.unwrap_or_default()),
                    reserved.credit,
                );
            }
            Some(Request::Recall(pb::RecallCredit {})) => place.recall(),
            Some(Request::Probe(number)) if self.is_idle() => {
                self.answer(Response::Idle(number)).await?;
            }
            Some(Request::Probe(_)) => {}
            Some(Request::Attach(_)) | None => {
                return Err(Status::invalid_argument("a consumer attaches once"));
            }
        }
        Ok(())
    }

    fn is_idle(&self) -> bool {
        // This first: keys that are indexed between the two looks then count in the second.
        if key_reader::is_reading(self.replica, self.partition) {
            return false;
        }
        let now = self.replica.time.now();
        match &*self.replica.machine.read() {
            Machine::Data(shard) => shard.is_partition_idle(self.partition, now),
            Machine::Meta(_) => true,
        }
    }

    async fn attach(
        &self,
        consumer: u64,
        epoch: ConsumerEpoch,
        last: DeliveryNumber,
    ) -> Result<(ConsumerEpoch, bool), Status> {
        let command = QueueCommand::Attach {
            partition: self.partition,
            consumer: ConsumerId(consumer),
            received: (epoch.0 != 0).then_some(Received {
                consumer: epoch,
                last,
            }),
        };
        match self.replica.proposer.propose(command.into()).await {
            Ok(Reply::Queue(QueueReply::Attached {
                consumer, is_new, ..
            })) => Ok((consumer, is_new)),
            Ok(Reply::Refused(refusal)) => Err(Fault::from(refusal).into()),
            Ok(other) => Err(Status::internal(format!(
                "an attach was answered {other:?}"
            ))),
            Err(RequestError::Busy) => Err(Status::unavailable("the shard's queue is full")),
            Err(_) => Err(moved()),
        }
    }

    /// Of leases that ran out while the consumer had no stream here it has heard nothing.
    fn leased_to(&self, consumer: ConsumerEpoch) -> Vec<u64> {
        match &*self.replica.machine.read() {
            Machine::Data(shard) => {
                let leased = shard.leased_to(self.partition, consumer);
                leased.map(|number| number.0).collect()
            }
            Machine::Meta(_) => Vec::new(),
        }
    }

    async fn tell(
        &self,
        epoch: ConsumerEpoch,
        place: &Registration<'_>,
        event: ConsumerEvent,
    ) -> Result<(), Status> {
        match event {
            ConsumerEvent::Deliver(deliveries) => self.deliver(epoch, deliveries).await,
            ConsumerEvent::Returned(credit) => self.answer(Response::Returned(credit)).await,
            ConsumerEvent::Ready => self.answer(Response::Ready(pb::MessagesReady {})).await,
            ConsumerEvent::Head => {
                self.answer(Response::Head(head_to_wire(place.head())))
                    .await
            }
            ConsumerEvent::Lapsed(number) => self.answer(Response::Lapsed(number.0)).await,
            ConsumerEvent::Gone => Err(Status::unavailable("the consumer has to attach again")),
            ConsumerEvent::Replaced => {
                let words = "another stream of this consumer has taken its place";
                Err(Fault::unavailable(Reason::ConsumerReplaced, words).into())
            }
            ConsumerEvent::Deleted => self.answer(Response::Deleted(pb::QueueDeleted {})).await,
        }
    }

    /// Sends messages with their bodies. One whose body cannot be had holds up no other: it is given back, and comes
    /// again once it is repaired or another replica leads.
    async fn deliver(&self, epoch: ConsumerEpoch, all: Vec<Delivery>) -> Result<(), Status> {
        let (mut entry, mut unreadable) = (LastEntry::default(), Vec::new());
        let (mut rest, mut left_out) = (all.into_iter(), 0);
        while let Some((count, bytes)) = next_message(rest.as_slice()) {
            let Some(room) = self
                .room_for(bytes + count * DELIVERY_BYTES, &mut entry)
                .await
            else {
                return Ok(());
            };
            let mut ready = Vec::with_capacity(count);
            for delivery in rest.by_ref().take(count) {
                let bodies = &self.replica.bodies;
                let body = bodies.body_of_many(&delivery.body, &mut entry).await;
                let Ok(Some(body)) = body else {
                    if self.is_to_be_given_back(epoch, &delivery) {
                        unreadable.push(delivery.number);
                    }
                    left_out += 1;
                    continue;
                };
                ready.push(self.delivery(delivery, body));
            }
            self.give_back(epoch, &mut unreadable).await?;
            self.send(ready, room).await?;
        }
        if left_out > 0 {
            self.answer(Response::Returned(left_out)).await?;
        }
        Ok(())
    }

    /// Waits for room for so many bytes of deliveries. None if the consumer is gone.
    async fn room_for(&self, bytes: usize, entry: &mut LastEntry) -> Option<MessageCharge> {
        if self.answers.is_closed() {
            return None;
        }
        if let Ok(room) = self.room.try_reserve(bytes) {
            return Some(room);
        }
        // Hundreds of streams may wait, and an entry may have a mebibyte.
        *entry = LastEntry::default();
        tokio::select! {
            room = Box::pin(self.room.reserve(bytes)) => Some(room),
            () = self.answers.closed() => None,
        }
    }

    /// The `room` is held for as long as the last of the bodies lives.
    async fn send(
        &self,
        mut deliveries: Vec<pb::PartitionDelivery>,
        room: MessageCharge,
    ) -> Result<(), Status> {
        let Some(last) = deliveries.last_mut() else {
            return Ok(());
        };
        last.body = charged(std::mem::take(&mut last.body), room);
        let deliveries = pb::PartitionDeliveries { deliveries };
        self.answer(Response::Deliveries(deliveries)).await
    }

    /// True if a message whose body cannot be had is to be given back: it is still leased, and was not settled by an
    /// earlier connection of the consumer. One that no replica has intact is not, or it would hold up its queue for
    /// good: its leases run out, and it ends as a dead letter.
    fn is_to_be_given_back(&self, consumer: ConsumerEpoch, delivery: &Delivery) -> bool {
        let holds = Query::Queue(QueueQuery::Holds {
            partition: self.partition,
            consumer,
            number: delivery.number,
        });
        let answer = self.replica.machine.read().query(&holds);
        if answer != Answer::Queue(QueueAnswer::Holds(true)) {
            return false;
        }
        tracing::error!(shard = %self.replica.shard, partition = %self.partition, sequence = %delivery.sequence, "the body of a message cannot be read");
        !self.replica.bodies.is_lost(&delivery.body)
    }

    /// Makes messages ready again without counting an attempt. It comes before later deliveries are sent: if it fails,
    /// the consumer attaches again, and is sent what follows the last that it has received.
    async fn give_back(
        &self,
        consumer: ConsumerEpoch,
        numbers: &mut Vec<DeliveryNumber>,
    ) -> Result<(), Status> {
        if numbers.is_empty() {
            return Ok(());
        }
        for numbers in std::mem::take(numbers).chunks(MAX_VERDICTS) {
            let verdicts = numbers.iter().map(|number| Verdict {
                from: *number,
                to: *number,
                settlement: Settlement::GiveBack,
            });
            let command = QueueCommand::Settle {
                partition: self.partition,
                consumer,
                verdicts: verdicts.collect(),
            };
            let settled = Box::pin(self.replica.proposer.propose(command.into())).await;
            settled.map_err(|_| moved())?;
        }
        sleep(GIVE_BACK_PAUSE).await;
        Ok(())
    }

    fn delivery(&self, delivery: Delivery, body: Bytes) -> pb::PartitionDelivery {
        let now = self.replica.time.now();
        pb::PartitionDelivery {
            number: delivery.number.0,
            sequence: delivery.sequence.0,
            body,
            key: delivery
                .key
                .map(|key| key.as_str().to_owned())
                .unwrap_or_default(),
            priority: delivery.priority.get().into(),
            attempts: delivery.attempts,
            age_ms: now.since(delivery.since).0,
            lease_ms: delivery.deadline.since(now).0,
            attempt_ms: delivery
                .attempt_end
                .map_or(0, |end| end.since(now).0.max(1)),
            origin: delivery.origin.map(|origin| moved_from(&origin)),
            is_first_suspect: delivery.is_first_suspect,
            first_received_ms: delivery.first_received.map(|time| time.0),
            previous: delivery.previous.map(|sequence| sequence.0),
        }
    }

    async fn answer(&self, response: Response) -> Result<(), Status> {
        let response = pb::ConsumePartitionResponse {
            response: Some(response),
        };
        // If nobody reads, the loop notices.
        let _ = self.answers.send(Ok(response)).await;
        Ok(())
    }
}

/// How many of these deliveries the next message to a consumer has, and the bytes of their bodies.
fn next_message(deliveries: &[Delivery]) -> Option<(usize, usize)> {
    let (mut count, mut bytes) = (0, 0);
    for delivery in deliveries {
        count += 1;
        bytes += delivery.body.length as usize;
        if bytes >= MESSAGE_BYTES {
            break;
        }
    }
    (count > 0).then_some((count, bytes))
}

/// What has happened by the time a consumer is attached: all deliveries that it has not received, and the rest.
///
/// A delivery that was made meanwhile came before those that are sent again, and comes again with them. Sent like that it
/// would count as the last that was received, and if the connection were lost then, the others would not come before
/// their leases had run out.
///
/// A new leader may apply entries only now whose deliveries, up to `last`, the old one has sent. The consumer may have
/// settled those, so that the next message of their key is out.
fn sort(
    events: &mut mpsc::UnboundedReceiver<ConsumerEvent>,
    last: DeliveryNumber,
) -> (Vec<Delivery>, Vec<ConsumerEvent>) {
    let (mut missed, mut others) = (BTreeMap::new(), Vec::new());
    while let Ok(event) = events.try_recv() {
        match event {
            ConsumerEvent::Deliver(all) => {
                let new = all.into_iter().filter(|delivery| delivery.number > last);
                missed.extend(new.map(|delivery| (delivery.number, delivery)));
            }
            ConsumerEvent::Lapsed(number) => {
                missed.remove(&number);
                others.push(ConsumerEvent::Lapsed(number));
            }
            event @ (ConsumerEvent::Returned(_)
            | ConsumerEvent::Ready
            | ConsumerEvent::Head
            | ConsumerEvent::Gone
            | ConsumerEvent::Deleted
            | ConsumerEvent::Replaced) => others.push(event),
        }
    }
    (missed.into_values().collect(), others)
}

/// What the next message of a partition is now.
pub(super) fn head_of(replica: &Replica, partition: PartitionId) -> Head {
    let now = replica.time.now();
    match &*replica.machine.read() {
        Machine::Data(shard) => shard.head_of(partition, now),
        Machine::Meta(_) => Head::Plain,
    }
}

pub(super) fn head_to_wire(head: Head) -> pb::PartitionHead {
    pb::PartitionHead {
        is_suspect: head == Head::Suspect,
        priority: match head {
            Head::Urgent(priority) => priority.get().into(),
            Head::Plain | Head::Suspect => 0,
        },
    }
}

pub(super) fn head_from_wire(head: pb::PartitionHead) -> Head {
    match u8::try_from(head.priority).map(MessagePriority::new) {
        _ if head.is_suspect => Head::Suspect,
        Ok(Ok(priority)) if priority.get() > 0 => Head::Urgent(priority),
        Ok(_) | Err(_) => Head::Plain,
    }
}

/// Where a message was given up, as clients are told it.
#[must_use]
pub fn moved_from(origin: &Origin) -> pb::MovedFrom {
    let (reason, attempts) = match origin.cause {
        MoveCause::Dead { reason, attempts } => {
            let reason = match reason {
                DeathReason::MaxDeliveries => "MAX_DELIVERIES",
                DeathReason::Rejected => "REJECTED",
            };
            (reason, attempts)
        }
        MoveCause::Redrive | MoveCause::Task { .. } => ("REDRIVEN", 0),
    };
    pb::MovedFrom {
        queue_id: origin.source.queue.0,
        partition: origin.source.number.0,
        sequence: origin.sequence.0,
        reason: reason.to_owned(),
        attempts,
    }
}

#[cfg(test)]
mod tests {
    use lockstep_model::{LogIndex, ShardTime, body::BodyRef, queue::id::Sequence};

    use super::*;

    fn delivery(number: u64) -> Delivery {
        Delivery {
            number: DeliveryNumber(number),
            sequence: Sequence(number),
            body: BodyRef {
                index: LogIndex(1),
                ordinal: 0,
                length: 1,
            },
            key: None,
            priority: MessagePriority::default(),
            attempts: 0,
            since: ShardTime(1),
            deadline: ShardTime(2),
            attempt_end: None,
            origin: None,
            is_first_suspect: false,
            first_received: None,
            previous: None,
        }
    }

    #[test]
    fn what_a_consumer_has_missed_comes_once_and_in_its_order() {
        let (told, mut events) = mpsc::unbounded_channel();
        // Made while the consumer attached; then it is sent what it has not received.
        for numbers in [&[7][..], &[5, 6, 7]] {
            let all = numbers.iter().copied().map(delivery).collect();
            told.send(ConsumerEvent::Deliver(all)).unwrap();
            told.send(ConsumerEvent::Ready).unwrap();
        }
        let (missed, others) = sort(&mut events, DeliveryNumber(4));
        assert_eq!(missed, [5, 6, 7].map(delivery));
        assert_eq!(others, [ConsumerEvent::Ready, ConsumerEvent::Ready]);
    }

    #[test]
    fn a_missed_delivery_whose_lease_has_run_out_is_not_sent() {
        let (told, mut events) = mpsc::unbounded_channel();
        told.send(ConsumerEvent::Deliver(vec![delivery(1), delivery(2)]))
            .unwrap();
        told.send(ConsumerEvent::Lapsed(DeliveryNumber(1))).unwrap();
        let (missed, _) = sort(&mut events, DeliveryNumber(0));
        assert_eq!(missed, [delivery(2)]);
    }

    #[test]
    fn a_new_leader_does_not_repeat_what_the_old_one_has_delivered() {
        let (told, mut events) = mpsc::unbounded_channel();
        // The old leader's last entry, of which the consumer has received a part; then its attach.
        for numbers in [&[3, 4, 5][..], &[5]] {
            let all = numbers.iter().copied().map(delivery).collect();
            told.send(ConsumerEvent::Deliver(all)).unwrap();
        }
        let (missed, _) = sort(&mut events, DeliveryNumber(4));
        assert_eq!(missed, [delivery(5)]);
    }

    #[test]
    fn a_message_ends_with_the_body_that_fills_it() {
        let mut all = [1, 2, 3].map(delivery);
        all[1].body.length = 1 << 20;
        let messages = [0, 2, 3].map(|sent| next_message(&all[sent..]));
        assert_eq!(messages, [Some((2, 1 + (1 << 20))), Some((1, 1)), None]);
    }
}
