//! Withdraws the waits of sessions whose owner has lost the right to a lock, whether or not a call is open.
//!
//! Every replica of a shard looks through its waits, not only the leader, so a failover in that moment leaves none out. A
//! second cancellation does nothing.
//!
//! Invariant: locks that are held stay. Their holder may still be working, and only its session's end says otherwise.

use futures::{StreamExt as _, TryStreamExt as _, future::try_join_all, stream};
use lockstep_model::{LockName, Machine, Serial, SessionId, tenant::OWNER_LABEL};

use super::{look, operation};
use crate::{
    auth::{Authorizer, Losses, Service},
    cluster::router::Router,
    error::fault::Fault,
    replica::Replica,
};

/// Waits that are copied while a shard's state is locked.
const PAGE: usize = 512;
/// Waits of a shard that are dealt with at a time: enough to share log entries, and few enough to leave clients room.
const AT_ONCE: usize = 128;

/// Returns once the replicas of this node have no wait left that rested on a right which has ended.
///
/// # Errors
/// If a shard does not answer. The next call begins anew.
pub async fn withdraw_lost(router: &Router, authorizer: &Authorizer) -> Result<(), Fault> {
    let Some(losses) = authorizer.losses().await else {
        return Ok(());
    };
    let replicas = router.replicas();
    try_join_all(replicas.iter().map(|it| in_replica(router, it, &losses))).await?;
    losses.settle();
    Ok(())
}

async fn in_replica(router: &Router, replica: &Replica, losses: &Losses<'_>) -> Result<(), Fault> {
    let mut after = None;
    loop {
        let waits = match &*replica.machine.read() {
            Machine::Data(shard) => shard.waits_after(after, PAGE),
            Machine::Meta(_) => Vec::new(),
        };
        let Some((last, _)) = waits.last() else {
            return Ok(());
        };
        after = Some(*last);
        let withdrawing = stream::iter(waits)
            .map(|(request, names)| withdraw(router, replica, losses, request, names))
            .buffer_unordered(AT_ONCE);
        withdrawing.try_collect::<()>().await?;
        tokio::task::yield_now().await;
    }
}

async fn withdraw(
    router: &Router,
    replica: &Replica,
    losses: &Losses<'_>,
    (session, serial): (SessionId, Serial),
    names: Vec<LockName>,
) -> Result<(), Fault> {
    // An owner never changes, so any copy of the session will do.
    let found = match look::here(router, session) {
        None => look::at_home(router, session).await?,
        found => found,
    };
    let Some(owner) = found.and_then(|mut found| found.labels.remove(OWNER_LABEL)) else {
        return Ok(());
    };
    let is_lost = |name: &LockName| losses.has_lost(&owner, Service::Lock, name.as_str());
    if names.iter().any(is_lost) {
        operation::cancel(router, session, serial, [replica.shard]).await?;
    }
    Ok(())
}
