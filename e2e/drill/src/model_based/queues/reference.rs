//! What docs/use/queues.md promises, as lists of messages.
//!
//! Invariant: a queue's list is in the order of arrival. Nothing here talks to a node.

use std::{collections::BTreeMap, time::Instant};

use bytes::Bytes;

use crate::model_based::{
    deadline::{Call, Deadline},
    program::{Limit, NewMessage, QUEUES, QueueSettings, Verdict},
};

/// The queue that takes the others' dead letters.
pub(super) const DEAD_LETTERS: usize = QUEUES - 1;

pub(super) fn name(queue: usize) -> String {
    format!("queue-{queue}")
}

pub(super) fn is_undeliverable(new: &NewMessage) -> bool {
    let spans = new.delay.zip(new.ttl);
    spans.is_some_and(|(delay, ttl)| delay.millis() >= ttl.millis())
}

/// The queues that exist.
#[derive(Clone, Debug, Default)]
pub(in crate::model_based) struct Queues {
    pub(super) all: BTreeMap<usize, Queue>,
    pub(super) last_tag: u32,
    /// Of each topic: the filter of each queue that subscribes to it.
    pub(super) topics: BTreeMap<usize, BTreeMap<usize, Option<u8>>>,
}

#[derive(Clone, Debug)]
pub(super) struct Queue {
    pub(super) settings: QueueSettings,
    pub(super) is_paused: bool,
    pub(super) messages: Vec<Message>,
    ids: BTreeMap<u8, Deadline>,
}

#[derive(Clone, Debug)]
pub(super) struct Message {
    pub(super) tag: u32,
    pub(super) bytes: u64,
    pub(super) key: Option<u8>,
    pub(super) priority: u32,
    pub(super) attempts: u32,
    pub(super) expires: Option<Deadline>,
    /// The queue in which it was given up.
    pub(super) origin: Option<usize>,
    /// It may have been with a consumer that died, so it may be delivered alone and out of turn.
    pub(super) is_suspect: bool,
    /// Tries that a handler saw and that were not counted yet, because its consumer died with other messages too.
    pub(super) uncounted: u32,
    pub(super) state: State,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) enum State {
    Ready,
    /// Published for later. It has no place in its key's order until then.
    Delayed(Deadline),
    /// A try failed. Its key waits for it.
    Retrying(Deadline),
    /// With its receipt.
    InFlight(Bytes),
    Dead,
    DeadLettering,
    Redriving(usize),
}

/// What becomes of a published message. A topic reports the greatest of its subscriptions' results.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Published {
    Duplicate,
    Stored,
    Full,
    /// Its TTL ends before its delay.
    Invalid,
}

impl Message {
    pub(super) const fn is_waiting(&self) -> bool {
        matches!(
            self.state,
            State::Ready | State::Delayed(_) | State::Retrying(_)
        )
    }

    /// The queue that it is on its way to.
    pub(super) const fn target(&self) -> Option<usize> {
        match self.state {
            State::DeadLettering => Some(DEAD_LETTERS),
            State::Redriving(to) => Some(to),
            State::Ready
            | State::Delayed(_)
            | State::Retrying(_)
            | State::InFlight(_)
            | State::Dead => None,
        }
    }

    /// It starts over at the tail of a queue.
    pub(super) fn anew(self, origin: Option<usize>) -> Self {
        Self {
            attempts: 0,
            expires: None,
            origin,
            state: State::Ready,
            ..self
        }
    }
}

impl Queue {
    pub(super) const fn new(settings: QueueSettings) -> Self {
        Self {
            settings,
            is_paused: false,
            messages: Vec::new(),
            ids: BTreeMap::new(),
        }
    }

    /// The messages of one request. None overtakes one that found no room.
    pub(super) fn publish(
        &mut self,
        first_tag: u32,
        messages: &[NewMessage],
        call: Call,
    ) -> Vec<Published> {
        let mut results = Vec::new();
        for (tag, new) in (first_tag..).zip(messages) {
            let is_behind = results.contains(&Published::Full);
            results.push(self.store(tag, new, is_behind, call));
        }
        results
    }

    pub(super) fn store(
        &mut self,
        tag: u32,
        new: &NewMessage,
        is_behind: bool,
        call: Call,
    ) -> Published {
        if is_undeliverable(new) {
            return Published::Invalid;
        }
        if new.id.is_some_and(|id| self.ids.contains_key(&id)) {
            return Published::Duplicate;
        }
        if is_behind || !self.make_room(new.bytes) {
            return Published::Full;
        }
        self.ids
            .extend(new.id.map(|id| (id, call.plus(self.settings.id_window))));
        self.messages.push(Message {
            tag,
            bytes: new.bytes,
            key: new.key,
            priority: new.priority,
            attempts: 0,
            expires: new.ttl.map(|ttl| call.plus(ttl)),
            origin: None,
            is_suspect: false,
            uncounted: 0,
            state: new
                .delay
                .map_or(State::Ready, |delay| State::Delayed(call.plus(delay))),
        });
        Published::Stored
    }

    /// True if there is room for a message, after the oldest ones were dropped where the queue does that.
    pub(super) fn make_room(&mut self, bytes: u64) -> bool {
        loop {
            let fits = match self.settings.limit {
                None => true,
                Some(Limit::Length(most)) => (self.messages.len() as u64) < most,
                Some(Limit::Bytes(most)) => {
                    self.messages.iter().map(|it| it.bytes).sum::<u64>() + bytes <= most
                }
            };
            let oldest = self
                .messages
                .iter()
                .position(|it| it.is_waiting() || it.state == State::Dead);
            match oldest.filter(|_| !fits && self.settings.drops_oldest) {
                Some(oldest) => drop(self.messages.remove(oldest)),
                None => return fits,
            }
        }
    }

    /// The messages that a consumer may get now.
    pub(super) fn deliverable(&self) -> impl Iterator<Item = &Message> {
        let ready = self
            .messages
            .iter()
            .filter(|it| it.state == State::Ready && !self.is_paused);
        ready.filter(|message| {
            let of_key = || self.messages.iter().filter(|it| it.key == message.key);
            let is_busy =
                of_key().any(|it| matches!(it.state, State::InFlight(_) | State::Retrying(_)));
            let first = of_key().find(|it| it.state == State::Ready);
            message.key.is_none()
                || (!is_busy && first.is_some_and(|first| first.tag == message.tag))
        })
    }

    pub(super) fn message(&mut self, tag: u32) -> Option<&mut Message> {
        self.messages.iter_mut().find(|it| it.tag == tag)
    }

    pub(super) fn settle(&mut self, tag: u32, verdict: Verdict, call: Call) {
        let settings = self.settings;
        let Some(message) = self.message(tag) else {
            return;
        };
        let given_up = if settings.has_dead_letter_queue {
            State::DeadLettering
        } else {
            State::Dead
        };
        match verdict {
            Verdict::Hold => {}
            Verdict::Ack => self.messages.retain(|it| it.tag != tag),
            Verdict::GiveBack => message.state = State::Ready,
            Verdict::Reject => {
                message.attempts += 1;
                message.state = given_up;
            }
            Verdict::Nack(delay) => {
                message.attempts += 1;
                message.state = if message.attempts >= settings.max_deliveries {
                    given_up
                } else {
                    delay.map_or(State::Ready, |delay| State::Retrying(call.plus(delay)))
                };
            }
        }
    }

    /// A lease runs out, and so many tries are counted for it.
    pub(super) fn lapse(&mut self, tag: u32, tries: u32, call: Call) {
        if let Some(message) = self.message(tag) {
            message.uncounted = (message.uncounted + 1).saturating_sub(tries);
            message.attempts += tries.saturating_sub(1);
        }
        let verdict = if tries == 0 {
            Verdict::GiveBack
        } else {
            Verdict::Nack(None)
        };
        self.settle(tag, verdict, call);
    }

    /// Drops what waits, and says how much.
    pub(super) fn purge(&mut self) -> u64 {
        self.messages.extract_if(.., |it| it.is_waiting()).count() as u64
    }
}

impl Queues {
    pub(in crate::model_based) fn is_empty(&self) -> bool {
        self.all.is_empty() && self.topics.is_empty()
    }

    /// Deletes a queue. What was on its way there stays where it is.
    pub(super) fn delete(&mut self, queue: usize) {
        self.all.remove(&queue);
        for subscriptions in self.topics.values_mut() {
            subscriptions.remove(&queue);
        }
        for message in self.messages().filter(|it| it.target() == Some(queue)) {
            message.state = if message.state == State::DeadLettering {
                State::Dead
            } else {
                State::Ready
            };
        }
    }

    /// Gives a queue's dead messages another chance, and says how many.
    pub(super) fn redrive(&mut self, at: usize) -> u64 {
        let exists: Vec<usize> = self.all.keys().copied().collect();
        let Some(queue) = self.all.get_mut(&at) else {
            return 0;
        };
        let is_own = |it: &mut Message| {
            matches!(it.state, State::Dead | State::DeadLettering) && it.origin.is_none()
        };
        let own: Vec<_> = queue.messages.extract_if(.., is_own).collect();
        let mut count = own.len() as u64;
        for message in &mut queue.messages {
            if let Some(origin) = message.origin.filter(|origin| exists.contains(origin))
                && !matches!(message.state, State::InFlight(_))
            {
                message.state = State::Redriving(origin);
                count += 1;
            }
        }
        queue
            .messages
            .extend(own.into_iter().map(|it| it.anew(None)));
        count
    }

    /// A restore: no delivery outlives it, and none counts as a try.
    pub(in crate::model_based) fn restore(&mut self) {
        for message in self
            .messages()
            .filter(|it| matches!(it.state, State::InFlight(_)))
        {
            message.state = State::Ready;
        }
    }

    /// Ends what is over.
    pub(in crate::model_based) fn advance(&mut self, now: Instant) {
        for queue in self.all.values_mut() {
            queue.ids.retain(|_, until| !until.is_over(now));
            let is_expired =
                |it: &Message| it.is_waiting() && it.expires.is_some_and(|end| end.is_over(now));
            queue.messages.retain(|it| !is_expired(it));
        }
        for message in self.messages() {
            if let State::Delayed(due) | State::Retrying(due) = message.state
                && due.is_over(now)
            {
                message.state = State::Ready;
            }
        }
    }

    pub(in crate::model_based) fn deadlines(&mut self) -> impl Iterator<Item = &mut Deadline> {
        self.all.values_mut().flat_map(|queue| {
            let of_messages = queue.messages.iter_mut().flat_map(|message| {
                let due = if let State::Delayed(due) | State::Retrying(due) = &mut message.state {
                    Some(due)
                } else {
                    None
                };
                due.into_iter().chain(&mut message.expires)
            });
            of_messages.chain(queue.ids.values_mut())
        })
    }

    fn messages(&mut self) -> impl Iterator<Item = &mut Message> {
        self.all.values_mut().flat_map(|queue| &mut queue.messages)
    }
}
