//! Lets only a few long polls of an idle queue ask its partitions; the others wait here, where they cost nothing.
//!
//! A poll that asks is a consumer of every partition, and keeping one alive takes log entries. The limit grows by one
//! with every poll that returns messages while others wait, and halves with every one that returns none.
//!
//! Invariant: while a poll waits here, another one of its queue asks the partitions, so no message waits for a poll.

use std::collections::{BTreeMap, HashMap};

use lockstep_model::queue::id::QueueId;
use parking_lot::Mutex;
use tokio::sync::oneshot;

/// The limit of a queue at which nobody has polled yet.
const FIRST_LIMIT: usize = 16;
/// The highest limit: as many consumers as a node keeps between calls.
const MAX_LIMIT: usize = 1_024;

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
    pub(super) fn finish(self, got_messages: bool) {
        let mut queues = self.polls.queues.lock();
        let Some(line) = queues.get_mut(&self.queue) else {
            return;
        };
        if !got_messages {
            line.limit = line.limit.div_ceil(2);
        } else if !line.waiting.is_empty() {
            line.limit = MAX_LIMIT.min(line.limit + 1);
        }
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
        asking.into_iter().for_each(|turn| turn.finish(false));
        assert_eq!(counts(), Some((1, 3)));
        waiting.pop().unwrap().now_or_never().unwrap().finish(true);
        assert_eq!(counts(), Some((2, 1)));
        // A client that hangs up passes its turn on, whether it has noticed it or not.
        drop(waiting.pop());
        assert_eq!(counts(), Some((2, 0)));
        drop(waiting);
        assert_eq!(counts(), None);
    }
}
