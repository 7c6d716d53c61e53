//! Heartbeats of many shards to one peer, sent together.
//!
//! Invariant: a heartbeat is answered, or fails, within [`TIMEOUT`]. None is delayed by
//! more than [`GAP`], and no answer by another shard's. A silent peer gets an empty message
//! instead: its answer is noticed all the same, and followers that merely cannot be heard are free
//! to elect.

use std::{sync::Arc, time::Duration};

use lockstep_model::NodeId;
use lockstep_proto::raft::v2 as pb;
use tokio::{
    sync::{mpsc, oneshot},
    task::yield_now,
    time::{Instant, sleep_until, timeout},
};
use tokio_util::sync::CancellationToken;
use tonic::Status;

use super::PeerClient;
use crate::net::peer::liveness::Liveness;

/// The least time between two messages, in which heartbeats gather. A single one, such as a
/// ReadIndex confirmation, goes at once.
const GAP: Duration = Duration::from_millis(1);
/// After so long without a message, the next heartbeat is probably a periodic one, and those of other shards are due too.
const QUIET: Duration = Duration::from_millis(50);
/// How long one exchange may take before its heartbeats count as failed: as long as a broken connection goes unnoticed.
const TIMEOUT: Duration = Duration::from_secs(3);
/// Most heartbeats queued, and most in a message: one per shard, of which there are at most 1,024.
const MAX_WAITING: usize = 1_024;

struct Beat {
    request: pb::AppendRequest,
    answer: oneshot::Sender<pb::AppendResponse>,
}

/// The heartbeats to one peer.
pub struct Lane {
    beats: mpsc::Sender<Beat>,
}

impl Lane {
    pub(super) fn open(
        node: NodeId,
        own: PeerClient,
        shared: PeerClient,
        liveness: Arc<Liveness>,
        stop: CancellationToken,
    ) -> Self {
        let (beats, waiting) = mpsc::channel(MAX_WAITING);
        tokio::spawn(async move {
            let _ = stop
                .run_until_cancelled_owned(run(node, own, shared, liveness, waiting))
                .await;
        });
        Self { beats }
    }

    /// True once nothing is sent any more.
    pub(super) fn has_ended(&self) -> bool {
        self.beats.is_closed()
    }

    /// Sends one; none if the peer did not answer.
    pub async fn beat(&self, request: pb::AppendRequest) -> Option<pb::AppendResponse> {
        let (answer, answered) = oneshot::channel();
        self.beats.send(Beat { request, answer }).await.ok()?;
        answered.await.ok()
    }
}

/// The message, and who waits for the answers. Callers whose heartbeats are not sent learn it at
/// once.
fn message(
    beats: &mut Vec<Beat>,
    liveness: &Liveness,
) -> (
    Vec<pb::AppendRequest>,
    Vec<oneshot::Sender<pb::AppendResponse>>,
) {
    if liveness.is_silent() {
        beats.clear();
    }
    let taken = beats.drain(..);
    taken.map(|beat| (beat.request, beat.answer)).unzip()
}

fn hand_out(
    message: pb::HeartbeatResponse,
    waiting: &mut [Option<oneshot::Sender<pb::AppendResponse>>],
) {
    for pb::HeartbeatAnswer { place, answer } in message.answers {
        let place = usize::try_from(place).ok();
        let waits = place.and_then(|place| waiting.get_mut(place)?.take());
        if let (Some(waits), Some(answer)) = (waits, answer) {
            let _ = waits.send(answer);
        }
    }
}

/// Adds the heartbeats that can share a message with `beats`.
async fn gather(
    waiting: &mut mpsc::Receiver<Beat>,
    beats: &mut Vec<Beat>,
    last_sent: Option<Instant>,
) {
    match last_sent {
        Some(sent) if sent.elapsed() < GAP => sleep_until(sent + GAP).await,
        Some(sent) if sent.elapsed() < QUIET => {}
        Some(_) | None => yield_now().await,
    }
    while beats.len() < MAX_WAITING
        && let Ok(beat) = waiting.try_recv()
    {
        beats.push(beat);
    }
}

async fn run(
    node: NodeId,
    own: PeerClient,
    shared: PeerClient,
    liveness: Arc<Liveness>,
    mut waiting: mpsc::Receiver<Beat>,
) {
    let (mut beats, mut was_silent) = (Vec::new(), false);
    let mut last_sent = None;
    while waiting.recv_many(&mut beats, MAX_WAITING).await > 0 {
        gather(&mut waiting, &mut beats, last_sent).await;
        // openraft's own warnings are thinned out, and may all be spent on another peer.
        let is_silent = liveness.is_silent();
        match (std::mem::replace(&mut was_silent, is_silent), is_silent) {
            (false, true) => tracing::warn!(%node, "a peer does not answer heartbeats"),
            (true, false) => tracing::info!(%node, "a peer answers heartbeats again"),
            (false, false) | (true, true) => {}
        }
        let (heartbeats, answers) = message(&mut beats, &liveness);
        let mut client = if liveness.entries_fail() {
            &shared
        } else {
            &own
        }
        .clone();
        let liveness = Arc::clone(&liveness);
        tokio::spawn(async move {
            liveness.asked();
            let request = pb::HeartbeatRequest { heartbeats };
            let exchange = async {
                let mut messages = client.heartbeat(request).await?.into_inner();
                liveness.answered();
                let mut answers: Vec<_> = answers.into_iter().map(Some).collect();
                while let Some(message) = messages.message().await? {
                    hand_out(message, &mut answers);
                }
                Ok::<(), Status>(())
            };
            // Callers without an answer learn it when their sender is dropped.
            let _ = timeout(TIMEOUT, exchange).await;
        });
        last_sent = Some(Instant::now());
    }
}

#[cfg(test)]
mod tests {
    use tokio::sync::oneshot::error::TryRecvError;

    use super::*;

    #[tokio::test(start_paused = true)]
    async fn heartbeats_of_one_tick_share_a_message_without_waiting_for_a_timer() {
        let (lane, mut waiting) = mpsc::channel(MAX_WAITING);
        let (mut beats, began) = (Vec::new(), Instant::now());
        let other_shards = async {
            for _ in 0..2 {
                let (request, answer) = (pb::AppendRequest::default(), oneshot::channel().0);
                assert!(lane.try_send(Beat { request, answer }).is_ok());
            }
        };
        tokio::join!(biased; gather(&mut waiting, &mut beats, None), other_shards);
        assert_eq!((beats.len(), began.elapsed()), (2, Duration::ZERO));
        gather(&mut waiting, &mut beats, Some(began)).await;
        assert!(began.elapsed() >= GAP);
    }

    /// A deaf leader's heartbeats would keep its followers from electing another.
    #[test]
    fn a_silent_peer_is_asked_but_gets_no_heartbeats() {
        let beats = || {
            let (answer, answered) = oneshot::channel();
            let request = pb::AppendRequest::default();
            (vec![Beat { request, answer }], answered)
        };
        let liveness = Liveness::default();
        let (mut waiting, mut answered) = beats();
        let (sent, _answers) = message(&mut waiting, &liveness);
        assert_eq!(sent.len(), 1);
        assert_eq!(answered.try_recv(), Err(TryRecvError::Empty));

        let (mut waiting, mut answered) = beats();
        let (sent, _answers) = message(&mut waiting, &Liveness::silent());
        assert!(sent.is_empty());
        assert_eq!(answered.try_recv(), Err(TryRecvError::Closed));
    }
}
