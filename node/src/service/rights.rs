//! Reads the users and roles, for the node's copy and for work that is done on behalf of a user who is not calling.
//!
//! Invariant: every answer renews the copy's lease, as of the moment before its question was sent.

use lockstep_model::{Answer, MetaAnswer, MetaQuery, Query, ShardId, accounts::Accounts};

use crate::{
    auth::Authorizer,
    cluster::router::{RouteError, Router},
    process::boot_time::BootTime,
};

/// Reads the table, linearizably. It is empty if the `known` revision is current.
///
/// # Errors
/// If the meta shard does not answer.
pub(super) async fn read(router: &Router, known: u64) -> Result<Accounts, RouteError> {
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

/// Brings this node up to date.
///
/// # Errors
/// If the meta shard does not answer.
pub(super) async fn refresh(router: &Router, authorizer: &Authorizer) -> Result<(), RouteError> {
    if authorizer.authenticates() {
        let sent = BootTime::now();
        let accounts = read(router, authorizer.revision().unwrap_or_default()).await?;
        authorizer.adopt(accounts, sent);
    }
    Ok(())
}

/// Makes this node's copy fit to decide on work that has no call. It is read again if its lease is over, or if it denies
/// some of the work: it may lack a right that was just given, and unlike a caller, such work does not ask twice.
///
/// # Errors
/// If the meta shard does not answer.
pub(super) async fn prepare(
    router: &Router,
    authorizer: &Authorizer,
    is_all_allowed: impl FnOnce() -> bool,
) -> Result<(), RouteError> {
    if authorizer.has_lease() && is_all_allowed() {
        return Ok(());
    }
    Box::pin(refresh(router, authorizer)).await
}
