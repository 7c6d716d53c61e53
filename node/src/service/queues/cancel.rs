//! Cancelling delayed messages by their ids.
//!
//! Invariant: a message that was reported as cancelled is never delivered.

use std::collections::BTreeMap;

use futures::future::try_join_all;
use lockstep_model::{QueueCommand, QueueReply, queue::id::MessageId};
use lockstep_proto::queue::v1 as pb;

use super::{
    definitions::{Queue, is_gone},
    propagate::{self, queue_reply},
    service::QueueServer,
};
use crate::{auth::Call, cluster::router::Router, error::fault::Fault};

/// Lets the messages that a command stores be cancelled by these ids, if there are any.
pub(super) fn with_ids(command: QueueCommand, ids: Vec<Option<MessageId>>) -> QueueCommand {
    if ids.iter().all(Option::is_none) {
        return command;
    }
    QueueCommand::WithCancelIds(Box::new(command), ids)
}

impl QueueServer {
    pub(super) async fn cancel_delayed(
        &self,
        _: &Call,
        request: pb::CancelDelayedRequest,
    ) -> Result<pb::CancelDelayedResponse, Fault> {
        let (router, queue) = self.find(&request.queue).await?;
        let words = "must be the id of a delayed message, of 1 to 256 bytes";
        let id = MessageId::new(&request.id).map_err(|_| Fault::invalid("id", words))?;
        let mut cancelled = cancel(&router, &queue, &id).await;
        if cancelled.as_ref().is_err_and(is_gone)
            && let Some(next) = self.queues.successor(&router, &queue).await?
        {
            cancelled = cancel(&router, &next, &id).await;
        }
        let cancelled = cancelled?;
        Ok(pb::CancelDelayedResponse { cancelled })
    }
}

/// A message's key chooses its partition, so each shard of the queue is asked.
async fn cancel(router: &Router, queue: &Queue, id: &MessageId) -> Result<bool, Fault> {
    let shards = queue.partitions().map(|one| (queue.shard_of(one), one));
    let shards: BTreeMap<_, _> = shards.collect();
    let cancelling = shards.into_values().map(|partition| async move {
        let mut found = false;
        loop {
            let command = QueueCommand::CancelDelayed {
                queue: queue.record.queue,
                id: id.clone(),
            };
            let reply = propagate::command(router, queue, partition, command).await?;
            let QueueReply::Handled { count, more } = queue_reply(reply)? else {
                return Ok::<_, Fault>(found);
            };
            found |= count > 0;
            if !more {
                return Ok(found);
            }
        }
    });
    Ok(try_join_all(cancelling).await?.contains(&true))
}
