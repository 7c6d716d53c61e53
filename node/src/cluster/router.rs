//! Routes a request to the leader of its shard: here, or one hop away.
//!
//! Invariant: a request is repeated only if the failure says that nothing was done, or if the state
//! machine de-duplicates it. Otherwise the outcome is reported as unknown.
//!
//! Each request allocates and copies a future as large as its largest branch, so rare branches are boxed.

mod names;
mod request_scope;
mod transit;
mod tries;

use std::{
    sync::{
        Arc,
        atomic::{AtomicBool, Ordering},
    },
    time::{Duration, Instant},
};

use bytes::Bytes;
use lockstep_model::{
    ClusterVersion, Command, LockCommand, Millis, NodeId, Query, Refusal, Reply, SessionCommand,
    SessionId, SessionRefusal, SessionReply, ShardId, body::BodyRef, name::Name,
};
use opentelemetry::{KeyValue, trace::SpanBuilder};
use parking_lot::{Mutex, RwLock};
use rand::{RngExt as _, seq::IndexedRandom as _};
use tokio::{
    sync::{Notify, watch},
    time::sleep,
};

pub use crate::error::route_error::RouteError;
use crate::{
    cluster::{health::Health, placement_progress::Progress},
    net::{
        directory::Directory,
        peer::Peers,
        request::{Request, RequestError, Response},
    },
    process::{ticks::Ticks, version},
    replica::{Replica, Replicas, closed::Closed, copy_check::CopyCheck, state_turns::Turns},
    telemetry::traces::Span,
};
pub use request_scope::{for_request, time_left, with_deadline};
use tries::{Next, Tries};

/// How long a request looks for a leader before it is refused. Longer than an election, short
/// enough that a client in a minority is told within a bounded time.
const PATIENCE: Duration = Duration::from_secs(5);
/// Pause before the first repetition; it doubles up to [`MAX_PAUSE`].
const MIN_PAUSE: Duration = Duration::from_millis(10);
/// Longest pause between repetitions.
const MAX_PAUSE: Duration = Duration::from_millis(200);
/// An attempt that lasted this long was blocked at a leader, not looking for one: patience starts
/// anew. Longer than it takes to notice a cut connection.
const LONG_ATTEMPT: Duration = Duration::from_secs(10);

/// How often a session is attached for one request: once is enough unless leaders change, or thousands
/// of sessions end while the attach is under way.
const MAX_ATTACHES: usize = 5;

/// Routes requests.
pub struct Router {
    directory: Arc<Directory>,
    peers: Arc<Peers>,
    replicas: RwLock<Replicas>,
    /// False while those that the node starts with are being opened.
    opened: AtomicBool,
    /// True once this process has reported that it is ready.
    pub has_been_ready: AtomicBool,
    /// What the placement driver last saw, if it runs here.
    pub placement: Progress,
    /// The health of this node and of its peers.
    pub health: Health,
    /// For whoever reads a shard's whole state from here.
    pub states: Turns,
    /// Replicas that should be open here and are not.
    pub closed: Closed,
    /// The peers with which this node may take part in Raft.
    pub copy_check: CopyCheck,
    /// Why the cluster's tables were not reached since the start, in words, if they were not.
    pub unheard: Mutex<Option<String>>,
    /// The origin of the node's periodic timers.
    pub ticks: Ticks,
    /// Wakes its waiters after a replica has applied an entry, installed a snapshot, or been added. A task that calls
    /// `notified` before it reads the replicas' states misses no change.
    pub state_changed: Arc<Notify>,
}

impl Router {
    /// A router without local replicas; they are added as they are opened.
    #[must_use]
    pub fn new(directory: Arc<Directory>, peers: Arc<Peers>) -> Self {
        Self {
            directory,
            peers,
            replicas: RwLock::default(),
            opened: AtomicBool::new(false),
            has_been_ready: AtomicBool::new(false),
            placement: Progress::default(),
            health: Health::default(),
            states: Turns::default(),
            closed: Closed::default(),
            copy_check: CopyCheck::default(),
            unheard: Mutex::default(),
            ticks: Ticks::default(),
            state_changed: Arc::default(),
        }
    }

    /// Adds a replica: from now on it is reached.
    pub fn add(&self, replica: Arc<Replica>) {
        self.replicas.write().insert(replica.shard, replica);
        self.state_changed.notify_waiters();
    }

    /// Of the replicas that the node starts with, each is open, or known to stay closed.
    pub fn set_opened(&self) {
        self.opened.store(true, Ordering::Release);
    }

    /// False while the replicas that the node starts with are being opened.
    #[must_use]
    pub fn is_opened(&self) -> bool {
        self.opened.load(Ordering::Acquire)
    }

    /// Takes a replica out: no further request reaches it.
    pub fn remove(&self, shard: ShardId) -> Option<Arc<Replica>> {
        self.replicas.write().remove(&shard)
    }

    /// The replicas that are open on this node.
    #[must_use]
    pub fn replicas(&self) -> Vec<Arc<Replica>> {
        self.replicas.read().values().cloned().collect()
    }

    /// How many there are.
    #[must_use]
    pub fn replica_count(&self) -> usize {
        self.replicas.read().len()
    }

    /// The replica of a shard on this node.
    #[must_use]
    pub fn replica(&self, shard: ShardId) -> Option<Arc<Replica>> {
        self.replicas.read().get(&shard).cloned()
    }

    /// Where things are.
    #[must_use]
    pub const fn directory(&self) -> &Arc<Directory> {
        &self.directory
    }

    /// The other nodes.
    #[must_use]
    pub fn peers(&self) -> &Peers {
        &self.peers
    }

    /// Serves a request at the shard's leader, and tries again while that is safe.
    ///
    /// # Errors
    /// If no leader answers in time, or the outcome is unknown and the request not repeatable.
    #[expect(
        clippy::manual_async_fn,
        reason = "a declared `Send` is proved once, not at every caller"
    )]
    pub fn execute(
        &self,
        shard: ShardId,
        request: &Request,
    ) -> impl Future<Output = Result<Response, RouteError>> + Send {
        async move {
            check_version(request, || self.directory.version())?;
            let mut since = Instant::now();
            let mut began = since;
            let mut pause = MIN_PAUSE;
            let mut hint = None;
            let mut tries = Tries::new(shard, request);
            loop {
                if time_left() == Some(Duration::ZERO) {
                    return Err(tries.late());
                }
                let error = match self.attempt(shard, request, hint.take()).await {
                    Ok(response) => return Ok(response),
                    Err(error) => error,
                };
                if began.elapsed() > LONG_ATTEMPT {
                    since = Instant::now();
                    pause = MIN_PAUSE;
                }
                match tries.failed(error) {
                    Next::Try(leader) => hint = leader,
                    Next::GiveUp(error) => return Err(error),
                }
                if since.elapsed() > PATIENCE {
                    return Err(tries.late());
                }
                if hint.is_none() {
                    let jitter = rand::rng().random_range(0.5..1.0);
                    sleep(pause.mul_f64(jitter)).await;
                    pause = (pause * 2).min(MAX_PAUSE);
                }
                began = Instant::now();
            }
        }
    }

    /// One attempt, at the node that is thought to lead.
    async fn attempt(
        &self,
        shard: ShardId,
        request: &Request,
        hint: Option<NodeId>,
    ) -> Result<Response, RequestError> {
        let me = self.directory.me;
        let leader = hint
            .or_else(|| self.directory.leader(shard))
            .or_else(|| self.replica(shard).map(|_| me))
            .or_else(|| {
                let voters = self.directory.replicas(shard);
                voters.choose(&mut rand::rng()).copied()
            })
            .ok_or(RequestError::NotLeader { leader: None })?;
        if leader == me {
            return match self.replica(shard) {
                Some(replica) => replica.execute(request.clone()).await,
                None => Err(RequestError::NotLeader { leader: None }),
            };
        }
        Box::pin(self.forward(shard, request.clone(), leader)).await
    }

    async fn forward(
        &self,
        shard: ShardId,
        request: Request,
        leader: NodeId,
    ) -> Result<Response, RequestError> {
        let node = self
            .directory
            .node(leader)
            .ok_or(RequestError::Unreachable { node: leader })?;
        let peer = self
            .peers
            .get(leader, &node.peer_address)
            .map_err(|_| RequestError::Unreachable { node: leader })?;
        let follow = self
            .directory
            .watch_leader(shard)
            .ok_or(RequestError::NotLeader { leader: None })?;
        let replaced = replaced(follow, leader);
        let bytes = request.change_bytes();
        let deadline = bytes.and_then(|bytes| self.transit_deadline(leader, bytes, time_left()));
        let _span = matches!(request, Request::Store { .. }).then(|| commit_at(shard, leader));
        tokio::select! {
            answer = peer.execute.call(shard, request, deadline) => answer,
            // The one that was asked has been deposed; its answer may never come.
            _ = replaced => Err(RequestError::UnknownOutcome),
        }
    }

    /// Changes a shard.
    ///
    /// # Errors
    /// As [`Router::execute`].
    #[expect(
        clippy::manual_async_fn,
        reason = "a declared `Send` is proved once, not at every caller"
    )]
    pub fn command(
        &self,
        shard: ShardId,
        command: Command,
    ) -> impl Future<Output = Result<Reply, RouteError>> + Send {
        async move {
            let request = Request::Command(request_scope::marked(command));
            match self.execute(shard, &request).await? {
                Response::Reply(reply) => Ok(reply),
                other => Err(mismatch(&other)),
            }
        }
    }

    /// Changes a shard, by a command that brings bodies.
    ///
    /// # Errors
    /// As [`Router::execute`].
    pub async fn store(
        &self,
        shard: ShardId,
        command: Command,
        bodies: Vec<Bytes>,
    ) -> Result<Reply, RouteError> {
        self.publish(shard, None, command, bodies).await
    }

    /// As [`Router::store`], for the messages of a `queue`.
    ///
    /// # Errors
    /// As [`Router::execute`].
    pub async fn publish(
        &self,
        shard: ShardId,
        queue: Option<Name>,
        command: Command,
        bodies: Vec<Bytes>,
    ) -> Result<Reply, RouteError> {
        let request = Request::Store {
            command,
            bodies,
            queue,
        };
        match self.execute(shard, &request).await? {
            Response::Reply(reply) => Ok(reply),
            other => Err(mismatch(&other)),
        }
    }

    /// Reads the body of a message; none if it is gone.
    ///
    /// # Errors
    /// As [`Router::execute`].
    pub async fn read_body(
        &self,
        shard: ShardId,
        body: &BodyRef,
    ) -> Result<Option<Bytes>, RouteError> {
        match self.execute(shard, &Request::Body(*body)).await? {
            Response::Body(bytes) => Ok(bytes),
            other => Err(mismatch(&other)),
        }
    }

    /// Reads from a shard, linearizably.
    ///
    /// # Errors
    /// As [`Router::execute`].
    #[expect(
        clippy::manual_async_fn,
        reason = "a declared `Send` is proved once, not at every caller"
    )]
    pub fn query(
        &self,
        shard: ShardId,
        query: Query,
    ) -> impl Future<Output = Result<lockstep_model::Answer, RouteError>> + Send {
        async move {
            match self.execute(shard, &Request::Query(query)).await? {
                Response::Answer(answer) => Ok(answer),
                other => Err(mismatch(&other)),
            }
        }
    }

    /// Extends a session; its TTL.
    ///
    /// # Errors
    /// As [`Router::execute`], and if there is no such session.
    pub async fn keep_alive(&self, session: SessionId) -> Result<Millis, RouteError> {
        let home = self.directory.home_of(session);
        match self.execute(home, &Request::KeepAlive(session)).await? {
            Response::KeptAlive(ttl) => Ok(ttl),
            other => Err(mismatch(&other)),
        }
    }

    /// Waits until a session is over, or revoked; the refusal that says so.
    ///
    /// # Errors
    /// As [`Router::execute`].
    pub async fn await_end(&self, session: SessionId) -> Result<Refusal, RouteError> {
        let home = self.directory.home_of(session);
        match self.execute(home, &Request::AwaitEnd(session)).await? {
            Response::Reply(Reply::Refused(refusal)) => Ok(refusal),
            other => Err(mismatch(&other)),
        }
    }

    /// Changes a shard on behalf of a session. If need be, it first makes the session known there, or has the
    /// shard forget old answers that the client has not acknowledged.
    ///
    /// # Errors
    /// As [`Router::execute`]. That the session is gone is a reply, not an error.
    pub async fn session_command(
        &self,
        session: SessionId,
        shard: ShardId,
        command: Command,
    ) -> Result<Reply, RouteError> {
        let mut request = Request::Command(command);
        for _ in 0..MAX_ATTACHES {
            let reply = match self.execute(shard, &request).await? {
                Response::Reply(reply) => reply,
                other => return Err(mismatch(&other)),
            };
            if is_full(&reply) {
                if Box::pin(self.make_room(session, shard, &mut request)).await? {
                    continue;
                }
                return Ok(reply);
            }
            if !matches!(
                reply,
                Reply::Refused(Refusal::Session(SessionRefusal::NotAttached { .. }))
            ) {
                return Ok(reply);
            }
            if let Some(refused) = Box::pin(self.attach(session, shard)).await? {
                return Ok(Reply::Refused(refused));
            }
        }
        Err(RouteError::Overloaded { shard })
    }

    /// Prepares another attempt at a request for which its session had no room. False if there is none to make,
    /// because all its requests wait. A release gets through even then: they may be waiting for it.
    async fn make_room(
        &self,
        session: SessionId,
        shard: ShardId,
        attempt: &mut Request,
    ) -> Result<bool, RouteError> {
        let forget = Command::Lock(LockCommand::ForgetAnswers { session });
        let reply = self.command(shard, forget).await?;
        if let Request::Command(Command::Lock(command)) = attempt
            && let LockCommand::Release {
                request,
                name,
                token,
            } = command
        {
            *command = LockCommand::ReleaseWhenFull {
                request: *request,
                name: name.clone(),
                token: *token,
            };
            return Ok(true);
        }
        Ok(!is_full(&reply))
    }

    /// Records at the session's home that it uses the shard, then tells the shard. A refusal if the
    /// session is gone.
    async fn attach(
        &self,
        session: SessionId,
        shard: ShardId,
    ) -> Result<Option<Refusal>, RouteError> {
        let home = self.directory.home_of(session);
        if home == shard {
            return Ok(Some(Refusal::Session(SessionRefusal::NoSession {
                session,
            })));
        }
        for _ in 0..MAX_ATTACHES {
            let touch = Command::Session(SessionCommand::TouchShard { session, shard });
            let (touch, priority, opened) = match self.command(home, touch).await? {
                Reply::Session(SessionReply::Touched {
                    touch,
                    priority,
                    opened,
                }) => (touch, priority, opened),
                Reply::Refused(refusal) => return Ok(Some(refusal)),
                other => return Err(unexpected(&other)),
            };
            let attach = Command::Session(SessionCommand::Attach {
                session,
                priority,
                opened,
                touch,
            });
            match self.command(shard, attach).await? {
                Reply::Done => return Ok(None),
                Reply::Refused(Refusal::Session(SessionRefusal::AttachTooOld { .. })) => {}
                Reply::Refused(refusal) => return Ok(Some(refusal)),
                other => return Err(unexpected(&other)),
            }
        }
        tracing::warn!(%session, %shard, "attaching keeps being overtaken by ends of sessions");
        Err(RouteError::Overloaded { shard })
    }
}

const fn is_full(reply: &Reply) -> bool {
    matches!(
        reply,
        Reply::Refused(Refusal::Session(SessionRefusal::TooManyInFlight { .. }))
    )
}

/// Refuses a command that some node of the cluster may be unable to read.
fn check_version(
    request: &Request,
    present: impl FnOnce() -> ClusterVersion,
) -> Result<(), RouteError> {
    let (Request::Command(command) | Request::Store { command, .. }) = request else {
        return Ok(());
    };
    // Nearly every request: it need not take the directory's lock.
    let Some(needed) = version::needed_by(command) else {
        return Ok(());
    };
    match present() {
        present if present < needed => Err(RouteError::VersionTooLow { needed, present }),
        _ => Ok(()),
    }
}

/// Returns once somebody else than `leader` is seen to have taken the lead.
async fn replaced(mut follow: watch::Receiver<Option<NodeId>>, leader: NodeId) {
    follow.mark_unchanged();
    while follow.changed().await.is_ok() {
        if follow.borrow_and_update().is_some_and(|now| now != leader) {
            return;
        }
    }
    // The directory is gone, and so is the node: nothing more will be seen.
    std::future::pending::<()>().await;
}

/// The leader of another node does not learn of the trace, so this one tells how long the commit took, with the way there.
fn commit_at(shard: ShardId, leader: NodeId) -> Span {
    Span::for_all(std::iter::once_with(Span::current), || {
        SpanBuilder::from_name("raft commit").with_attributes([
            KeyValue::new("lockstep.shard", i64::from(shard.0)),
            KeyValue::new("lockstep.leader", leader.to_string()),
        ])
    })
}

fn mismatch(response: &Response) -> RouteError {
    RouteError::Incompatible {
        what: format!("it answered {response:?}"),
    }
}

/// A reply that does not belong to its command.
#[must_use]
pub fn unexpected(reply: &Reply) -> RouteError {
    RouteError::Incompatible {
        what: format!("it replied {reply:?}"),
    }
}
