//! `cache watch`: keys as they change.
//!
//! Invariant: one line an event.

use lockstep_client::{Cache, CacheEvent, CollectionSummary};

use super::get::summary;
use crate::{args::Format, exit::Failure, output::Output, row::CacheChange, table::printable};

/// Prints `count` events, or all until interrupted.
pub(super) async fn watch(
    cache: &Cache,
    prefix: &str,
    count: Option<u64>,
    output: &Output,
) -> Result<(), Failure> {
    let mut watch = cache.watch(prefix).await?;
    output.progress("watching; end with Ctrl-C");
    for _ in 0..count.unwrap_or(u64::MAX) {
        let (event, collection) = watch.next_with_summary().await?;
        match output.format() {
            Format::Json => output.json_line(&CacheChange::new(&event, collection))?,
            Format::Table => output.write(&line(&event, collection))?,
        }
    }
    Ok(())
}

fn line(event: &CacheEvent, collection: Option<CollectionSummary>) -> String {
    let text = |bytes: &[u8]| printable(&String::from_utf8_lossy(bytes));
    match event {
        CacheEvent::Written { key, entry } => {
            let value =
                collection.map_or_else(|| text(&entry.value), |it| format!("({})", summary(it)));
            format!("written  {}  {value}\n", text(key))
        }
        CacheEvent::Deleted { key } => format!("deleted  {}\n", text(key)),
        CacheEvent::Missed => "missed   some changes: read the keys again\n".to_owned(),
    }
}
