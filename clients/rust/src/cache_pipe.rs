//! The way of operations to a node and of their answers back: one stream for all callers of a client.
//!
//! Invariants: operations go to one node for as long as it answers, because that node then keeps their keys;
//! what waits is bounded.

mod node_clock;
mod outbox;

use std::{
    sync::{Arc, Weak},
    time::Duration,
};

use lockstep_proto::cache::v1::{
    ExecuteStreamRequest, ExecuteStreamResponse, Operation, condition::Condition,
    operation::Operation as Work, operation_result::Result as Answer,
};
use parking_lot::Mutex;
use tokio::{
    sync::{Notify, Semaphore, mpsc, oneshot, watch},
    task::AbortHandle,
    time::{sleep, timeout},
};
use tokio_stream::wrappers::ReceiverStream;
use tonic::Streaming;

use self::outbox::{Outbox, Submission, WINDOW};
use crate::{
    address::Address,
    backoff,
    cluster::Cluster,
    config::ATTEMPTS_PER_TIMEOUT,
    error::{Disposition, ServerError, cache::CacheError},
    lease_time::LeaseTime,
    placement::Key,
};

/// Bytes of operations without an answer that a client keeps: a few of the largest values.
const ROOM_BYTES: usize = 64 << 20;
/// What an operation takes beside its key and values; so it bounds their number too, to 262,144.
const OPERATION_OVERHEAD: usize = 256;
/// Longest time for which a write is tried: the cluster remembers its identity for a minute.
const MAX_LIMIT: Duration = Duration::from_secs(45);
/// Messages without an answer at a time.
const MAX_UNDER_WAY: usize = 2 * WINDOW;

/// See the module. Dropping it ends the stream.
#[derive(Debug)]
pub(crate) struct Pipe {
    shared: Arc<Shared>,
    task: AbortHandle,
}

/// What callers and the task share.
struct Shared {
    outbox: Mutex<Outbox>,
    /// Wakes the task: there is something to send.
    wake: Notify,
    /// Bytes that may still be given to it.
    room: Arc<Semaphore>,
    /// The node that the latest stream leads to.
    node: watch::Sender<Option<Address>>,
    limit: Duration,
}

/// An operation that was given to the pipe.
pub(super) struct Asked {
    started: LeaseTime,
    only_reads: bool,
    answer: oneshot::Receiver<Result<Answer, CacheError>>,
}

impl std::fmt::Debug for Shared {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Shared").finish_non_exhaustive()
    }
}

impl Drop for Pipe {
    fn drop(&mut self) {
        self.task.abort();
    }
}

impl Pipe {
    /// Must be called within a tokio runtime.
    pub(crate) fn start(cluster: Weak<Cluster>, request_timeout: Duration) -> Self {
        let limit = request_timeout.min(MAX_LIMIT);
        let shared = Arc::new(Shared {
            outbox: Mutex::new(Outbox::new(rand::random(), limit)),
            wake: Notify::new(),
            room: Arc::new(Semaphore::new(ROOM_BYTES)),
            node: watch::Sender::new(None),
            limit,
        });
        let task = Task {
            shared: Arc::clone(&shared),
            cluster,
            node: None,
            failed: None,
            failures: 0,
        };
        Self {
            shared,
            task: tokio::spawn(task.run()).abort_handle(),
        }
    }

    /// The node that operations go to, and that so has their keys.
    pub(super) fn watch_node(&self) -> watch::Receiver<Option<Address>> {
        self.shared.node.subscribe()
    }

    /// Gives it an operation, once there is room.
    pub(super) async fn submit(
        &self,
        namespace: &Arc<str>,
        operation: Operation,
    ) -> Result<Asked, CacheError> {
        let started = LeaseTime::now();
        let bytes = size(&operation);
        // An operation is far smaller than the room.
        let cost = u32::try_from(bytes + OPERATION_OVERHEAD).unwrap_or(u32::MAX);
        let room = Arc::clone(&self.shared.room).acquire_many_owned(cost);
        let room = match timeout(self.shared.limit, room).await {
            Ok(Ok(room)) if !self.task.is_finished() => room,
            Ok(_) => return Err(ended(started)),
            Err(_) => {
                return Err(CacheError::Unreachable {
                    after: self.shared.limit,
                    last: "earlier operations are not answered".to_owned(),
                });
            }
        };
        let only_reads = matches!(operation.operation, Some(Work::Get(_)));
        let (sender, answer) = oneshot::channel();
        self.shared.outbox.lock().push(Submission {
            namespace: Arc::clone(namespace),
            operation,
            bytes,
            started,
            answer: sender,
            room,
        });
        self.shared.wake.notify_one();
        Ok(Asked {
            started,
            only_reads,
            answer,
        })
    }
}

impl Asked {
    /// The answer.
    pub(super) async fn answered(self) -> Result<Answer, CacheError> {
        match self.answer.await {
            Ok(answer) => answer,
            Err(_) if self.only_reads => Err(ended(self.started)),
            Err(_) => Err(CacheError::UnknownOutcome {
                after: LeaseTime::now() - self.started,
                last: ENDED.to_owned(),
            }),
        }
    }
}

const ENDED: &str = "the runtime in which the client was made has ended";

fn ended(started: LeaseTime) -> CacheError {
    CacheError::Unreachable {
        after: LeaseTime::now() - started,
        last: ENDED.to_owned(),
    }
}

/// An answer to another question.
pub(super) fn odd_answer(answer: &Answer) -> CacheError {
    tracing::warn!(
        ?answer,
        "a node sent a reply that does not match the request"
    );
    ServerError::protocol("the node's reply does not match the request").into()
}

/// Bytes of an operation's key and values.
fn size(operation: &Operation) -> usize {
    let (value, condition) = match &operation.operation {
        Some(Work::Put(put)) => (put.value.len(), put.condition.as_ref()),
        Some(Work::Delete(delete)) => (0, delete.condition.as_ref()),
        Some(Work::Get(_) | Work::Increment(_) | Work::Touch(_)) | None => (0, None),
    };
    let expected = match condition.and_then(|condition| condition.condition.as_ref()) {
        Some(Condition::Value(value)) => value.len(),
        Some(Condition::Absent(_) | Condition::Present(_) | Condition::Version(_)) | None => 0,
    };
    operation.key.len() + value + expected
}

struct Task {
    shared: Arc<Shared>,
    /// Gone with the last clone of the client.
    cluster: Weak<Cluster>,
    /// The node that answered last.
    node: Option<Address>,
    /// The node that failed last: others are asked first.
    failed: Option<Address>,
    /// Streams in a row that brought no answer.
    failures: u32,
}

/// A stream to a node.
struct Link {
    address: Address,
    requests: mpsc::Sender<ExecuteStreamRequest>,
    answers: Streaming<ExecuteStreamResponse>,
}

/// Why there is no stream.
enum Refusal {
    /// This node cannot be asked.
    Failed(String),
    /// No node takes operations.
    Final(ServerError),
}

impl Task {
    async fn run(mut self) {
        loop {
            while self.shared.outbox.lock().is_empty() {
                self.shared.wake.notified().await;
            }
            let Some(cluster) = self.cluster.upgrade() else {
                return;
            };
            match self.open(cluster).await {
                Ok(link) => {
                    let address = link.address.clone();
                    self.shared.node.send_replace(Some(address.clone()));
                    let words = self.serve(link).await;
                    tracing::debug!(node = %address, words, "a stream of the cache ended");
                    self.shared.outbox.lock().lost(&words);
                    self.fail(address);
                }
                Err(Refusal::Failed(words)) => self.shared.outbox.lock().unsent(&words),
                Err(Refusal::Final(error)) => {
                    let mut outbox = self.shared.outbox.lock();
                    outbox.refuse_all(&error, LeaseTime::now());
                }
            }
            self.failures += 1;
            self.ticking(sleep(backoff::pause(self.failures))).await;
        }
    }

    /// Opens a stream: to the node that answered last, if it did not fail since.
    async fn open(&mut self, cluster: Arc<Cluster>) -> Result<Link, Refusal> {
        let mut candidates = cluster.placement().candidates(&Key::Any);
        candidates.sort_by_key(|address| {
            let (is_known, has_failed) = (
                self.node.as_ref() == Some(address),
                self.failed.as_ref() == Some(address),
            );
            (has_failed, !is_known)
        });
        let Some(address) = candidates.into_iter().next() else {
            return Err(Refusal::Failed("no node is known".to_owned()));
        };
        let (requests, outgoing) = mpsc::channel(MAX_UNDER_WAY);
        let mut service = cluster.channels().caches(&address);
        drop(cluster);
        let opened = service.execute_stream(ReceiverStream::new(outgoing));
        let patience = self.shared.limit / ATTEMPTS_PER_TIMEOUT;
        let error = match self.ticking(timeout(patience, opened)).await {
            Ok(Ok(response)) => {
                self.shared.outbox.lock().opened(LeaseTime::now());
                return Ok(Link {
                    address,
                    requests,
                    answers: response.into_inner(),
                });
            }
            Ok(Err(status)) => ServerError::from_status(&status),
            Err(_) => {
                let words = format!("{address}: no answer");
                self.fail(address);
                return Err(Refusal::Failed(words));
            }
        };
        let words = format!("{address}: {error}");
        self.fail(address);
        Err(match error.disposition() {
            Disposition::Retry => Refusal::Failed(words),
            Disposition::Final | Disposition::SessionOver => Refusal::Final(error),
        })
    }

    /// Serves the callers over one node until that fails, and says how.
    async fn serve(&mut self, mut link: Link) -> String {
        // A home that dies takes an election and a lease to replace. Another node would wait as long, and
        // would not have the keys; but this one may be cut off from the others.
        let patience = self.shared.limit / 2;
        loop {
            let now = LeaseTime::now();
            let (due, waits_since) = {
                let mut outbox = self.shared.outbox.lock();
                outbox.expire(now);
                while let Some(message) = outbox.next(now) {
                    // There is room for all that may be under way. A stream that has ended says so below.
                    let _ended = link.requests.try_send(message);
                }
                (outbox.due(), outbox.waits_since())
            };
            let silent = waits_since.map(|since| since + patience);
            if silent.is_some_and(|silent| silent <= now) {
                return format!("{}: no answer", link.address);
            }
            tokio::select! {
                answer = link.answers.message() => match answer {
                    Ok(Some(answer)) => {
                        self.failures = 0;
                        self.failed = None;
                        self.node.get_or_insert_with(|| link.address.clone());
                        let mut outbox = self.shared.outbox.lock();
                        if let Some(words) = outbox.answered(answer, LeaseTime::now()) {
                            return format!("{}: {words}", link.address);
                        }
                    }
                    Ok(None) => return format!("{}: the node ended the stream", link.address),
                    Err(status) => {
                        return format!("{}: {}", link.address, ServerError::from_status(&status));
                    }
                },
                () = self.shared.wake.notified() => {}
                () = until(due.into_iter().chain(silent).min()) => {}
            }
        }
    }

    fn fail(&mut self, address: Address) {
        if let Some(cluster) = self.cluster.upgrade() {
            cluster.suspect(&address);
        }
        self.node = None;
        self.failed = Some(address);
    }

    /// Waits for something, and gives up meanwhile what was tried for too long.
    async fn ticking<T>(&self, wait: impl Future<Output = T>) -> T {
        tokio::pin!(wait);
        loop {
            let due = {
                let mut outbox = self.shared.outbox.lock();
                outbox.expire(LeaseTime::now());
                outbox.expires()
            };
            tokio::select! {
                done = &mut wait => return done,
                () = until(due) => {}
                // Something new may expire.
                () = self.shared.wake.notified(), if due.is_none() => {}
            }
        }
    }
}

/// Waits until then; for ever if there is no time.
async fn until(time: Option<LeaseTime>) {
    match time {
        Some(time) => sleep(time.left()).await,
        None => std::future::pending().await,
    }
}
