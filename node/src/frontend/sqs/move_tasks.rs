//! `StartMessageMoveTask`, `ListMessageMoveTasks` and `CancelMessageMoveTask`.
//!
//! Invariant: a task's handle names it at every node, and grants no right.

use lockstep_model::{
    meta::move_tasks::{MAX_TASKS_OF_QUEUE, MoveOutcome, MoveStatus, MoveTask, MoveTaskId},
    queue::id::QueueName,
};
use serde_json::{Value, json};

use super::{
    Call, Reply, arn,
    error::{Error, Kind, bounded},
    is_fifo, reply,
    request::{CancelMoveTask, ListMoveTasks, StartMoveTask},
};
use crate::service::queues::{dead_letter_sources::name_in_arn, move_tasks::MoveTaskError};

/// Highest rate that may be asked for, as in SQS.
const MAX_RATE: u32 = 500;

impl Call<'_> {
    pub(super) async fn start_move_task(&self, request: StartMoveTask) -> Reply {
        let source = queue_in_arn("SourceArn", &request.source_arn)?;
        let mut destination = None;
        if let Some(arn) = request.destination_arn.filter(|arn| !arn.is_empty()) {
            let name = queue_in_arn("DestinationArn", &arn)?;
            if name == source || is_fifo(name.as_str()) != is_fifo(source.as_str()) {
                let reason = "It must be another queue of the source's type, standard or FIFO.";
                return Err(Error::invalid("DestinationArn", arn, reason));
            }
            destination = Some(name);
        }
        let rate = request.max_number_of_messages_per_second;
        let rate = rate.map(|rate| bounded("MaxNumberOfMessagesPerSecond", rate, 1, MAX_RATE));
        let starting =
            self.queues
                .start_move_task(self.caller, &source, destination, rate.transpose()?);
        let id = starting.await?;
        reply(&json!({"TaskHandle": encode_handle(&source, id)}))
    }

    pub(super) async fn list_move_tasks(&self, request: ListMoveTasks) -> Reply {
        let source = queue_in_arn("SourceArn", &request.source_arn)?;
        let most = bounded(
            "MaxResults",
            request.max_results.unwrap_or(1),
            1,
            MAX_TASKS_OF_QUEUE as u32,
        )?;
        let tasks = self.queues.list_move_tasks(self.caller, &source).await?;
        let results = tasks.iter().take(most as usize);
        let results = results.map(|(task, moved)| self.describe_task(&source, task, *moved));
        reply(&json!({"Results": results.collect::<Value>()}))
    }

    pub(super) async fn cancel_move_task(&self, request: CancelMoveTask) -> Reply {
        let (source, id) = decode_handle(&request.task_handle).ok_or_else(|| {
            Kind::InvalidParameterValue.because("Value for parameter TaskHandle is invalid.")
        })?;
        let moved = self
            .queues
            .cancel_move_task(self.caller, &source, id)
            .await?;
        reply(&json!({"ApproximateNumberOfMessagesMoved": moved}))
    }

    fn describe_task(&self, source: &QueueName, task: &MoveTask, moved: u64) -> Value {
        let failed = |reason| ("FAILED", Some(reason));
        let (status, failure) = match task.status {
            MoveStatus::Running => ("RUNNING", None),
            MoveStatus::Cancelling => ("CANCELLING", None),
            MoveStatus::Ended { outcome, .. } => match outcome {
                MoveOutcome::Completed => ("COMPLETED", None),
                MoveOutcome::Cancelled => ("CANCELLED", None),
                MoveOutcome::NoDestination => failed(Kind::QueueDoesNotExist.code()),
                MoveOutcome::NoOrigin => failed("CouldNotDetermineMessageSource"),
                MoveOutcome::Denied => failed(Kind::AccessDenied.code()),
                MoveOutcome::TooLarge => failed(Kind::OverLimit.code()),
            },
        };
        let arn = |name: &QueueName| arn(self.region, name.as_str());
        let mut described = json!({
            "TaskHandle": (task.status == MoveStatus::Running).then(|| encode_handle(source, task.id)),
            "Status": status,
            "FailureReason": failure,
            "SourceArn": arn(source),
            "DestinationArn": task.destination.as_ref().map(arn),
            "MaxNumberOfMessagesPerSecond": task.rate,
            "ApproximateNumberOfMessagesMoved": moved,
            "ApproximateNumberOfMessagesToMove": task.to_move,
            "StartedTimestamp": task.started.0,
        });
        if let Some(members) = described.as_object_mut() {
            members.retain(|_, value| !value.is_null());
        }
        described
    }
}

fn queue_in_arn(parameter: &str, arn: &str) -> Result<QueueName, Error> {
    if arn.is_empty() {
        return Err(Error::missing(parameter));
    }
    let name = name_in_arn(arn).and_then(|name| QueueName::new(name).ok());
    name.ok_or_else(|| Error::invalid(parameter, arn, "It must be a queue's attribute QueueArn."))
}

fn encode_handle(source: &QueueName, id: MoveTaskId) -> String {
    format!("{:016x}:{}", id.0, source.as_str())
}

fn decode_handle(handle: &str) -> Option<(QueueName, MoveTaskId)> {
    let (id, source) = handle.split_once(':')?;
    Some((
        QueueName::new(source).ok()?,
        MoveTaskId(u64::from_str_radix(id, 16).ok()?),
    ))
}

impl From<MoveTaskError> for Error {
    fn from(error: MoveTaskError) -> Self {
        let kind = match error {
            MoveTaskError::Fault(fault) => return fault.into(),
            MoveTaskError::NoQueue(_) | MoveTaskError::NoTask => Kind::ResourceNotFoundException,
            MoveTaskError::NotDeadLetterQueue | MoveTaskError::AlreadyRunning => {
                Kind::InvalidParameterValue
            }
            MoveTaskError::TooMany => Kind::OverLimit,
        };
        kind.because(error.to_string())
    }
}
