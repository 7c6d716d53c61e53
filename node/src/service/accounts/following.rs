//! Keeps a node's copy of the users and roles current.
//!
//! Invariant: a newer table replaces an older one, never the reverse. A node that cannot reach the meta shard goes by
//! the last table that it has read.

use std::{sync::Arc, time::Duration};

use futures::future::join_all;
use lockstep_model::{Answer, MetaAnswer, MetaQuery, Query, ShardId, accounts::Accounts};
use lockstep_proto::raft::v2::RefreshAccountsRequest;
use tokio::time::timeout;
use tokio_util::sync::CancellationToken;

use crate::{
    auth::Authorizer,
    cluster::router::{RouteError, Router},
};

/// How often a node asks, in case it has missed the news of a change; and how long a change waits for a silent node.
const PERIOD: Duration = Duration::from_secs(1);

/// Reads the table, linearizably. It is empty if the `known` revision is current.
///
/// # Errors
/// If the meta shard does not answer.
pub async fn read(router: &Router, known: u64) -> Result<Accounts, RouteError> {
    let answer = router
        .query(ShardId::META, Query::Meta(MetaQuery::Accounts { known }))
        .await?;
    let Answer::Meta(MetaAnswer::Accounts(accounts)) = answer else {
        return Err(RouteError::Incompatible {
            what: "a wrong kind of answer".to_owned(),
        });
    };
    Ok(accounts.unwrap_or_default())
}

/// Brings this node up to date, if the meta shard answers.
pub async fn refresh(router: &Router, authorizer: &Authorizer) {
    if !authorizer.authenticates() {
        return;
    }
    match read(router, authorizer.revision().unwrap_or_default()).await {
        Ok(accounts) => authorizer.adopt(accounts),
        Err(error) => tracing::debug!(%error, "users and roles cannot be read"),
    }
}

/// Brings all nodes up to date that answer, so that a new token works at once on each.
pub async fn announce(router: &Router, authorizer: &Authorizer) {
    let refreshed = router
        .directory()
        .nodes()
        .into_iter()
        .map(|node| async move {
            if node.node == router.directory().me {
                refresh(router, authorizer).await;
            } else if let Ok(peer) = router.peers().get(node.node, &node.peer_address) {
                let _asks_by_itself = peer
                    .client()
                    .refresh_accounts(RefreshAccountsRequest {})
                    .await;
            }
        });
    let _late = timeout(router.health.allow(PERIOD, 4), join_all(refreshed)).await;
}

/// Follows the table until cancelled.
pub async fn follow(router: Arc<Router>, authorizer: Authorizer, stop: CancellationToken) {
    let following = async {
        loop {
            refresh(&router, &authorizer).await;
            router.ticks.sleep(PERIOD).await;
        }
    };
    stop.run_until_cancelled(following).await;
}
