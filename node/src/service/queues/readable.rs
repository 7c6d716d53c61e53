//! The list of the queues that one caller may read.
//!
//! Invariant: a page's token is the name of one of its own queues, so it reveals no other.

use lockstep_model::{Answer, MetaAnswer, MetaQuery, Query, ShardId, page::MAX_PAGE, rule::What};
use lockstep_proto::queue::v1 as pb;

use super::{convert, service::described};
use crate::{auth::Access, cluster::router::Router, error::fault::Fault};

pub(super) async fn list(
    router: &Router,
    access: &Access,
    prefix: &str,
    after: &str,
    limit: usize,
) -> Result<pb::ListQueuesResponse, Fault> {
    let mut after = match after {
        "" => None,
        name => Some(convert::name("page_token", name)?),
    };
    let mut found = pb::ListQueuesResponse::default();
    loop {
        let query = Query::Meta(MetaQuery::Queues {
            after,
            limit: MAX_PAGE,
        });
        let Answer::Meta(MetaAnswer::Queues(page)) = router.query(ShardId::META, query).await?
        else {
            return Ok(found);
        };
        for record in &page.rows {
            let name = record.name.as_str();
            if !name.starts_with(prefix) || !access.may_see(&What::Name(name.as_bytes())) {
                continue;
            }
            if let Some(last) = found.queues.last().filter(|_| found.queues.len() >= limit) {
                found.next_page_token = last.name.clone();
                return Ok(found);
            }
            found.queues.push(described(router, record).await?);
        }
        let Some(last) = page.rows.last().filter(|_| page.more) else {
            return Ok(found);
        };
        after = Some(last.name.clone());
    }
}
