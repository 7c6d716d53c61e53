//! Runs the programs of a batch on its view, and gets them what they turn out to need: values, keys and listings.
//!
//! Invariants: a run counts only if every key that it used is reserved and unchanged; all runs of a program have the same
//! time and random numbers; no key is reserved twice, since that could queue behind an agent who waits for this batch.

use std::{
    panic::{AssertUnwindSafe, catch_unwind},
    sync::Arc,
};

use lockstep_model::{
    Machine,
    cache::{
        CacheStore,
        id::{CacheKey, Version},
        view::View,
    },
};
use tokio::{sync::RwLock, task::spawn_blocking, time::Instant};

use super::{
    check::{check_size, name_bytes, not_one_shard, too_large},
    language::interpret,
    source::{MAX_READ_BYTES, RunReads, Source},
    task::{Failure, Outcome, Task},
};
use crate::{
    error::fault::Fault,
    process::{blocking::block_in_place_if, memory::BuffersFull},
    service::{
        cache::coherence::{events::Events, home::Reservation},
        context::NodeContext,
        redis::interpreter::Thread,
    },
};

/// Most runs of a program in one batch. Beyond three, each takes a write by a native client at the wrong moment.
const MAX_RUNS: usize = 16;
/// Bytes of values that are read ahead for the programs behind the present one.
const READ_AHEAD_BYTES: usize = 1 << 20;

pub(super) struct Execution {
    pub(super) source: Arc<Source>,
    /// Of the declared keys.
    pub(super) reservation: Reservation,
    /// Of the others.
    late: Vec<Reservation>,
    /// The number of all these keys, and their bytes.
    size: (usize, usize),
    /// The view writes versions above this.
    base: Version,
    commits: Arc<RwLock<()>>,
    /// Of values from the log.
    pub(super) read_bytes: usize,
    /// Of the present program.
    pub(super) events: Events,
    /// On what kind of thread [`Self::run`] is polled.
    pub(super) thread: Thread,
}

impl Execution {
    /// Each transaction under way holds `commits` for reading.
    pub(super) fn new(
        source: Arc<Source>,
        reservation: Reservation,
        commits: Arc<RwLock<()>>,
        events: Events,
    ) -> Self {
        Self {
            events,
            source,
            late: Vec::new(),
            size: (reservation.keys().len(), name_bytes(reservation.keys())),
            base: reservation.base,
            reservation,
            commits,
            read_bytes: 0,
            thread: Thread::Worker,
        }
    }

    /// True if going through all its keys takes too long for a worker.
    pub(super) const fn has_many_keys(&self) -> bool {
        self.size.0 >= Machine::HEAVY_WORK
    }

    /// Runs one program. Unless it has a reply, the caller discards its writes and events. None if its interpreter has panicked.
    pub(super) async fn run(
        &mut self,
        context: &Arc<NodeContext>,
        task: &Arc<Task>,
        mut view: View,
    ) -> Option<(View, Outcome)> {
        view.set_seed(rand::random());
        let mut may_block = task.code.may_block();
        let (mut must_prefetch, mut bytes) = (may_block, 0);
        for _ in 0..MAX_RUNS {
            view.begin(&task.keys);
            if must_prefetch {
                bytes += self.prefetch(&mut view).await;
            }
            *self.source.run.lock() = RunReads {
                may_block,
                bytes,
                ..RunReads::default()
            };
            let events = &mut self.events;
            let done;
            (done, view) = match self.thread {
                Thread::Worker => run_from_worker(context, task, view, events, may_block).await?,
                Thread::Blocking => (run_in_place(context, task, &mut view, events)?, view),
            };
            let reads = std::mem::take(&mut *self.source.run.lock());
            self.read_bytes += reads.bytes - bytes;
            match done {
                _ if reads.lacks_listing && !self.source.one_shard => {
                    return Some((view, Err(not_one_shard(&task.namespace).into())));
                }
                _ if reads.lacks_listing => {
                    drop(self.commits.write().await);
                    may_block = true;
                }
                _ if view.lacks_values() && may_block => return Some((view, Err(unread(&reads)))),
                _ if view.lacks_values() => (may_block, must_prefetch) = (must_prefetch, true),
                None => may_block = true,
                Some(done) if reads.unreserved.is_empty() => return Some((view, done)),
                Some(done) => match Box::pin(self.reserve_late(task, &mut view, &reads)).await {
                    Ok(true) => return Some((view, done)),
                    Ok(false) => {}
                    Err(failure) => return Some((view, Err(failure))),
                },
            }
            view.discard();
            self.events.discard();
            if Instant::now() >= task.deadline {
                break;
            }
        }
        Some((view, Err(Failure::NotDone)))
    }

    /// Reserves the keys that a run has used without declaring them. True if that run counts.
    async fn reserve_late(
        &mut self,
        task: &Task,
        view: &mut View,
        reads: &RunReads,
    ) -> Result<bool, Failure> {
        let keys = view.undeclared().iter().filter(|key| !view.contains(key));
        let keys: Vec<CacheKey> = keys.cloned().collect();
        let (count, bytes) = (keys.len(), name_bytes(&keys));
        check_size(
            &task.code,
            task.keys.len() + count,
            name_bytes(&task.keys) + bytes,
        )?;
        let size = (self.size.0 + count, self.size.1 + bytes);
        // It may fit into another batch.
        check_size(&task.code, size.0, size.1).map_err(|_| Failure::NotDone)?;
        let home = &self.source.home;
        let reservation = home.reserve(keys).await;
        let reservation = reservation.filter(|it| it.base.term == self.base.term);
        let reservation = reservation.ok_or(Failure::NotDone)?;
        let found = self.source.find_all(reservation.keys());
        let is_unchanged = reads.unreserved.iter().all(|(key, seen)| {
            let at = found.binary_search_by(|(other, _)| other.cmp(key));
            let present = at.ok().and_then(|at| found.get(at));
            *seen < self.base && present.is_some_and(|(_, it)| it.version == *seen)
        });
        // Agents take the floor for the version of an absent key, and no write may go below what they have seen.
        let is_newer = home.store(CacheStore::floor) < Some(self.base);
        let counts = is_unchanged && is_newer && view.adopt_undeclared();
        if !counts {
            view.discard();
            view.extend(found, reservation.base);
            self.base = reservation.base;
        }
        self.size = size;
        self.late.push(reservation);
        Ok(counts)
    }

    /// Reads the values of the present program's keys together, and some of the programs behind it. Returns the bytes of
    /// its own. What is left out is read when it is asked for.
    async fn prefetch(&mut self, view: &mut View) -> usize {
        let own = view.stored().filter(|(_, _, is_declared)| *is_declared);
        let own: usize = own.map(|(_, body, _)| body.length as usize).sum();
        if own > MAX_READ_BYTES {
            return 0;
        }
        let (mut others, mut wanted) = (0, Vec::new());
        for (key, body, is_declared) in view.stored() {
            let ahead = if is_declared { 0 } else { body.length as usize };
            if others + ahead <= READ_AHEAD_BYTES {
                others += ahead;
                wanted.push((key.clone(), body));
            }
        }
        // The program may need none of them.
        if !self.source.admit(own + others) {
            return 0;
        }
        self.read_bytes += own + others;
        let values = self.source.home.values(&wanted).await;
        for ((key, _), value) in wanted.iter().zip(values) {
            if let Some(value) = value {
                view.load(key, value);
            }
        }
        own
    }
}

/// Why a run that could wait for the disk lacks a value.
fn unread(reads: &RunReads) -> Failure {
    match reads.bytes > MAX_READ_BYTES {
        true => too_large(format!(
            "a transaction may read {MAX_READ_BYTES} bytes: split it"
        ))
        .into(),
        false if reads.lacks_room => Fault::from(BuffersFull).into(),
        // It was overwritten meanwhile, or is being repaired.
        false => Failure::NotDone,
    }
}

/// One run on this thread, which may block. None if the interpreter has panicked.
fn run_in_place(
    context: &NodeContext,
    task: &Task,
    view: &mut View,
    events: &mut Events,
) -> Option<Option<Outcome>> {
    let run = || interpret(context, task, view, events, Thread::Blocking);
    catch_unwind(AssertUnwindSafe(run)).ok()
}

/// One run on this worker, or on another thread if it `may_block`. None if the interpreter has panicked there.
async fn run_from_worker(
    context: &Arc<NodeContext>,
    task: &Arc<Task>,
    mut view: View,
    events: &mut Events,
    may_block: bool,
) -> Option<(Option<Outcome>, View)> {
    if !may_block {
        let run = || interpret(context, task, &mut view, events, Thread::Worker);
        let done = block_in_place_if(task.keys.len() >= Machine::HEAVY_WORK, run);
        return Some((done, view));
    }
    let (context, task) = (Arc::clone(context), Arc::clone(task));
    let mut moved = std::mem::take(events);
    let run = move || {
        let done = interpret(&context, &task, &mut view, &mut moved, Thread::Blocking);
        (done, view, moved)
    };
    let (done, view, moved) = spawn_blocking(run).await.ok()?;
    *events = moved;
    Some((done, view))
}
