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
    let home = router.directory().home_of(session);
    Ok(find(router.query(home, page_of(session)).await?, session))
}

/// A session as this node's replica of its home has it, which may lag.
pub(super) fn here(router: &Router, session: SessionId) -> Option<SessionView> {
    let home = router.replica(router.directory().home_of(session))?;
    let answer = home.machine.read().query(&page_of(session));
    find(answer, session)
}

/// The page that begins with a session.
fn page_of(session: SessionId) -> Query {
    Query::Session(SessionQuery::Sessions {
        after: session.0.checked_sub(1).map(SessionId),
        limit: 1,
    })
}

fn find(answer: Answer, session: SessionId) -> Option<SessionView> {
    let Answer::Session(SessionAnswer::Sessions(page)) = answer else {
        return None;
    };
    page.rows.into_iter().find(|view| view.session == session)
}
