//! Queues that a partial restore has put in the place of empty ones.
//!
//! Invariant: such a queue goes on for the one before it, as a dead-letter queue and for consumers.

use lockstep_model::{
    Answer, Query, ShardId,
    backup::{BackupAnswer, BackupQuery, Found, Provenance, Resource},
    queue::id::QueueName,
};

use super::{dead_letter_sources, definitions, propagate};
use crate::{cluster::router::Router, error::fault::Fault};

/// From what a partial restore has made a queue or a namespace; none if none has.
///
/// # Errors
/// If the meta shard does not answer.
pub async fn provenance(router: &Router, resource: Resource) -> Result<Option<Provenance>, Fault> {
    let query = Query::Backup(BackupQuery::Provenance(resource));
    let Answer::Backup(BackupAnswer {
        found: Found::Provenance(provenance),
        ..
    }) = router.query(ShardId::META, query).await?
    else {
        return Ok(None);
    };
    Ok(provenance)
}

/// True if a queue has the place of an earlier one because of a restore.
pub(super) async fn is_restored(
    router: &Router,
    queue: &definitions::Queue,
) -> Result<bool, Fault> {
    let resource = Resource::Queue(queue.record.queue);
    Ok(provenance(router, resource).await?.is_some())
}

/// Tells the shards of a restored queue, and of the queues whose dead letters go to it.
///
/// # Errors
/// If a shard does not answer.
pub async fn announce(router: &Router, name: &QueueName) -> Result<(), Fault> {
    let own = definitions::of_name(router, name).await?;
    let sources = dead_letter_sources::list(router, name).await?;
    for record in own.iter().chain(&sources) {
        propagate::tell_definition(router, record).await?;
    }
    dead_letter_sources::reattach(router, name, &[]).await
}
