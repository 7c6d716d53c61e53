//! One shard's copy on this node: the member of the Raft group, its state machine, and, while it
//! leads, the queue of commands, the blocked requests and the session clock.
//!
//! Invariant: there is one way to change a shard: [`Replica::execute`] on its leader, through the
//! proposer's batches, through the log.

use std::{
    collections::BTreeMap,
    collections::BTreeSet,
    sync::{
        Arc,
        atomic::{AtomicBool, Ordering},
    },
    time::{Duration, Instant},
};

use bytes::Bytes;
use lockstep_model::{
    Answer, Command, Machine, Millis, NodeId, Query, QueueAnswer, Refusal, Reply, SessionCommand,
    SessionId, SessionRefusal, ShardId, body::BodyRef,
};
use openraft::{
    LinearizerOption, Raft, ReadPolicy, ServerState, async_runtime::WatchReceiver as _,
    errors::Fatal,
};
use tokio::{sync::oneshot, time::timeout};
use tokio_util::sync::{CancellationToken, DropGuard};

use self::{history::History, staleness::LeaderProgress};
use crate::{
    net::request::{Request, RequestError, Response},
    process::{boot_time::BootTime, long_lock::LongRwLock, memory::Memory},
    raft::{confirmations::Confirmations, types::TypeConfig},
    storage::{Beat, BodyStore, DecodedBatches, MachineStore, Space},
};

pub mod admission;
pub mod cache_values;
pub mod capacity;
pub mod clock;
pub mod closed;
pub mod consumers;
pub mod copy_check;
mod effects;
pub mod eligibility;
pub mod expiry_clock;
pub mod freeze;
pub mod handover;
pub mod heartbeats;
pub mod history;
mod large_entries;
pub mod leader_contact;
mod leading;
pub mod log_keeper;
pub mod members;
pub mod memory_users;
pub mod proposer;
pub mod read_leases;
pub mod role;
pub mod shard_clock;
pub mod staleness;
pub mod state_turns;
mod timers;
pub mod waiters;

use clock::{KeepAlive, SessionClock};
use consumers::Consumers;
pub use effects::Effects;
use eligibility::Eligibility;
use expiry_clock::ExpiryClock;
pub use leading::Leading;
use log_keeper::LogKeeper;
use proposer::Proposer;
use read_leases::ReadLeases;
use shard_clock::ShardClock;
use waiters::{END, Waiters};

/// How long a linearizable read may wait for a quorum to confirm the leader.
const READ_TIMEOUT: Duration = Duration::from_secs(4);

/// A shard without a leader for so long after the start has lost its quorum.
const LEADERLESS_GRACE: Duration = Duration::from_secs(10);

/// The Raft handle of a replica.
pub type Group = Raft<TypeConfig, MachineStore>;

/// One shard's copy on this node.
pub struct Replica {
    /// The shard.
    pub shard: ShardId,
    /// The group member.
    pub raft: Group,
    /// The state that was applied so far.
    pub machine: Arc<LongRwLock<Machine>>,
    /// The shard's time, for locks.
    pub shard_time: Arc<ShardClock>,
    /// The time of its queues and its cache.
    pub time: Arc<ExpiryClock>,
    /// The leader's session clock.
    pub clock: Arc<SessionClock>,
    /// The leader's blocked requests.
    pub waiters: Arc<Waiters>,
    /// The consumers of queues that the leader serves.
    pub consumers: Arc<Consumers>,
    /// The bodies of messages.
    pub bodies: BodyStore,
    /// The leader's queue.
    pub proposer: Proposer,
    /// Which followers answer reads of the cache.
    pub read_leases: Arc<ReadLeases>,
    decoded: Arc<DecodedBatches>,
    /// What has changed lately, for those who watch.
    pub history: Arc<History>,
    /// Whether it follows its leader, for those who watch.
    pub leader_progress: LeaderProgress,
    /// When it last heard from a leader.
    pub contact: leader_contact::LeaderContact,
    /// When a leader last began to hand over.
    pub handover: handover::LastHandover,
    /// Whether it may take part in elections.
    pub eligibility: Eligibility,
    /// Keeps its log within its bytes.
    pub keeper: LogKeeper,
    /// Held while the leader compares the replicas: a second marker would replace the states that they have frozen.
    pub comparing: tokio::sync::Mutex<()>,
    /// Cancelled if what looks after it has ended by itself.
    pub untended: CancellationToken,
    /// Cancelled once its state machine has ended.
    inert: CancellationToken,
    space: Arc<Space>,
    memory: Arc<Memory>,
    /// What the other voters have left of disk space and memory.
    pub voters_capacity: capacity::VotersCapacity,
    role: role::RoleWatch,
    lease: Duration,
    confirmations: Arc<Confirmations>,
    opened: Instant,
    caught_up: AtomicBool,
    _heartbeats: DropGuard,
}

impl Replica {
    /// Puts the parts together.
    #[must_use]
    pub fn new(
        shard: ShardId,
        raft: Group,
        storing: Storing,
        leading: &Leading,
        eligibility: Eligibility,
        lease: Duration,
        schedule: heartbeats::Schedule,
    ) -> Self {
        let role = role::watch(raft.server_metrics());
        Self {
            shard,
            proposer: Proposer::start(shard, raft.clone(), leading, &storing),
            _heartbeats: heartbeats::start(raft.clone(), role.clone(), schedule),
            role,
            raft,
            machine: storing.machine,
            keeper: storing.keeper,
            comparing: tokio::sync::Mutex::default(),
            untended: CancellationToken::new(),
            inert: storing.inert,
            space: storing.space,
            memory: storing.memory,
            voters_capacity: capacity::VotersCapacity::default(),
            shard_time: Arc::clone(&leading.shard_time),
            time: Arc::clone(&leading.time),
            clock: Arc::clone(&leading.clock),
            waiters: Arc::clone(&leading.waiters),
            consumers: Arc::clone(&leading.consumers),
            bodies: storing.bodies,
            read_leases: Arc::clone(&leading.read_leases),
            decoded: storing.decoded,
            history: Arc::clone(&leading.history),
            leader_progress: LeaderProgress::default(),
            contact: leader_contact::LeaderContact::new(BootTime::now()),
            handover: handover::LastHandover::default(),
            eligibility,
            lease,
            confirmations: Arc::clone(&leading.confirmations),
            opened: Instant::now(),
            caught_up: AtomicBool::new(false),
        }
    }

    /// True while this replica leads and a quorum has confirmed that within the lease: nobody else
    /// can lead now. False from the moment when the lead is handed over.
    #[must_use]
    pub fn leads(&self) -> bool {
        let until = self.leads_until();
        until.is_some_and(|until| BootTime::now() < until)
    }

    /// As [`Self::leads`], but also while a quorum's answers keep arriving too late for a lease. Raft admits writes for
    /// as long. This is enough for whatever goes through the log, or waits for [`Self::confirm_leadership`].
    #[must_use]
    pub fn is_followed(&self) -> bool {
        let Some(until) = self.leads_until() else {
            return false;
        };
        let now = BootTime::now();
        now < until || {
            let answered = self.raft.metrics().borrow_watched().last_quorum_acked;
            answered.is_some_and(|at| now < at.into_inner() + self.lease)
        }
    }

    /// As [`Self::leads`], but a quorum may be late: followers answer only after their syncs, so on slow disks the lease
    /// lapses with every commit. This is enough for whatever goes through the log.
    #[must_use]
    pub fn probably_leads(&self) -> bool {
        /// How long after the end of its lease.
        const TOLERANCE: Duration = Duration::from_secs(2);
        let until = self.leads_until();
        until.is_some_and(|until| BootTime::now() < until + TOLERANCE)
    }

    /// Until when it leads in the strict sense, as far as is known now; none if it does not.
    #[must_use]
    pub fn leads_until(&self) -> Option<BootTime> {
        let asked = cfg!(debug_assertions).then(BootTime::now);
        let metrics = self.raft.metrics();
        let metrics = metrics.borrow_watched();
        if metrics.state != ServerState::Leader {
            return None;
        }
        let voters = metrics.membership_config.membership().get_joint_config();
        let confirmed = self
            .confirmations
            .for_lease(metrics.vote.leader_id, voters)?;
        let until = confirmed + self.lease;
        if let Some(asked) = asked.filter(|asked| *asked < until) {
            // The simulation checks every lease.
            tracing::trace!(
                target: "lockstep_node::lease",
                shard = self.shard.0,
                term = metrics.current_term,
                voters = voters.iter().map(BTreeSet::len).max(),
                asked_ms = asked.millis(),
                confirmed_ms = confirmed.millis(),
            );
        }
        Some(until)
    }

    /// Hands the lead over to another voter. The lease on it is given up first, and for good: the other
    /// one is elected without waiting for its end, and an answer that confirms it late must not bring it
    /// back. Raft proposes nothing more under the same vote either.
    ///
    /// # Errors
    /// If Raft has stopped.
    pub async fn hand_over(&self, to: NodeId) -> Result<(), Fatal<TypeConfig>> {
        let vote = self.raft.metrics().borrow_watched().vote;
        // A candidate hands nothing over, and may still win its term.
        if vote.committed {
            self.confirmations.give_up_lease(vote.leader_id.term);
        }
        self.raft.trigger().transfer_leader(to.0).await
    }

    /// This replica has voted for another one, and is about to tell it. A late answer may have renewed its lease
    /// without Raft's knowledge, so that lease ends here.
    pub fn voted_in(&self, term: u64) {
        self.confirmations.give_up_lease(term);
    }

    /// Wakes when its state, vote, leader or members change.
    #[must_use]
    pub fn role(&self) -> role::RoleWatch {
        self.role.clone()
    }

    /// The term that this replica is in.
    #[must_use]
    pub fn term(&self) -> u64 {
        self.raft.metrics().borrow_watched().current_term
    }

    /// Who leads, as far as this replica knows.
    #[must_use]
    pub fn leader(&self) -> Option<NodeId> {
        self.raft
            .metrics()
            .borrow_watched()
            .current_leader
            .map(NodeId)
    }

    /// True once this replica has applied all that it knew to be committed while somebody led; it
    /// stays true. A shard that finds no leader for [`LEADERLESS_GRACE`] does not hold the node up.
    #[must_use]
    pub fn caught_up(&self) -> bool {
        if self.caught_up.load(Ordering::Relaxed) {
            return true;
        }
        let metrics = self.raft.metrics();
        let metrics = metrics.borrow_watched();
        let led = metrics.current_leader.is_some();
        let applied = led
            && metrics.cluster_committed.is_some()
            && metrics.last_applied >= metrics.cluster_committed;
        let caught_up = applied || (!led && self.opened.elapsed() > LEADERLESS_GRACE);
        if applied {
            self.caught_up.store(true, Ordering::Relaxed);
        }
        caught_up
    }

    /// Why this replica is of no use, if so: Raft has given it up, and it neither votes nor serves, or
    /// one of its parts has ended. Only opening it anew helps.
    #[must_use]
    pub fn stopped(&self) -> Option<String> {
        let metrics = self.raft.metrics();
        if let Err(fatal) = &metrics.borrow_watched().running_state {
            return Some(fatal.to_string());
        }
        let ended = [
            ("its proposer", self.proposer.has_ended()),
            // Raft notices that only when the next entry is committed.
            ("its state machine", self.inert.is_cancelled()),
            ("what looks after it", self.untended.is_cancelled()),
        ];
        let (part, _) = ended.into_iter().find(|(_, ended)| *ended)?;
        Some(format!("{part} has ended"))
    }

    /// Ends its part in the group, and lets go of all who wait for an answer here: they ask the next leader.
    pub async fn shut_down(&self) {
        if let Err(error) = self.raft.shutdown().await {
            tracing::warn!(shard = %self.shard, %error, "the replica did not stop cleanly");
        }
        // Last, because what was still applied may have had somebody wait.
        self.clock.stop();
        self.waiters.clear();
        self.consumers.clear();
    }

    fn not_leader(&self) -> RequestError {
        let me = *self.raft.node_id();
        RequestError::NotLeader {
            leader: self.leader().filter(|leader| leader.0 != me),
        }
    }

    /// Serves a request, if this replica leads.
    ///
    /// # Errors
    /// If it does not lead, or loses the lead meanwhile.
    #[expect(
        clippy::manual_async_fn,
        reason = "a declared `Send` is proved once, not at every caller"
    )]
    pub fn execute(
        &self,
        request: Request,
    ) -> impl Future<Output = Result<Response, RequestError>> + Send {
        async move {
            if !self.leads() {
                Box::pin(self.admit_without_lease(&request)).await?;
            }
            let growing = match &request {
                Request::Command(command) => command.grows().then_some((command, None)),
                Request::Store { command, queue, .. } => Some((command, queue.as_ref())),
                Request::Body(_)
                | Request::Query(_)
                | Request::KeepAlive(_)
                | Request::AwaitEnd(_) => None,
            };
            if let Some(refusal) = growing.and_then(|(it, queue)| self.refuses(it, queue)) {
                return Err(refusal);
            }
            match request {
                Request::Command(command) => {
                    if let Command::Session(SessionCommand::Resume { session }) = &command
                        && self.clock.runs_in(self.term())
                        && !self.clock.postpone(*session, BootTime::now())
                    {
                        return Err(RequestError::NoSession);
                    }
                    self.proposer.propose(command).await.map(Response::Reply)
                }
                Request::Store {
                    command, bodies, ..
                } => {
                    let stored = Box::pin(self.store(command, bodies)).await;
                    stored.map(Response::Reply)
                }
                Request::Body(body) => Box::pin(self.body(&body)).await.map(Response::Body),
                Request::Query(query) => Box::pin(self.read(&query)).await.map(Response::Answer),
                Request::KeepAlive(session) => Box::pin(self.keep_alive(session))
                    .await
                    .map(Response::KeptAlive),
                Request::AwaitEnd(session) => {
                    Box::pin(self.await_end(session)).await.map(Response::Reply)
                }
            }
        }
    }

    /// What is answered from memory under a lease waits for a quorum round without one.
    async fn admit_without_lease(&self, request: &Request) -> Result<(), RequestError> {
        if !self.is_followed() {
            return Err(self.not_leader());
        }
        match request {
            // These reach a quorum anyway.
            Request::Command(_) | Request::Store { .. } | Request::Query(_) => Ok(()),
            Request::Body(_) | Request::KeepAlive(_) | Request::AwaitEnd(_) => {
                self.confirm_leadership().await
            }
        }
    }

    /// A linearizable read (ReadIndex, Raft dissertation section 6.4).
    async fn read(&self, query: &Query) -> Result<Answer, RequestError> {
        self.confirm_leadership().await?;
        self.prepare_for(query).await?;
        let mut answer = self.answer(query).await;
        let shows_keys = matches!(query, Query::Cache(_) | Query::Backup(_));
        if shows_keys && !self.read_leases.await_visible().await {
            return Err(self.not_leader());
        }
        // The machine's time stands still between two batches.
        if let Answer::Queue(QueueAnswer::Queue(Some(view))) = &mut answer {
            view.now = self.time.now();
        }
        if let Answer::Queue(QueueAnswer::Queues(views)) = &mut answer {
            let now = self.time.now();
            for view in views {
                view.now = now;
            }
        }
        if let Answer::Backup(answer) = &mut answer {
            answer.now = self.time.now();
        }
        Ok(answer)
    }

    /// If the body is damaged the caller tries again: by then it is repaired, or another replica leads.
    async fn body(&self, body: &BodyRef) -> Result<Option<Bytes>, RequestError> {
        let read = self.bodies.body(body).await;
        read.map_err(|_| RequestError::NotLeader { leader: None })
    }

    /// Returns once a quorum has confirmed, after this call began, that this replica leads, and it
    /// has applied all that was committed then.
    ///
    /// # Errors
    /// If it does not lead, or no quorum answers in time.
    #[expect(
        clippy::manual_async_fn,
        reason = "a declared `Send` is proved once, not at every caller"
    )]
    pub fn confirm_leadership(&self) -> impl Future<Output = Result<(), RequestError>> + Send {
        async move {
            let began = BootTime::now();
            let leader = self.raft.metrics().borrow_watched().vote.leader_id;
            let confirmed = async {
                // Raft sees a late answer up to two heartbeat intervals after it has come.
                let policy = LinearizerOption::from(ReadPolicy::ReadIndex);
                let policy = policy.with_wait_timeout(2 * self.lease);
                let read = self.raft.ensure_linearizable(policy).await;
                read.ok()?;
                // openraft only infers which message an answer is for: see `raft::confirmations`.
                let voters = {
                    let metrics = self.raft.metrics();
                    let metrics = metrics.borrow_watched();
                    if metrics.vote.leader_id != leader {
                        return None;
                    }
                    let members = metrics.membership_config.membership();
                    members.get_joint_config().clone()
                };
                self.confirmations
                    .quorum_since(began, leader, &voters)
                    .await;
                Some(())
            };
            let confirmed = timeout(READ_TIMEOUT, confirmed).await;
            confirmed.ok().flatten().ok_or_else(|| self.not_leader())
        }
    }

    async fn keep_alive(&self, session: SessionId) -> Result<Millis, RequestError> {
        if !self.clock.runs_in(self.term()) {
            return Err(RequestError::NotLeader { leader: None });
        }
        let revive = || {
            self.proposer
                .enqueue(Command::Session(SessionCommand::Revive { session }))
        };
        match self.clock.keep_alive(session, BootTime::now(), revive) {
            KeepAlive::Alive(ttl) => Ok(ttl),
            KeepAlive::Revived { ttl, proposed } => {
                let mut revival = Revival {
                    clock: &self.clock,
                    session,
                    done: false,
                };
                revival.done = proposed?.wait().await? == Reply::Done;
                if revival.done {
                    Ok(ttl)
                } else {
                    // Its end came first.
                    Err(RequestError::NoSession)
                }
            }
            KeepAlive::Gone => Err(RequestError::NoSession),
            KeepAlive::NotReady => Err(RequestError::NotLeader { leader: None }),
        }
    }

    /// Waits until a session is over, or revoked; the refusal that says so.
    async fn await_end(&self, session: SessionId) -> Result<Reply, RequestError> {
        let (answer, answered) = oneshot::channel();
        // Registered first, so that an end that comes meanwhile is not missed.
        self.waiters.register((session, END), answer);
        // Until the clock runs, what earlier leaders committed may not be applied here.
        let runs = self.clock.runs_in(self.term());
        let end_in = |machine: &Machine| match machine {
            Machine::Data(shard) => shard.end_of(session),
            Machine::Meta(_) => Some(Refusal::Session(SessionRefusal::NoSession { session })),
        };
        let over = match (runs, self.machine.read_with(end_in).await) {
            (false, _) => Some(Err(RequestError::NotLeader { leader: None })),
            (true, Some(refusal)) => Some(Ok(Reply::Refused(refusal))),
            (true, None) => None,
        };
        if let Some(over) = over {
            self.waiters.finish((session, END), over);
        }
        answered.await.unwrap_or(Err(RequestError::UnknownOutcome))
    }
}

/// A keep-alive whose proposal is under way. The clock is told how it ended, also where nobody waits for
/// it any more.
struct Revival<'a> {
    clock: &'a SessionClock,
    session: SessionId,
    done: bool,
}

impl Drop for Revival<'_> {
    fn drop(&mut self) {
        self.clock.revived(self.session, self.done);
    }
}

/// What a replica has on disk and in memory.
pub struct Storing {
    /// The state that was applied so far.
    pub machine: Arc<LongRwLock<Machine>>,
    /// Keeps its log within its bytes.
    pub keeper: LogKeeper,
    /// The room on its node's volume.
    pub space: Arc<Space>,
    /// The pace of its node's syncs.
    pub beat: Arc<Beat>,
    /// Batches that the machine need not decode.
    pub decoded: Arc<DecodedBatches>,
    /// The bodies of its messages.
    pub bodies: BodyStore,
    /// What its node uses of its memory.
    pub memory: Arc<Memory>,
    /// Cancelled once the state machine has ended.
    pub inert: CancellationToken,
}

/// All replicas on this node.
pub type Replicas = BTreeMap<ShardId, Arc<Replica>>;

#[cfg(test)]
mod tests;
