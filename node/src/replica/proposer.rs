//! The leader's queue: collects commands into batches and proposes them to the log.
//!
//! Invariant: commands enter the log in the order in which they were queued, each gets exactly one
//! answer, and memory is bounded by [`MAX_QUEUED`] commands, [`MAX_QUEUED_BYTES`] and a few batches.
//! Callers are answered
//! where the batch is applied, without a detour over another task.

mod acks;
mod depth;
mod in_flight;

use std::{sync::Arc, time::Duration};

use bytes::Bytes;
use lockstep_model::{
    Batch, CacheCommand, Command, DecodeError, NodeId, Outcome, Reply, ShardId, body::Body,
    command::MAX_COMMANDS_PER_BATCH,
};
use openraft::{async_runtime::WatchReceiver as _, errors::ClientWriteError};
use opentelemetry::{KeyValue, trace::SpanBuilder};
use tokio::{
    sync::{OwnedSemaphorePermit, Semaphore, mpsc, oneshot},
    task::yield_now,
    time::{MissedTickBehavior, interval, timeout},
};

use super::{
    Group, Leading, Storing,
    consumers::{Consumers, MAX_OFFERED, Offers},
    expiry_clock::ExpiryClock,
    freeze::Gate,
    read_leases::ReadLeases,
    shard_clock::ShardClock,
    waiters::{Answer, Key, Waiters},
};
use crate::{
    net::request::RequestError,
    process::{adaptive_yield::AdaptiveYield, blocking::block_in_place_if, clock, crash},
    raft::{
        batch_bytes::LARGE_BYTES,
        responder::OnComplete,
        types::{BatchBytes, LeaderId, TypeConfig},
    },
    storage::{Beat, DecodedBatches, DecodedGuard},
    telemetry::{metrics, traces::Span},
};
use acks::Riding;
use in_flight::{Fill, InFlight};

/// Commands that wait to be batched. Beyond that callers are told to come back.
const MAX_QUEUED: usize = 8_192;
/// Bytes of bodies that wait with them: a few of the largest values, and less than a disk takes in a second.
const MAX_QUEUED_BYTES: usize = 64 << 20;
/// Commands of callers in one batch. The rest of it is for offers to consumers: without them these would get nothing
/// while there is much to do. And one command advances the expiry clock.
const MAX_PROPOSALS: usize = MAX_COMMANDS_PER_BATCH - MAX_OFFERED - 1;
/// Bytes after which a batch takes no more commands; the largest single one is 33 KiB. Keeps
/// messages between peers below their bound.
const MAX_BATCH_BYTES: usize = 1 << 20;
/// How long a batch may take to be committed before its callers are told that its outcome is
/// unknown. Longer than an election.
const COMMIT_TIMEOUT: Duration = Duration::from_secs(4);
/// How often that is looked at, while batches are under way.
const LOOK: Duration = Duration::from_millis(500);

struct Proposal {
    command: Command,
    /// What comes with it, in its order.
    bodies: Vec<Bytes>,
    /// See [`Proposer::in_term`].
    term: Option<u64>,
    answer: Answer,
    span: Span,
    /// Its share of [`MAX_QUEUED_BYTES`].
    _room: Option<OwnedSemaphorePermit>,
}

/// A command that has its place in the log's order.
pub struct Enqueued {
    answered: oneshot::Receiver<Result<Reply, RequestError>>,
    /// Set if the reply says something about cached keys.
    read_leases: Option<Arc<ReadLeases>>,
}

impl Enqueued {
    /// Waits for the reply. That of the cache also waits until no follower shows an older state.
    ///
    /// # Errors
    /// As [`Proposer::propose`].
    pub async fn wait(self) -> Result<Reply, RequestError> {
        let reply = self
            .answered
            .await
            .or(Err(RequestError::UnknownOutcome))??;
        match self.read_leases {
            Some(leases) if !leases.await_visible().await => Err(RequestError::UnknownOutcome),
            Some(_) | None => Ok(reply),
        }
    }
}

/// The queue of one shard.
#[derive(Clone)]
pub struct Proposer {
    queue: mpsc::Sender<Proposal>,
    room: Arc<Semaphore>,
    time: Arc<ExpiryClock>,
    read_leases: Arc<ReadLeases>,
    term: Option<u64>,
    pub(super) gate: Arc<Gate>,
}

/// Where a command's answer goes once its batch is applied.
enum Slot {
    Direct(Answer),
    Waiting(Key),
    /// To the consumers that were offered for.
    Offers(Offers),
    /// Nobody waits for it.
    Nobody,
}

/// What Raft says of a batch.
type WriteResult = openraft::raft::ClientWriteResult<TypeConfig>;

/// The callers of one batch.
struct Callers {
    waiters: Arc<Waiters>,
    consumers: Arc<Consumers>,
    slots: Vec<Slot>,
}

impl Callers {
    fn tell(self, result: Result<Vec<Outcome>, RequestError>) {
        match result {
            Ok(outcomes) => {
                for (slot, outcome) in self.slots.into_iter().zip(outcomes) {
                    slot.answer(&self.waiters, &self.consumers, outcome);
                }
            }
            Err(error) => {
                for slot in self.slots {
                    slot.fail(&self.waiters, &self.consumers, &error);
                }
            }
        }
    }
}

impl Proposer {
    /// Starts the worker; it ends when the last handle is dropped.
    #[must_use]
    pub fn start(shard: ShardId, raft: Group, leading: &Leading, storing: &Storing) -> Self {
        let (queue, queued) = mpsc::channel(MAX_QUEUED);
        let gate = Arc::<Gate>::default();
        tokio::spawn(
            Worker {
                shard,
                raft,
                shard_time: Arc::clone(&leading.shard_time),
                time: Arc::clone(&leading.time),
                waiters: Arc::clone(&leading.waiters),
                consumers: Arc::clone(&leading.consumers),
                queued,
                beat: Arc::clone(&storing.beat),
                decoded: Arc::clone(&storing.decoded),
                gate: Arc::clone(&gate),
            }
            .run(),
        );
        let room = Arc::new(Semaphore::new(MAX_QUEUED_BYTES));
        let time = Arc::clone(&leading.time);
        Self {
            queue,
            room,
            time,
            read_leases: Arc::clone(&leading.read_leases),
            term: None,
            gate,
        }
    }

    /// A handle whose commands enter the log in this term or never, for what a leader decides by its own memory. A command
    /// can wait in the queue while the lead is lost and won again.
    #[must_use]
    pub fn in_term(&self, term: u64) -> Self {
        Self {
            term: Some(term),
            ..self.clone()
        }
    }

    /// True once the worker has ended, which it does not while there is a handle: it has panicked.
    #[must_use]
    pub fn has_ended(&self) -> bool {
        self.queue.is_closed()
    }

    /// Proposes a command and waits for its reply, for as long as it is blocked.
    ///
    /// # Errors
    /// If this replica does not lead, loses the lead, or has too much queued.
    pub async fn propose(&self, command: Command) -> Result<Reply, RequestError> {
        self.enqueue(command)?.wait().await
    }

    /// As [`Proposer::propose`], of a command that brings bodies.
    ///
    /// # Errors
    /// As [`Proposer::propose`], and if they are not those that the command names.
    pub async fn store(&self, command: Command, bodies: Vec<Bytes>) -> Result<Reply, RequestError> {
        let named = command.bodies().map(|body| (body.length, body.checksum));
        let found = bodies.iter().map(|body| {
            let length = u32::try_from(body.len()).unwrap_or(u32::MAX);
            (length, crc32fast::hash(body))
        });
        if !named.eq(found) {
            let what = "the bodies are not those that the command names".to_owned();
            return Err(RequestError::Malformed { what });
        }
        self.enter(command, bodies)?.wait().await
    }

    /// Takes its place in the order of commands, now; whoever wants to know waits for the answer.
    ///
    /// # Errors
    /// If too much is queued, or this replica is being closed.
    pub fn enqueue(&self, command: Command) -> Result<Enqueued, RequestError> {
        self.enter(command, Vec::new())
    }

    /// As [`Proposer::enqueue`], of a command that its caller has made for these bodies.
    ///
    /// # Errors
    /// As [`Proposer::enqueue`].
    pub fn enqueue_with(
        &self,
        command: Command,
        bodies: Vec<Bytes>,
    ) -> Result<Enqueued, RequestError> {
        self.enter(command, bodies)
    }

    fn enter(&self, command: Command, bodies: Vec<Bytes>) -> Result<Enqueued, RequestError> {
        if command.uses_expiry_clock() && !self.time.is_synced() {
            return Err(RequestError::NotLeader { leader: None });
        }
        let busy = || {
            metrics::get().refused("shard_queue_full");
            RequestError::Busy
        };
        let bytes = u32::try_from(bodies.iter().map(Bytes::len).sum::<usize>()).unwrap_or(u32::MAX);
        let room = (bytes > 0).then(|| Arc::clone(&self.room).try_acquire_many_owned(bytes));
        let (answer, answered) = oneshot::channel();
        let read_leases = is_about_keys(&command).then(|| Arc::clone(&self.read_leases));
        let proposal = Proposal {
            command,
            bodies,
            term: self.term,
            answer,
            span: Span::current(),
            _room: room.transpose().map_err(|_| busy())?,
        };
        match self.queue.try_send(proposal) {
            Ok(()) => Ok(Enqueued {
                answered,
                read_leases,
            }),
            Err(mpsc::error::TrySendError::Full(_)) => Err(busy()),
            Err(mpsc::error::TrySendError::Closed(_)) => {
                Err(RequestError::NotLeader { leader: None })
            }
        }
    }
}

/// The list of agents is not: a new leader changes it to learn that no earlier lease is left.
const fn is_about_keys(command: &Command) -> bool {
    let is_about_agents = matches!(
        command,
        Command::Cache(CacheCommand::Admit { .. } | CacheCommand::Dismiss { .. })
    );
    matches!(command, Command::Cache(_) | Command::Restore(_)) && !is_about_agents
}

struct Worker {
    shard: ShardId,
    raft: Group,
    shard_time: Arc<ShardClock>,
    time: Arc<ExpiryClock>,
    waiters: Arc<Waiters>,
    consumers: Arc<Consumers>,
    queued: mpsc::Receiver<Proposal>,
    beat: Arc<Beat>,
    decoded: Arc<DecodedBatches>,
    gate: Arc<Gate>,
}

impl Worker {
    async fn run(mut self) {
        crash::part("a proposer");
        let in_flight = Arc::new(InFlight::default());
        let mut looks = interval(LOOK);
        looks.set_missed_tick_behavior(MissedTickBehavior::Delay);
        let mut gathered = Gathered::default();
        let (mut last, mut riding) = (Fill::Few, Riding::default());
        let mut yields = AdaptiveYield::default();
        loop {
            let next = async {
                in_flight.room().await;
                // Consumers with room and messages for them are worth a batch too.
                tokio::select! {
                    biased;
                    more = gathered.take_from(&mut self.queued, &mut yields) => (more, false),
                    () = self.consumers.wanted.notified() => (true, true),
                }
            };
            let (more, is_wanted) = tokio::select! {
                next = next => next,
                _ = looks.tick(), if !in_flight.is_empty() => {
                    for callers in in_flight.older_than(COMMIT_TIMEOUT) {
                        callers.tell(Err(RequestError::UnknownOutcome));
                    }
                    continue;
                }
            };
            if !more {
                return;
            }
            // Only a busy shard: a single caller would pay with its latency, and a full batch gains nothing.
            if last == Fill::Many {
                self.beat.next().await;
            }
            gathered.top_up(&mut self.queued);
            if !is_wanted && gathered.has_only_acks() && riding.waits() {
                let ride = timeout(acks::PATIENCE, self.next_ride(&mut gathered));
                riding.waited(ride.await.is_err());
            }
            let _unpaused = self.gate.pass().await;
            last = gathered.fill();
            metrics::get().batch(gathered.proposals.len());
            self.propose(std::mem::take(&mut gathered), &in_flight)
                .await;
        }
    }

    /// Gathers until there is something other than acknowledgements.
    async fn next_ride(&mut self, gathered: &mut Gathered) {
        while gathered.has_only_acks() {
            tokio::select! {
                biased;
                // With messages that wait, the room that an acknowledgement makes is needed now.
                () = self.consumers.wanted.notified() => return,
                next = self.queued.recv() => match next {
                    Some(next) => gathered.add(next),
                    None => return,
                },
            }
            gathered.top_up(&mut self.queued);
        }
    }

    /// Puts a batch into the log.
    async fn propose(&self, gathered: Gathered, in_flight: &Arc<InFlight>) {
        let fill = gathered.fill();
        let mut proposals = gathered.proposals;
        let leader = self.refuse_outdated(&mut proposals);
        let span = self.span_of(&proposals);
        let mut bodies = Vec::new();
        for proposal in &mut proposals {
            let of_command = proposal.command.bodies();
            bodies.extend(of_command.zip(proposal.bodies.drain(..)));
        }
        let (mut commands, mut slots) = self.slots(proposals);
        for offers in self.consumers.offers(&commands) {
            commands.push(offers.command());
            slots.push(Slot::Offers(offers));
        }
        if commands.is_empty() {
            // The consumers have gone, or others have taken the messages.
            return;
        }
        if commands.iter().any(Command::uses_expiry_clock)
            && let Some(advance) = self.time.advance()
        {
            commands.insert(0, Command::Clock(advance));
            slots.insert(0, Slot::Nobody);
        }
        let callers = Callers {
            waiters: Arc::clone(&self.waiters),
            consumers: Arc::clone(&self.consumers),
            slots,
        };
        let batch = Batch {
            at: self.shard_time.now(),
            wall: clock::now(),
            commands,
        };
        let (content, decoded) = self.encode(batch, &bodies, gathered.bytes);
        let decoded = match decoded {
            Ok(decoded) => decoded,
            Err(error) => {
                tracing::error!(shard = %self.shard, %error, "a batch cannot be read back");
                let what = error.to_string();
                return callers.tell(Err(RequestError::Malformed { what }));
            }
        };
        let number = in_flight.add(callers, fill, decoded);
        let told = Arc::clone(in_flight);
        let responder = OnComplete::new(move |result: WriteResult| {
            drop(span);
            // None if they were told already that it took too long.
            if let Some(callers) = told.take(number, result.is_ok()) {
                callers.tell(match result {
                    Ok(written) => Ok(written.data.0),
                    Err(error) => Err(refused(error)),
                });
            }
        });
        let mut write = self.raft.write(content).responder(responder);
        if let Some(leader) = leader {
            write = write.with_leader(leader);
        }
        if let Err(fatal) = write.await {
            // Its host has closed it, or will report why it has failed.
            tracing::debug!(shard = %self.shard, %fatal, "the replica has stopped");
            if let Some(callers) = in_flight.take(number, false) {
                callers.tell(Err(RequestError::NotLeader { leader: None }));
            }
        }
    }

    /// Encodes a batch of about so many bytes, and reads it back. What cannot be read would stop every replica for good,
    /// so it must not get into the log.
    fn encode(
        &self,
        batch: Batch,
        bodies: &[(Body, Bytes)],
        bytes: usize,
    ) -> (BatchBytes, Result<DecodedGuard, DecodeError>) {
        block_in_place_if(bytes > LARGE_BYTES, || {
            let content = BatchBytes::new(&batch, bodies);
            let decoded = self.decoded.decode(&content, batch);
            (content, decoded)
        })
    }

    /// Refuses the commands of earlier terms. Returns the leader that must append the others, if any of them cares.
    fn refuse_outdated(&self, proposals: &mut Vec<Proposal>) -> Option<LeaderId> {
        proposals.iter().find_map(|proposal| proposal.term)?;
        let term = self.raft.metrics().borrow_watched().current_term;
        for outdated in proposals.extract_if(.., |it| it.term.is_some_and(|own| own < term)) {
            let _ = outdated
                .answer
                .send(Err(RequestError::NotLeader { leader: None }));
        }
        Some(LeaderId {
            term: proposals
                .iter()
                .filter_map(|proposal| proposal.term)
                .min()?,
            node_id: *self.raft.node_id(),
        })
    }

    /// Lasts until the batch is applied.
    fn span_of(&self, proposals: &[Proposal]) -> Span {
        Span::for_all(
            proposals.iter().map(|proposal| proposal.span.clone()),
            || {
                SpanBuilder::from_name("raft commit").with_attributes([
                    KeyValue::new("lockstep.shard", i64::from(self.shard.0)),
                    KeyValue::new("lockstep.commands", proposals.len() as i64),
                ])
            },
        )
    }

    /// Separates commands from where their answers go; those that may block are registered.
    fn slots(&self, proposals: Vec<Proposal>) -> (Vec<Command>, Vec<Slot>) {
        // With room for the clock's command and an offer.
        let mut commands = Vec::with_capacity(proposals.len() + 2);
        let mut slots = Vec::with_capacity(commands.capacity());
        for proposal in proposals {
            slots.push(match proposal.command.waits() {
                Some(key) => {
                    self.waiters.register(key, proposal.answer);
                    Slot::Waiting(key)
                }
                None => Slot::Direct(proposal.answer),
            });
            commands.push(proposal.command);
        }
        (commands, slots)
    }
}

/// What the next batch will have, within its bounds.
#[derive(Default)]
struct Gathered {
    proposals: Vec<Proposal>,
    bytes: usize,
}

impl Gathered {
    fn add(&mut self, proposal: Proposal) {
        self.bytes += proposal.command.weight();
        self.proposals.push(proposal);
    }

    fn is_full(&self) -> bool {
        self.proposals.len() >= MAX_PROPOSALS || self.bytes >= MAX_BATCH_BYTES
    }

    fn has_only_acks(&self) -> bool {
        let mut commands = self.proposals.iter().map(|proposal| &proposal.command);
        !self.proposals.is_empty() && !self.is_full() && commands.all(acks::is_ack)
    }

    fn fill(&self) -> Fill {
        Fill::of(self.proposals.len(), self.is_full())
    }

    /// Waits for a first command, and lets the tasks run that are about to bring more. False if there will be none.
    /// It may be dropped before its end, and asked again.
    async fn take_from(
        &mut self,
        queued: &mut mpsc::Receiver<Proposal>,
        yields: &mut AdaptiveYield,
    ) -> bool {
        if self.proposals.is_empty() {
            let Some(first) = queued.recv().await else {
                return false;
            };
            self.add(first);
        }
        if yields.should_yield() {
            yield_now().await;
            yields.record(!queued.is_empty());
        }
        true
    }

    /// Takes what is there now.
    fn top_up(&mut self, queued: &mut mpsc::Receiver<Proposal>) {
        self.proposals.reserve(queued.len().min(MAX_PROPOSALS));
        while !self.is_full()
            && let Ok(next) = queued.try_recv()
        {
            self.add(next);
        }
    }
}

impl Slot {
    fn answer(self, waiters: &Waiters, consumers: &Consumers, outcome: Outcome) {
        match (self, outcome) {
            (Self::Direct(answer), Outcome::Done(reply)) => {
                let _ = answer.send(Ok(reply));
            }
            (Self::Waiting(key), Outcome::Done(reply)) => waiters.finish(key, Ok(reply)),
            (Self::Waiting(_), Outcome::Pending) | (Self::Nobody, _) => {}
            (Self::Offers(offers), Outcome::Done(reply)) => {
                consumers.answered(&offers, Some(&reply));
            }
            // A command that cannot block was blocked: drop the answer, which tells its caller
            // that the outcome is unknown.
            (Self::Direct(_) | Self::Offers(_), Outcome::Pending) => {
                tracing::error!("a command that does not wait is pending");
            }
        }
    }

    fn fail(self, waiters: &Waiters, consumers: &Consumers, error: &RequestError) {
        match self {
            Self::Direct(answer) => {
                let _ = answer.send(Err(error.clone()));
            }
            Self::Waiting(key) => waiters.finish(key, Err(error.clone())),
            Self::Offers(offers) => consumers.answered(&offers, None),
            Self::Nobody => {}
        }
    }
}

/// A batch that was rejected before it was appended was not done; all else is unknown.
fn refused(error: ClientWriteError<TypeConfig>) -> RequestError {
    match error {
        ClientWriteError::ForwardToLeader(forward) => RequestError::NotLeader {
            leader: forward.leader_id.map(NodeId),
        },
        ClientWriteError::LogEntryDiscarded(_)
        | ClientWriteError::ChangeMembershipError(_)
        | ClientWriteError::PreconditionFailed(_) => RequestError::UnknownOutcome,
    }
}
