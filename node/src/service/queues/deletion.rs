//! Deleting queues.
//!
//! Invariant: a deletion is confirmed only once no shard takes anything for the queue any more. What is published
//! afterwards is refused, or goes to the next queue of the name, even by a node that knows only the old one.

use lockstep_model::{
    Answer, MetaAnswer, MetaCommand, MetaQuery, Query, ShardId,
    queue::id::{QueueId, QueueName},
    text::several,
};

use super::definitions::{self, is_gone};
use crate::{
    cluster::router::Router,
    error::{fault::Fault, reason::Reason},
    service::queues::propagate::{answered, conclude, tell_end},
};

/// Deletes a queue, with all that it holds or only if that is nothing. Repeated, it finishes what was begun.
///
/// # Errors
/// If there is no such queue, if it may not go, or if a shard does not answer.
pub async fn delete(
    router: &Router,
    name: &QueueName,
    manager: String,
    if_empty: bool,
) -> Result<(), Fault> {
    let queue = match definitions::look_up(router, name).await {
        Ok(record) => record.queue,
        Err(fault) if fault.reason == Reason::QueueNotFound => {
            let queue = leaving(router, name).await?.ok_or(fault)?;
            return finish(router, name, queue).await;
        }
        Err(fault) => return Err(fault),
    };
    if if_empty {
        return delete_empty(router, name, queue, manager).await;
    }
    let command = MetaCommand::DeleteQueue { queue, manager };
    answered(router.command(ShardId::META, command.into()).await?)?;
    finish(router, name, queue).await
}

/// The queue that had a name, if some shard may not know that it is gone.
async fn leaving(router: &Router, name: &QueueName) -> Result<Option<QueueId>, Fault> {
    let query = Query::Meta(MetaQuery::LeavingQueue { name: name.clone() });
    let answer = router.query(ShardId::META, query).await?;
    let Answer::Meta(MetaAnswer::LeavingQueue(queue)) = answer else {
        return Ok(None);
    };
    Ok(queue)
}

async fn finish(router: &Router, name: &QueueName, queue: QueueId) -> Result<(), Fault> {
    tell_end(router, queue).await.map_err(|fault| {
        let words = format!(
            "queue {name} is deleted, but some shard has not heard of it ({}): try again, to be sure that nobody publishes into it",
            fault.message
        );
        Fault::unavailable(Reason::QueueBeingDeleted, words).with("queue", name)
    })
}

async fn delete_empty(
    router: &Router,
    name: &QueueName,
    queue: QueueId,
    manager: String,
) -> Result<(), Fault> {
    let command = MetaCommand::CloseQueue { queue, manager };
    answered(router.command(ShardId::META, command.into()).await?)?;
    let Some(record) = definitions::of_id(router, queue).await? else {
        return finish(router, name, queue).await;
    };
    if !record.definition.closed {
        return Err(raced(name));
    }
    match conclude(router, &record).await {
        Ok(0) => Ok(()),
        Ok(messages) => {
            let words = format!(
                "queue {name} holds {}, including dead letters, follow-ups and messages in flight: empty it first",
                several(messages, "message")
            );
            let fault = Fault::failed(Reason::QueueNotEmpty, words);
            Err(fault.with("queue", name).with("messages", messages))
        }
        Err(fault) if is_gone(&fault) => match definitions::of_id(router, queue).await? {
            None => finish(router, name, queue).await,
            Some(_) => Err(half_gone(name)),
        },
        Err(fault) if fault.reason == Reason::OtherRevision => Err(raced(name)),
        Err(fault) => Err(fault),
    }
}

/// Somebody else has found out whether the queue is empty, and it was not.
fn raced(name: &QueueName) -> Fault {
    let words =
        format!("queue {name} is being checked for emptiness by another request: try again");
    Fault::unavailable(Reason::QueueBeingDeleted, words).with("queue", name)
}

/// A recovered cluster may have lost a deletion that some shards have heard of. The others may still have messages.
fn half_gone(name: &QueueName) -> Fault {
    let words = format!(
        "queue {name} was deleted before the cluster was recovered, and some shards may still have messages of it: delete it with them"
    );
    Fault::failed(Reason::QueueNotEmpty, words).with("queue", name)
}
