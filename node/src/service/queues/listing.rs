//! Queues by prefix, a page at a time.
//!
//! Invariant: a page costs the same however many queues there are.

use lockstep_model::{
    Answer, MetaAnswer, MetaQuery, Query, ShardId, meta::QueueRecord, page::MAX_PAGE,
    queue::id::QueueName,
};

use super::{convert, definitions};
use crate::{cluster::router::Router, error::fault::Fault};

/// Some queues, by name.
#[derive(Default)]
pub struct Listing {
    /// The queues.
    pub records: Vec<QueueRecord>,
    /// Where the next page begins; empty on the last.
    pub next: String,
}

/// Up to `limit` queues whose names start with `prefix`, after the name `after` unless that is empty.
///
/// # Errors
/// If `prefix` or `after` cannot be a name, or the meta shard has no leader.
pub async fn page(
    router: &Router,
    prefix: &str,
    after: &str,
    limit: u32,
) -> Result<Listing, Fault> {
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
        return Ok(Listing::default());
    };
    let matches = |record: &QueueRecord| record.name.as_str().starts_with(prefix);
    let mut more = page.more && page.rows.last().is_some_and(matches);
    records.extend(page.rows.into_iter().take_while(matches));
    more |= records.len() > limit as usize;
    records.truncate(limit as usize);
    let last = records.last().filter(|_| more);
    let next = last.map(|record| record.name.as_str().to_owned());
    Ok(Listing {
        records,
        next: next.unwrap_or_default(),
    })
}
