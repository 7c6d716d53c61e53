//! Keeps a node's copy of the users and roles current. `auth/lease.rs` says how long the node may go by it.
//!
//! Invariants: a newer table replaces an older one, never the reverse. When a change is answered, no node allows what it
//! has taken away, and the nodes that answer have withdrawn the waits that rested on it.

use std::{sync::Arc, time::Duration};

use futures::{StreamExt as _, future::join_all, stream::FuturesUnordered};
use lockstep_proto::raft::v2::RefreshAccountsRequest;
use tokio::time::{Instant, sleep, sleep_until, timeout_at};
use tokio_util::sync::CancellationToken;

use crate::{
    auth::Authorizer,
    cluster::router::{RouteError, Router},
    error::fault::Fault,
    service::{locks::withdrawal, rights},
};

/// How often a node renews its lease; and how long a change that only gives something waits for a silent node.
const PERIOD: Duration = Duration::from_secs(1);
/// Most reads at a time. They overlap, because a slow one gives only a short lease; an older one would give none.
const MAX_READS: usize = 8;

/// Brings this node up to date, and ends what has rested on lost rights.
///
/// # Errors
/// If a shard does not answer.
pub async fn catch_up(router: &Router, authorizer: &Authorizer) -> Result<(), Fault> {
    rights::refresh(router, authorizer).await?;
    withdrawal::withdraw_lost(router, authorizer).await
}

/// Has all nodes catch up with a change. Unless all confirm that, it waits until their leases of tables that allow more
/// are over. That time counts from when this node learnt of the change, so a repeated request does not begin it anew.
///
/// # Errors
/// If this node cannot read the table. The change is made all the same.
pub async fn announce(router: &Router, authorizer: &Authorizer) -> Result<(), RouteError> {
    let shard = lockstep_model::ShardId::META;
    let refreshed = rights::refresh(router, authorizer).await;
    refreshed.map_err(|_| RouteError::UnknownOutcome { shard })?;
    let now = Instant::now();
    let outwaited = now + authorizer.left_to_older_tables();
    let nodes = router.directory().nodes().into_iter();
    let confirmations = nodes.map(|node| async move {
        if node.node == router.directory().me {
            return withdrawal::withdraw_lost(router, authorizer).await.is_ok();
        }
        let Ok(peer) = router.peers().get(node.node, &node.peer_address) else {
            return false;
        };
        let request = RefreshAccountsRequest {};
        peer.client().refresh_accounts(request).await.is_ok()
    });
    let limit = outwaited.max(now + router.health.allow(PERIOD, 4));
    let confirmed = timeout_at(limit, join_all(confirmations)).await;
    if confirmed.is_ok_and(|all| all.contains(&false)) {
        sleep_until(outwaited).await;
    }
    Ok(())
}

/// Follows the table until cancelled.
pub async fn follow(router: Arc<Router>, authorizer: Authorizer, stop: CancellationToken) {
    if !authorizer.authenticates() {
        return stop.cancelled().await;
    }
    let (router, authorizer) = (&*router, &authorizer);
    let following = async { tokio::join!(renew(router, authorizer), withdraw(router, authorizer)) };
    stop.run_until_cancelled(Box::pin(following)).await;
}

async fn renew(router: &Router, authorizer: &Authorizer) {
    let (mut ticks, mut reads) = (router.ticks.every(PERIOD), FuturesUnordered::new());
    loop {
        tokio::select! {
            _ = ticks.tick() => {
                authorizer.count_read();
                if reads.len() < MAX_READS {
                    reads.push(rights::refresh(router, authorizer));
                }
            }
            Some(read) = reads.next() => if let Err(error) = read {
                tracing::debug!(%error, "users and roles cannot be read");
            },
        }
    }
}

/// For changes of the files, and those that were not announced here or met a shard without a leader.
async fn withdraw(router: &Router, authorizer: &Authorizer) {
    loop {
        let changed = authorizer.next_change();
        match withdrawal::withdraw_lost(router, authorizer).await {
            Ok(()) => changed.await,
            Err(fault) => {
                tracing::debug!(fault.message, "waits without a right are not withdrawn yet");
                sleep(PERIOD).await;
            }
        }
    }
}
