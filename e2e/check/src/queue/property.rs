//! What has to hold in every state, and what has to happen in some.

use lockstep_model::queue::query::MessageState;
use stateright::Property;

use super::{
    Queueing,
    action::{Message, Receipt, Request},
    scenario::Kind,
    world::World,
};

pub(super) const NOT_LOST: &str = "a confirmed message is there until it is acknowledged";
pub(super) const ONCE: &str = "a message is stored once";
pub(super) const SENT: &str = "an attached consumer is sent each of its deliveries once";
pub(super) const CREDIT: &str = "a consumer's leases and credit add up to its room";
pub(super) const LEASES: &str = "a lease stands under its number until it is settled or runs out";
pub(super) const RECEIPTS: &str = "a receipt counts exactly as long as its lease stands";
pub(super) const GRACE: &str = "a change of leaders costs a punctual consumer no lease";
const KEY_ORDER: &str = "the messages of a key are leased in order, one at a time";
const DRAINS: &str = "a new consumer can drain the queue";
const RESTORES: &str = "a restored shard delivers and moves the same";

pub(super) fn invariants() -> Vec<Property<Queueing>> {
    let always = Property::<Queueing>::always;
    vec![
        always(NOT_LOST, |_, world| world.has_lost_nothing()),
        always(ONCE, |_, world| world.has_each_once()),
        always(SENT, |_, world| {
            world.broken != Some(SENT) && world.has_sent_all()
        }),
        always(CREDIT, |model, world| world.has_true_credit(model)),
        always(LEASES, |_, world| {
            world.leases == world.work().leases().collect()
        }),
        always(RECEIPTS, |_, world| world.broken != Some(RECEIPTS)),
        always(GRACE, |_, world| world.broken != Some(GRACE)),
        always(KEY_ORDER, |model, world| world.keeps_order(model)),
        always(DRAINS, |_, world| world.shards.iter().all(|it| it.drains)),
        always(RESTORES, |_, world| {
            world.shards.iter().all(|it| it.restores)
        }),
    ]
}

/// What has to happen in some state, for a scenario to mean something.
#[derive(Clone, Copy, Debug)]
pub(super) enum Event {
    AllDone,
    Overtaken,
    Missed,
    Stale,
    Overdue,
    InBoth,
    Redriven,
}

impl Event {
    pub(super) fn property(self) -> Property<Queueing> {
        let sometimes = Property::<Queueing>::sometimes;
        match self {
            Self::AllDone => sometimes("all messages are acknowledged", |model, world| {
                world.done.len() == model.scenario.messages.len()
            }),
            Self::Overtaken => sometimes("a message overtakes another", |_, world| {
                !world.work().messages.is_sorted_by_key(|(it, _)| *it)
            }),
            Self::Missed => sometimes("a delivery is lost with its stream", |_, world| {
                world.leases.keys().any(|receipt| !world.was_sent(receipt))
            }),
            Self::Stale => sometimes("a message in hand is leased anew", |_, world| {
                let mut in_hand = world.consumers.iter().flat_map(|it| &it.in_hand);
                let leases = || world.leases.keys();
                in_hand.any(|old| leases().any(|new| new != old && new.message == old.message))
            }),
            Self::Overdue => sometimes("a lease stands beyond its deadline", |_, world| {
                world.leases.values().any(|deadline| *deadline <= world.now)
            }),
            Self::InBoth => sometimes("a dead letter is in both queues", |_, world| {
                world.copies(Message(0)).count() > 1
            }),
            Self::Redriven => sometimes("a dead letter is delivered again", |_, world| {
                let mut moved = world.sent.iter().filter_map(|request| match request {
                    Request::Move(it) => Some(it.message),
                    Request::Publish(..) | Request::Settle(..) | Request::Confirm(..) => None,
                });
                moved.any(|message| world.leases.keys().any(|it| it.message == message))
            }),
        }
    }
}

impl World {
    fn copies(&self, message: Message) -> impl Iterator<Item = MessageState> {
        let all = self.shards.iter().flat_map(|shard| &shard.messages);
        all.filter_map(move |(it, state)| (*it == message).then_some(*state))
    }

    /// The copies that consumers may still get: all but those that move away.
    fn live_copies(&self, message: Message) -> usize {
        let stays = |state: &MessageState| !matches!(state, MessageState::Moving { .. });
        self.copies(message).filter(stays).count()
    }

    fn has_lost_nothing(&self) -> bool {
        let mut open = self.confirmed.difference(&self.done);
        open.all(|message| self.copies(*message).next().is_some())
    }

    fn has_each_once(&self) -> bool {
        let mut all = self.shards.iter().flat_map(|shard| &shard.messages);
        all.all(|(it, _)| self.live_copies(*it) + usize::from(self.done.contains(it)) <= 1)
    }

    /// True if a delivery is on its way, in hand, or being settled.
    fn was_sent(&self, receipt: &Receipt) -> bool {
        let settles =
            |request: &Request| matches!(request, Request::Settle(it, _) if it == receipt);
        let mut streams = self.consumers.iter().flat_map(|it| &it.stream);
        streams.any(|it| it.on_the_way.contains(receipt))
            || self.consumers.iter().any(|it| it.in_hand.contains(receipt))
            || self.sent.iter().any(settles)
    }

    fn has_sent_all(&self) -> bool {
        let mut attached = self.consumers.iter().filter(|it| it.stream.is_some());
        attached.all(|consumer| {
            let mut leases = self.leases.keys().filter(|it| it.epoch == consumer.epoch);
            leases.all(|receipt| self.was_sent(receipt))
        })
    }

    fn has_true_credit(&self, model: &Queueing) -> bool {
        let mut consumers = self.consumers.iter().zip(model.scenario.rooms);
        consumers.all(|(consumer, room)| {
            let stream = consumer.stream.as_ref();
            stream.is_none_or(|it| it.credit + self.leased(consumer.epoch) == *room)
        })
    }

    fn keeps_order(&self, model: &Queueing) -> bool {
        let is_keyed = |message: &Message| model.scenario.kind(*message) == Some(Kind::Keyed);
        let mut leased = self.leases.keys().map(|it| it.message).filter(is_keyed);
        leased.all(|message| {
            let mut earlier = (0..message.0).map(Message).filter(is_keyed);
            earlier.all(|earlier| self.live_copies(earlier) == 0)
        })
    }
}
