//! Asks a shard's leader how far the shard is.
//!
//! Invariant: it is asked again and again only while somebody listens.

use std::{sync::Arc, time::Duration};

use lockstep_model::{Answer, LockAnswer, LockQuery, Query, Revision, ShardId};
use tokio::time::sleep;

use crate::{
    cluster::router::{RouteError, Router},
    replica::staleness::Reports,
};

/// Pause between two queries. Longer than what a replica may lag by more than the time between two
/// checks of a watch.
const PERIOD: Duration = Duration::from_secs(3);

/// A shard's latest revision, by a linearizable read.
///
/// # Errors
/// If its leader is not found, or does not answer in time.
pub(super) async fn revision(router: &Router, shard: ShardId) -> Result<Revision, RouteError> {
    let answer = router
        .query(shard, Query::Lock(LockQuery::Revision))
        .await?;
    let Answer::Lock(LockAnswer::Revision(revision)) = answer else {
        return Err(RouteError::Incompatible {
            what: format!("it answered {answer:?}"),
        });
    };
    Ok(revision)
}

/// Reports it while anybody listens.
pub(super) async fn poll(router: Arc<Router>, shard: ShardId, reports: Reports) {
    loop {
        tokio::select! {
            () = sleep(PERIOD) => {}
            () = reports.unheard() => return,
        }
        if let Ok(revision) = revision(&router, shard).await {
            reports.report(revision);
        }
    }
}
