//! One shard's pipelined AppendEntries to a follower. They travel with those of other shards: entries by
//! [`crate::net::peer::replicate`], and leading requests without entries, such as heartbeats, by [`crate::net::peer::heartbeat`].
//!
//! Invariant: answers come in the order of the requests. A follower that owes answers and is silent
//! for [`STALL`] is given up, and so is one that lacks entries which the log is about to drop
//! ([`crate::raft::log_floor`]). No connection is attempted before Raft has something to send, because
//! Raft's pause after a failure is taken there.

mod spare;

use std::{collections::VecDeque, sync::Arc, time::Duration};

use futures::{Stream, StreamExt as _, future::OptionFuture, stream};
use lockstep_model::{LogIndex, NodeId, ShardId};
use lockstep_proto::raft::v2 as pb;
use openraft::{
    OptionalSend,
    base::BoxStream,
    errors::RPCError,
    raft::{AppendEntriesRequest, StreamAppendError, StreamAppendResult},
};
use tokio::{
    sync::oneshot,
    time::{Instant, sleep_until, timeout_at},
};

use self::spare::Held;
use super::{network, unreachable};
use crate::{
    net::peer::{
        Peer,
        replicate::{OnReceipt, Pipeline, Turn, WINDOW, weight},
    },
    process::boot_time::BootTime,
    raft::{
        confirmations::{Confirmations, Exchange},
        log_floor::Watched,
        types::TypeConfig,
        wire,
    },
    replica::read_leases::ReadLeases,
};

/// How long a follower may be silent while it owes answers: longer than any healthy fsync, shorter
/// than a client would wait. Answers to what is ahead on the stream count, of any shard: on a slow link, giving up
/// would only send the same entries to the end of the same queue.
const STALL: Duration = Duration::from_secs(4);

type Failure = RPCError<TypeConfig>;
type Item = Result<StreamAppendResult<TypeConfig>, Failure>;

/// The parts of the leader that hear from its followers.
#[derive(Clone)]
pub struct Leader {
    /// Of its own lease.
    pub confirmations: Arc<Confirmations>,
    /// Of theirs.
    pub read_leases: Arc<ReadLeases>,
}

/// Where a stream is in its life.
enum State<S> {
    /// No entries were sent yet.
    Idle {
        peer: Arc<Peer>,
        to: pb::Addressee,
        input: S,
        /// A request without entries was sent before.
        has_beaten: bool,
    },
    /// Entries were sent.
    Open(Box<Open<S>>),
    /// It has failed or ended.
    Over,
}

/// The stream of answers. It opens the connection when Raft has first entries.
pub fn open<'s, S>(
    peer: Arc<Peer>,
    to: pb::Addressee,
    input: S,
    floor: Watched,
    leader: Leader,
) -> BoxStream<'s, Item>
where
    S: Stream<Item = AppendEntriesRequest<TypeConfig>> + OptionalSend + Unpin + 'static,
{
    let idle = State::Idle {
        peer,
        to,
        input,
        has_beaten: false,
    };
    Box::pin(stream::unfold(idle, move |state| {
        let (floor, leader) = (floor.clone(), leader.clone());
        async move {
            let mut answers = match state {
                State::Idle {
                    peer,
                    to,
                    mut input,
                    has_beaten,
                } => {
                    let first = input.next().await?;
                    if first.entries.is_empty() {
                        // Raft may resume an order that is older than its last purge. It then has
                        // nothing to send, and would keep saying so forever instead of looking at
                        // newer orders. So a stream that only reports what is committed ends after
                        // one request.
                        let matched = first.prev_log_id.map_or(0, |id| id.index);
                        if has_beaten && floor.is_above_now(matched) {
                            let words = "what the follower lacks is not in the log any more";
                            return Some((Err(network(words)), State::Over));
                        }
                        return Some(match beat(&peer, &to, first, &leader).await {
                            Ok(answer) => {
                                let idle = State::Idle {
                                    peer,
                                    to,
                                    input,
                                    has_beaten: true,
                                };
                                (Ok(answer), idle)
                            }
                            Err(failure) => (Err(failure), State::Over),
                        });
                    }
                    match Open::begin(peer, to, first, input, floor, leader).await {
                        Ok(answers) => Box::new(answers),
                        Err(failure) => return Some((Err(failure), State::Over)),
                    }
                }
                State::Open(answers) => answers,
                State::Over => return None,
            };
            match answers.next().await? {
                Ok(result) => Some((Ok(result), State::Open(answers))),
                Err(failure) => Some((Err(failure), State::Over)),
            }
        }
    }))
}

/// Sends a request without entries together with those of other shards.
pub async fn beat(
    peer: &Peer,
    to: &pb::Addressee,
    request: AppendEntriesRequest<TypeConfig>,
    leader: &Leader,
) -> Item {
    let exchange = (leader.confirmations).exchange(to.node_id, request.vote.leader_id.term);
    exchange.sends(BootTime::now());
    let mut request = wire::append(to.clone(), request);
    leader.read_leases.announce(&mut request);
    let answer = peer.heartbeats.beat(request).await;
    let answer = answer.ok_or_else(|| unreachable("the follower did not answer a heartbeat"))?;
    let result = wire::to_append_result(answer).map_err(unreachable)?;
    exchange.answered(&result);
    Ok(result)
}

/// The requests that Raft has for a follower, and those that the follower has yet to answer.
struct Open<S> {
    peer: Arc<Peer>,
    to: pb::Addressee,
    /// None once Raft has said all.
    input: Option<S>,
    pipeline: Pipeline,
    /// Oldest first.
    unanswered: VecDeque<Sent>,
    /// The last index that Raft has called committed.
    committed: Option<u64>,
    /// True if its last answer came after the commit: see [`spare`].
    is_spare: bool,
    held: Option<Held>,
    /// Since when the oldest answer is waited for.
    since: Instant,
    exchange: Exchange,
    read_leases: Arc<ReadLeases>,
    /// The follower has the log up to here, as far as this stream knows.
    matched: u64,
    /// It has said so on this stream.
    has_matched: bool,
    floor: Watched,
}

/// Entries that the follower has yet to answer.
struct Sent {
    answer: oneshot::Receiver<pb::AppendResponse>,
    weight: usize,
    /// The index of the first.
    first: u64,
}

impl<S: Stream<Item = AppendEntriesRequest<TypeConfig>> + Unpin> Open<S> {
    /// Sends the first entries.
    async fn begin(
        peer: Arc<Peer>,
        to: pb::Addressee,
        first: AppendEntriesRequest<TypeConfig>,
        input: S,
        floor: Watched,
        leader: Leader,
    ) -> Result<Self, Failure> {
        let exchange = (leader.confirmations).exchange(to.node_id, first.vote.leader_id.term);
        if !peer.liveness.answers().await {
            return Err(unreachable("the follower is silent"));
        }
        let mut open = Self {
            pipeline: peer.entries.pipeline(),
            peer,
            to,
            input: Some(input),
            unanswered: VecDeque::new(),
            committed: None,
            is_spare: false,
            held: None,
            since: Instant::now(),
            exchange,
            read_leases: leader.read_leases,
            matched: first.prev_log_id.map_or(0, |id| id.index),
            has_matched: false,
            floor,
        };
        let turn = open.pipeline.turn().await;
        open.send(first, turn.ok_or_else(|| open.lost())?);
        Ok(open)
    }

    /// The next answer. Sends what Raft has meanwhile. Waits without limit while no answer is owed, and until
    /// nothing has moved for [`STALL`] otherwise.
    async fn next(&mut self) -> Option<Item> {
        while self.input.is_some() || !self.unanswered.is_empty() {
            let owed: usize = self.unanswered.iter().map(|sent| sent.weight).sum();
            let is_open = self.input.is_some();
            let oldest = async {
                let answer = &mut self.unanswered.front_mut()?.answer;
                Some(timeout_at(self.since + STALL, answer).await)
            };
            let due = self.held.as_ref().map(|held| held.due);
            let next = async {
                // What is held has the turn.
                let turn = match due {
                    Some(_) => None,
                    None => Some(self.pipeline.turn().await?),
                };
                Some((self.input.as_mut()?.next().await?, turn))
            };
            tokio::select! {
                biased;
                Some(answered) = oldest => match answered {
                    Ok(Ok(answer)) => return Some(self.answered(answer)),
                    Ok(Err(_)) => return Some(Err(self.lost())),
                    Err(_) => match self.pipeline.moved(ShardId(self.to.shard)) {
                        Some(moved) if moved.elapsed() < STALL => self.since = moved,
                        Some(_) | None => {
                            self.peer.liveness.set_entries_fail(true);
                            return Some(Err(unreachable("the follower owes answers and is silent")));
                        }
                    },
                },
                () = self.floor.is_above(self.matched) => {
                    return Some(Err(network(
                        "the follower lags behind what the log may keep: it is sent the snapshot",
                    )));
                }
                // Nothing has failed. Raft begins anew, and its next entries find another stream without a pause.
                () = self.pipeline.closed(), if owed == 0 => return None,
                Some(()) = OptionFuture::from(due.map(sleep_until)) => self.send_held(),
                next = next, if owed < WINDOW && is_open => match next {
                    Some((request, turn)) => {
                        if !self.take(request, turn) {
                            return Some(Err(network("Raft goes on elsewhere in the log")));
                        }
                    }
                    None => {
                        self.input = None;
                        self.send_held();
                    }
                },
            }
        }
        None
    }

    /// Sends Raft's next request, or holds it back. False if it does not follow what is held.
    fn take(&mut self, request: AppendEntriesRequest<TypeConfig>, turn: Option<Turn>) -> bool {
        self.committed = request.leader_commit.map(|id| id.index);
        // Writes to the cache wait for the holder of a read lease.
        let is_spare = self.is_spare && !self.read_leases.is_held_by(NodeId(self.to.node_id));
        match turn {
            Some(turn) if is_spare && !request.entries.is_empty() => {
                self.held = Some(Held::new(request, turn));
            }
            Some(turn) => self.send(request, turn),
            None => {
                if !self.held.as_mut().is_some_and(|held| held.add(request)) {
                    return false;
                }
            }
        }
        if self.held.as_ref().is_some_and(Held::is_full) {
            self.send_held();
        }
        true
    }

    fn send_held(&mut self) {
        if let Some(Held { request, turn, .. }) = self.held.take() {
            self.send(request, turn);
        }
    }

    fn send(&mut self, request: AppendEntriesRequest<TypeConfig>, turn: Turn) {
        let first = request.entries.first().map(|entry| entry.log_id.index);
        let last = request
            .entries
            .last()
            .map(|entry| LogIndex(entry.log_id.index));
        let from = (request.vote.leader_id.term, NodeId(self.to.node_id));
        let mut request = wire::append(self.to.clone(), request);
        self.read_leases.announce(&mut request);
        let Some((first, last)) = first.zip(last) else {
            return self.pipeline.tell(request, turn);
        };
        if self.unanswered.is_empty() {
            self.since = Instant::now();
        }
        self.exchange.sends(BootTime::now());
        let weight = weight(&request);
        let on_receipt = request.wants_receipt.then(|| -> OnReceipt {
            let leases = Arc::clone(&self.read_leases);
            Box::new(move || leases.take_receipt(from, last))
        });
        let answer = self.pipeline.send(request, turn, on_receipt);
        self.unanswered.push_back(Sent {
            answer,
            weight,
            first,
        });
    }

    fn answered(&mut self, answer: pb::AppendResponse) -> Item {
        let first = self.unanswered.pop_front().map(|sent| sent.first);
        self.is_spare = first <= self.committed;
        if !self.is_spare {
            self.send_held();
        }
        self.since = Instant::now();
        let result = wire::to_append_result(answer).map_err(unreachable)?;
        match &result {
            Ok(matched) => {
                self.matched = self.matched.max(matched.map_or(0, |id| id.index));
                self.has_matched = true;
            }
            // Raft would conclude that the follower has lost entries. If so, the next stream's first answer says it.
            Err(StreamAppendError::Conflict(_)) if self.has_matched => {
                return Err(network("the follower lacks what it has just acknowledged"));
            }
            Err(StreamAppendError::Conflict(_) | StreamAppendError::HigherVote(_)) => {}
        }
        self.exchange.answered(&result);
        Ok(result)
    }

    fn lost(&self) -> Failure {
        unreachable(self.pipeline.lost().unwrap_or_default())
    }
}

#[cfg(test)]
mod tests;
