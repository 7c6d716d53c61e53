//! Looking at one session: what it is, and what it holds and waits for.
//!
//! Invariant: it is put together from what each of its shards says, and fails if one does not answer.

use futures::future::try_join_all;
use lockstep_model::{
    Answer, LockAnswer, LockQuery, Query, SessionAnswer, SessionId, SessionQuery, ShardId,
    page::{MAX_PAGE, Page},
    session::SessionView,
};
use lockstep_proto::lock::v1 as pb;

use super::convert;
use crate::{cluster::router::Router, error::fault::Fault};

/// A session, and its locks.
///
/// # Errors
/// If there is no such session, or a shard that it may use does not answer.
pub async fn session(router: &Router, session: SessionId) -> Result<pb::GetSessionResponse, Fault> {
    let home = router.directory().home_of(session);
    let found = at_home(router, session).await?;
    let found = found.ok_or_else(|| Fault::no_session(session))?;
    let mut shards = found.touched.clone();
    shards.push(home);
    shards.sort_unstable();
    shards.dedup();
    let asked = shards.into_iter().map(async |shard: ShardId| {
        let limit = MAX_PAGE;
        let query = Query::Lock(LockQuery::OfSession { session, limit });
        router.query(shard, query).await
    });
    let mut pages = Vec::new();
    for answer in try_join_all(asked).await? {
        if let Answer::Lock(LockAnswer::Locks(page)) = answer {
            pages.push(page);
        }
    }
    let page = Page::merge(pages, MAX_PAGE, |view| view.name.clone());
    let locks = page.rows.into_iter().map(|view| {
        let shard = router.directory().shard_of_lock(&view.name);
        convert::lock_info(shard.0, view)
    });
    Ok(pb::GetSessionResponse {
        locks: locks.collect(),
        more_locks: page.more,
        session: Some(convert::session_info(found)),
    })
}

/// A session as its home sees it; none if there is no such session.
///
/// # Errors
/// If the home does not answer.
pub async fn at_home(router: &Router, session: SessionId) -> Result<Option<SessionView>, Fault> {
    // The page that begins with it.
    let query = Query::Session(SessionQuery::Sessions {
        after: session.0.checked_sub(1).map(SessionId),
        limit: 1,
    });
    let home = router.directory().home_of(session);
    let Answer::Session(SessionAnswer::Sessions(page)) = router.query(home, query).await? else {
        return Ok(None);
    };
    let mut found = page.rows.into_iter();
    Ok(found.find(|view| view.session == session))
}
