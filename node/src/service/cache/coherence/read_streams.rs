//! Sends reads to the homes on other nodes: one stream to each node, on which all reads that wait share a message.
//!
//! Invariants: a read is answered only by the response to the message that carried it; a read that fails in any way is
//! declined.

use std::{
    collections::{BTreeMap, VecDeque},
    time::Duration,
};

use bytes::Bytes;
use lockstep_model::NodeId;
use lockstep_proto::raft::v2 as pb;
use parking_lot::Mutex;
use tokio::{
    sync::{mpsc, oneshot},
    task::yield_now,
    time::{Instant, sleep_until, timeout},
};
use tokio_stream::{StreamExt as _, wrappers::ReceiverStream};
use tonic::Status;

use crate::net::peer::PeerClient;

/// Reads that wait for one node: a few messages' worth.
const MAX_WAITING: usize = 16_384;
/// Most unanswered messages. More would only make them smaller.
pub const MAX_IN_FLIGHT: usize = 3;
/// One more may be unanswered for each such part of the fastest round trip. Near the home, a message costs more than waiting.
const TIME_PER_MESSAGE: Duration = Duration::from_micros(700);
/// Keys after which a message takes no more reads: a few milliseconds for the home, and a few mebibytes of values.
const MAX_KEYS: usize = 4_096;
/// The same in bytes of keys and commands, and the most of one read.
const MAX_BYTES: usize = 1 << 20;
/// For how long all reads are declined after a failure.
const BACKOFF: Duration = Duration::from_millis(250);
/// A stream that is unused for so long is closed.
const IDLE: Duration = Duration::from_secs(30);

/// The queues of the streams.
#[derive(Default)]
pub struct ReadStreams(Mutex<BTreeMap<NodeId, mpsc::Sender<QueuedRead>>>);

/// What a home has answered.
pub struct ReadAnswer {
    /// As the read's kind says; empty if it has declined.
    pub bytes: Bytes,
    /// How many keys shared the round trip.
    pub batch: usize,
}

struct QueuedRead {
    read: pb::CacheRead,
    keys: usize,
    limit: Duration,
    answer: oneshot::Sender<ReadAnswer>,
}

struct SentBatch {
    at: Instant,
    limit: Duration,
    keys: usize,
    answers: Vec<oneshot::Sender<ReadAnswer>>,
}

impl ReadStreams {
    /// Queues a read of so many `keys`, which the node has to answer within `limit`; none if there is no room. `connect`
    /// is called if the node has no stream.
    pub fn send(
        &self,
        node: NodeId,
        read: pb::CacheRead,
        keys: usize,
        limit: Duration,
        connect: impl FnOnce() -> Option<(PeerClient, pb::Addressee)>,
    ) -> Option<oneshot::Receiver<ReadAnswer>> {
        if weight(&read) > MAX_BYTES {
            return None;
        }
        let (answer, answered) = oneshot::channel();
        let mut queues = self.0.lock();
        if queues.get(&node).is_none_or(mpsc::Sender::is_closed) {
            let ((client, to), (queue, waiting)) = (connect()?, mpsc::channel(MAX_WAITING));
            tokio::spawn(run(client, to, limit, waiting));
            queues.retain(|_, queue| !queue.is_closed());
            queues.insert(node, queue);
        }
        let queued = QueuedRead {
            read,
            keys,
            limit,
            answer,
        };
        let queued = queues.get(&node)?.try_send(queued);
        queued.is_ok().then_some(answered)
    }
}

fn weight(read: &pb::CacheRead) -> usize {
    read.keys.len() + read.code.len()
}

async fn run(
    client: PeerClient,
    to: pb::Addressee,
    open_limit: Duration,
    mut waiting: mpsc::Receiver<QueuedRead>,
) {
    let node = to.node_id;
    if let Err(status) = exchange(client, to, open_limit, &mut waiting).await {
        tracing::debug!(node, %status, "cannot read keys at their home");
        let _over = timeout(BACKOFF, async { while waiting.recv().await.is_some() {} }).await;
    }
}

async fn exchange(
    mut client: PeerClient,
    to: pb::Addressee,
    open_limit: Duration,
    waiting: &mut mpsc::Receiver<QueuedRead>,
) -> Result<(), Status> {
    let late = || Status::unavailable("no answer in time");
    let ended = || Status::unavailable("the stream has ended");
    let mut window = MAX_IN_FLIGHT;
    let (requests, outgoing) = mpsc::channel(window);
    let first = pb::ReadCacheKeysRequest {
        to: Some(to),
        reads: Vec::new(),
    };
    let outgoing = tokio_stream::once(first).chain(ReceiverStream::new(outgoing));
    let opened = timeout(open_limit, client.read_cache_keys(outgoing)).await;
    let mut responses = opened.map_err(|_| late())??.into_inner();
    let mut in_flight = VecDeque::<SentBatch>::new();
    loop {
        let deadline = in_flight.front().map(|batch| batch.at + batch.limit);
        tokio::select! {
            biased;
            response = responses.message() => {
                let (response, sent) = response?.zip(in_flight.pop_front()).ok_or_else(ended)?;
                window = window.min(1 + sent.at.elapsed().div_duration_f32(TIME_PER_MESSAGE) as usize);
                for (answer, bytes) in sent.answers.into_iter().zip(response.answers) {
                    let _gone = answer.send(ReadAnswer { bytes, batch: sent.keys });
                }
            }
            Some(first) = waiting.recv(), if in_flight.len() < window => {
                // Connections whose requests have already arrived join the same message.
                yield_now().await;
                let (request, sent) = next_batch(first, waiting);
                requests.try_send(request).map_err(|_| ended())?;
                in_flight.push_back(sent);
            }
            () = sleep_until(deadline.unwrap_or_else(|| Instant::now() + IDLE)) => {
                return if in_flight.is_empty() { Ok(()) } else { Err(late()) };
            }
        }
    }
}

fn next_batch(
    first: QueuedRead,
    waiting: &mut mpsc::Receiver<QueuedRead>,
) -> (pb::ReadCacheKeysRequest, SentBatch) {
    let limit = first.limit;
    let (mut reads, mut answers, mut keys, mut bytes) = (Vec::new(), Vec::new(), 0, 0);
    for queued in std::iter::once(first).chain(std::iter::from_fn(|| waiting.try_recv().ok())) {
        keys += queued.keys;
        bytes += weight(&queued.read);
        reads.push(queued.read);
        answers.push(queued.answer);
        if keys >= MAX_KEYS || bytes >= MAX_BYTES {
            break;
        }
    }
    let sent = SentBatch {
        at: Instant::now(),
        limit,
        keys,
        answers,
    };
    (pb::ReadCacheKeysRequest { to: None, reads }, sent)
}
