//! Programs that wait on this node: for their turn at the home, or to be sent there.
//!
//! Invariants: a namespace has at most one queue for each shard, so one runner orders all transactions of a key; the
//! bytes that wait are bounded.

use std::{collections::HashMap, sync::Arc};

use lockstep_model::{
    ShardId,
    cache::{
        id::NamespaceId,
        store::receipt::{ProgramId, SlotId},
    },
};
use parking_lot::{Mutex, RwLock};
use tokio::{
    sync::{OwnedSemaphorePermit, Semaphore, mpsc, oneshot},
    time::Instant,
};

use super::task::{Outcome, Task};
use crate::{process::memory::Memory, service::cache::coherence::namespaces::Namespace};

/// Most bytes of programs that wait: a few of the largest.
const MAX_WAITING_BYTES: usize = 64 << 20;
/// A program of up to this size is queued even while the fuse is blown.
const SMALL_BYTES: usize = 16 << 10;

/// The id of a program, for as long as its caller waits. Dropping it frees the slot for the next.
pub(crate) struct Slot<'a> {
    /// For all attempts.
    pub(crate) id: ProgramId,
    programs: &'a Programs,
}

impl Drop for Slot<'_> {
    fn drop(&mut self) {
        self.programs.free_slots.lock().push(self.id);
    }
}

/// A task, and who waits for it.
pub(crate) struct Job {
    /// The task.
    pub(crate) task: Arc<Task>,
    /// True once it has waited for the lines of its keys.
    pub(crate) has_recalled: bool,
    answer: oneshot::Sender<Outcome>,
    _room: OwnedSemaphorePermit,
}

/// The receiving end of a queue.
pub(crate) type Queue = mpsc::UnboundedReceiver<Job>;

/// The queues of all namespaces, and the ids that their programs use.
pub(crate) struct Programs {
    queues: RwLock<HashMap<(ShardId, NamespaceId), mpsc::UnboundedSender<Job>>>,
    room: Arc<Semaphore>,
    /// The last id of each. There are as many as programs have ever waited at once.
    free_slots: Mutex<Vec<ProgramId>>,
}

impl Job {
    /// Tells whoever waits.
    pub(crate) fn answer(self, outcome: Outcome) {
        let _ = self.answer.send(outcome);
    }

    /// True if its caller is gone, or about to give up.
    pub(crate) fn is_abandoned(&self, now: Instant) -> bool {
        self.answer.is_closed() || now >= self.task.deadline
    }
}

impl Default for Programs {
    fn default() -> Self {
        Self {
            queues: RwLock::default(),
            free_slots: Mutex::default(),
            room: Arc::new(Semaphore::new(MAX_WAITING_BYTES)),
        }
    }
}

impl Programs {
    /// A new id. The slot that was used last comes first, so that homes keep few replies.
    pub(crate) fn take_slot(&self) -> Slot<'_> {
        let last = self.free_slots.lock().pop();
        let id = ProgramId {
            slot: last.map_or_else(|| SlotId(rand::random()), |last| last.slot),
            sequence: last.map_or(1, |last| last.sequence + 1),
        };
        Slot { id, programs: self }
    }

    /// The job of a task, and where its outcome will be; none if too much waits.
    pub(crate) fn admit(
        &self,
        memory: &Arc<Memory>,
        task: Arc<Task>,
    ) -> Option<(Job, oneshot::Receiver<Outcome>)> {
        debug_assert!(task.keys.is_sorted_by(|one, next| one < next));
        let bytes = task.weight();
        // The programs of other nodes are charged to those nodes' pools, which do not shrink with this one's.
        let waiting = MAX_WAITING_BYTES - self.room.available_permits();
        if bytes > SMALL_BYTES
            && memory.is_fuse_blown()
            && waiting > memory.buffers().capacity() / 2
        {
            return None;
        }
        let bytes = u32::try_from(bytes).ok()?;
        let room = Arc::clone(&self.room).try_acquire_many_owned(bytes).ok()?;
        let (answer, answered) = oneshot::channel();
        let job = Job {
            task,
            has_recalled: false,
            answer,
            _room: room,
        };
        Some((job, answered))
    }

    /// Queues a job. `serve` gets the queue if it is new.
    pub(crate) fn enqueue(&self, shard: ShardId, job: Job, serve: impl FnOnce(&Namespace, Queue)) {
        let name = (shard, job.task.namespace.record.namespace);
        let send = |queue: Option<&mpsc::UnboundedSender<Job>>, job| match queue {
            Some(queue) => queue.send(job).err().map(|unsent| unsent.0),
            None => Some(job),
        };
        let Some(job) = send(self.queues.read().get(&name), job) else {
            return;
        };
        let mut queues = self.queues.write();
        if let Some(job) = send(queues.get(&name), job) {
            let (sender, queue) = mpsc::unbounded_channel();
            serve(&job.task.namespace, queue);
            send(Some(&sender), job);
            queues.insert(name, sender);
        }
    }

    /// Removes a queue if it is empty. True if it is gone.
    pub(crate) fn retire(&self, name: (ShardId, NamespaceId), queue: &Queue) -> bool {
        let mut queues = self.queues.write();
        queue.is_empty() && queues.remove(&name).is_some()
    }
}
