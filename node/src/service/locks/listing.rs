//! Locks by name, a page at a time.
//!
//! Invariant: shards are asked only for the given patterns, so a page costs the same however many other locks there are.

use lockstep_model::{
    Answer, LockAnswer, LockName, LockQuery, Query, id::MAX_LOCK_NAME_BYTES,
    locks::query::LockView, page::Page,
};

use crate::{
    cluster::{fan_out::everywhere, router::Router},
    error::fault::Fault,
};

/// The locks that match `patterns`, which are as [`crate::auth::Access::readable`] gives them.
pub(super) async fn page(
    router: &Router,
    patterns: Vec<String>,
    after: Option<LockName>,
    limit: u32,
) -> Result<Page<LockView>, Fault> {
    let mut found = Page::default();
    for pattern in patterns {
        let wildcard = pattern.strip_suffix('*');
        let prefix = wildcard.unwrap_or(&pattern).to_owned();
        if prefix.len() > MAX_LOCK_NAME_BYTES {
            continue;
        }
        let query = Query::Lock(LockQuery::Locks {
            after: after
                .clone()
                .filter(|after| after.as_str() >= prefix.as_str()),
            prefix,
            // A name sorts before all others that begin with it.
            limit: wildcard.map_or(1, |_| limit),
        });
        let mut pages = vec![found];
        for (_, answer) in everywhere(router, &query).await? {
            if let Answer::Lock(LockAnswer::Locks(mut page)) = answer {
                if wildcard.is_none() {
                    page.rows.retain(|view| view.name.as_str() == pattern);
                    page.more = false;
                }
                pages.push(page);
            }
        }
        found = Page::merge(pages, limit, |view: &LockView| view.name.clone());
        if found.more {
            break;
        }
    }
    Ok(found)
}
