//! Lets only as many long polls ask a queue's partitions as its messages need; the others wait here, where they cost nothing.
//!
//! A poll that asks is a consumer of every partition: keeping it alive takes log entries, and it competes for every
//! message. So the limit follows the [`Outcome`] of each poll.
//!
//! Invariant: while a poll waits here, another one of its queue asks the partitions, so no message waits for a poll.

use std::{
    collections::{BTreeMap, HashMap},
    time::Duration,
};

use lockstep_model::queue::id::QueueId;
use parking_lot::Mutex;
use tokio::sync::oneshot;

/// The limit of a queue at which nobody has polled yet.
const FIRST_LIMIT: usize = 16;
/// The lowest limit while messages come: one poll asks while the other passes its turn on.
const ACTIVE_LIMIT: usize = 2;
/// The highest limit: as many consumers as a node keeps between calls.
const MAX_LIMIT: usize = 1_024;

/// What a poll has found.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Outcome {
    /// No message. The limit halves.
    Empty,
    /// Messages that it had to wait for, so enough polls ask. The limit moves by one towards [`ACTIVE_LIMIT`].
    Fresh,
    /// Messages that were waiting for a poll. The limit grows by one if other polls wait.
    Backlog,
}

impl Outcome {
    /// Of a poll that has asked for so long, by the age of its oldest message.
    pub(super) fn of(asked_for: Duration, oldest: Option<Duration>) -> Self {
        match oldest {
            None => Self::Empty,
            Some(age) if age < asked_for => Self::Fresh,
            Some(_) => Self::Backlog,
        }
    }
}

/// The long polls of a node.
#[derive(Default)]
pub(super) struct Polls {
    /// Only queues that have some.
    queues: Mutex<HashMap<QueueId, Line>>,
}

struct Line {
    limit: usize,
    asking: usize,
    /// By their numbers. The newest goes first: it has the most time left, so turns change hands least often.
    waiting: BTreeMap<u64, oneshot::Sender<()>>,
    last_number: u64,
}

/// A poll's place, among those that wait or those that ask, until it is dropped.
pub(super) struct Turn<'a> {
    polls: &'a Polls,
    queue: QueueId,
    number: u64,
}

impl Polls {
    /// Waits until a poll may ask the partitions.
    pub(super) async fn turn(&self, queue: QueueId) -> Turn<'_> {
        let (admit, admitted) = oneshot::channel();
        let number = {
            let mut queues = self.queues.lock();
            let line = queues.entry(queue).or_insert_with(|| Line {
                limit: FIRST_LIMIT,
                asking: 0,
                waiting: BTreeMap::new(),
                last_number: 0,
            });
            line.last_number += 1;
            line.waiting.insert(line.last_number, admit);
            line.admit();
            line.last_number
        };
        let turn = Turn {
            polls: self,
            queue,
            number,
        };
        let _ = admitted.await;
        turn
    }
}

impl Line {
    fn admit(&mut self) {
        while self.asking < self.limit
            && let Some((_, admit)) = self.waiting.pop_last()
        {
            self.asking += 1;
            // If it is gone by now, its turn is about to be dropped.
            let _ = admit.send(());
        }
    }
}

impl Turn<'_> {
    /// The partitions have answered.
    pub(super) fn finish(self, outcome: Outcome) {
        let mut queues = self.polls.queues.lock();
        let Some(line) = queues.get_mut(&self.queue) else {
            return;
        };
        line.limit = match outcome {
            Outcome::Empty => line.limit.div_ceil(2),
            Outcome::Fresh => ACTIVE_LIMIT.max(line.limit.saturating_sub(1)),
            Outcome::Backlog if line.waiting.is_empty() => line.limit,
            Outcome::Backlog => MAX_LIMIT.min(line.limit + 1),
        };
    }
}

impl Drop for Turn<'_> {
    fn drop(&mut self) {
        let mut queues = self.polls.queues.lock();
        let Some(line) = queues.get_mut(&self.queue) else {
            return;
        };
        if line.waiting.remove(&self.number).is_none() {
            line.asking = line.asking.saturating_sub(1);
            line.admit();
        }
        if line.asking == 0 {
            queues.remove(&self.queue);
        }
    }
}

#[cfg(test)]
mod tests {
    use futures::FutureExt as _;

    use super::*;

    const QUEUE: QueueId = QueueId(1);

    #[test]
    fn an_idle_queue_is_asked_by_one_poll_and_a_busy_one_by_more() {
        let polls = Polls::default();
        let counts = || {
            let queues = polls.queues.lock();
            queues
                .get(&QUEUE)
                .map(|line| (line.asking, line.waiting.len()))
        };
        let asking: Vec<_> = (0..FIRST_LIMIT)
            .map(|_| polls.turn(QUEUE).now_or_never().unwrap())
            .collect();
        let mut waiting: Vec<_> = (0..4).map(|_| Box::pin(polls.turn(QUEUE))).collect();
        assert!(waiting.iter_mut().all(|poll| poll.now_or_never().is_none()));
        asking
            .into_iter()
            .for_each(|turn| turn.finish(Outcome::Empty));
        assert_eq!(counts(), Some((1, 3)));
        waiting
            .pop()
            .unwrap()
            .now_or_never()
            .unwrap()
            .finish(Outcome::Backlog);
        assert_eq!(counts(), Some((2, 1)));
        // A client that hangs up passes its turn on, whether it has noticed it or not.
        drop(waiting.pop());
        assert_eq!(counts(), Some((2, 0)));
        drop(waiting);
        assert_eq!(counts(), None);
    }

    #[test]
    fn only_a_backlog_lets_more_polls_ask() {
        let polls = Polls::default();
        let mut waiting: Vec<_> = (0..300).map(|_| Box::pin(polls.turn(QUEUE))).collect();
        let mut asking: Vec<Turn<'_>> = Vec::new();
        // So many polls get a message of this age, after a second. Returns how many ask then.
        let mut deliver = |count: usize, age_ms: u64| {
            let age = Some(Duration::from_millis(age_ms));
            for _ in 0..count {
                waiting.retain_mut(|poll| {
                    let turn = poll.now_or_never();
                    let waits = turn.is_none();
                    asking.extend(turn);
                    waits
                });
                let turn = asking.pop().unwrap();
                turn.finish(Outcome::of(Duration::from_secs(1), age));
            }
            polls.queues.lock()[&QUEUE].asking
        };
        assert_eq!(deliver(50, 5), ACTIVE_LIMIT);
        assert_eq!(deliver(50, 2_000), ACTIVE_LIMIT + 50);
        assert_eq!(deliver(50, 5), ACTIVE_LIMIT);
    }
}
