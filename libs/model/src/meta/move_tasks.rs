//! Tasks that move the messages of a dead-letter queue elsewhere, as SQS's `StartMessageMoveTask` asks.
//!
//! Invariants: a queue has at most one active task, and a task that has ended never changes. Progress is not recorded
//! here: it follows from the source's partitions, so any node can resume a task.

use crate::{
    codec::{Decode, DecodeError, Encode, Reader, count_within, fields, tagged},
    queue::{
        definition::MAX_PARTITIONS,
        id::{QueueId, QueueName, Sequence},
    },
    types::{id::Timestamp, number::number},
};

/// Most active tasks of a cluster, as in an account of SQS.
pub const MAX_ACTIVE_TASKS: usize = 100;
/// Most tasks that are kept of one queue: as many as SQS lists.
pub const MAX_TASKS_OF_QUEUE: usize = 10;
/// Most tasks that are kept of all queues, so that they fit into one answer.
const MAX_TASKS: usize = 1_000;

number! {
    /// Tells a task from all others. The node that starts it draws it.
    MoveTaskId(u64)
}

/// See the module.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct MoveTask {
    /// Its id.
    pub id: MoveTaskId,
    /// The dead-letter queue.
    pub source: QueueId,
    /// None: each message returns to the queue that it came from.
    pub destination: Option<QueueName>,
    /// Most messages a second.
    pub rate: Option<u32>,
    /// The user and the groups whose rights it runs with. Empty without authentication, and after the end.
    pub principals: Vec<String>,
    /// Only for display.
    pub started: Timestamp,
    /// The last sequence of each partition at the start, so that no message goes round twice. Empty after the end.
    pub last_sequences: Vec<Sequence>,
    /// Messages that were ready at the start.
    pub to_move: u64,
    /// The source's total of moved messages at the start.
    pub moved_before: u64,
    /// How far it is.
    pub status: MoveStatus,
}

/// How far a task is.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum MoveStatus {
    /// It moves messages.
    Running,
    /// It finishes the batch that is under way.
    Cancelling,
    /// It is over.
    Ended {
        /// Why.
        outcome: MoveOutcome,
        /// How many messages it has moved.
        moved: u64,
    },
}

/// Why a task has ended. What it has not moved stays in its source.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum MoveOutcome {
    /// It has moved all that was ready.
    Completed,
    /// It was cancelled.
    Cancelled,
    /// A destination does not exist.
    NoDestination,
    /// A message was sent directly to the source, so it has no queue to return to.
    NoOrigin,
    /// Its user may not use the source, or a destination.
    Denied,
    /// A message exceeds a limit of its destination: it is too large, or would expire there during its delay.
    TooLarge,
}

/// A change of the tasks. One that does not apply changes nothing, so its proposer reads the result back.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum MoveTaskChange {
    /// Adds a task, unless its source is gone or has an active one, or [`MAX_ACTIVE_TASKS`] are active.
    Add(MoveTask),
    /// Sets the status of an active task.
    SetStatus(MoveTaskId, MoveStatus),
}

impl MoveTask {
    /// True until it has ended.
    #[must_use]
    pub const fn is_active(&self) -> bool {
        !matches!(self.status, MoveStatus::Ended { .. })
    }
}

/// Oldest first.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(super) struct MoveTasks(Vec<MoveTask>);

impl MoveTasks {
    pub(super) fn select(
        &self,
        source: Option<QueueId>,
        active_only: bool,
    ) -> impl Iterator<Item = &MoveTask> {
        self.0.iter().filter(move |task| {
            source.is_none_or(|source| source == task.source) && (task.is_active() || !active_only)
        })
    }

    pub(super) fn retain_sources(&mut self, exists: impl Fn(QueueId) -> bool) {
        self.0.retain(|task| exists(task.source));
    }

    pub(super) fn apply(&mut self, change: MoveTaskChange, exists: impl Fn(QueueId) -> bool) {
        match change {
            MoveTaskChange::Add(task) if exists(task.source) => self.add(task),
            MoveTaskChange::Add(_) => {}
            MoveTaskChange::SetStatus(id, status) => {
                if let Some(task) = self
                    .0
                    .iter_mut()
                    .find(|task| task.id == id && task.is_active())
                {
                    task.status = status;
                    if !task.is_active() {
                        task.last_sequences = Vec::new();
                        task.principals = Vec::new();
                    }
                }
            }
        }
    }

    fn add(&mut self, task: MoveTask) {
        let source = Some(task.source);
        if self.0.iter().any(|other| other.id == task.id)
            || self.select(source, true).next().is_some()
            || self.select(None, true).count() >= MAX_ACTIVE_TASKS
        {
            return;
        }
        for (scope, limit) in [(source, MAX_TASKS_OF_QUEUE), (None, MAX_TASKS)] {
            if self.select(scope, false).count() >= limit {
                let oldest = self.select(scope, false).find(|other| !other.is_active());
                let oldest = oldest.map(|other| other.id);
                self.0.retain(|other| Some(other.id) != oldest);
            }
        }
        self.0.push(task);
    }
}

fields!(MoveTasks(tasks: count_within("number of move tasks", 0..=MAX_TASKS)));

fields!(MoveTask {
    id,
    source,
    destination,
    rate,
    principals,
    started,
    last_sequences: count_within("number of partitions", 0..=MAX_PARTITIONS as usize),
    to_move,
    moved_before,
    status,
});

tagged!(MoveStatus, "status of a move task", {
    1 => Running,
    2 => Cancelling,
    3 => Ended { outcome, moved },
});

tagged!(MoveOutcome, "outcome of a move task", {
    1 => Completed,
    2 => Cancelled,
    3 => NoDestination,
    4 => NoOrigin,
    5 => Denied,
    6 => TooLarge,
});

tagged!(MoveTaskChange, "change of move tasks", {
    1 => Add(task),
    2 => SetStatus(id, status),
});

#[cfg(test)]
mod tests {
    use super::*;
    use crate::codec::{decode_versioned, encode_versioned};

    fn add(id: u64, source: u64) -> MoveTaskChange {
        MoveTaskChange::Add(MoveTask {
            id: MoveTaskId(id),
            source: QueueId(source),
            destination: QueueName::new("q").ok(),
            rate: Some(3),
            principals: vec!["u".to_owned()],
            started: Timestamp(4),
            last_sequences: vec![Sequence(5)],
            to_move: 6,
            moved_before: 7,
            status: MoveStatus::Running,
        })
    }

    fn end(id: u64) -> MoveTaskChange {
        let outcome = MoveOutcome::Completed;
        MoveTaskChange::SetStatus(MoveTaskId(id), MoveStatus::Ended { outcome, moved: 6 })
    }

    /// The ids that are kept, and whether each is active. Queue 0 does not exist.
    fn after(changes: impl IntoIterator<Item = MoveTaskChange>) -> Vec<(u64, bool)> {
        let mut tasks = MoveTasks::default();
        for change in changes {
            tasks.apply(change, |queue| queue.0 != 0);
        }
        assert_eq!(
            decode_versioned(&encode_versioned(&tasks)),
            Ok(tasks.clone())
        );
        tasks
            .0
            .iter()
            .map(|task| (task.id.0, task.is_active()))
            .collect()
    }

    #[test]
    fn a_queue_has_one_active_task_and_nothing_revives_an_ended_one() {
        let cancel = MoveTaskChange::SetStatus(MoveTaskId(1), MoveStatus::Cancelling);
        let changes = [
            add(1, 1),
            cancel.clone(),
            add(2, 1),
            end(1),
            add(1, 1),
            cancel,
            add(3, 1),
            add(4, 0),
        ];
        assert_eq!(after(changes), [(1, false), (3, true)]);
    }

    #[test]
    fn only_ended_tasks_make_room() {
        assert_eq!(
            after((1..200).map(|id| add(id, id))).len(),
            MAX_ACTIVE_TASKS
        );
        let of_one = after((1..=12).flat_map(|id| [add(id, 1), end(id)]));
        assert_eq!((of_one.len(), of_one[0]), (MAX_TASKS_OF_QUEUE, (3, false)));
        let others = (2..=1_002).flat_map(|id| [add(id, id), end(id)]);
        let all = after([add(1, 1)].into_iter().chain(others));
        assert_eq!(
            (all.len(), all[0], all[1]),
            (MAX_TASKS, (1, true), (4, false))
        );
    }

    #[test]
    fn the_encoding_is_pinned() {
        let added = [1, 1, 2, 1, 1, b'q', 1, 3, 1, 1, b'u', 4, 1, 5, 6, 7, 1];
        assert_eq!(encode_versioned(&add(1, 2))[1..], added);
        assert_eq!(encode_versioned(&end(9))[1..], [2, 9, 3, 1, 6]);
    }
}
