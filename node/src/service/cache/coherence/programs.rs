//! Programs that wait on this node: for their turn at the home, or to be sent there.
//!
//! Invariants: a namespace has at most one queue for each shard, so one runner orders all transactions of a key; the
//! bytes that wait are bounded.

use std::{
    collections::HashMap,
    sync::{Arc, OnceLock},
};

use bytes::Bytes;
use lockstep_model::{
    ShardId,
    cache::{
        id::{CacheKey, NamespaceId},
        memory::receipt::{ProgramId, SlotId},
        view::View,
    },
};
use parking_lot::{Mutex, RwLock};
use tokio::{
    sync::{OwnedSemaphorePermit, Semaphore, mpsc, oneshot},
    time::Instant,
};

use super::{
    events::Events,
    namespaces::Namespace,
    reply_credit::{Excess, OutstandingCredit, ReplyBudget},
};
use crate::error::fault::Fault;

/// Most bytes of programs that wait: a few of the largest.
const MAX_WAITING_BYTES: usize = 64 << 20;
/// Bytes that a program or a key takes beside its own, about.
const FIXED_BYTES: usize = 128;

/// Runs the programs of a front end.
pub trait Interpreter: Send + Sync + 'static {
    /// Runs a program, and returns its reply. A program may run several times, and only the last run counts. None if it
    /// takes too long for a [`Thread::Worker`].
    fn run(
        &self,
        code: &[u8],
        view: &mut View,
        events: &mut Events,
        thread: Thread,
    ) -> Option<Vec<u8>>;

    /// Runs code that only reads the keys of a view, on a worker of the runtime, and returns its replies. None if it has to
    /// run as a program: it needs other keys or values, takes too long, or has large replies.
    fn read(&self, code: &[u8], view: &mut View) -> Option<Vec<u8>>;

    /// Runs the commands of the clients that wait for these keys, as [`Self::run`] does after each of its commands. None
    /// if it takes too long.
    fn unblock(
        &self,
        keys: Vec<CacheKey>,
        view: &mut View,
        events: &mut Events,
        thread: Thread,
    ) -> Option<()>;

    /// The key after which a scan continues, if its cursor is known.
    fn find_cursor(&self, namespace: NamespaceId, cursor: u64) -> Option<Arc<[u8]>>;

    /// The cursor of a scan that continues after a key. Never 0.
    fn save_cursor(&self, namespace: NamespaceId, after: &[u8]) -> u64;
}

/// Where a program runs.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Thread {
    /// A worker of the runtime. Heartbeats and leases wait for it, so the program gives up after a few milliseconds.
    Worker,
    /// A thread that may block.
    Blocking,
}

/// Who understands a program's code.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Language {
    /// The [`Interpreter`].
    FrontEnd,
    /// The same, for code that writes nothing.
    FrontEndRead,
    /// The code is a `TransactRequest`.
    Transact,
    /// It reads its keys; its code may leave the values out. Those without a value have the program's own version.
    Read,
    /// There is no code: it deletes its keys.
    Delete,
    /// There is no code: it has the home delete all keys, and is answered before that has ended.
    Flush,
    /// The code is a `GetElementsRequest`.
    Elements,
    /// The code is an `ImportKeysRequest`.
    Import,
    /// There is no code: it deletes what has expired in its keys, and serves their waiters. Only the home's own node submits it.
    Refresh,
}

impl Language {
    /// True if its programs may run any number of times.
    #[must_use]
    pub const fn only_reads(self) -> bool {
        matches!(self, Self::FrontEndRead | Self::Read | Self::Elements)
    }
}

/// A program that was checked.
#[derive(Clone, Debug)]
pub struct Task {
    /// None if it only reads, or only serves waiters.
    pub id: Option<ProgramId>,
    /// True if an earlier attempt may have taken effect.
    pub is_repeat: bool,
    /// Of its keys.
    pub namespace: Arc<Namespace>,
    /// Of its code.
    pub language: Language,
    /// Ascending, distinct, and of one shard.
    pub keys: Vec<CacheKey>,
    /// What it does.
    pub code: Bytes,
    /// True if it may take milliseconds.
    pub may_block: bool,
    /// From then on it is not begun.
    pub deadline: Instant,
    /// If another node has sent it: what is left for the replies of its batch. That node looks for the home again if it
    /// is not here.
    pub forwarded: Option<Arc<ReplyBudget>>,
    /// The size of a reply for which its client's node has made room.
    pub reply_credit: usize,
}

impl Task {
    /// Takes room for a reply.
    ///
    /// # Errors
    /// Without room, so that the program has to come again.
    pub fn take_room_for(&self, reply: &[u8]) -> Result<(), Failure> {
        let Some(budget) = &self.forwarded else {
            return Ok(());
        };
        let taken = budget.take(reply.len(), self.reply_credit);
        taken.map_err(|excess| match excess {
            Excess::OverMessage => Failure::NotDone,
            Excess::OverCredit => Failure::NeedsCredit(reply.len()),
        })
    }
}

/// What became of an attempt. With a reply, all that it has read and written is committed.
pub type Outcome = Result<Vec<u8>, Failure>;

/// Why an attempt has no reply.
#[derive(Clone, Debug)]
pub enum Failure {
    /// It has changed nothing, and may be tried again.
    NotDone,
    /// The same, once its client's node has room for a reply of so many bytes.
    NeedsCredit(usize),
    /// It may have taken effect, or may yet.
    Unknown,
    /// It must not be tried again.
    Refused(Fault),
}

impl From<Fault> for Failure {
    fn from(fault: Fault) -> Self {
        Self::Refused(fault)
    }
}

/// The id of a program, for as long as its caller waits. Dropping it frees the slot for the next.
pub struct Slot<'a> {
    /// For all attempts.
    pub id: ProgramId,
    programs: &'a Programs,
}

impl Drop for Slot<'_> {
    fn drop(&mut self) {
        self.programs.free_slots.lock().push(self.id);
    }
}

/// A task, and who waits for it.
#[derive(Debug)]
pub struct Job {
    /// The task.
    pub task: Arc<Task>,
    answer: oneshot::Sender<Outcome>,
    _room: OwnedSemaphorePermit,
}

/// The receiving end of a queue.
pub type Queue = mpsc::UnboundedReceiver<Job>;

/// See the module.
pub struct Programs {
    /// For the replies of the programs that this node has sent to their homes.
    pub credit: OutstandingCredit,
    interpreter: OnceLock<Arc<dyn Interpreter>>,
    queues: RwLock<HashMap<(ShardId, NamespaceId), mpsc::UnboundedSender<Job>>>,
    room: Arc<Semaphore>,
    /// The last id of each. There are as many as programs have ever waited at once.
    free_slots: Mutex<Vec<ProgramId>>,
}

impl Task {
    /// About how many bytes it takes.
    #[must_use]
    pub fn weight(&self) -> usize {
        let keys = self.keys.iter().map(|key| key.name().len() + FIXED_BYTES);
        FIXED_BYTES + self.code.len() + keys.sum::<usize>()
    }
}

impl Job {
    /// Tells whoever waits.
    pub fn answer(self, outcome: Outcome) {
        let _ = self.answer.send(outcome);
    }

    /// True if its caller is gone, or about to give up.
    #[must_use]
    pub fn is_abandoned(&self, now: Instant) -> bool {
        self.answer.is_closed() || now >= self.task.deadline
    }
}

impl Default for Programs {
    fn default() -> Self {
        Self {
            credit: OutstandingCredit::default(),
            interpreter: OnceLock::new(),
            queues: RwLock::default(),
            free_slots: Mutex::default(),
            room: Arc::new(Semaphore::new(MAX_WAITING_BYTES)),
        }
    }
}

impl Programs {
    /// Names the interpreter of [`Language::FrontEnd`]. Only the first call counts.
    pub fn register(&self, interpreter: Arc<dyn Interpreter>) {
        let _ = self.interpreter.set(interpreter);
    }

    /// The interpreter, once there is one.
    #[must_use]
    pub fn interpreter(&self) -> Option<&Arc<dyn Interpreter>> {
        self.interpreter.get()
    }

    /// A new id. The slot that was used last comes first, so that homes keep few replies.
    #[must_use]
    pub fn take_slot(&self) -> Slot<'_> {
        let last = self.free_slots.lock().pop();
        let id = ProgramId {
            slot: last.map_or_else(|| SlotId(rand::random()), |last| last.slot),
            sequence: last.map_or(1, |last| last.sequence + 1),
        };
        Slot { id, programs: self }
    }

    /// Queues a task; none if too much waits. `serve` gets the queue if it is new.
    pub fn enqueue(
        &self,
        shard: ShardId,
        task: Arc<Task>,
        serve: impl FnOnce(Queue),
    ) -> Option<oneshot::Receiver<Outcome>> {
        let bytes = u32::try_from(task.weight()).ok()?;
        let room = Arc::clone(&self.room).try_acquire_many_owned(bytes).ok()?;
        let name = (shard, task.namespace.record.namespace);
        let (answer, answered) = oneshot::channel();
        let job = Job {
            task,
            answer,
            _room: room,
        };
        let send = |queue: Option<&mpsc::UnboundedSender<Job>>, job| match queue {
            Some(queue) => queue.send(job).err().map(|unsent| unsent.0),
            None => Some(job),
        };
        let Some(job) = send(self.queues.read().get(&name), job) else {
            return Some(answered);
        };
        let mut queues = self.queues.write();
        if let Some(job) = send(queues.get(&name), job) {
            let (sender, queue) = mpsc::unbounded_channel();
            send(Some(&sender), job);
            queues.insert(name, sender);
            serve(queue);
        }
        Some(answered)
    }

    /// Removes a queue if it is empty. True if it is gone.
    pub fn retire(&self, name: (ShardId, NamespaceId), queue: &Queue) -> bool {
        let mut queues = self.queues.write();
        queue.is_empty() && queues.remove(&name).is_some()
    }
}
