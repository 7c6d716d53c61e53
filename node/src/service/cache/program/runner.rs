//! Folds a batch of programs into one transaction: reserves their keys, runs them in order, commits, and answers.
//!
//! The next batch does not wait for that commit. It sees the writes that are under way, and its own transaction expects
//! their versions, so it is refused if they were lost.
//!
//! Invariant: nobody is answered before all that the batch has read or written is committed.

use std::{
    collections::{HashMap, VecDeque},
    sync::Arc,
    time::Duration,
};

use futures::{StreamExt as _, stream};
use lockstep_model::{
    CacheRefusal, Refusal, Reply,
    cache::{
        id::{CacheKey, NamespaceId, Version},
        memory::definition::MAX_BYTES,
        view::{Finished, Found, View},
    },
};
use parking_lot::Mutex;
use tokio::{sync::OwnedSemaphorePermit, task::spawn_blocking, time::Instant};

use super::{
    budget::{Account, Budget, Short},
    language::interpret,
    submit::too_large,
};
use crate::{
    error::reason::Reason,
    net::request::RequestError,
    process::clock,
    service::{
        cache::{
            coherence::{
                agent::CallError,
                home::{Reservation, ShardHome},
                lease::NoRoom,
                programs::{Job, Outcome, Task, Thread},
            },
            convert,
        },
        context::NodeContext,
    },
};

/// Most bytes of values that are read from the log for one program.
const MAX_READ_BYTES: usize = 32 << 20;
/// Bytes of values, read, written or in replies, after which a batch runs no more programs.
const MAX_BATCH_BYTES: usize = 2 << 20;
/// The same in time: others wait for its keys.
const MAX_BATCH_TIME: Duration = Duration::from_millis(50);
/// Values that are read at once.
const READS_AT_ONCE: usize = 16;

/// What keys will hold once the transactions under way are applied.
type Pending = Arc<Mutex<HashMap<CacheKey, Found>>>;

/// Of one namespace in one shard.
pub(super) struct Runner {
    namespace: NamespaceId,
    pending: Pending,
    account: Arc<Account>,
}

/// A batch whose keys are reserved.
struct Batch {
    reservation: Reservation,
    /// None in a namespace without a limit.
    budget: Option<Budget>,
    no_room: Option<NoRoom>,
    /// True if it has seen writes that are not committed.
    is_speculative: bool,
    bytes: usize,
    ran: Vec<Ran>,
}

struct Ran {
    job: Job,
    outcome: Outcome,
    has_written: bool,
}

impl Runner {
    pub(super) fn new(namespace: NamespaceId) -> Self {
        Self {
            namespace,
            pending: Pending::default(),
            account: Account::new(namespace),
        }
    }

    /// Runs jobs, and proposes their transaction; they are answered later. Returns those that did not fit.
    pub(super) async fn run(
        &self,
        context: &Arc<NodeContext>,
        home: &Arc<ShardHome>,
        mut jobs: VecDeque<Job>,
        turn: OwnedSemaphorePermit,
    ) -> VecDeque<Job> {
        let keys = jobs.iter().flat_map(|job| &job.task.keys);
        let mut keys: Vec<_> = keys.cloned().collect();
        keys.sort_unstable();
        keys.dedup();
        let reserved = home.reserve(keys).await.ok_or(Outcome::Again);
        let (mut batch, mut view) = match reserved.and_then(|it| self.open(it)) {
            Ok(opened) => opened,
            Err(outcome) => {
                for job in jobs {
                    job.answer(outcome.clone());
                }
                return VecDeque::new();
            }
        };
        let began = Instant::now();
        while let Some(job) = jobs.pop_front() {
            let Some((returned, outcome)) = batch.run(context, &job.task, view).await else {
                // The view is lost with the interpreter, and so is all that was written.
                batch.answer(Some(&Outcome::Again));
                return jobs;
            };
            view = returned;
            batch.ran.push(Ran {
                job,
                outcome,
                has_written: view.has_written(),
            });
            if batch.bytes > MAX_BATCH_BYTES || began.elapsed() > MAX_BATCH_TIME {
                break;
            }
        }
        self.commit(batch, view.finish(crc32fast::hash), turn);
        jobs
    }

    fn open(&self, reservation: Reservation) -> Result<(Batch, View), Outcome> {
        let (home, mut is_speculative) = (reservation.home(), false);
        // Locked first: a write leaves it only after it is in the memory.
        let pending = self.pending.lock();
        let read = home.memory(|memory| {
            let definition = memory.definition(self.namespace)?.clone();
            let found = reservation.keys().iter().map(|key| {
                let found = pending.get(key).cloned();
                is_speculative |= found.is_some();
                (
                    key.clone(),
                    found.unwrap_or_else(|| memory.peek(key).into()),
                )
            });
            Ok::<_, CacheRefusal>((definition, found.collect::<Vec<_>>()))
        });
        drop(pending);
        let (definition, found) = read.ok_or(Outcome::Again)?.map_err(refused)?;
        let (base, now) = (reservation.base, reservation.time());
        let view = View::new(
            self.namespace,
            &definition,
            found,
            base,
            now,
            clock::now().0,
        );
        let batch = Batch {
            budget: (definition.max_bytes < MAX_BYTES).then(|| self.account.open(home)),
            no_room: reservation.no_room(),
            is_speculative,
            bytes: 0,
            ran: Vec::new(),
            reservation,
        };
        Ok((batch, view))
    }

    fn commit(&self, mut batch: Batch, finished: Finished, turn: OwnedSemaphorePermit) {
        if let Some(budget) = &mut batch.budget {
            budget.close();
        }
        if finished.written.is_empty() && !batch.is_speculative {
            let failure = (!batch.reservation.stands()).then_some(Outcome::Again);
            return batch.answer(failure.as_ref());
        }
        let proposed = batch
            .reservation
            .propose(finished.transaction, finished.values);
        let Ok(proposed) = proposed else {
            return batch.answer(Some(&Outcome::Again));
        };
        let written = finished.written.iter();
        let written: Vec<_> = written.map(|(key, it)| (key.clone(), it.version)).collect();
        self.pending.lock().extend(finished.written);
        let pending = Arc::clone(&self.pending);
        tokio::spawn(async move {
            let (failure, is_unknown) = match proposed.wait().await {
                Ok(Reply::Cache(_)) => (None, false),
                Ok(Reply::Refused(Refusal::Cache(refusal))) => (Some(refused(refusal)), false),
                Err(RequestError::NotLeader { .. }) => (Some(Outcome::Again), false),
                Ok(_) | Err(_) => {
                    let unknown = CallError::Unknown(batch.reservation.home().shard());
                    (Some(Outcome::Failed(unknown.into())), true)
                }
            };
            forget(&pending, written);
            batch.answer(failure.as_ref());
            drop(turn);
            if is_unknown {
                batch.reservation.settle().await;
            }
            // All of it lives until here: the budget and the reservation.
            drop(batch);
        });
    }
}

/// These writes are in the memory, or are not to be relied on.
fn forget(pending: &Pending, written: Vec<(CacheKey, Version)>) {
    let mut pending = pending.lock();
    for (key, version) in written {
        if pending.get(&key).is_some_and(|it| it.version == version) {
            pending.remove(&key);
        }
    }
}

fn refused(refusal: CacheRefusal) -> Outcome {
    match refusal {
        CacheRefusal::NamespaceGone { .. } => Outcome::Failed(refusal.into()),
        CacheRefusal::NoNamespace { .. } | CacheRefusal::Outdated { .. } => Outcome::Again,
    }
}

impl Batch {
    /// Runs one program. Its writes stay in the view only if it has a reply. None if its interpreter has panicked.
    async fn run(
        &mut self,
        context: &Arc<NodeContext>,
        task: &Arc<Task>,
        mut view: View,
    ) -> Option<(View, Outcome)> {
        let (mut must_load, mut may_block) = (task.may_block, task.may_block);
        let done = loop {
            view.begin(&task.keys);
            if must_load && let Err(outcome) = self.load(&mut view).await {
                return Some((view, outcome));
            }
            let done = if may_block {
                let (context, task) = (Arc::clone(context), Arc::clone(task));
                let run = move || {
                    (
                        interpret(&context, &task, &mut view, Thread::Blocking),
                        view,
                    )
                };
                let (done, returned) = spawn_blocking(run).await.ok()?;
                view = returned;
                Some(done.unwrap_or(Outcome::Again))
            } else {
                interpret(context, task, &mut view, Thread::Worker)
            };
            match done {
                Some(done) if !view.lacks_values() => break done,
                Some(_) => {}
                None => may_block = true,
            }
            must_load |= view.lacks_values();
            view.discard();
        };
        let outcome = match done {
            Outcome::Reply(reply) if !task.has_room_for(&reply) => Outcome::Again,
            Outcome::Reply(reply) => match self.admit(&view) {
                Ok(()) => {
                    self.bytes += reply.len() + view.written_bytes();
                    return Some((view, Outcome::Reply(reply)));
                }
                Err(outcome) => outcome,
            },
            Outcome::Again | Outcome::Failed(_) => done,
        };
        view.discard();
        Some((view, outcome))
    }

    /// Finds room for what the present program has written.
    fn admit(&mut self, view: &View) -> Result<(), Outcome> {
        let growth = view.growth();
        if let Some(no_room) = self.no_room
            && (growth > 0 || view.written_bytes() > 0)
        {
            let shard = self.reservation.home().shard();
            return Err(Outcome::Failed(CallError::NoRoom(shard, no_room).into()));
        }
        match self.budget.as_mut().map(|budget| budget.spend(growth)) {
            None | Some(Ok(())) => Ok(()),
            Some(Err(Short::ForNow)) => Err(Outcome::Again),
            Some(Err(Short::Full)) => Err(Outcome::Failed(convert::namespace_full())),
        }
    }

    /// Reads the present program's values from the log, and some more: the programs behind it are likely to need theirs.
    async fn load(&mut self, view: &mut View) -> Result<(), Outcome> {
        let (mut own, mut others, mut wanted) = (0, 0, Vec::new());
        for (key, body, is_declared) in view.stored() {
            let length = body.length as usize;
            if is_declared {
                own += length;
            } else if others + length <= MAX_BATCH_BYTES / 2 {
                others += length;
            } else {
                continue;
            }
            wanted.push((key.clone(), body));
        }
        if own > MAX_READ_BYTES {
            let words = format!("a transaction may read {MAX_READ_BYTES} bytes: split it");
            return Err(Outcome::Failed(too_large(words)));
        }
        self.bytes += own + others;
        let reservation = &self.reservation;
        let mut reads = Vec::with_capacity(wanted.len());
        for (key, body) in wanted {
            reads.push(async move { (key, reservation.value(body).await) });
        }
        let mut reads = stream::iter(reads).buffer_unordered(READS_AT_ONCE);
        while let Some((key, value)) = reads.next().await {
            match value {
                Ok(value) => view.load(&key, value),
                Err(error) => tracing::error!(?key, error, "a cached value cannot be read"),
            }
        }
        match view.stored().any(|(_, _, is_declared)| is_declared) {
            true => Err(Outcome::Again),
            false => Ok(()),
        }
    }

    /// Answers all jobs; with the `failure` if the transaction has not surely been applied.
    fn answer(&mut self, failure: Option<&Outcome>) {
        for ran in self.ran.drain(..) {
            ran.job.answer(match failure {
                None => ran.outcome,
                Some(Outcome::Failed(fault))
                    if fault.reason == Reason::UnknownOutcome && !ran.has_written =>
                {
                    Outcome::Again
                }
                Some(failure) => failure.clone(),
            });
        }
    }
}
