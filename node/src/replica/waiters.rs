//! Requests whose answer comes with a later batch: blocked acquisitions and upgrades.
//!
//! Invariant: a waiter is registered before its command is proposed, so no grant comes too early
//! for it. Every waiter is answered or dropped once. A dropped caller learns that the outcome is
//! unknown, and may repeat the command, which is de-duplicated.

use std::{collections::HashMap, iter::repeat_n};

use lockstep_model::{Reply, Serial, SessionId};
use parking_lot::Mutex;
use tokio::sync::oneshot;

use crate::net::request::RequestError;

/// Where an answer goes.
pub type Answer = oneshot::Sender<Result<Reply, RequestError>>;

/// A blocked request's identity.
pub type Key = (SessionId, Serial);

/// The serial under which nodes wait for a session's end: no operation has it. Each node asks once, so nobody has to
/// make room.
pub const END: Serial = Serial(0);

/// Connections that may wait for the answer to one request: a client that lost its connection asks
/// again on another one before the node notices the loss.
const MAX_PER_REQUEST: usize = 8;

/// The blocked requests of one shard.
#[derive(Default)]
pub struct Waiters {
    waiting: Mutex<HashMap<Key, Vec<Answer>>>,
}

impl Waiters {
    /// Registers a request. Everybody who waits for the same one is answered together.
    pub fn register(&self, key: Key, answer: Answer) {
        let mut waiting = self.waiting.lock();
        let answers = waiting.entry(key).or_default();
        answers.retain(|answer| !answer.is_closed());
        if key.1 != END && answers.len() >= MAX_PER_REQUEST {
            answers.remove(0);
        }
        answers.push(answer);
    }

    /// Answers a request, if it waits here.
    pub fn complete(&self, session: SessionId, serial: Serial, reply: Reply) {
        self.finish((session, serial), Ok(reply));
    }

    /// Answers or fails a request, if it waits here.
    pub fn finish(&self, key: Key, result: Result<Reply, RequestError>) {
        let answers = self.waiting.lock().remove(&key);
        let answers = answers.unwrap_or_default();
        // The last one, usually the only one, gets the original.
        for (result, answer) in repeat_n(result, answers.len()).zip(answers) {
            let _ = answer.send(result);
        }
    }

    /// Drops all waiters: leadership is lost.
    pub fn clear(&self) {
        self.waiting.lock().clear();
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    impl Waiters {
        /// How many wait for the end of a session.
        pub fn for_end_of(&self, session: SessionId) -> usize {
            let waiting = self.waiting.lock();
            waiting.get(&(session, END)).map_or(0, Vec::len)
        }
    }

    /// Whoever is dropped asks again at once, and another would have to go.
    #[test]
    fn all_nodes_of_a_large_cluster_can_wait_for_a_session_to_end() {
        let waiters = Waiters::default();
        let key = (SessionId(1), END);
        let nodes: Vec<_> = (0..4 * MAX_PER_REQUEST)
            .map(|_| {
                let (answer, answered) = oneshot::channel();
                waiters.register(key, answer);
                answered
            })
            .collect();
        waiters.finish(key, Ok(Reply::Done));
        for mut answered in nodes {
            assert_eq!(answered.try_recv(), Ok(Ok(Reply::Done)));
        }
    }
}
