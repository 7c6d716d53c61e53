//! Random histories of queues: the model does what the rules say, and a restored one does the same.

use std::collections::{BTreeMap, BTreeSet};

use lockstep_model::{
    LogIndex, Millis, ShardTime,
    codec::{Decode, Encode, Reader},
    queue::{
        Counts, Definition, Entry, QueueAnswer, QueueCommand, QueueEffect, QueueQuery, QueueReply,
        Queues, Totals,
        id::{ConsumerId, OrderingKey, PartitionId, PartitionNumber, QueueId, Sequence},
        query::{MessageState, MessageView, PartitionView},
    },
};
use proptest::{collection::vec, prelude::*, test_runner::TestCaseResult};

use crate::{
    commands::{command, definition},
    naive::{Event, Message, Naive, Stand},
    seed,
};

#[derive(Clone, Debug)]
struct Step {
    passes: u64,
    commands: Vec<QueueCommand>,
    restores: bool,
}

fn step() -> impl Strategy<Value = Step> {
    let passes = prop_oneof![3 => 0..300_u64, 3 => 300..3_000_u64, 1 => 20_000..100_000_u64];
    let restores = prop_oneof![4 => Just(false), 1 => Just(true)];
    (passes, vec(command(), 1..5), restores).prop_map(|(passes, commands, restores)| Step {
        passes,
        commands,
        restores,
    })
}

fn encoded(queues: &Queues) -> Vec<u8> {
    let mut bytes = Vec::new();
    queues.encode_into(&mut bytes);
    queues.encode_plain_keys(&mut bytes);
    queues.encode_tails(&mut bytes);
    queues.encode_lease_starts(&mut bytes);
    queues.encode_delayed_ids(&mut bytes);
    queues.encode_follow_ups(&mut bytes);
    bytes
}

fn restored(bytes: &[u8]) -> Queues {
    let mut input = Reader::new(bytes);
    let mut queues = Queues::decode_from(&mut input).expect("what was written is read");
    queues
        .decode_plain_keys(&mut input)
        .expect("and so are its keys");
    queues.decode_tails(&mut input).expect("and its tails");
    queues.decode_lease_starts(&mut input).unwrap();
    queues.decode_delayed_ids(&mut input).unwrap();
    queues.decode_follow_ups(&mut input).unwrap();
    input.finish().expect("nothing follows");
    queues
}

/// A command as another replica reads it from the log.
fn read_again(command: &QueueCommand) -> QueueCommand {
    let mut bytes = Vec::new();
    command.encode_into(&mut bytes);
    let again = QueueCommand::decode_from(&mut Reader::new(&bytes)).expect("it is in bounds");
    assert_eq!(again, *command);
    again
}

fn event(effect: QueueEffect) -> Option<Event> {
    match effect {
        QueueEffect::Deliver {
            partition,
            consumer,
            deliveries,
        } => Some(Event::Deliver(partition, consumer, deliveries)),
        QueueEffect::Lapsed {
            partition,
            consumer,
            number,
        } => Some(Event::Lapsed(partition, consumer, number)),
        QueueEffect::ConsumerGone {
            partition,
            consumer,
        } => Some(Event::ConsumerGone(partition, consumer)),
        QueueEffect::Move(order) => Some(Event::Move(order)),
        QueueEffect::Removed { queue } => Some(Event::Removed(queue)),
        QueueEffect::Available { .. }
        | QueueEffect::AvailableFor { .. }
        | QueueEffect::KeysWanted
        | QueueEffect::FollowUpsWaiting
        | QueueEffect::NextDue(_) => None,
    }
}

fn without_count(command: &QueueCommand, reply: QueueReply) -> QueueReply {
    match (command, reply) {
        (QueueCommand::ExpireDue, QueueReply::Handled { more, .. }) => {
            QueueReply::Handled { count: 0, more }
        }
        (_, reply) => reply,
    }
}

fn view(message: &Message) -> MessageView {
    MessageView {
        sequence: message.sequence,
        body: message.body,
        key: message.key.clone(),
        priority: message.priority,
        attempts: message.attempts,
        since: message.since,
        expires: message.expires,
        origin: message.origin,
        state: match message.stand {
            Stand::Ready => MessageState::Ready,
            Stand::Later(due) | Stand::Again(due) => MessageState::Delayed { due },
            Stand::Leased(consumer, number, deadline) => MessageState::Leased {
                consumer,
                number,
                deadline,
            },
            Stand::Dead(reason) | Stand::Blocking(reason) => MessageState::Dead { reason },
            Stand::Moving(_, to, _) => MessageState::Moving { to },
        },
    }
}

struct Run {
    model: Queues,
    other: Queues,
    naive: Naive,
    due: Option<ShardTime>,
}

impl Run {
    fn step(&mut self, step: &Step) -> TestCaseResult {
        let could: BTreeSet<_> = self.available();
        self.naive.now = self.naive.now.plus(Millis(step.passes));
        self.naive.index += 1;
        self.naive.ordinal = 0;
        let entry = Entry {
            index: LogIndex(self.naive.index),
            at: self.naive.now,
        };
        self.model.begin(entry);
        self.other.begin(entry);
        for command in &step.commands {
            let reply = self.model.execute(command.clone());
            prop_assert_eq!(&self.other.execute(read_again(command)), &reply);
            if let Ok(reply) = &reply {
                let mut bytes = Vec::new();
                reply.encode_into(&mut bytes);
                let read = QueueReply::decode_from(&mut Reader::new(&bytes));
                prop_assert_eq!(read.as_ref(), Ok(reply));
            }
            let expected = self.naive.apply(command);
            let reply = reply.map(|reply| without_count(command, reply));
            prop_assert_eq!(reply, expected, "{:?}", command);
        }
        let effects = self.model.finish();
        prop_assert_eq!(&self.other.finish(), &effects);
        let mut told = BTreeSet::new();
        for effect in &effects {
            match effect {
                QueueEffect::Available { partition } => {
                    told.insert(*partition);
                }
                QueueEffect::NextDue(due) => self.due = *due,
                _ => {}
            }
        }
        prop_assert_eq!(self.due, self.model.next_due());
        let events: Vec<_> = effects.into_iter().filter_map(event).collect();
        prop_assert_eq!(events, std::mem::take(&mut self.naive.events));
        let can = self.available();
        prop_assert!(told.is_subset(&can), "told {told:?}, are {can:?}");
        let new: Vec<_> = can
            .difference(&could)
            .filter(|id| !told.contains(id))
            .collect();
        prop_assert!(new.is_empty(), "not told of {new:?}");
        self.compare()?;
        let bytes = encoded(&self.model);
        prop_assert_eq!(&encoded(&self.other), &bytes);
        if step.restores {
            self.other = restored(&bytes);
            prop_assert_eq!(encoded(&self.other), bytes);
        }
        prop_assert!(
            self.other
                .memory_by_queue()
                .eq(self.model.memory_by_queue())
        );
        Ok(())
    }

    /// Where something could be delivered.
    fn available(&self) -> BTreeSet<PartitionId> {
        let parts = self.naive.parts.iter();
        let can = parts.filter(|(id, part)| {
            let queue = self.naive.queues.get(&id.queue);
            queue.is_some_and(|(_, definition)| !definition.paused) && part.pick().is_some()
        });
        can.map(|(id, _)| *id).collect()
    }

    fn compare(&self) -> TestCaseResult {
        for (id, part) in &self.naive.parts {
            let peek = QueueQuery::Peek {
                partition: *id,
                after: Sequence(0),
                limit: 1_000,
            };
            let mut messages: Vec<_> = part.messages.iter().map(view).collect();
            messages.sort_by_key(|view| view.sequence);
            let answer = QueueAnswer::Messages(messages);
            for model in [&self.model, &self.other] {
                prop_assert_eq!(&model.query(&peek), &answer);
                prop_assert_eq!(model.key_demand(*id), self.naive.key_demand(*id));
            }
            check_keys(part.messages.iter())?;
        }
        let mut alive: Vec<_> = self.model.bodies_after(LogIndex(0)).collect();
        let parts = self.naive.parts.values();
        let mut bodies: Vec<_> = parts
            .flat_map(|p| p.messages.iter().map(|m| m.body))
            .collect();
        let follow_ups = self.naive.parts.values().flat_map(|p| &p.follow_ups);
        bodies.extend(follow_ups.map(|(_, pending)| pending.body));
        alive.sort();
        bodies.sort();
        prop_assert_eq!(alive, bodies);
        let all = QueueQuery::List {
            after: QueueId(0),
            limit: 1_000,
        };
        let answer = self.model.query(&all);
        prop_assert_eq!(&self.other.query(&all), &answer);
        let QueueAnswer::Queues(queues) = answer else {
            panic!("{answer:?}");
        };
        let known: Vec<_> = queues.iter().map(|view| view.queue).collect();
        prop_assert_eq!(known, self.naive.queues.keys().copied().collect::<Vec<_>>());
        queues
            .iter()
            .flat_map(|view| &view.partitions)
            .try_for_each(|view| self.compare_part(view))
    }

    fn compare_part(&self, view: &PartitionView) -> TestCaseResult {
        let PartitionView {
            partition,
            counts,
            totals,
            last_sequence,
            oldest,
            deliverable,
            follow_up_queues,
        } = view;
        let none = crate::naive::Part::default();
        let part = self.naive.parts.get(partition).unwrap_or(&none);
        prop_assert_eq!(totals, &part.totals);
        prop_assert_eq!(last_sequence.0, part.last);
        let is_paused = self.naive.queues[&partition.queue].1.paused;
        prop_assert_eq!(*deliverable, if is_paused { 0 } else { part.deliverable() });
        let mut follow_ups = part.follow_ups.clone();
        follow_ups.sort_by_key(|(_, pending)| pending.to.clone());
        let found = follow_up_queues
            .iter()
            .flat_map(|to| self.other.follow_ups(*partition, to));
        let found: Vec<_> = found
            .map(|(number, pending)| (number, pending.clone()))
            .collect();
        prop_assert_eq!(found, follow_ups);
        let mut expected = Counts {
            follow_ups: part.follow_ups.len() as u64,
            consumers: part.consumers.len() as u64,
            producers: counts.producers,
            ..Counts::default()
        };
        let mut since = Vec::new();
        for message in &part.messages {
            expected.bytes += u64::from(message.body.length);
            let count = match message.stand {
                Stand::Ready => &mut expected.ready,
                Stand::Later(_) | Stand::Again(_) => &mut expected.delayed,
                Stand::Leased(..) => &mut expected.leased,
                Stand::Dead(_) | Stand::Blocking(_) => &mut expected.dead,
                Stand::Moving(..) => &mut expected.moving,
            };
            *count += 1;
            if !matches!(
                message.stand,
                Stand::Dead(_) | Stand::Blocking(_) | Stand::Moving(..)
            ) {
                since.push((message.sequence, message.since));
            }
        }
        prop_assert_eq!(counts, &expected);
        prop_assert_eq!(*oldest, since.into_iter().min().map(|(_, since)| since));
        let Totals {
            published,
            acked,
            expired,
            purged,
            dropped,
            moved,
            ..
        } = *totals;
        let ended = acked + expired + purged + dropped + moved;
        prop_assert_eq!(
            published,
            counts.length() + ended,
            "what came is there, or is counted"
        );
        Ok(())
    }
}

/// Never two of one key with consumers.
fn check_keys<'a>(messages: impl Iterator<Item = &'a Message>) -> TestCaseResult {
    let mut leased: BTreeMap<OrderingKey, usize> = BTreeMap::new();
    for message in messages {
        if let (Some(key), Stand::Leased(..)) = (&message.key, &message.stand) {
            *leased.entry(key.hashed()).or_default() += 1;
        }
    }
    prop_assert!(leased.values().all(|count| *count == 1), "{leased:?}");
    Ok(())
}

fn run((definitions, steps): (Vec<Definition>, Vec<Step>)) -> TestCaseResult {
    let mut run = Run {
        model: Queues::new(),
        other: Queues::new(),
        naive: Naive::default(),
        due: None,
    };
    let sets = (1..)
        .zip(definitions)
        .map(|(queue, definition)| QueueCommand::Set {
            queue: QueueId(queue),
            revision: 1,
            definition,
        });
    let id = |queue| PartitionId {
        queue: QueueId(queue),
        number: PartitionNumber(0),
    };
    let attached = [(1, 1), (1, 2), (2, 1)].map(|(queue, consumer)| QueueCommand::Attach {
        partition: id(queue),
        consumer: ConsumerId(consumer),
        received: None,
    });
    run.step(&Step {
        passes: 1,
        commands: sets.chain(attached).collect(),
        restores: true,
    })?;
    steps.iter().try_for_each(|step| run.step(step))
}

/// The model does what the rules say, and a restored one does the same.
#[test]
fn random_histories_of_queues_follow_the_rules() {
    let history = (vec(definition(), 2..=3), vec(step(), 1..60));
    seed::check(400, &history, run);
}
