//! The list of the queues that one caller may read.
//!
//! Invariant: a page's token is the name of one of its own queues, so it reveals no other.

use lockstep_model::page::MAX_PAGE;
use lockstep_proto::queue::v1 as pb;

use super::{convert, listing, service::described};
use crate::{auth::Access, cluster::router::Router, error::fault::Fault};

pub(super) async fn list(
    router: &Router,
    access: &Access,
    prefix: &str,
    after: &str,
    limit: usize,
) -> Result<pb::ListQueuesResponse, Fault> {
    let mut after = after.to_owned();
    let mut found = pb::ListQueuesResponse::default();
    // What cannot begin a name matches nothing.
    if !prefix.is_empty() && convert::name("prefix", prefix).is_err() {
        return Ok(found);
    }
    loop {
        let page = listing::page(router, access, prefix, &after, MAX_PAGE).await?;
        for record in &page.records {
            if let Some(last) = found.queues.last().filter(|_| found.queues.len() >= limit) {
                found.next_page_token = last.name.clone();
                return Ok(found);
            }
            found.queues.push(described(router, record).await?);
        }
        if page.next.is_empty() {
            return Ok(found);
        }
        after = page.next;
    }
}
