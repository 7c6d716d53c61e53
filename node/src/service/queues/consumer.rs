//! One consumer of a queue: gathers what all of its partitions deliver, wherever they are led.
//!
//! Invariants: the consumer is given no more deliveries than it takes at a time, those that it brings along from an
//! earlier stream among them; each partition is followed from
//! leader to leader, and told what was received, so that nothing is skipped and nothing comes twice by a change of
//! leaders.

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::{Arc, atomic::Ordering},
    time::{Duration, Instant},
};

use lockstep_model::{
    Timestamp,
    queue::{
        FIRST_ISOLATION, Head,
        command::SqsMode,
        id::{ConsumerEpoch, ConsumerId, DeliveryNumber, PartitionId, PartitionNumber},
    },
};
use lockstep_proto::{
    queue::v1 as pb,
    raft::v2::{
        self as wire, consume_partition_request::Request, consume_partition_response::Response,
    },
};
use tokio::{sync::mpsc, time::sleep};
use tokio_util::sync::{CancellationToken, DropGuard};

use super::{
    content,
    credit::{Credit, Loan},
    definitions::Queue,
    oldest::Arrivals,
    partition::{CONSUMER_BYTES, head_from_wire, head_to_wire},
    receipt::Receipt,
};
use crate::{
    cluster::router::Router,
    error::{fault::Fault, reason::Reason},
    process::memory::{Buffers, Permit, PermitKind},
};

mod leave;
mod link;
mod pending;

use link::{Link, LinkEvent, Order};
use pending::Missed;

/// Messages from partitions that wait for the consumer; a partition beyond that waits itself.
const EVENTS_AHEAD: usize = 64;
/// How long a new consumer waits for all partitions before it takes from some: the last may have the urgent messages.
const GATHERING: Duration = Duration::from_millis(300);

/// The last delivery that a consumer has of each partition, and in which of its times there.
pub type Received = BTreeMap<PartitionNumber, (ConsumerEpoch, DeliveryNumber)>;

/// What a consumer that comes back has of its earlier streams.
#[derive(Clone, Debug, Default)]
pub struct ResumeState {
    /// The last that it received.
    pub received: Received,
    /// What it has not settled.
    pub held: BTreeSet<Receipt>,
}

/// A delivery, with what only this node needs to know of it.
#[derive(Debug)]
pub struct Delivered {
    /// What a native client gets.
    pub delivery: pb::Delivery,
    /// Its receipt, decoded.
    pub receipt: Receipt,
    /// When a client of Amazon SQS first received it.
    pub first_received: Option<Timestamp>,
    /// In a batch of one key: the sequence of the message before it.
    pub previous: Option<u64>,
}

/// What a consumer is told.
#[derive(Debug)]
pub enum News {
    /// Messages.
    Deliveries(Vec<Delivered>),
    /// These leases are over.
    Lost(Vec<Receipt>),
    /// There is nothing more to come, for this reason.
    Over(Fault),
}

/// See the module. Ends its streams when it is dropped; its leases stay until they run out, or it comes back.
pub struct Consumer {
    /// How it is known.
    pub id: ConsumerId,
    /// What it consumes.
    pub queue: Arc<Queue>,
    credit: Credit,
    places: Vec<Place>,
    events: mpsc::Receiver<(usize, LinkEvent)>,
    /// Delivered, and not settled.
    in_hand: BTreeSet<Receipt>,
    arrivals: Arrivals,
    /// The last delivery of a message whose lease has run out only once, and when it came.
    first_suspect: Option<(Receipt, Instant)>,
    /// Not every partition has answered yet, and they still have time.
    is_gathering: bool,
    /// No credit is lent before all that the partitions have said is heard.
    is_behind: bool,
    /// True if its client has consumed before, and may have messages of that time.
    came_back: bool,
    /// Until its next delivery it goes by [`Queue::next_partition`]: it may not live to take another.
    shares_turn: bool,
    /// The number of the call that it serves, if it serves calls.
    call: u64,
    stop: DropGuard,
}

struct Place {
    orders: mpsc::UnboundedSender<Order>,
    /// Which connection to the partition is open, if any.
    connection: Option<u64>,
    /// In which of its times the partition knows the consumer; none if it never did.
    epoch: Option<ConsumerEpoch>,
    missed: Missed,
    /// The last call during which the partition was idle.
    idle_in: u64,
}

impl Consumer {
    /// A permit for a consumer of this queue.
    ///
    /// # Errors
    /// If the node has no memory for it.
    pub fn admit(buffers: &Buffers, kind: PermitKind, queue: &Queue) -> Result<Permit, Fault> {
        let partitions = queue.record.definition.partitions as usize;
        Ok(buffers.permit(kind, partitions * CONSUMER_BYTES)?)
    }

    /// Begins to consume, `window` deliveries at a time.
    #[must_use]
    pub fn open(
        router: &Arc<Router>,
        buffers: &Buffers,
        queue: Arc<Queue>,
        id: ConsumerId,
        window: u32,
        resumed: ResumeState,
        sqs: Option<SqsMode>,
    ) -> Self {
        let ResumeState { received, held } = resumed;
        let stop = CancellationToken::new();
        let (told, events) = mpsc::channel(EVENTS_AHEAD);
        let mut credit = Credit::new(queue.partitions().count(), window);
        credit.is_undivided = sqs == Some(SqsMode::Fifo);
        credit.brought(u32::try_from(held.len()).unwrap_or(u32::MAX));
        let places = queue.partitions().enumerate().map(|(place, partition)| {
            let (orders, given) = mpsc::unbounded_channel();
            let (epoch, last) = received.get(&partition).copied().unwrap_or_default();
            let link = Link {
                router: Arc::clone(router),
                buffers: buffers.clone(),
                queue: Arc::clone(&queue),
                partition,
                place,
                consumer: id,
                epoch,
                last,
                standing: credit.standing(),
                sqs,
                told: told.clone(),
            };
            let linked = stop.clone().run_until_cancelled_owned(link.run(given));
            tokio::spawn(queue.crowd.run(Box::pin(linked)));
            Place {
                orders,
                connection: None,
                epoch: None,
                missed: Missed::Nothing,
                idle_in: 0,
            }
        });
        let places = places.collect();
        let gathering = router.health.allow(GATHERING, 3);
        tokio::spawn(async move {
            sleep(gathering).await;
            let _ = told.send((0, LinkEvent::Overdue)).await;
        });
        Self {
            id,
            places,
            arrivals: Arrivals::start(router, &queue, &held),
            first_suspect: None,
            is_gathering: true,
            is_behind: false,
            credit,
            events,
            in_hand: held,
            queue,
            came_back: !received.is_empty(),
            shares_turn: true,
            call: 0,
            stop: stop.drop_guard(),
        }
    }

    /// The same consumer of another queue, of which it has nothing yet.
    #[must_use]
    pub fn turn_to(&self, router: &Arc<Router>, buffers: &Buffers, queue: Arc<Queue>) -> Self {
        let (window, resumed) = (self.credit.window(), ResumeState::default());
        Self::open(router, buffers, queue, self.id, window, resumed, None)
    }

    /// How many deliveries it takes at a time.
    #[must_use]
    pub const fn window(&self) -> u32 {
        self.credit.window()
    }

    /// True if a partition has ever served it.
    #[must_use]
    pub fn was_served(&self) -> bool {
        self.places.iter().any(|place| place.epoch.is_some())
    }

    /// Takes so many deliveries at a time from now on.
    pub fn resize(&mut self, window: u32) {
        // Without credit it may have been idle, and not know where the urgent messages are by now.
        self.is_behind |= self.credit.window() == 0;
        self.credit.resize(window);
        if self.credit.is_exceeded() {
            self.recall();
        }
        self.lend();
    }

    /// True if messages wait for credit while other partitions have some.
    #[must_use]
    pub fn is_contended(&self) -> bool {
        self.credit.is_contended()
    }

    /// Recalls the credit that has found no message since the last call.
    pub fn recall_idle(&mut self) {
        for place in self.credit.idle_partitions() {
            self.order(place, Request::Recall(wire::RecallCredit {}));
        }
    }

    /// These deliveries are settled.
    pub fn settled<'r>(&mut self, receipts: impl Iterator<Item = &'r Receipt>) {
        let count = receipts
            .filter(|receipt| self.in_hand.remove(receipt))
            .count();
        self.credit
            .settled(u32::try_from(count).unwrap_or(u32::MAX));
        self.lend();
    }

    /// What it has, and has not settled.
    #[must_use]
    pub const fn in_hand(&self) -> &BTreeSet<Receipt> {
        &self.in_hand
    }

    /// Tells the partition of its oldest delivery that it is the oldest, if it already was at the last call.
    ///
    /// Also ends the first isolation of a suspect when its time is over: a long job must not leave the consumer's other
    /// handlers idle.
    pub fn check_oldest(&mut self) {
        self.arrivals.check(&self.in_hand);
        let limit = Duration::from_millis(FIRST_ISOLATION.0);
        let over = self
            .first_suspect
            .take_if(|(_, since)| since.elapsed() >= limit);
        if over.is_some_and(|(receipt, _)| self.in_hand.contains(&receipt)) {
            self.credit.end_isolation();
            self.lend();
        }
    }

    /// The same, at once: its client keeps what it has, and this node hears no more of it.
    pub fn report_oldest(&mut self) {
        self.arrivals.report(&self.in_hand);
    }

    /// True if its client may have messages that are not settled, of this stream or of an earlier one.
    #[must_use]
    pub fn may_have_messages(&self) -> bool {
        self.came_back || !self.in_hand.is_empty()
    }

    /// Takes nothing more, and ends its connections to the partitions, which still know it.
    pub fn hang_up(&self) {
        self.stop.token().cancel();
    }

    /// Waits for the next news. Nothing is lost if the wait is given up.
    pub async fn next(&mut self) -> News {
        if self.is_behind {
            self.lend();
        }
        loop {
            if let Some(news) = self.step().await {
                return news;
            }
        }
    }

    /// Waits until a partition says something, which may be no news for the client: that credit is back, for example.
    pub async fn step(&mut self) -> Option<News> {
        let Some((place, event)) = self.events.recv().await else {
            let words = "the consumer's connections to its partitions have ended";
            return Some(News::Over(Fault::unavailable(Reason::ShuttingDown, words)));
        };
        self.hear(place, event)
    }

    /// Takes in what the partitions have said while nobody listened. Deliveries among it are in hand afterwards.
    ///
    /// # Errors
    /// If there is nothing more to come.
    pub fn catch_up(&mut self) -> Result<(), Fault> {
        while let Ok((place, event)) = self.events.try_recv() {
            if let Some(News::Over(fault)) = self.hear(place, event) {
                return Err(fault);
            }
        }
        Ok(())
    }

    fn hear(&mut self, place: usize, event: LinkEvent) -> Option<News> {
        let news = match event {
            LinkEvent::Attached {
                connection,
                epoch,
                leased,
                missed,
            } => {
                if let Some(place) = self.places.get_mut(place) {
                    place.connection = Some(connection);
                    place.epoch = Some(epoch);
                    place.missed = missed.map_or(Missed::Nothing, Missed::UpTo);
                }
                self.is_gathering &= self.places.iter().any(|place| place.epoch.is_none());
                self.forget_others(place, epoch, &leased)
            }
            LinkEvent::Detached => {
                let had_credit = self.credit.lost(place);
                if let Some(place) = self.places.get_mut(place) {
                    place.connection = None;
                    if had_credit {
                        place.missed = Missed::Unknown;
                    }
                }
                None
            }
            LinkEvent::Overdue => {
                self.is_gathering = false;
                None
            }
            LinkEvent::Refused(fault) => Some(News::Over(fault)),
            LinkEvent::Answer { epoch, response } => self.answer(place, epoch, response),
        };
        if matches!(news, Some(News::Lost(_))) {
            // Its client may hang, and is then to get nothing more.
            self.arrivals.forget();
            self.is_behind = true;
        } else {
            self.lend();
        }
        news
    }

    fn answer(&mut self, place: usize, epoch: ConsumerEpoch, response: Response) -> Option<News> {
        match response {
            Response::Deliveries(all) => {
                let count = u32::try_from(all.deliveries.len()).unwrap_or(u32::MAX);
                self.credit.delivered(place, count);
                self.shares_turn = false;
                let sent = all.deliveries.into_iter();
                let mut all = Vec::with_capacity(sent.len());
                all.extend(sent.filter_map(|one| self.deliver(place, epoch, one)));
                // The others are not in hand a second time, or not at all: nobody will settle them.
                let new = u32::try_from(all.len()).unwrap_or(u32::MAX);
                self.credit.settled(count.saturating_sub(new));
                (!all.is_empty()).then_some(News::Deliveries(all))
            }
            Response::Returned(credit) => {
                self.credit.returned(place, credit);
                None
            }
            Response::Ready(wire::MessagesReady {}) => {
                self.credit.ready(place);
                None
            }
            Response::Head(head) => {
                let before = self.credit.head();
                self.credit.set_head(place, head_from_wire(head));
                if before != Head::Suspect && self.credit.head() == Head::Suspect {
                    self.recall();
                }
                None
            }
            Response::Lapsed(number) => {
                let receipt = Receipt {
                    partition: self.partition(place),
                    consumer: epoch,
                    number: DeliveryNumber(number),
                };
                self.stop_expecting(place, receipt.number);
                let was_there = self.in_hand.remove(&receipt);
                self.credit.settled(u32::from(was_there));
                was_there.then(|| News::Lost(vec![receipt]))
            }
            Response::Deleted(wire::QueueDeleted {}) => {
                let words = "the queue was deleted, with all that it held";
                Some(News::Over(Fault::new(
                    tonic::Code::NotFound,
                    Reason::QueueGone,
                    words,
                )))
            }
            Response::Idle(call) => {
                self.places.get_mut(place)?.idle_in = call;
                None
            }
            Response::Attached(_) => None,
        }
    }

    /// A delivery for the client; none if it has it already, or could not read it. It comes twice where the connection
    /// to its partition was lost while the partition made it.
    fn deliver(
        &mut self,
        place: usize,
        epoch: ConsumerEpoch,
        delivery: wire::PartitionDelivery,
    ) -> Option<Delivered> {
        let receipt = Receipt {
            partition: self.partition(place),
            consumer: epoch,
            number: DeliveryNumber(delivery.number),
        };
        self.stop_expecting(place, receipt.number);
        let in_source = delivery
            .origin
            .as_ref()
            .and_then(|_| content::first_received(delivery.body.clone()));
        let origin = delivery
            .origin
            .map(|from| content::origin(from, delivery.body.clone()));
        let message = match content::unpack(delivery.body) {
            Ok(message) => message,
            Err(unreadable) => {
                tracing::error!(partition = %receipt.partition, sequence = delivery.sequence, %unreadable);
                return None;
            }
        };
        if !self.in_hand.insert(receipt) {
            return None;
        }
        self.arrivals.push(receipt, &self.in_hand);
        if delivery.is_first_suspect {
            self.first_suspect = Some((receipt, Instant::now()));
        }
        let public = pb::Delivery {
            receipt: receipt.encode(),
            message: Some(pb::Message {
                key: if delivery.key.is_empty() {
                    message.key
                } else {
                    delivery.key
                },
                priority: delivery.priority,
                ..message
            }),
            partition: receipt.partition.number.0,
            sequence: delivery.sequence,
            attempts: delivery.attempts,
            age_ms: delivery.age_ms,
            lease_ms: delivery.lease_ms,
            attempt_ms: delivery.attempt_ms,
            origin,
        };
        Some(Delivered {
            delivery: public,
            receipt,
            first_received: in_source.or(delivery.first_received_ms.map(Timestamp)),
            previous: delivery.previous,
        })
    }

    /// The partition says what the consumer has of it: other leases are over, of earlier times or because they ran out
    /// while there was no connection. They would take the consumer's credit for ever.
    fn forget_others(
        &mut self,
        place: usize,
        epoch: ConsumerEpoch,
        leased: &BTreeSet<DeliveryNumber>,
    ) -> Option<News> {
        let partition = self.partition(place);
        let is_over = |receipt: &Receipt| {
            let is_leased = receipt.consumer == epoch && leased.contains(&receipt.number);
            receipt.partition == partition && !is_leased
        };
        let over: Vec<_> = self.in_hand.iter().copied().filter(is_over).collect();
        self.in_hand.retain(|receipt| !is_over(receipt));
        self.credit
            .settled(u32::try_from(over.len()).unwrap_or(u32::MAX));
        (!over.is_empty()).then_some(News::Lost(over))
    }

    fn recall(&self) {
        for place in 0..self.places.len() {
            self.order(place, Request::Recall(wire::RecallCredit {}));
        }
    }

    fn lend(&mut self) {
        self.is_behind = self.is_behind && !self.events.is_empty();
        if self.is_gathering || self.is_behind {
            return;
        }
        let head = self.credit.head();
        let places = &self.places;
        let is_attached = |place: usize| {
            places
                .get(place)
                .is_some_and(|place| place.connection.is_some())
        };
        let shared = &self.queue.next_partition;
        if self.shares_turn {
            self.credit.turn = shared.load(Ordering::Relaxed);
        }
        let loans = self.credit.lend(is_attached);
        if self.shares_turn && !loans.is_empty() {
            shared.store(self.credit.turn, Ordering::Relaxed);
        }
        for Loan { partition, credit } in loans {
            let request = match head {
                Head::Plain => Request::Credit(credit),
                Head::Urgent(_) | Head::Suspect => Request::Reserved(wire::ReservedCredit {
                    head: Some(head_to_wire(head)),
                    credit,
                }),
            };
            self.order(partition, request);
        }
    }

    fn order(&self, place: usize, request: Request) {
        if let Some(place) = self.places.get(place)
            && let Some(connection) = place.connection
        {
            let _ = place.orders.send(Order {
                connection,
                request,
            });
        }
    }

    fn partition(&self, place: usize) -> PartitionId {
        PartitionId {
            queue: self.queue.record.queue,
            // A queue has few.
            number: PartitionNumber(u32::try_from(place).unwrap_or(u32::MAX)),
        }
    }
}

impl Drop for Consumer {
    fn drop(&mut self) {
        self.report_oldest();
    }
}

#[cfg(test)]
mod tests {
    use lockstep_model::{
        meta::QueueRecord,
        queue::{
            Definition,
            id::{QueueId, QueueName},
            route::QueueShards,
        },
    };

    use super::*;

    fn consumer(window: u32) -> Consumer {
        let record = QueueRecord {
            queue: QueueId(1),
            name: QueueName::new("q").unwrap(),
            revision: 1,
            manager: String::new(),
            definition: Definition::default(),
        };
        let (_, events) = mpsc::channel(1);
        Consumer {
            id: ConsumerId(7),
            queue: Arc::new(Queue::new(
                record,
                QueueShards {
                    count: 1,
                    ring_version: 1,
                },
            )),
            credit: Credit::new(4, window),
            places: Vec::new(),
            events,
            in_hand: BTreeSet::new(),
            arrivals: Arrivals::default(),
            first_suspect: None,
            is_gathering: false,
            is_behind: false,
            came_back: false,
            shares_turn: false,
            call: 0,
            stop: CancellationToken::new().drop_guard(),
        }
    }

    fn delivery(number: u64) -> LinkEvent {
        let delivery = wire::PartitionDelivery {
            number,
            body: content::pack(&mut pb::Message::default()).1,
            ..wire::PartitionDelivery::default()
        };
        LinkEvent::Answer {
            epoch: ConsumerEpoch(1),
            response: Response::Deliveries(wire::PartitionDeliveries {
                deliveries: vec![delivery],
            }),
        }
    }

    fn attached(leased: &[u64]) -> LinkEvent {
        LinkEvent::Attached {
            connection: 1,
            epoch: ConsumerEpoch(1),
            leased: leased.iter().copied().map(DeliveryNumber).collect(),
            missed: None,
        }
    }

    /// Nobody says later that it is over, and the consumer would wait for ever for room.
    #[test]
    fn a_lease_that_ran_out_without_a_connection_takes_no_credit() {
        let mut consumer = consumer(2);
        consumer.hear(0, attached(&[]));
        consumer.hear(0, delivery(1));
        consumer.hear(0, delivery(2));
        consumer.hear(0, LinkEvent::Detached);
        let Some(News::Lost(lost)) = consumer.hear(0, attached(&[2])) else {
            panic!("the first is over");
        };
        assert_eq!(lost.len(), 1);
        assert_eq!(lost[0].number, DeliveryNumber(1));
        consumer.credit.ready(0);
        let (partition, credit) = (0, 1);
        assert_eq!(consumer.credit.lend(|_| true), [Loan { partition, credit }]);
    }

    #[test]
    fn what_came_while_nobody_listened_is_in_hand_unless_it_has_lapsed() {
        let mut consumer = consumer(0);
        let (told, events) = mpsc::channel(EVENTS_AHEAD);
        consumer.events = events;
        let lapsed = LinkEvent::Answer {
            epoch: ConsumerEpoch(1),
            response: Response::Lapsed(1),
        };
        for event in [delivery(1), delivery(2), lapsed] {
            told.try_send((0, event)).unwrap();
        }
        consumer.catch_up().unwrap();
        let numbers: Vec<_> = consumer.in_hand().iter().map(|one| one.number).collect();
        assert_eq!(numbers, [DeliveryNumber(2)]);
        assert!(consumer.events.is_empty());
    }

    /// Else nobody would give it back, and it would be charged a try.
    #[test]
    fn a_delivery_that_was_lost_with_its_connection_is_expected_until_it_comes_again() {
        let mut consumer = consumer(1);
        consumer.places.push(Place {
            orders: mpsc::unbounded_channel().0,
            connection: None,
            epoch: None,
            missed: Missed::Nothing,
            idle_in: 0,
        });
        consumer.credit.ready(0);
        consumer.hear(0, attached(&[]));
        consumer.resize(0);
        let again = LinkEvent::Attached {
            connection: 2,
            epoch: ConsumerEpoch(1),
            leased: [DeliveryNumber(1)].into(),
            missed: Some(DeliveryNumber(1)),
        };
        let expects = [LinkEvent::Detached, LinkEvent::Detached, again, delivery(1)].map(|event| {
            consumer.hear(0, event);
            consumer.expects_deliveries()
        });
        assert_eq!(expects, [true, true, true, false]);
    }

    /// Else a consumer of one message at a time would never take another one.
    #[test]
    fn a_delivery_that_comes_twice_counts_once() {
        let mut consumer = consumer(1);
        assert!(consumer.hear(0, delivery(1)).is_some());
        assert!(consumer.hear(0, delivery(1)).is_none());
        let receipts = consumer.in_hand().clone();
        consumer.settled(receipts.iter());
        consumer.credit.ready(0);
        let (partition, credit) = (0, 1);
        let free = Loan { partition, credit };
        assert_eq!(consumer.credit.lend(|_| true), [free]);
    }
}
