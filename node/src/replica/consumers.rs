//! The consumers that a shard's leader serves: the room that each has, and where its deliveries go.
//!
//! Credit is no part of the replicated state. The leader keeps it here and puts offers into the batches that it
//! proposes anyway, so that a delivery costs no log entry of its own.
//!
//! Invariants: credit that was offered is either used by deliveries or comes back; a consumer that gets nothing for
//! its offer although there are messages (another one is the active consumer, or it has too many in flight) causes
//! no further entry by itself until something has changed for it.

mod heads;

use std::{
    collections::{BTreeMap, BTreeSet},
    ops::RangeInclusive,
};

use lockstep_model::{
    Command, QueueCommand, QueueEffect, QueueReply, Reply,
    queue::{
        Delivery, Head, Offered,
        command::{MAX_OFFERS, Offer, SqsConsumers, SqsMode},
        id::{ConsumerEpoch, DeliveryNumber, OfferNumber, PartitionId, PartitionNumber, QueueId},
    },
};
use tokio::sync::{Notify, mpsc};

use crate::process::{clock, crowd::Crowd, long_lock::LongMutex};
use heads::Reservation;

/// Most partitions that one batch has offers for. Each takes a command, for which batches leave room; the others
/// have their turn in the next one.
pub const MAX_OFFERED: usize = 1_024;
/// How many numbers a leader has for its offers before they reach those of the next term.
const NUMBERS_OF_TERM: u64 = 1 << 32;

/// What a consumer's stream is told. There are no more deliveries than the consumer has given credit for.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum ConsumerEvent {
    /// Messages, to be sent with their bodies.
    Deliver(Vec<Delivery>),
    /// So much credit found no message, and is not to wait here.
    Returned(u32),
    /// There are messages, and the consumer has no credit here.
    Ready,
    /// The next message is of another kind now: see [`Registration::head`].
    Head,
    /// A lease has run out.
    Lapsed(DeliveryNumber),
    /// The partition has forgotten the consumer: it has to attach again.
    Gone,
    /// The queue was deleted.
    Deleted,
    /// Another stream of the consumer is served now, and this one must not come back: the two would take each other's
    /// place for ever, and each would have messages sent for the consumer's room.
    Replaced,
}

/// Who consumes, and where.
pub type Key = (PartitionId, ConsumerEpoch);

/// See the module. One for each replica; empty while it does not lead.
#[derive(Default)]
pub struct Consumers {
    state: LongMutex<State>,
    /// Notified when offers wait that are worth a batch.
    pub wanted: Notify,
    /// Notified when the leader has something to do by itself: see [`crate::service::queues::chores`].
    pub due: Notify,
    /// Notified when a partition needs keys of its tail.
    pub keys_wanted: Notify,
    /// Notified when an outbox has new follow-ups.
    pub follow_ups_waiting: Notify,
}

#[derive(Default)]
struct State {
    served: BTreeMap<Key, Served>,
    /// Where something could be delivered.
    available: BTreeSet<PartitionId>,
    /// The next messages that are not plain, of partitions with consumers.
    heads: BTreeMap<PartitionId, Head>,
    /// See [`Consumers::pause`].
    paused: BTreeSet<QueueId>,
    /// Where the last turn ended, when there were too many partitions for one batch.
    turn: PartitionId,
    /// Of the last offer. Begins with the leader's term, so that it is above those of earlier leaders.
    last_offer: u64,
    /// Counts registrations, so that an old stream does not end its successor's.
    registered: u64,
}

struct Served {
    credit: u32,
    /// So much of it may wait for messages.
    standing: u32,
    /// It got less than it had room for although there were messages.
    stalled: bool,
    /// It was told that there are messages.
    told: bool,
    /// It wants all its credit back, also what is in an offer now.
    recalled: bool,
    reservation: Reservation,
    /// Set if it receives for clients of Amazon SQS.
    sqs: Option<SqsMode>,
    events: mpsc::UnboundedSender<ConsumerEvent>,
    registration: u64,
    crowd: Crowd,
}

/// A consumer's place here, until it is dropped.
pub struct Registration<'a> {
    consumers: &'a Consumers,
    key: Key,
    number: u64,
    /// The tasks that serve its queue's consumers here. One message can wake them all.
    pub crowd: Crowd,
}

/// Offers that are in a batch.
pub struct Offers {
    partition: PartitionId,
    /// What they are reserved for, unless it is plain.
    head: Head,
    offers: Vec<Offer>,
    sqs: BTreeMap<ConsumerEpoch, SqsMode>,
}

impl Consumers {
    /// This replica leads in a term.
    pub fn lead(&self, term: u64) {
        let mut state = self.state.lock();
        let first = term.saturating_mul(NUMBERS_OF_TERM);
        state.last_offer = state.last_offer.max(first);
    }

    /// It does not lead any more: all streams end.
    pub fn clear(&self) {
        let mut state = self.state.lock();
        state.served.clear();
        state.available.clear();
        state.heads.clear();
    }

    /// Serves a consumer. Another stream of the same consumer ends.
    pub fn register(
        &self,
        partition: PartitionId,
        consumer: ConsumerEpoch,
        standing: u32,
    ) -> (Registration<'_>, mpsc::UnboundedReceiver<ConsumerEvent>) {
        let (events, told) = mpsc::unbounded_channel();
        let mut state = self.state.lock();
        state.registered += 1;
        let registration = state.registered;
        let crowd = state.crowd_of(partition.queue);
        let served = Served {
            credit: 0,
            standing,
            stalled: false,
            told: false,
            recalled: false,
            reservation: Reservation::default(),
            sqs: None,
            events,
            registration,
            crowd: crowd.clone(),
        };
        let key = (partition, consumer);
        if let Some(before) = state.served.insert(key, served) {
            let _ = before.events.send(ConsumerEvent::Replaced);
        }
        let place = Registration {
            consumers: self,
            key,
            number: registration,
            crowd,
        };
        (place, told)
    }

    /// Calls `absent` unless the consumer has a stream here. It gets none before that returns.
    pub fn if_absent(&self, key: Key, absent: impl FnOnce()) {
        let state = self.state.lock();
        if !state.served.contains_key(&key) {
            absent();
        }
    }

    /// Consumers that got nothing are offered for again: what kept them may be over.
    pub fn retry(&self) {
        let mut state = self.state.lock();
        let State {
            served,
            available,
            heads,
            ..
        } = &mut *state;
        let mut any = false;
        for ((partition, _), served) in served {
            served.stalled = false;
            served.reservation.is_passed_over = false;
            served.tell_head(heads.get(partition).copied().unwrap_or_default());
            if available.contains(partition) {
                any |= served.wake();
            }
        }
        drop(state);
        if any {
            self.wanted.notify_one();
        }
    }

    /// Stops deliveries from these queues, and lets all others go on from the next [`Self::retry`].
    pub fn pause(&self, queues: BTreeSet<QueueId>) {
        self.state.lock().paused = queues;
    }

    /// The offers that belong into a batch with these commands, at most [`MAX_OFFERED`].
    pub fn offers(&self, commands: &[Command]) -> Vec<Offers> {
        let mut state = self.state.lock();
        if state.served.is_empty() {
            return Vec::new();
        }
        let published: BTreeSet<_> = commands.iter().filter_map(publishes_to).collect();
        let mut partitions: Vec<_> = state.available.union(&published).copied().collect();
        let next = partitions.partition_point(|partition| *partition <= state.turn);
        partitions.rotate_left(next);
        let (mut all, mut withheld) = (Vec::new(), Vec::new());
        for partition in partitions {
            let offers = state.take(partition, published.contains(&partition));
            if offers.offers.is_empty() {
                continue;
            }
            if state.paused.contains(&partition.queue) {
                withheld.push(offers);
                continue;
            }
            all.push(offers);
            if all.len() == MAX_OFFERED {
                state.turn = partition;
                self.wanted.notify_one();
                break;
            }
        }
        drop(state);
        // Their credit goes back, so that a short poll ends, and a consumer can use it at other leaders.
        for offers in &withheld {
            self.answered(offers, None);
        }
        all
    }

    /// What became of offers; none if their batch was not applied, as far as is known.
    pub fn answered(&self, offers: &Offers, reply: Option<&Reply>) {
        let answers = match reply {
            Some(Reply::Queue(QueueReply::Offered(answers))) => answers.as_slice(),
            Some(_) | None => &[],
        };
        let mut state = self.state.lock();
        if answers.is_empty() {
            // Nobody has said whether there is more.
            state.available.insert(offers.partition);
        }
        if answers.contains(&Offered::Stale) {
            // An earlier leader has led for so long that its numbers have reached those of this one.
            state.last_offer = state.last_offer.saturating_add(NUMBERS_OF_TERM);
        }
        let is_available = state.available.contains(&offers.partition);
        if offers.head != Head::Plain {
            return state.answer_reserved(offers, answers);
        }
        for (nth, offer) in offers.offers.iter().enumerate() {
            let key = (offers.partition, offer.consumer);
            let Some(served) = state.served.get_mut(&key) else {
                continue;
            };
            match answers.get(nth) {
                Some(Offered::Counted { unused }) => {
                    served.take_back(*unused);
                    served.stalled = *unused > 0 && is_available;
                }
                Some(Offered::Stale) | None => {
                    served.take_back(offer.credit);
                    served.stalled = true;
                }
                Some(Offered::NoConsumer) => {
                    let _ = served.events.send(ConsumerEvent::Gone);
                }
            }
        }
    }

    /// Carries out an effect as far as it concerns consumers.
    pub fn effect(&self, effect: QueueEffect) {
        match effect {
            QueueEffect::Deliver {
                partition,
                consumer,
                deliveries,
            } => self.tell((partition, consumer), ConsumerEvent::Deliver(deliveries)),
            QueueEffect::Lapsed {
                partition,
                consumer,
                number,
            } => self.tell((partition, consumer), ConsumerEvent::Lapsed(number)),
            QueueEffect::ConsumerGone {
                partition,
                consumer,
            } => self.tell((partition, consumer), ConsumerEvent::Gone),
            QueueEffect::Available { partition } => self.announce(partition, Head::Plain),
            QueueEffect::AvailableFor { partition, head } => self.announce(partition, head),
            QueueEffect::Removed { queue } => self.removed(queue),
            QueueEffect::Move(_) => self.due.notify_one(),
            QueueEffect::FollowUpsWaiting => self.follow_ups_waiting.notify_one(),
            QueueEffect::KeysWanted => self.keys_wanted.notify_one(),
            // It is looked for often enough.
            QueueEffect::NextDue(_) => {}
        }
    }

    fn tell(&self, key: Key, event: ConsumerEvent) {
        if let Some(served) = self.state.lock().served.get(&key) {
            let _ = served.events.send(event);
        }
    }

    /// There may be messages in a partition: consumers with room are offered for, and the others are told.
    pub fn available(&self, partition: PartitionId) {
        let wanted = self.state.lock().wake(partition);
        if wanted {
            self.wanted.notify_one();
        }
    }

    fn removed(&self, queue: QueueId) {
        let mut state = self.state.lock();
        state.available.retain(|partition| partition.queue != queue);
        state.heads.retain(|partition, _| partition.queue != queue);
        state.served.retain(|(partition, _), served| {
            let stays = partition.queue != queue;
            if !stays {
                let _ = served.events.send(ConsumerEvent::Deleted);
            }
            stays
        });
    }
}

impl State {
    /// That of the queue's other consumers, if it has any.
    fn crowd_of(&self, queue: QueueId) -> Crowd {
        let number = PartitionNumber(0);
        let first = (PartitionId { queue, number }, ConsumerEpoch(0));
        match self.served.range(first..).next() {
            Some(((partition, _), served)) if partition.queue == queue => served.crowd.clone(),
            Some(_) | None => Crowd::default(),
        }
    }

    /// There may be messages in a partition. True if an offer is worth a batch.
    fn wake(&mut self, partition: PartitionId) -> bool {
        self.available.insert(partition);
        let mut wanted = false;
        for (_, served) in self.served.range_mut(all_of(partition)) {
            wanted |= served.wake();
        }
        wanted
    }

    /// Takes the credit of a partition's consumers: what is reserved, if there is any; else the rest, but of those that
    /// got nothing only if something new comes.
    fn take(&mut self, partition: PartitionId, is_new: bool) -> Offers {
        let mut head = self.head(partition);
        let has_none = |(_, served): (&Key, &Served)| served.reservation.credit == 0;
        if head != Head::Plain && self.served.range(all_of(partition)).all(has_none) {
            head = Head::Plain;
        }
        let (mut offers, mut sqs) = (Vec::new(), BTreeMap::new());
        for ((_, consumer), served) in self.served.range_mut(all_of(partition)) {
            let credit = match head {
                Head::Plain if served.stalled && !is_new => continue,
                Head::Plain => &mut served.credit,
                Head::Urgent(_) | Head::Suspect => &mut served.reservation.credit,
            };
            if *credit == 0 || offers.len() == MAX_OFFERS {
                continue;
            }
            self.last_offer += 1;
            sqs.extend(served.sqs.map(|mode| (*consumer, mode)));
            offers.push(Offer {
                consumer: *consumer,
                number: OfferNumber(self.last_offer),
                credit: std::mem::take(credit),
            });
        }
        if !offers.is_empty() {
            // Applying them says whether there is more.
            self.available.remove(&partition);
        }
        Offers {
            partition,
            head,
            offers,
            sqs,
        }
    }

    /// Gives back what offers of reserved credit have not used.
    fn answer_reserved(&mut self, offers: &Offers, answers: &[Offered]) {
        let partition = offers.partition;
        let is_available = self.available.contains(&partition);
        for (nth, offer) in offers.offers.iter().enumerate() {
            let unused = match answers.get(nth) {
                Some(Offered::Counted { unused: 0 }) => continue,
                Some(Offered::Counted { unused }) => *unused,
                Some(Offered::Stale | Offered::NoConsumer) | None => offer.credit,
            };
            if !is_available {
                self.set_head(partition, Head::Plain);
            }
            let head = self.head(partition);
            let Some(served) = self.served.get_mut(&(partition, offer.consumer)) else {
                continue;
            };
            if answers.get(nth) == Some(&Offered::NoConsumer) {
                let _ = served.events.send(ConsumerEvent::Gone);
            }
            served.reservation.is_passed_over = head == offers.head;
            served.tell_head(head);
            served.return_reserved(unused);
            if is_available && !served.reservation.is_passed_over {
                served.wake();
            }
        }
    }
}

impl Served {
    /// There are messages. True if its credit is worth an offer; a consumer without credit is asked for some.
    fn wake(&mut self) -> bool {
        if self.credit == 0 && !std::mem::replace(&mut self.told, true) {
            let _ = self.events.send(ConsumerEvent::Ready);
        }
        (self.credit > 0 && !self.stalled) || self.reservation.credit > 0
    }

    /// What was not used waits here, or goes back to the consumer.
    fn take_back(&mut self, unused: u32) {
        self.credit += unused;
        let standing = if self.recalled { 0 } else { self.standing };
        let surplus = self.credit.saturating_sub(standing);
        if surplus > 0 {
            self.credit -= surplus;
            let _ = self.events.send(ConsumerEvent::Returned(surplus));
        }
        self.told = false;
    }
}

impl Registration<'_> {
    /// The consumer receives for clients of Amazon SQS.
    pub fn set_sqs(&self, mode: SqsMode) {
        if let Some(served) = self.mine(&mut self.consumers.state.lock()) {
            served.sqs = Some(mode);
        }
    }

    /// The consumer has room for more.
    pub fn add_credit(&self, credit: u32) {
        let mut state = self.consumers.state.lock();
        let available = state.available.contains(&self.key.0);
        let Some(served) = self.mine(&mut state) else {
            return;
        };
        served.credit = served.credit.saturating_add(credit);
        served.stalled = false;
        served.told = false;
        served.recalled = false;
        if available {
            drop(state);
            self.consumers.wanted.notify_one();
        } else {
            // It asked for messages that somebody else has taken meanwhile.
            served.take_back(0);
        }
    }

    /// Gives back what is not used.
    pub fn recall(&self) {
        let mut state = self.consumers.state.lock();
        let available = state.available.contains(&self.key.0);
        if let Some(served) = self.mine(&mut state) {
            served.recalled = true;
            let reserved = std::mem::take(&mut served.reservation.credit);
            let unused = std::mem::take(&mut served.credit).saturating_add(reserved);
            let _ = served.events.send(ConsumerEvent::Returned(unused));
            // Credit that comes back says that there is nothing, which may be wrong here.
            served.told = available;
            if available {
                let _ = served.events.send(ConsumerEvent::Ready);
            }
        }
    }

    fn mine<'s>(&self, state: &'s mut State) -> Option<&'s mut Served> {
        let served = state.served.get_mut(&self.key)?;
        (served.registration == self.number).then_some(served)
    }
}

impl Drop for Registration<'_> {
    fn drop(&mut self) {
        let mut state = self.consumers.state.lock();
        if self.mine(&mut state).is_some() {
            state.served.remove(&self.key);
        }
    }
}

impl Offers {
    /// As a command.
    #[must_use]
    pub fn command(&self) -> Command {
        let (partition, head, offers) = (self.partition, self.head, self.offers.clone());
        Command::Queue(match head {
            _ if !self.sqs.is_empty() => QueueCommand::OfferWithSqs {
                partition,
                head,
                offers,
                sqs: SqsConsumers {
                    modes: self.sqs.clone(),
                    wall: clock::now(),
                },
            },
            Head::Plain => QueueCommand::Offer { partition, offers },
            Head::Urgent(_) | Head::Suspect => QueueCommand::OfferFor {
                partition,
                head,
                offers,
            },
        })
    }
}

/// Where a command may make something available within its own batch.
const fn publishes_to(command: &Command) -> Option<PartitionId> {
    if let Command::Queue(command) = command
        && let QueueCommand::Publish { partition, .. }
        | QueueCommand::ReceiveMoved { partition, .. }
        | QueueCommand::ReceiveFollowUps { partition, .. }
        | QueueCommand::AckWithFollowUps { partition, .. }
        | QueueCommand::ConfirmMoves { partition, .. }
        | QueueCommand::Redrive { partition, .. }
        | QueueCommand::RedriveEach { partition, .. }
        | QueueCommand::MoveEach { partition, .. }
        | QueueCommand::IndexKeys { partition, .. }
        | QueueCommand::Settle { partition, .. }
        | QueueCommand::SettleWithErrors { partition, .. }
        | QueueCommand::SettleBySequence { partition, .. }
        | QueueCommand::Detach { partition, .. } = command.unwrapped()
    {
        return Some(*partition);
    }
    None
}

const fn all_of(partition: PartitionId) -> RangeInclusive<Key> {
    (partition, ConsumerEpoch(0))..=(partition, ConsumerEpoch(u64::MAX))
}

#[cfg(test)]
mod tests {
    use super::*;

    const CONSUMER: ConsumerEpoch = ConsumerEpoch(1);

    fn partition(queue: u64) -> PartitionId {
        PartitionId {
            queue: QueueId(queue),
            number: PartitionNumber(0),
        }
    }

    /// A batch with more commands than it may have is refused as a whole, with all that others have in it.
    #[test]
    fn partitions_that_are_too_many_for_a_batch_take_turns() {
        let consumers = Consumers::default();
        let all = 1..=2 * MAX_OFFERED as u64 + 1;
        let places = all.clone().map(|queue| {
            consumers.available(partition(queue));
            consumers.register(partition(queue), CONSUMER, 1)
        });
        let places: Vec<_> = places.collect();
        let mut offered = BTreeSet::new();
        for _ in 0..3 {
            // Those that had their turn have messages and room again.
            for (queue, (place, _)) in all.clone().zip(&places) {
                consumers.available(partition(queue));
                place.add_credit(1);
            }
            let offers = consumers.offers(&[]);
            assert_eq!(offers.len(), MAX_OFFERED);
            offered.extend(offers.iter().map(|offers| offers.partition));
        }
        assert_eq!(offered.len(), places.len());
    }

    #[test]
    fn a_paused_queue_returns_credit_and_asks_for_it_again_afterwards() {
        let consumers = Consumers::default();
        let (paused, mut events) = consumers.register(partition(1), CONSUMER, 0);
        let (other, _events) = consumers.register(partition(2), CONSUMER, 0);
        let offered = || -> Vec<_> {
            let offers = consumers.offers(&[]);
            offers.iter().map(|offers| offers.partition).collect()
        };
        consumers.pause([QueueId(1)].into());
        for (queue, place) in [(1, &paused), (2, &other)] {
            consumers.available(partition(queue));
            place.add_credit(5);
        }
        assert_eq!(events.try_recv(), Ok(ConsumerEvent::Ready));
        assert_eq!(offered(), [partition(2)]);
        assert_eq!(events.try_recv(), Ok(ConsumerEvent::Returned(5)));
        assert!(events.is_empty());

        consumers.pause(BTreeSet::new());
        consumers.retry();
        assert_eq!(events.try_recv(), Ok(ConsumerEvent::Ready));
        paused.add_credit(5);
        assert_eq!(offered(), [partition(1)]);
    }

    /// A leader of many days counts past the numbers with which the next one begins.
    #[test]
    fn offers_get_past_the_numbers_of_earlier_leaders() {
        let consumers = Consumers::default();
        consumers.lead(2);
        let (place, _events) = consumers.register(partition(1), CONSUMER, 1);
        consumers.available(partition(1));
        place.add_credit(1);
        let first = consumers.offers(&[]);
        let stale = Reply::Queue(QueueReply::Offered(vec![Offered::Stale]));
        // As its effects do, before it is answered.
        consumers.available(partition(1));
        consumers.answered(&first[0], Some(&stale));
        consumers.retry();
        let second = consumers.offers(&[]);
        let number = |offers: &[Offers]| offers[0].offers[0].number.0;
        assert!(number(&second) > number(&first) + NUMBERS_OF_TERM);
    }

    /// A consumer that takes one message at a time leaves no credit here, so there is nothing to offer again.
    #[test]
    fn a_consumer_whose_offer_failed_is_asked_for_credit_again() {
        let consumers = Consumers::default();
        consumers.available(partition(1));
        let (place, mut events) = consumers.register(partition(1), CONSUMER, 0);
        place.add_credit(1);
        let offers = consumers.offers(&[]);
        // This one finds nothing while the offer is under way.
        let (late, mut others) = consumers.register(partition(1), ConsumerEpoch(2), 0);
        late.add_credit(1);
        consumers.answered(&offers[0], None);
        consumers.retry();
        for events in [&mut events, &mut others] {
            assert_eq!(events.try_recv(), Ok(ConsumerEvent::Returned(1)));
            assert_eq!(events.try_recv(), Ok(ConsumerEvent::Ready));
        }
    }

    #[test]
    fn the_earlier_stream_of_a_consumer_hears_that_it_is_replaced() {
        let consumers = Consumers::default();
        let (_first, mut events) = consumers.register(partition(1), CONSUMER, 1);
        let (_second, mut others) = consumers.register(partition(1), CONSUMER, 1);
        assert_eq!(events.try_recv(), Ok(ConsumerEvent::Replaced));
        assert!(others.try_recv().is_err());
    }

    /// Else it would not come back for them before somebody does something to the partition.
    #[test]
    fn who_is_recalled_hears_that_there_are_messages() {
        let consumers = Consumers::default();
        let (place, mut events) = consumers.register(partition(1), CONSUMER, 0);
        consumers.available(partition(1));
        assert_eq!(events.try_recv(), Ok(ConsumerEvent::Ready));
        place.recall();
        assert_eq!(events.try_recv(), Ok(ConsumerEvent::Returned(0)));
        assert_eq!(events.try_recv(), Ok(ConsumerEvent::Ready));
    }
}
