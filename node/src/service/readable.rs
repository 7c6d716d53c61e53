//! Pages of the meta shard's lists, without what the caller may not read.
//!
//! Invariant: a page ends with a row that the caller may read, so its token reveals no other name.

use lockstep_model::{
    codec::Encode,
    page::{MAX_PAGE, Page},
    rule::What,
};

use crate::{auth::Access, error::fault::Fault};

/// Up to `limit` rows behind the name `after`. `fetch` gives so many rows behind a name, of those that have `prefix`.
pub(super) async fn page<T: Encode, F: Future<Output = Result<Page<T>, Fault>>>(
    access: &Access,
    (prefix, after, limit): (&str, &str, u32),
    name: fn(&T) -> &str,
    fetch: impl Fn(String, u32) -> F,
) -> Result<Page<T>, Fault> {
    let (mut after, mut rows) = (after.to_owned(), Vec::new());
    if access.may_see(&What::Prefix(prefix.as_bytes())) {
        return fetch(after, limit).await;
    }
    loop {
        let mut fetched = fetch(after, MAX_PAGE).await?;
        let next = fetched
            .rows
            .last()
            .filter(|_| fetched.more)
            .map(|last| name(last).to_owned());
        fetched
            .rows
            .retain(|row| access.may_see(&What::Name(name(row).as_bytes())));
        rows.append(&mut fetched.rows);
        let page = Page::of(rows, limit);
        match next {
            Some(next) if !page.more => (after, rows) = (next, page.rows),
            Some(_) | None => return Ok(page),
        }
    }
}
