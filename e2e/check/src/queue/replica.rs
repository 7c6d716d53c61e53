//! A shard with one partition: the model's machine, and what the properties need to know of it.
//!
//! The cluster has many states, but a shard has few. So each step of a shard is computed once.
//!
//! Invariant: replicas are equal if their snapshots are. All entries have the same log index, so that a state does not
//! depend on how many commands changed nothing.

use std::{
    collections::HashMap,
    hash::{Hash, Hasher},
    sync::{Arc, Mutex, PoisonError},
};

use lockstep_model::{
    Answer, Batch, Command, Effect, LogIndex, Machine, Millis, Outcome, Query, QueueAnswer,
    QueueCommand, QueueEffect, QueueQuery, QueueReply, Reply, ShardId, ShardTime, Timestamp,
    page::MAX_PAGE,
    queue::{
        command::{Offer, Settlement, Verdict},
        id::{ConsumerId, DeliveryNumber, OfferNumber, PartitionId, Sequence},
        query::MessageState,
    },
};

use super::action::{Message, Move, Receipt};
use crate::piece::Piece;

/// Most steps that are kept, a few kilobytes each. What does not fit is computed again.
const MAX_STEPS: usize = 100_000;
/// Longer than any lease or delay of a scenario.
const LONG: Millis = Millis(30_000);

/// See the module.
#[derive(Clone, Debug)]
pub(super) struct Replica {
    machine: Machine,
    snapshot: Vec<u8>,
    pub(super) partition: PartitionId,
    pub(super) messages: Vec<(Message, MessageState)>,
    /// What its leader has to bring to another queue.
    pub(super) moves: Vec<Move>,
    /// True if a new consumer gets all that does not move away.
    pub(super) drains: bool,
    /// True if it drains in the same way once it is restored from its snapshot.
    pub(super) restores: bool,
}

/// What came of a command.
pub(super) struct Step {
    /// None if it was refused.
    pub(super) reply: Option<QueueReply>,
    pub(super) deliveries: Vec<Receipt>,
}

/// The steps that were computed.
#[derive(Clone, Default)]
pub(super) struct Memo(Arc<Mutex<Known>>);

#[derive(Default)]
struct Known {
    steps: HashMap<Before, After>,
    by_snapshot: HashMap<Vec<u8>, Piece<Replica>>,
}

/// A replica, the time, and an encoded command.
type Before = (Piece<Replica>, ShardTime, Vec<u8>);
type After = (Piece<Replica>, Arc<Step>);

impl Memo {
    /// Applies a command to a replica.
    pub(super) fn apply(
        &self,
        replica: &mut Piece<Replica>,
        at: ShardTime,
        command: QueueCommand,
    ) -> Arc<Step> {
        let command = Command::from(command);
        let mut known = self.0.lock().unwrap_or_else(PoisonError::into_inner);
        if known.steps.len() >= MAX_STEPS {
            *known = Known::default();
        }
        let Known { steps, by_snapshot } = &mut *known;
        let before = (replica.clone(), at, command.encode());
        let (after, step) = steps.entry(before).or_insert_with(|| {
            let mut machine = replica.machine.clone();
            let step = apply(&mut machine, at, command);
            let after = by_snapshot.entry(machine.snapshot());
            let after = after.or_insert_with(|| Replica::of(machine, replica.partition));
            (after.clone(), Arc::new(step))
        });
        *replica = after.clone();
        Arc::clone(step)
    }
}

impl Replica {
    /// An empty shard, in which the partition is to live.
    pub(super) fn empty(partition: PartitionId) -> Piece<Self> {
        Self::of(Machine::new_data(ShardId(1)), partition)
    }

    fn of(machine: Machine, partition: PartitionId) -> Piece<Self> {
        let snapshot = machine.snapshot();
        let drained = drain(machine.clone(), partition);
        let restored = Machine::restore(&snapshot);
        Piece::new(Self {
            messages: messages(&machine, partition),
            moves: moves(&machine),
            drains: drained.is_some(),
            restores: restored.is_ok_and(|restored| drain(restored, partition) == drained),
            machine,
            snapshot,
            partition,
        })
    }

    /// The leases that the shard knows of, and when each runs out.
    pub(super) fn leases(&self) -> impl Iterator<Item = (Receipt, ShardTime)> {
        self.messages.iter().filter_map(|&(message, state)| {
            let MessageState::Leased {
                consumer: epoch,
                number,
                deadline,
            } = state
            else {
                return None;
            };
            Some((
                Receipt {
                    epoch,
                    number,
                    message,
                },
                deadline,
            ))
        })
    }
}

impl Hash for Replica {
    fn hash<H: Hasher>(&self, state: &mut H) {
        self.snapshot.hash(state);
    }
}

fn apply(machine: &mut Machine, at: ShardTime, command: impl Into<Command>) -> Step {
    let (wall, commands) = (Timestamp(0), vec![command.into()]);
    let mut applied = machine.apply(LogIndex(1), Batch { at, wall, commands });
    let mut receipts = Vec::new();
    for effect in applied.effects {
        if let Effect::Queue(QueueEffect::Deliver {
            consumer,
            deliveries,
            ..
        }) = effect
        {
            receipts.extend(deliveries.iter().map(|delivery| Receipt {
                epoch: consumer,
                number: delivery.number,
                message: Message(delivery.body.length),
            }));
        }
    }
    Step {
        reply: match applied.outcomes.pop() {
            Some(Outcome::Done(Reply::Queue(reply))) => Some(reply),
            Some(_) | None => None,
        },
        deliveries: receipts,
    }
}

fn messages(machine: &Machine, partition: PartitionId) -> Vec<(Message, MessageState)> {
    let peek = QueueQuery::Peek {
        partition,
        after: Sequence(0),
        limit: MAX_PAGE,
    };
    let Answer::Queue(QueueAnswer::Messages(views)) = machine.query(&Query::Queue(peek)) else {
        return Vec::new();
    };
    let views = views.into_iter();
    views
        .map(|it| (Message(it.body.length), it.state))
        .collect()
}

fn moves(machine: &Machine) -> Vec<Move> {
    let Machine::Data(shard) = machine else {
        return Vec::new();
    };
    let moves = shard.pending_moves(None).map(|order| Move {
        message: Message(order.body.length),
        source: order.source,
        number: order.number,
        confirmed_below: shard.moves_confirmed_below(order.source),
    });
    moves.collect()
}

/// All leases run out, and a new consumer acknowledges what it gets. None if a message is neither delivered nor moved.
fn drain(mut machine: Machine, partition: PartitionId) -> Option<(Vec<Receipt>, Vec<Move>)> {
    let count = messages(&machine, partition).len();
    let at = machine.now().plus(LONG);
    apply(&mut machine, at, QueueCommand::ExpireDue);
    let attach = QueueCommand::Attach {
        partition,
        consumer: ConsumerId(u64::MAX),
        received: None,
    };
    let QueueReply::Attached { consumer, .. } = apply(&mut machine, at, attach).reply? else {
        return None;
    };
    let mut delivered = Vec::new();
    for turn in 1..=count as u64 {
        let offers = vec![Offer {
            consumer,
            number: OfferNumber(turn),
            credit: 1,
        }];
        let offer = QueueCommand::Offer { partition, offers };
        delivered.extend(apply(&mut machine, at, offer).deliveries);
        let verdicts = vec![Verdict {
            from: DeliveryNumber(turn),
            to: DeliveryNumber(turn),
            settlement: Settlement::Ack,
        }];
        apply(
            &mut machine,
            at,
            QueueCommand::Settle {
                partition,
                consumer,
                verdicts,
            },
        );
    }
    let moves = moves(&machine);
    (delivered.len() + moves.len() == count).then_some((delivered, moves))
}
