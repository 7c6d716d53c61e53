//! The way of operations to a node and of their answers back: one stream for all callers of a client. `routes` chooses
//! among the pipes of a client.
//!
//! Invariants: operations go to one node for as long as it answers, because that node then keeps their keys;
//! what waits is bounded.

mod node_clock;
mod outbox;
mod routes;

use std::{
    pin::pin,
    sync::{
        Arc, Weak,
        atomic::{AtomicBool, Ordering},
    },
    time::Duration,
};

use lockstep_proto::cache::v1::{
    ExecuteStreamRequest, ExecuteStreamResponse, Operation, condition::Condition,
    operation::Operation as Work, operation_result::Result as Answer,
};
use parking_lot::Mutex;
use tokio::{
    sync::{Notify, OwnedSemaphorePermit, mpsc, oneshot, watch},
    task::{AbortHandle, yield_now},
    time::{Instant, sleep, timeout},
};
use tokio_stream::wrappers::ReceiverStream;
use tonic::Streaming;

pub(crate) use self::routes::{Pipes, Reads, Routes};
use self::{
    outbox::{Outbox, Submission, WINDOW},
    routes::Common,
};
use crate::{
    address::Address,
    backoff,
    cluster::Cluster,
    config::ATTEMPTS_PER_TIMEOUT,
    error::{Disposition, ServerError, cache::CacheError},
    lease_time::LeaseTime,
    placement::Key,
};

/// Messages without an answer at a time.
const MAX_UNDER_WAY: usize = 2 * WINDOW;

/// See the module. Dropping it ends the stream.
#[derive(Debug)]
struct Pipe {
    shared: Arc<Shared>,
    task: AbortHandle,
}

/// What callers and the task share.
struct Shared {
    outbox: Mutex<Outbox>,
    /// Wakes the task: there is something to send.
    wake: Notify,
    /// The node that the latest stream leads to.
    node: watch::Sender<Option<Address>>,
    /// True while the stream leads to the node that the pipe was made for.
    is_at_home: AtomicBool,
    /// True if an operation went elsewhere because it did not.
    is_missed: AtomicBool,
    common: Arc<Common>,
}

/// An operation that was given to the pipe.
pub(crate) struct Asked {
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
    fn start(cluster: Weak<Cluster>, common: Arc<Common>, home: Option<Address>) -> Self {
        let shared = Arc::new(Shared {
            outbox: Mutex::new(Outbox::new(rand::random(), common.limit)),
            wake: Notify::new(),
            node: watch::Sender::new(None),
            is_at_home: AtomicBool::new(false),
            is_missed: AtomicBool::new(false),
            common,
        });
        let task = Task {
            shared: Arc::clone(&shared),
            cluster,
            home,
            node: None,
            failed: None,
            failures: 0,
        };
        Self {
            task: shared.common.runtime.spawn(task.run()).abort_handle(),
            shared,
        }
    }

    /// True if its stream leads to the node that it was made for. If not, it tries to open one.
    fn reaches_home(&self) -> bool {
        let is_at_home = self.shared.is_at_home.load(Ordering::Relaxed);
        if !is_at_home && !self.shared.is_missed.swap(true, Ordering::Relaxed) {
            self.shared.wake.notify_one();
        }
        is_at_home
    }

    /// Gives it an operation, for which there is `room`.
    fn submit(
        &self,
        namespace: &Arc<str>,
        operation: Operation,
        started: LeaseTime,
        room: OwnedSemaphorePermit,
    ) -> Result<Asked, CacheError> {
        if self.task.is_finished() {
            return Err(ended(started));
        }
        let only_reads = only_reads(&operation);
        let (sender, answer) = oneshot::channel();
        self.shared.outbox.lock().push(Submission {
            namespace: Arc::clone(namespace),
            bytes: size(&operation),
            operation,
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

const fn only_reads(operation: &Operation) -> bool {
    matches!(operation.operation, Some(Work::Get(_)))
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
    let lock = operation.fence.as_ref().map_or(0, |it| it.lock.len());
    operation.key.len() + value + expected + lock
}

struct Task {
    shared: Arc<Shared>,
    /// Gone with the last clone of the client.
    cluster: Weak<Cluster>,
    /// The node that it was made for, if any. Others are asked only for what that has left unanswered.
    home: Option<Address>,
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
            while self.shared.outbox.lock().is_empty()
                && !self.shared.is_missed.swap(false, Ordering::Relaxed)
            {
                self.shared.wake.notified().await;
            }
            let Some(cluster) = self.cluster.upgrade() else {
                return;
            };
            match self.open(cluster).await {
                Ok(link) => {
                    let address = link.address.clone();
                    self.shared.node.send_replace(Some(address.clone()));
                    let is_at_home = self.home.as_ref() == Some(&address);
                    self.shared.is_at_home.store(is_at_home, Ordering::Relaxed);
                    let ended = self.serve(link).await;
                    self.shared.is_at_home.store(false, Ordering::Relaxed);
                    let Some(words) = ended else {
                        self.shared.outbox.lock().lost("");
                        continue;
                    };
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
        let home = self
            .home
            .clone()
            .filter(|_| self.shared.outbox.lock().is_empty());
        let Some(address) = home.or_else(|| candidates.into_iter().next()) else {
            return Err(Refusal::Failed("no node is known".to_owned()));
        };
        let (requests, outgoing) = mpsc::channel(MAX_UNDER_WAY);
        let mut service = cluster.channels().caches(&address);
        let channels = Arc::clone(&cluster.channels);
        drop(cluster);
        let opened = service.execute_stream(ReceiverStream::new(outgoing));
        let patience = self.shared.common.limit / ATTEMPTS_PER_TIMEOUT;
        let error = match self.ticking(timeout(patience, opened)).await {
            Ok(Ok(response)) => {
                self.shared.outbox.lock().opened(LeaseTime::now());
                return Ok(Link {
                    address,
                    requests,
                    answers: response.into_inner(),
                });
            }
            Ok(Err(status)) => channels.error(&status),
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

    /// Serves the callers over one node until that fails, and says how; or until nothing is left to do in another
    /// node's place.
    async fn serve(&mut self, mut link: Link) -> Option<String> {
        let stands_in = self.home.as_ref().is_some_and(|home| *home != link.address);
        // Set again only when it has gone off, or is too late: most turns then cost no timer.
        let mut timer = pin!(sleep(Duration::ZERO));
        let (mut set_for, mut has_yielded) = (None, false);
        // A home that dies takes an election and a lease to replace. Another node would wait as long, and
        // would not have the keys; but this one may be cut off from the others.
        let patience = self.shared.common.limit / 2;
        loop {
            let now = LeaseTime::now();
            let (due, waits_since, gathers) = {
                let mut outbox = self.shared.outbox.lock();
                outbox.expire(now);
                if stands_in && outbox.is_empty() {
                    return None;
                }
                // The first caller wakes this task ahead of all that are ready to run. Let them join its message.
                let gathers = !std::mem::take(&mut has_yielded) && outbox.expects_more();
                while !gathers && let Some(message) = outbox.next(now) {
                    // There is room for all that may be under way. A stream that has ended says so below.
                    let _ended = link.requests.try_send(message);
                }
                (outbox.due(), outbox.waits_since(), gathers)
            };
            let silent = waits_since.map(|since| since + patience);
            if silent.is_some_and(|silent| silent <= now) {
                return Some(format!("{}: no answer", link.address));
            }
            if let Some(next) = due.into_iter().chain(silent).min()
                && set_for.is_none_or(|set_for| next < set_for)
            {
                timer.as_mut().reset(Instant::now() + next.left());
                set_for = Some(next);
            }
            tokio::select! {
                biased;
                answer = link.answers.message() => match answer {
                    Ok(Some(answer)) => {
                        self.failures = 0;
                        self.failed = None;
                        self.node.get_or_insert_with(|| link.address.clone());
                        if let Some(words) = self.answered(answer) {
                            return Some(format!("{}: {words}", link.address));
                        }
                    }
                    Ok(None) => return Some(format!("{}: the node ended the stream", link.address)),
                    Err(status) => {
                        return Some(format!("{}: {}", link.address, ServerError::from_status(&status)));
                    }
                },
                () = yield_now(), if gathers => has_yielded = true,
                () = self.shared.wake.notified(), if !gathers => {}
                () = &mut timer, if set_for.is_some() && !gathers => set_for = None,
            }
        }
    }

    /// As [`Outbox::answered`].
    fn answered(&self, answer: ExecuteStreamResponse) -> Option<String> {
        let now = LeaseTime::now();
        let routing = self.shared.outbox.lock().routing(&answer);
        if let Some((namespace, routing)) = routing {
            self.shared.common.wrote(namespace, routing, now);
        }
        self.shared.outbox.lock().answered(answer, now)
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
