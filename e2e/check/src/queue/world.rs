//! The shards of a queue and of its dead-letter queue, their clients, and what is between them.
//!
//! Invariant: what is expected of the shards is reckoned here, from what clients did and were told.

mod consumer;
mod moves;
mod producer;

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
};

use lockstep_model::{
    QueueCommand, ShardTime,
    queue::{
        Definition,
        id::{PartitionId, PartitionNumber, ProducerId, QueueId},
    },
};

use super::{
    Queueing,
    action::{Action, Answer, Message, Receipt, Request},
    mistake::Mistake,
    property,
    replica::{Replica, Step},
    scenario::{Faults, TICK},
};
use crate::piece::Piece;
use consumer::Consumer;

/// Where messages are published and consumed.
const WORK: PartitionId = partition(1, 0);
/// Another partition of that queue.
const OTHER: PartitionId = partition(1, 1);
/// Of the dead-letter queue.
const DEAD: PartitionId = partition(2, 0);
/// Ticks for which a new leader ends nothing: one more than a punctual consumer takes to find it.
const GRACE: u8 = 2;

const fn partition(queue: u64, number: u32) -> PartitionId {
    PartitionId {
        queue: QueueId(queue),
        number: PartitionNumber(number),
    }
}

/// A state.
#[derive(Clone, Debug, PartialEq, Hash)]
pub struct World {
    pub(super) now: ShardTime,
    /// Of [`WORK`], [`OTHER`] and [`DEAD`].
    pub(super) shards: [Piece<Replica>; 3],
    /// Ticks until the leader may end what is due.
    grace: u8,
    pub(super) sent: BTreeSet<Request>,
    pub(super) consumers: Vec<Consumer>,
    /// Messages that their producer knows to be stored.
    pub(super) confirmed: BTreeSet<Message>,
    /// Messages whose acknowledgement was accepted.
    pub(super) done: BTreeSet<Message>,
    /// The leases that there should be, and when each runs out.
    pub(super) leases: BTreeMap<Receipt, ShardTime>,
    left: Faults,
    /// The property that a step broke, where a state alone cannot tell.
    pub(super) broken: Option<&'static str>,
}

impl World {
    /// The queues are defined, the backlog is published, and the consumers are attached.
    pub(super) fn new(model: &Queueing) -> Option<Self> {
        let scenario = &model.scenario;
        let mut world = Self {
            now: ShardTime(0),
            shards: [WORK, OTHER, DEAD].map(Replica::empty),
            grace: 0,
            sent: BTreeSet::new(),
            consumers: vec![Consumer::default(); scenario.rooms.len()],
            confirmed: BTreeSet::new(),
            done: BTreeSet::new(),
            leases: BTreeMap::new(),
            left: scenario.faults,
            broken: None,
        };
        for partition in [WORK, OTHER, DEAD] {
            let definition = Definition {
                hosted: [partition.number].into(),
                visibility: scenario.visibility(),
                max_deliveries: 2,
                dead_letter: (partition != DEAD).then_some(DEAD.queue),
                ..Definition::default()
            };
            let set = QueueCommand::Set {
                queue: partition.queue,
                revision: 1,
                definition,
            };
            world.apply(model, partition, set)?;
            let open = QueueCommand::OpenProducer {
                partition,
                producer: ProducerId(1),
            };
            world.apply(model, partition, open)?;
        }
        for message in (0..scenario.backlog).map(Message) {
            world.publish(model, message)?;
            let request = world.sent.pop_first()?;
            world.arrive(model, request, Answer::Arrives)?;
        }
        for at in 0..scenario.rooms.len() {
            world.attach(model, at)?;
        }
        Some(world)
    }

    /// Everything that may happen next, and more: what changes nothing is no step.
    pub(super) fn actions(&self, model: &Queueing, actions: &mut Vec<Action>) {
        actions.extend(self.unconfirmed(model).map(Action::Publish));
        for request in &self.sent {
            actions.push(Action::Apply(*request, Answer::Arrives));
            if matches!(request, Request::Publish(..) | Request::Move(_)) {
                actions.push(Action::Apply(*request, Answer::IsLost));
            }
        }
        for (at, consumer) in self.consumers.iter().enumerate() {
            consumer.actions(model, at, actions);
        }
        if model.scenario.moves {
            let moves = self.shards.iter().flat_map(|shard| &shard.moves);
            actions.extend(moves.copied().map(Action::Move));
            actions.push(Action::Redrive);
        }
        actions.extend([
            Action::Offer(None),
            Action::Elect,
            Action::Expire,
            Action::Pass,
        ]);
    }

    /// None if it cannot happen; the state is of no use then.
    pub(super) fn act(&mut self, model: &Queueing, action: Action) -> Option<()> {
        match action {
            Action::Publish(message) => self.publish(model, message),
            Action::Apply(request, answer) => self.arrive(model, request, answer),
            Action::Attach(at) => self.attach(model, at),
            Action::Offer(only) => self.offer(model, only),
            Action::OfferAgain(at) => self.offer_again(model, at),
            Action::Receive(at) => self.receive(at),
            Action::Settle(at, receipt, say) => self.say(at, receipt, say),
            Action::Cut(at) => {
                spend(&mut self.left.cuts)?;
                self.consumers.get_mut(at).map(Consumer::cut)
            }
            Action::Leave(at) => {
                spend(&mut self.left.leaves)?;
                self.leave(model, at)
            }
            Action::Move(it) => {
                self.send_move(model, it);
                Some(())
            }
            Action::Redrive => {
                spend(&mut self.left.redrives)?;
                self.redrive(model)
            }
            Action::Elect => {
                spend(&mut self.left.elections)?;
                self.consumers.iter_mut().for_each(Consumer::cut);
                self.grace = GRACE;
                Some(())
            }
            Action::Expire => self.expire(model),
            Action::Pass => self.pass(model),
        }
    }

    fn arrive(&mut self, model: &Queueing, request: Request, answer: Answer) -> Option<()> {
        match request {
            Request::Publish(message, to, below) => {
                if self.store(model, message, to, below)? && answer == Answer::Arrives {
                    self.confirmed.insert(message);
                }
            }
            Request::Settle(receipt, say) => self.settle(model, receipt, say)?,
            Request::Move(it) => {
                if self.store_moved(model, it)? && answer == Answer::Arrives {
                    self.sent.insert(Request::Confirm(it.source, it.number));
                }
            }
            Request::Confirm(partition, number) => {
                let moves = vec![number];
                let confirm = QueueCommand::ConfirmMoves { partition, moves };
                self.apply(model, partition, confirm)?;
            }
        }
        Some(())
    }

    fn apply(
        &mut self,
        model: &Queueing,
        to: PartitionId,
        command: QueueCommand,
    ) -> Option<Arc<Step>> {
        let shard = self.shards.iter_mut().find(|it| it.partition == to)?;
        Some(model.memo.apply(shard, self.now, command))
    }

    /// The shard that consumers are attached to.
    pub(super) fn work(&self) -> &Replica {
        let [work, ..] = &self.shards;
        work
    }

    fn expire(&mut self, model: &Queueing) -> Option<()> {
        if self.grace > 0 && !model.has(Mistake::ExpiryWithoutGrace) {
            return None;
        }
        self.apply(model, WORK, QueueCommand::ExpireDue)?;
        for (receipt, deadline) in self.leases.clone() {
            if deadline <= self.now {
                self.end_lease(receipt);
                if model.scenario.is_punctual {
                    self.broken = Some(property::GRACE);
                }
            }
        }
        Some(())
    }

    /// Punctual consumers extend their leases in every tick, except for the one in which the leader changes.
    fn pass(&mut self, model: &Queueing) -> Option<()> {
        spend(&mut self.left.ticks)?;
        let extended = self.now.plus(model.scenario.visibility());
        let is_behind = self.leases.values().any(|deadline| *deadline < extended);
        if model.scenario.is_punctual && is_behind && self.grace < GRACE {
            return None;
        }
        self.now = self.now.plus(TICK);
        self.grace = self.grace.saturating_sub(1);
        Some(())
    }
}

/// One less of what may still go wrong; none if there is none.
fn spend(left: &mut u8) -> Option<()> {
    *left = left.checked_sub(1)?;
    Some(())
}
