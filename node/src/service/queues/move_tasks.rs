//! Starting, listing and cancelling the tasks that empty a dead-letter queue. `runner` carries them out.
//!
//! Invariant: a task does only what its user could do by receiving and sending, so it needs `use` on both ends.

pub mod runner;

use std::{collections::BTreeSet, sync::Arc};

use futures::future::try_join_all;
use lockstep_model::{
    Answer, MetaAnswer, MetaCommand, MetaQuery, Query, ShardId,
    meta::move_tasks::{MAX_ACTIVE_TASKS, MoveStatus, MoveTask, MoveTaskChange, MoveTaskId},
    queue::{id::QueueName, query::PartitionView},
};
use serde_json::json;

use super::{
    dead_letter_sources,
    definitions::{self, Queue},
    entry::Queues,
    propagate::answered,
};
use crate::{
    auth::{Access, Caller, Service, Verb},
    cluster::router::Router,
    error::fault::Fault,
    process::clock,
};

/// Why a task was not started, listed or cancelled. Programs compare the texts with those of SQS.
#[derive(Debug, thiserror::Error)]
pub enum MoveTaskError {
    /// The queue of this parameter does not exist.
    #[error("The resource that you specified for the {0} parameter doesn't exist.")]
    NoQueue(&'static str),
    /// The task does not exist, or has ended.
    #[error("Task does not exist.")]
    NoTask,
    /// No queue sends its dead letters to the source.
    #[error("Source queue must be configured as a Dead Letter Queue.")]
    NotDeadLetterQueue,
    /// The source has an active task.
    #[error(
        "There is already a task running. Only one active task is allowed for a source queue arn at a given time."
    )]
    AlreadyRunning,
    /// The cluster has too many.
    #[error("{MAX_ACTIVE_TASKS} move tasks are active, the maximum: wait for one, or cancel it.")]
    TooMany,
    /// The caller lacks a right or is over a limit, or a shard does not answer.
    #[error("{}", .0.message)]
    Fault(Fault),
}

impl From<Fault> for MoveTaskError {
    fn from(fault: Fault) -> Self {
        Self::Fault(fault)
    }
}

impl Queues {
    /// Starts a task, with at most `rate` messages a second. Without a destination, messages return to their queues.
    ///
    /// # Errors
    /// See [`MoveTaskError`].
    pub async fn start_move_task(
        &self,
        caller: &Caller,
        source: &QueueName,
        destination: Option<QueueName>,
        rate: Option<u32>,
    ) -> Result<MoveTaskId, MoveTaskError> {
        let _open = caller.admit(&Self::Redrive.declaration)?;
        let access = caller.access(Service::Queue, "StartMessageMoveTask");
        let (router, queue) = self
            .move_source(&access, verb_to_move(&access, source), source)
            .await?;
        let origins = dead_letter_sources::list(&router, source).await?;
        if origins.is_empty() {
            return Err(MoveTaskError::NotDeadLetterQueue);
        }
        if let Some(destination) = &destination {
            access.may(Verb::Publish, [destination.as_str()])?;
            let found = definitions::of_name(&router, destination).await?;
            found.ok_or(MoveTaskError::NoQueue("DestinationArn"))?;
        } else if verb_to_move(&access, source) != Verb::Redrive {
            access.may(
                Verb::Publish,
                origins.iter().map(|origin| origin.name.as_str()),
            )?;
        }
        let views = partitions(&router, &queue).await?;
        let last_sequence = |number| {
            let view = views.iter().find(|view| view.partition.number == number);
            view.map(|view| view.last_sequence).unwrap_or_default()
        };
        let id = MoveTaskId(rand::random());
        let to = destination.as_ref().map(QueueName::as_str);
        let audit = access.audit(|| json!({"queue": source.as_str(), "destination": to}));
        let task = MoveTask {
            id,
            source: queue.record.queue,
            destination,
            rate,
            principals: caller.principals(),
            started: clock::now(),
            last_sequences: queue.partitions().map(last_sequence).collect(),
            to_move: views.iter().map(|view| view.counts.ready).sum(),
            moved_before: views.iter().map(|view| view.totals.moved).sum(),
            status: MoveStatus::Running,
        };
        let added = add(&router, &queue, task).await;
        audit.finish(&added);
        added.map(|()| id)
    }

    /// The tasks of a queue, newest first, each with the number of messages that it has moved.
    ///
    /// # Errors
    /// See [`MoveTaskError`].
    pub async fn list_move_tasks(
        &self,
        caller: &Caller,
        source: &QueueName,
    ) -> Result<Vec<(MoveTask, u64)>, MoveTaskError> {
        let _open = caller.admit(&Self::GetQueue.declaration)?;
        let access = caller.access(Service::Queue, "ListMessageMoveTasks");
        let (router, queue) = self.move_source(&access, Verb::Read, source).await?;
        let mut listed = Vec::new();
        for task in tasks(&router, &queue).await?.into_iter().rev() {
            let moved = moved(&router, &queue, &task).await?;
            listed.push((task, moved));
        }
        Ok(listed)
    }

    /// Has a task stop after its current batch. Returns the number of messages that it has moved so far.
    ///
    /// # Errors
    /// See [`MoveTaskError`].
    pub async fn cancel_move_task(
        &self,
        caller: &Caller,
        source: &QueueName,
        id: MoveTaskId,
    ) -> Result<u64, MoveTaskError> {
        let _open = caller.admit(&Self::Redrive.declaration)?;
        let access = caller.access(Service::Queue, "CancelMessageMoveTask");
        let (router, queue) = self
            .move_source(&access, verb_to_move(&access, source), source)
            .await?;
        let all = tasks(&router, &queue).await?;
        let task = all.iter().find(|task| task.id == id && task.is_active());
        let moved = moved(&router, &queue, task.ok_or(MoveTaskError::NoTask)?).await?;
        let audit = access.audit(|| json!({"queue": source.as_str()}));
        let cancelled = change(
            &router,
            MoveTaskChange::SetStatus(id, MoveStatus::Cancelling),
        )
        .await;
        audit.finish(&cancelled);
        cancelled?;
        Ok(moved)
    }

    async fn move_source(
        &self,
        access: &Access,
        verb: Verb,
        name: &QueueName,
    ) -> Result<(Arc<Router>, Queue), MoveTaskError> {
        access.may(verb, [name.as_str()])?;
        let router = self.0.entry.router()?;
        let record = definitions::of_name(&router, name).await?;
        let record = record.ok_or(MoveTaskError::NoQueue("SourceArn"))?;
        let queue = Queue::new(record, router.directory().settings.queue_shards());
        Ok((router, queue))
    }
}

/// Either `use` or `redrive` lets a caller move a queue's messages. Only the latter needs no right to their origins.
fn verb_to_move(access: &Access, source: &QueueName) -> Verb {
    let what = lockstep_model::rule::What::Name(source.as_str().as_bytes());
    if access.allows(Verb::Use, &what) && !access.allows(Verb::Redrive, &what) {
        Verb::Use
    } else {
        Verb::Redrive
    }
}

impl crate::auth::Failure for MoveTaskError {
    fn code(&self) -> tonic::Code {
        if let Self::Fault(fault) = self {
            return fault.code;
        }
        tonic::Code::FailedPrecondition
    }
}

async fn add(router: &Router, source: &Queue, task: MoveTask) -> Result<(), MoveTaskError> {
    let id = task.id;
    let before = tasks(router, source).await?;
    if before.iter().any(MoveTask::is_active) {
        return Err(MoveTaskError::AlreadyRunning);
    }
    change(router, MoveTaskChange::Add(task)).await?;
    let after = tasks(router, source).await?;
    if after.iter().any(|task| task.id == id) {
        Ok(())
    } else if after == before {
        Err(MoveTaskError::TooMany)
    } else {
        Err(MoveTaskError::AlreadyRunning)
    }
}

async fn change(router: &Router, change: MoveTaskChange) -> Result<(), Fault> {
    let command = MetaCommand::MoveTasks(change);
    answered(router.command(ShardId::META, command.into()).await?).map(drop)
}

async fn tasks(router: &Router, source: &Queue) -> Result<Vec<MoveTask>, Fault> {
    let query = Query::Meta(MetaQuery::MoveTasks {
        source: Some(source.record.queue),
        active_only: false,
    });
    Ok(tasks_in(router.query(ShardId::META, query).await?))
}

fn tasks_in(answer: Answer) -> Vec<MoveTask> {
    let Answer::Meta(MetaAnswer::MoveTasks(tasks)) = answer else {
        return Vec::new();
    };
    tasks
}

async fn partitions(router: &Router, queue: &Queue) -> Result<Vec<PartitionView>, Fault> {
    let shards: BTreeSet<_> = queue
        .partitions()
        .map(|number| queue.shard_of(number))
        .collect();
    let views = shards
        .into_iter()
        .map(|shard| definitions::view(router, queue.record.queue, shard));
    let views = try_join_all(views).await?.into_iter().flatten();
    Ok(views.flat_map(|view| view.partitions).collect())
}

/// Approximate: it includes what has left the source for another queue in other ways meanwhile.
async fn moved(router: &Router, source: &Queue, task: &MoveTask) -> Result<u64, Fault> {
    if let MoveStatus::Ended { moved, .. } = task.status {
        return Ok(moved);
    }
    let views = partitions(router, source).await?;
    let total: u64 = views.iter().map(|view| view.totals.moved).sum();
    Ok(total.saturating_sub(task.moved_before))
}
