//! Folds a batch of programs into one transaction: reserves their keys, runs them in order, commits, and answers.
//!
//! The next batch does not wait for that commit. It sees the writes that are under way, and its own transaction expects
//! their versions, so it is refused if they were lost.
//!
//! Invariant: nobody is answered before all that the batch has read or written is committed.

use std::{
    collections::VecDeque,
    sync::{Arc, atomic::Ordering::Relaxed},
    time::Duration,
};

use lockstep_model::{
    CacheRefusal, Machine, Refusal, Reply,
    cache::{
        id::NamespaceId,
        store::{commit::Commit, definition::MAX_BYTES, receipt::ProgramStatus},
        view::{Finished, Need, View},
    },
    meta::NamespaceRecord,
    tenant,
};
use parking_lot::Mutex;
use tokio::{sync::RwLock, time::Instant};

use super::{
    budget::{Account, Budget, Short},
    execution::Execution,
    flow::{self, BatchResults, CommitOrder, JobResult},
    pending::{Pending, PendingCommit},
    queue::Job,
    receipts::Receipts,
    source::{SharedSource, Source},
    task::{Code, Failure, Outcome, Task},
    window::WindowPermit,
};
use crate::{
    error::over_quota::OverQuota,
    net::request::RequestError,
    process::{
        blocking::{block_in_place, block_in_place_if, poll_blocking},
        long_lock::LongMutex,
        memory::{self, Loan, MemoryUser, QuotaUse, Shortage},
    },
    replica::{admission::Growth, capacity::ShortResource},
    service::{
        broker::{Broker, DatabaseId},
        cache::{
            coherence::{
                agent::CallError,
                events::Events,
                home::{Claim, Reservation, ShardHome},
            },
            convert, fence,
        },
        context::NodeContext,
        redis::interpreter::Thread,
    },
};

/// Bytes of values, read, written or in replies, after which a batch runs no more programs.
const MAX_BATCH_BYTES: usize = 2 << 20;
/// The same in time: others wait for its keys.
const MAX_BATCH_TIME: Duration = Duration::from_millis(50);
/// While the shard has ample room, a program that writes less is not weighed: the next measurement comes soon enough.
const WEIGHED_BYTES: usize = 64 << 10;
/// A large write that still lacks memory so shortly before its deadline is refused, so that its client learns why.
const LAST_ATTEMPT: Duration = Duration::from_secs(1);

/// Of one namespace in one shard.
pub(super) struct Runner {
    namespace: NamespaceId,
    /// None if it is no Redis database.
    database: Option<DatabaseId>,
    pending: Arc<LongMutex<Pending>>,
    /// Each transaction under way holds it for reading, so a writer waits for all of them.
    commits: Arc<RwLock<()>>,
    account: Arc<Account>,
    order: CommitOrder,
}

/// A batch whose keys are reserved.
struct Batch {
    execution: Execution,
    /// None in a namespace without a limit.
    budget: Option<Budget>,
    has_ample_room: bool,
    /// What its programs add to the state.
    claim: memory::Reservation,
    /// Set if its tenant has used up its quota.
    quota: Option<QuotaUse>,
    /// Written, or in replies.
    bytes: usize,
    /// For the copies of its large writes.
    loans: Vec<Loan>,
    results: BatchResults,
    receipts: Receipts,
}

impl Runner {
    pub(super) fn new(namespace: NamespaceId, database: Option<DatabaseId>) -> Self {
        Self {
            namespace,
            database,
            pending: Arc::default(),
            commits: Arc::default(),
            account: Account::new(namespace),
            order: CommitOrder::default(),
        }
    }

    /// Runs jobs, and proposes their transaction; they are answered later. Returns those that did not fit, or
    /// all if a waiter that they have served cannot get its reply.
    pub(super) async fn run(
        &self,
        context: &Arc<NodeContext>,
        home: &Arc<ShardHome>,
        jobs: VecDeque<Job>,
        mut turn: WindowPermit,
    ) -> VecDeque<Job> {
        let keys = jobs.iter().flat_map(|job| &job.task.keys);
        let mut keys: Vec<_> = keys.cloned().collect();
        keys.sort_unstable();
        keys.dedup();
        let watches = jobs
            .iter()
            .filter(|job| matches!(job.task.code, Code::Watch));
        home.expire_before_watch(watches.flat_map(|job| &job.task.keys));
        let reserved = home.reserve(keys).await.ok_or(Failure::NotDone);
        let jobs = fence::validate(context, jobs).await;
        let name = jobs.front().map(|job| &job.task.namespace.record.name);
        let tenant = name.and_then(|name| tenant::of_name(name.as_str()));
        let opened = reserved.and_then(|it| self.open(&context.broker, it, tenant));
        let (mut batch, mut view) = match opened {
            Ok(opened) => opened,
            Err(failure) => {
                for job in jobs {
                    job.answer(Err(failure.clone()));
                }
                return VecDeque::new();
            }
        };
        if batch.may_patch() {
            view.allow_patches(home.patch_room());
        }
        batch.results.ran.reserve(jobs.len());
        // Changing threads costs more than a short script, so a batch does it once for all its programs.
        let may_block = jobs.iter().any(|job| job.task.code.may_block());
        if may_block {
            batch.execution.thread = Thread::Blocking;
        }
        let running = Box::pin(batch.run_jobs(Arc::clone(context), view, jobs));
        let (ran, jobs) = match may_block {
            true => poll_blocking(running).await,
            false => running.await,
        };
        let Some((batch, view)) = ran else {
            return jobs;
        };
        if !home.confirm_clients(batch.results.claims()).await {
            return batch.results.undo().chain(jobs).collect();
        }
        turn.leave_out(jobs.len());
        let is_large = batch.bytes > MAX_BATCH_BYTES || batch.execution.has_many_keys();
        let finished = block_in_place_if(is_large, || view.finish(crc32fast::hash));
        batch.execution.source.release();
        let written = finished.written.iter();
        let to_sweep = written.filter(|(_, it)| it.expires.is_some() || it.value.is_none());
        let to_sweep = to_sweep.count();
        self.commit(&context.broker, batch, finished, turn).await;
        home.wait_for_sweeps(to_sweep).await;
        jobs
    }

    fn open(
        &self,
        broker: &Broker,
        reservation: Reservation,
        tenant: Option<&str>,
    ) -> Result<(Batch, View), Failure> {
        let (home, namespace) = (reservation.home(), self.namespace);
        let definition = home.store(|store| {
            (!store.is_flushing(namespace)).then(|| store.definition(namespace).cloned())
        });
        let definition = definition
            .flatten()
            .ok_or(Failure::NotDone)?
            .map_err(refused)?;
        let source = Arc::new(Source {
            home: Arc::clone(home),
            namespace,
            one_shard: definition.one_shard,
            pending: Arc::clone(&self.pending),
            is_speculative: false.into(),
            run: Mutex::default(),
            loaded: Mutex::new((0, broker.buffers().load_charge())),
        });
        let (keys, base, now) = (reservation.keys(), reservation.base, reservation.time());
        let found = block_in_place_if(keys.len() >= Machine::HEAVY_WORK, || source.find_all(keys));
        let work: usize = found.iter().map(|(_, it)| 1 + it.expired_fields(now)).sum();
        let mut view = block_in_place_if(work >= Machine::HEAVY_WORK, || {
            View::new(namespace, &definition, found, base, now, home.unix_ms(now))
        });
        view.set_keyspace(Box::new(SharedSource(Arc::clone(&source))));
        if home.saves_memory() {
            view.save_memory();
        }
        let events = Events::at(home, self.database.and_then(|it| broker.notifier(it)));
        if events.has_waiters() || events.notifier.is_some() {
            view.record_changes();
        }
        let batch = Batch {
            budget: (definition.max_bytes < MAX_BYTES).then(|| self.account.open(home)),
            has_ample_room: home.room().is_ample(),
            claim: home.node_memory().claim(),
            quota: home.quota_stopping(namespace, tenant),
            bytes: 0,
            loans: Vec::new(),
            results: BatchResults::new(self.database),
            receipts: Receipts::new(home.reply_room()),
            execution: Execution::new(source, reservation, Arc::clone(&self.commits), events),
        };
        Ok((batch, view))
    }

    async fn commit(
        &self,
        broker: &Arc<Broker>,
        mut batch: Batch,
        mut finished: Finished,
        turn: WindowPermit,
    ) {
        if let Some(budget) = &mut batch.budget {
            budget.close();
        }
        let reservation = &batch.execution.reservation;
        let is_speculative = batch.execution.source.is_speculative.load(Relaxed);
        let has_effects = !batch.receipts.is_empty() || batch.results.has_messages();
        if finished.written.is_empty() && !has_effects && !is_speculative {
            if reservation.stands() {
                return batch.results.answer(None);
            }
            tokio::spawn(async move {
                let stands = batch.execution.reservation.confirm().await;
                batch
                    .results
                    .answer((!stands).then_some(Failure::NotDone).as_ref());
                drop((turn, batch));
            });
            return;
        }
        let under_way = Arc::clone(&self.commits).read_owned().await;
        let mut pending = PendingCommit::of(&mut finished);
        let mut commit = Commit {
            transaction: finished.transaction,
            collections: finished.collections,
            receipts: batch.receipts.take(),
        };
        // All of the shard's requests wait while its leader applies an entry, so the leader does not repeat heavy edits.
        if commit.work() >= Machine::HEAVY_WORK {
            block_in_place(|| commit.attach_results(&mut pending.written));
        }
        let command = commit.with_answers(finished.answers);
        let Ok(proposed) = reservation.propose(command, finished.values) else {
            return batch.results.answer(Some(&Failure::NotDone));
        };
        let number = self.pending.lock().add(pending);
        let (broker, place) = (Arc::clone(broker), self.order.join());
        tokio::spawn(async move {
            let failure = failure_of(proposed.wait().await);
            let written = batch.execution.source.pending.lock().remove(number);
            let mut results = std::mem::take(&mut batch.results);
            if let (None, Some(commit)) = (&failure, &written) {
                results.invalidate(&broker, &commit.written);
            }
            let broadcast = results.broadcast(&broker, place, failure.as_ref()).await;
            results.answer(failure.as_ref());
            drop((turn, under_way, written));
            if matches!(failure, Some(Failure::Unknown)) {
                batch.execution.reservation.settle().await;
                results.doubt(&broker).await;
            }
            // All of it lives until here: the budget and the reservations.
            drop(batch);
            results.confirm(&broker, broadcast).await;
        });
    }
}

/// None if the transaction is applied.
pub(super) fn failure_of(proposed: Result<Reply, RequestError>) -> Option<Failure> {
    match proposed {
        Ok(Reply::Cache(_)) => None,
        Ok(Reply::Refused(Refusal::Cache(refusal))) => Some(refused(refusal)),
        Err(RequestError::NotLeader { .. }) => Some(Failure::NotDone),
        Ok(_) | Err(_) => Some(Failure::Unknown),
    }
}

/// The bytes of memory that the present program adds to a namespace, if its shard has room for them.
fn weigh(home: &ShardHome, record: &NamespaceRecord, view: &View) -> Result<u64, ShortResource> {
    let (namespace, tenant) = (record.namespace, tenant::of_name(record.name.as_str()));
    if view.needs_room() && !home.has_disk_for(namespace, tenant) {
        return Err(ShortResource::Disk);
    }
    let (growth, bytes) = match view.memory_need() {
        Need::Nothing => return Ok(0),
        Need::Reserve(bytes) => (Growth::Drain(bytes), bytes),
        Need::Room(bytes) => (Growth::Data(bytes), bytes),
    };
    let fits = home.has_memory_for(namespace, tenant, growth);
    fits.then_some(bytes).ok_or(ShortResource::Memory)
}

/// What the present program adds to the log entry. Nothing if it only removes, which a full node must accept.
const fn stored_bytes(view: &View) -> usize {
    match view.needs_room() {
        true => view.written_bytes() - view.copied_bytes() as usize,
        false => 0,
    }
}

/// True if the present program is admitted although its tenant has used up its quota.
fn drains(quota: &QuotaUse, view: &View) -> bool {
    match view.memory_need() {
        Need::Nothing | Need::Reserve(0) => true,
        Need::Reserve(bytes) => quota.has_reserve(bytes),
        Need::Room(_) => false,
    }
}

fn refused(refusal: CacheRefusal) -> Failure {
    match refusal {
        CacheRefusal::NamespaceGone { .. } => Failure::Refused(refusal.into()),
        CacheRefusal::NoNamespace { .. } | CacheRefusal::Outdated { .. } => Failure::NotDone,
    }
}

fn refusal(error: CallError) -> Failure {
    Failure::Refused(error.into())
}

impl Batch {
    /// Runs jobs until the batch is full, and also returns the others. There is nothing to commit if an interpreter has
    /// panicked.
    async fn run_jobs(
        mut self,
        context: Arc<NodeContext>,
        mut view: View,
        mut jobs: VecDeque<Job>,
    ) -> (Option<(Self, View)>, VecDeque<Job>) {
        let began = Instant::now();
        while let Some(job) = jobs.pop_front() {
            if let Some(outcome) = self.earlier_outcome(&job.task) {
                let (broker, home) = (
                    Arc::clone(&context.broker),
                    Arc::clone(&self.execution.source.home),
                );
                tokio::spawn(flow::answer_again(broker, home, job, outcome));
                continue;
            }
            let Some((returned, outcome)) = self.execution.run(&context, &job.task, view).await
            else {
                // The view is lost with the interpreter, and so is all that was written. A repeat would panic again.
                let shard = self.execution.source.home.shard();
                job.answer(Err(refusal(CallError::Unknown(shard))));
                self.results.answer(Some(&Failure::NotDone));
                return (None, jobs);
            };
            view = returned;
            self.add(job, outcome, &mut view);
            let bytes = self.bytes + self.execution.read_bytes;
            if bytes > MAX_BATCH_BYTES || began.elapsed() > MAX_BATCH_TIME {
                break;
            }
        }
        (Some((self, view)), jobs)
    }

    /// Patches take memory, so a program that is admitted only if it does not grow puts whole strings. Without `one_shard`,
    /// a namespace might get a Redis behind it, which is sent bodies as they are.
    fn may_patch(&self) -> bool {
        self.execution.source.one_shard && self.has_ample_room && self.quota.is_none()
    }

    /// The answer for a program that must not run. An attempt that is under way is not seen here: the state machine
    /// refuses the later of the two commits.
    fn earlier_outcome(&self, task: &Task) -> Option<Outcome> {
        let (id, home) = (task.id?, &self.execution.source.home);
        Some(match home.store(|store| store.program_status(id))? {
            ProgramStatus::New if !self.receipts.contains(id.slot) => return None,
            ProgramStatus::Done(reply) => {
                let reply = reply.as_bytes();
                task.take_room_for(reply).map(|()| reply.to_vec())
            }
            ProgramStatus::New => Err(Failure::NotDone),
            ProgramStatus::NoRoom => Err(refusal(CallError::Busy)),
            ProgramStatus::Forgotten => Err(refusal(CallError::Unknown(home.shard()))),
        })
    }

    /// Takes in the program that has just run. Its writes and events count only if it gets its reply.
    fn add(&mut self, job: Job, outcome: Outcome, view: &mut View) {
        let task = &job.task;
        let outcome = outcome.and_then(|reply| self.admit(task, &reply, view).map(|()| reply));
        let (home, events) = (&self.execution.source.home, &mut self.execution.events);
        if outcome.is_err() {
            view.discard();
            events.discard();
        }
        self.results.expire(home, events, view);
        let awaits_peers = !events.messages.is_empty();
        let has_effect = view.has_written() || awaits_peers;
        if let Ok(reply) = &outcome {
            self.bytes += reply.len() + view.written_bytes() + events.bytes();
            flow::number(&mut events.messages, home.shard(), view);
            // A repeated pop that finds nothing must stop its first attempt, which may yet find something.
            if let Some(id) = task.id.filter(|_| has_effect || task.is_repeat) {
                let stored = flow::stored_reply(&task.code, reply, &events.messages);
                self.receipts.add(id, &stored);
            }
            for (id, reply) in events.claims.iter().filter_map(Claim::receipt) {
                self.receipts.add(id, reply);
            }
            self.results.keep(events, view);
        }
        self.results.ran.push(JobResult {
            job,
            outcome,
            has_effect,
            awaits_peers,
        });
    }

    /// Finds room for the present program's reply, and for what it has written.
    fn admit(&mut self, task: &Task, reply: &[u8], view: &View) -> Result<(), Failure> {
        task.take_room_for(reply)?;
        let (home, record) = (&self.execution.source.home, &task.namespace.record);
        if let Some(quota) = self.quota.as_ref().filter(|it| !drains(it, view)) {
            let over = OverQuota::new(MemoryUser::Namespace(record.namespace), quota);
            return Err(Failure::Refused(over.fault()));
        }
        let refuse = |why: ShortResource| {
            let bytes = match view.memory_need() {
                Need::Nothing => 0,
                Need::Reserve(bytes) | Need::Room(bytes) => bytes as usize,
            };
            let bytes = bytes.max(stored_bytes(view));
            let fault = convert::no_room(home.node_memory(), record, home.shard(), why, bytes);
            Failure::Refused(fault)
        };
        let growth = match self.has_ample_room && view.written_bytes() < WEIGHED_BYTES {
            true => 0,
            false => weigh(home, record, view).map_err(refuse)?,
        };
        let reserved = match home.reserve_entry(stored_bytes(view)) {
            Ok(reserved) => reserved,
            Err(Shortage::Passing) if Instant::now() + LAST_ATTEMPT < task.deadline => {
                return Err(Failure::NotDone);
            }
            Err(Shortage::Passing | Shortage::Lasting) => {
                return Err(refuse(ShortResource::Memory));
            }
        };
        match self.budget.as_mut().map(|it| it.spend(view.growth())) {
            None | Some(Ok(())) => {
                self.loans.extend(reserved);
                self.claim.add(growth);
                Ok(())
            }
            Some(Err(Short::ForNow)) => Err(Failure::NotDone),
            Some(Err(Short::Full)) => Err(convert::namespace_full().into()),
        }
    }
}
