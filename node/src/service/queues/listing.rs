//! Queues by prefix, a page at a time.
//!
//! Invariant: a page costs the same however many queues there are.

use lockstep_model::{
    Answer, MetaAnswer, MetaQuery, Query, ShardId,
    meta::QueueRecord,
    page::{MAX_PAGE, Page},
    queue::id::QueueName,
};

use super::{convert, definitions};
use crate::{auth::Access, cluster::router::Router, error::fault::Fault, service::readable};

/// Some queues, by name.
pub struct Listing {
    /// The queues.
    pub records: Vec<QueueRecord>,
    /// Where the next page begins; empty on the last.
    pub next: String,
}

/// Up to `limit` queues that the caller may read, whose names start with `prefix`, after the name `after` unless that is
/// empty.
///
/// # Errors
/// If `prefix` or `after` cannot be a name, or the meta shard has no leader.
pub async fn page(
    router: &Router,
    access: &Access,
    prefix: &str,
    after: &str,
    limit: u32,
) -> Result<Listing, Fault> {
    let fetch =
        |after: String, limit| async move { unfiltered(router, prefix, &after, limit).await };
    let page = readable::page(
        access,
        (prefix, after, limit),
        |row: &QueueRecord| row.name.as_str(),
        fetch,
    )
    .await?;
    let last = page.rows.last().filter(|_| page.more);
    Ok(Listing {
        next: last.map_or_else(String::new, |last| last.name.as_str().to_owned()),
        records: page.rows,
    })
}

async fn unfiltered(
    router: &Router,
    prefix: &str,
    after: &str,
    limit: u32,
) -> Result<Page<QueueRecord>, Fault> {
    let name = |field, text: &str| -> Result<Option<QueueName>, Fault> {
        (!text.is_empty())
            .then(|| convert::name(field, text))
            .transpose()
    };
    let mut from = name("page_token", after)?;
    let mut records = Vec::new();
    if let Some(first) = name("prefix", prefix)?.filter(|_| after < prefix) {
        // The query starts after a name, so the queue that is named just as the prefix takes its own.
        records.extend(definitions::of_name(router, &first).await?);
        from = Some(first);
    }
    // One more, to know whether the next queue still has the prefix.
    let query = Query::Meta(MetaQuery::Queues {
        after: from,
        limit: (limit + 1).min(MAX_PAGE),
    });
    let Answer::Meta(MetaAnswer::Queues(page)) = router.query(ShardId::META, query).await? else {
        return Ok(Page::default());
    };
    let matches = |record: &QueueRecord| record.name.as_str().starts_with(prefix);
    let mut more = page.more && page.rows.last().is_some_and(matches);
    records.extend(page.rows.into_iter().take_while(matches));
    more |= records.len() > limit as usize;
    records.truncate(limit as usize);
    Ok(Page {
        rows: records,
        more,
    })
}
