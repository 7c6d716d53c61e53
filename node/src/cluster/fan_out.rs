//! Requests that go to every shard that keeps locks and sessions.
//!
//! Invariant: a list with holes would mislead, so there is an answer only if every shard has
//! answered.

use futures::future::join_all;
use lockstep_model::{Answer, Query, ShardId};

use crate::{
    cluster::router::{RouteError, Router},
    error::fault::Fault,
};

/// The shards' answers.
///
/// # Errors
/// If one does not answer.
pub async fn everywhere(router: &Router, query: &Query) -> Result<Vec<(ShardId, Answer)>, Fault> {
    let asked = router
        .directory()
        .lock_shards()
        .map(|shard| async move { Ok((shard, router.query(shard, query.clone()).await?)) });
    join_all(asked)
        .await
        .into_iter()
        .collect::<Result<_, RouteError>>()
        .map_err(Fault::from)
}
