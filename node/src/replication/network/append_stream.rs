//! One pipelined AppendEntries stream to a follower. Leading requests without entries, such as
//! heartbeats, travel with those of other shards instead.
//!
//! Invariant: answers come in the order of the requests. A follower that owes answers and is silent
//! for [`STALL`] is given up, and so is one that lacks entries which the log is about to drop
//! ([`crate::raft::log_floor`]). No connection is attempted before Raft has something to send, because
//! Raft's pause after a failure is taken there.

use std::{sync::Arc, time::Duration};

use futures::{Stream, StreamExt as _, stream};
use lockstep_proto::raft::v1 as pb;
use openraft::{
    OptionalSend,
    base::BoxStream,
    errors::RPCError,
    raft::{AppendEntriesRequest, StreamAppendResult},
};
use tokio::time::{Instant, timeout, timeout_at};
use tonic::Streaming;

use super::{network, unreachable};
use crate::{
    boot_time::BootTime,
    peer::{Peer, liveness::Liveness},
    raft::{
        confirmations::{Confirmations, Exchange},
        log_floor::Watched,
        types::TypeConfig,
        wire,
    },
};

/// How long a follower may be silent while it owes answers: longer than any healthy fsync, shorter
/// than a client would wait.
const STALL: Duration = Duration::from_secs(4);

/// How long the news that entries are committed wait for further entries. Followers apply them, and tell those who
/// watch, later by this at most.
const COMMIT_WAITS: Duration = Duration::from_millis(5);

type Failure = RPCError<TypeConfig>;
type Item = Result<StreamAppendResult<TypeConfig>, Failure>;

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
    /// Requests go out by themselves; answers are read.
    Open(Box<Answers>),
    /// It has failed or ended.
    Over,
}

/// The stream of answers. It opens the connection when Raft has first entries.
pub fn open<'s, S>(
    peer: Arc<Peer>,
    to: pb::Addressee,
    input: S,
    open_timeout: Duration,
    floor: Watched,
    confirmations: Arc<Confirmations>,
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
        let (floor, confirmations) = (floor.clone(), Arc::clone(&confirmations));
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
                        return Some(match beat(&peer, &to, first, &confirmations).await {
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
                    let exchange = confirmations.exchange(to.node_id, first.vote.leader_id.term);
                    match begin(&peer, to, first, input, open_timeout, floor, exchange).await {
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
    confirmations: &Arc<Confirmations>,
) -> Item {
    let exchange = confirmations.exchange(to.node_id, request.vote.leader_id.term);
    exchange.sends(BootTime::now());
    let request = wire::append(Some(to.clone()), request);
    let answer = peer.heartbeats.beat(request).await;
    let answer = answer.ok_or_else(|| unreachable("the follower did not answer a heartbeat"))?;
    let result = wire::to_append_result(answer).map_err(unreachable)?;
    exchange.answered(&result);
    Ok(result)
}

/// Opens the call with the first entries.
async fn begin<S>(
    peer: &Peer,
    to: pb::Addressee,
    first: AppendEntriesRequest<TypeConfig>,
    input: S,
    open_timeout: Duration,
    floor: Watched,
    exchange: Exchange,
) -> Result<Answers, Failure>
where
    S: Stream<Item = AppendEntriesRequest<TypeConfig>> + OptionalSend + Unpin + 'static,
{
    if !peer.liveness.answers().await {
        return Err(unreachable("the follower is silent"));
    }
    let matched = first.prev_log_id.map_or(0, |id| id.index);
    let exchange = Arc::new(exchange);
    let sending = Arc::clone(&exchange);
    let mut to = Some(to);
    let requests = stream::iter([first]).chain(together(input));
    let requests = requests.map(move |request| {
        sending.sends(BootTime::now());
        wire::append(to.take(), request)
    });
    let opened = timeout(open_timeout, peer.client().append(requests)).await;
    if !matches!(opened, Ok(Ok(_))) {
        peer.liveness.set_entries_fail(true);
    }
    match opened {
        Ok(Ok(response)) => Ok(Answers {
            answers: response.into_inner(),
            liveness: Arc::clone(&peer.liveness),
            exchange,
            matched,
            floor,
        }),
        Ok(Err(status)) => Err(unreachable(status.message())),
        Err(_) => Err(unreachable("the append stream did not open in time")),
    }
}

/// Requests without entries, with which Raft tells what is committed, wait for the next entries, which tell it too:
/// there would be as many of those as of these.
fn together<S>(input: S) -> impl Stream<Item = AppendEntriesRequest<TypeConfig>>
where
    S: Stream<Item = AppendEntriesRequest<TypeConfig>> + Unpin,
{
    stream::unfold(input.fuse(), |mut input| async move {
        let mut request = input.next().await?;
        if request.entries.is_empty() {
            let over = Instant::now() + COMMIT_WAITS;
            while request.entries.is_empty()
                && let Ok(Some(next)) = timeout_at(over, input.next()).await
            {
                request = next;
            }
        }
        Some((request, input))
    })
}

/// The answers of an open stream.
struct Answers {
    answers: Streaming<pb::AppendResponse>,
    liveness: Arc<Liveness>,
    exchange: Arc<Exchange>,
    /// The follower has the log up to here, as far as this stream knows.
    matched: u64,
    floor: Watched,
}

impl Answers {
    /// The next answer. Waits without limit while no answer is owed, and at most [`STALL`]
    /// otherwise.
    async fn next(&mut self) -> Option<Item> {
        loop {
            let owed = self.exchange.owes();
            let answered = tokio::select! {
                biased;
                answered = timeout(STALL, self.answers.message()) => answered,
                () = self.floor.is_above(self.matched) => {
                    return Some(Err(network(
                        "the follower lags behind what the log may keep: it is sent the snapshot",
                    )));
                }
            };
            match answered {
                Ok(Ok(Some(answer))) => {
                    self.liveness.answered();
                    self.liveness.set_entries_fail(false);
                    let result = wire::to_append_result(answer).map_err(unreachable);
                    if let Ok(result) = &result {
                        self.exchange.answered(result);
                    }
                    if let Ok(Ok(Some(matched))) = &result {
                        self.matched = self.matched.max(matched.index);
                    }
                    return Some(result);
                }
                Ok(Ok(None)) => return None,
                Ok(Err(status)) => return Some(Err(unreachable(status.message()))),
                Err(_) if owed => {
                    self.liveness.set_entries_fail(true);
                    return Some(Err(unreachable("the follower owes answers and is silent")));
                }
                Err(_) => {}
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use futures::FutureExt as _;
    use tokio::sync::mpsc;
    use tokio_stream::wrappers::ReceiverStream;

    use super::*;
    use crate::raft::types::{Entry, LeaderId, LogId, Payload, Vote};

    fn id(index: u64) -> LogId {
        let leader_id = LeaderId {
            term: 1,
            node_id: 1,
        };
        LogId { leader_id, index }
    }

    /// With one entry, or none.
    fn request(entry: Option<u64>, committed: u64) -> AppendEntriesRequest<TypeConfig> {
        let entry = entry.map(|index| Entry {
            log_id: id(index),
            payload: Payload::Blank,
        });
        AppendEntriesRequest {
            vote: Vote::new_committed(1, 1),
            prev_log_id: None,
            entries: entry.into_iter().collect(),
            leader_commit: Some(id(committed)),
        }
    }

    #[tokio::test]
    async fn commits_travel_with_entries_or_soon_alone() {
        let (raft, input) = mpsc::channel(8);
        let mut requests = Box::pin(together(ReceiverStream::new(input)));
        let say = |entry, committed| raft.try_send(request(entry, committed)).unwrap();
        say(Some(1), 0);
        assert!(requests.next().now_or_never().is_some(), "entries wait");
        say(None, 1);
        assert!(requests.next().now_or_never().is_none());
        say(Some(2), 1);
        let both = requests.next().await.unwrap();
        assert_eq!((both.entries.len(), both.leader_commit), (1, Some(id(1))));

        say(None, 2);
        let alone = requests.next().await.unwrap();
        assert_eq!((alone.entries.len(), alone.leader_commit), (0, Some(id(2))));

        say(None, 3);
        drop(raft);
        assert!(requests.next().await.is_some(), "the last one is lost");
        assert!(requests.next().await.is_none());
    }
}
