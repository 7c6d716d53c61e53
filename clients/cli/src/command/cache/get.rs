//! `cache get`: the value of a string, or a page of a collection.
//!
//! Invariant: a string is written byte for byte; elements are escaped, one to a line.

use lockstep_client::{
    CacheEntry, CacheError, Client, CollectionKind, CollectionPage, CollectionSummary, Reason,
    RequestError, StreamPage,
};

use crate::{
    args::{Format, GetOptions},
    exit::Failure,
    output::Output,
    row::{CacheCollection, CacheStream, CacheValue, score},
    table::{Cell, Table, printable},
};

pub(super) async fn get(
    client: &Client,
    options: &GetOptions,
    output: &Output,
) -> Result<(), Failure> {
    let (cache, key) = (client.cache(options.namespace.as_str()), &options.key);
    let wrong_type = match cache.get(key).await {
        Err(CacheError::Refused(refusal)) if refusal.reason == Reason::WrongType => refusal,
        found => return show(key, found?, output),
    };
    match cache.elements(key, options.offset, options.limit).await {
        Ok(Some(page)) => show_page(options, &page, output),
        Ok(None) => show(key, None, output),
        Err(RequestError::Refused(it)) if it.reason == Reason::WrongType => {
            let page = cache.stream_entries(key, options.offset, options.limit);
            match Box::pin(page).await? {
                Some(page) => show_stream(options, &page, output),
                None => show(key, None, output),
            }
        }
        // The collection is in the Redis behind the namespace.
        Err(RequestError::Refused(it)) if it.reason == Reason::TransactionsUnsupported => {
            Err(RequestError::Refused(wrong_type).into())
        }
        Err(error) => Err(error.into()),
    }
}

fn show(key: &str, found: Option<CacheEntry>, output: &Output) -> Result<(), Failure> {
    match (output.format(), &found) {
        (Format::Json, _) => output.json(&CacheValue::new(key, found.as_ref()))?,
        (Format::Table, Some(entry)) => {
            output.write_data(&entry.value)?;
            // For people; whoever reads it otherwise gets the value and nothing else.
            if output.is_terminal() && !entry.value.ends_with(b"\n") {
                output.write("\n")?;
            }
        }
        (Format::Table, None) => {}
    }
    match found {
        Some(_) => Ok(()),
        None => Err(Failure::NotObtained(format!(
            "{} has no value",
            printable(key)
        ))),
    }
}

fn show_page(options: &GetOptions, page: &CollectionPage, output: &Output) -> Result<(), Failure> {
    if let Format::Json = output.format() {
        return output.json(&CacheCollection::new(&options.key, options.offset, page));
    }
    let mut table = Table::new(match page.kind {
        CollectionKind::Hash => vec!["FIELD", "VALUE"],
        CollectionKind::Set => vec!["MEMBER"],
        CollectionKind::SortedSet => vec!["SCORE", "MEMBER"],
        CollectionKind::List => vec!["INDEX", "VALUE"],
    });
    let mut index = options.offset;
    for element in &page.elements {
        let first: Option<Cell> = match page.kind {
            CollectionKind::Hash => Some(escaped(&element.field).into()),
            CollectionKind::Set => None,
            CollectionKind::SortedSet => Some(score(element.score).into()),
            CollectionKind::List => Some(index.into()),
        };
        table.row(first.into_iter().chain([escaped(&element.value).into()]));
        index += 1;
    }
    show_table(page.kind.as_str(), page.length, &table, index, output)
}

/// One line for each field of an entry.
fn show_stream(options: &GetOptions, page: &StreamPage, output: &Output) -> Result<(), Failure> {
    if let Format::Json = output.format() {
        return output.json(&CacheStream::new(&options.key, options.offset, page));
    }
    let mut table = Table::new(vec!["ID", "FIELD", "VALUE"]);
    for entry in &page.entries {
        for (field, value) in &entry.fields {
            table.row([entry.id.clone(), escaped(field), escaped(value)].map(Cell::from));
        }
    }
    let next = options.offset.saturating_add(page.entries.len() as u64);
    show_table("stream", page.length, &table, next, output)
}

/// `next` is the offset of the next page.
fn show_table(
    kind: &str,
    length: u64,
    table: &Table,
    next: u64,
    output: &Output,
) -> Result<(), Failure> {
    let summary = describe(kind, Some(length));
    output.write(&format!("{summary}\n{}", table.render(output.has_colour())))?;
    if next < length {
        output.hint(format_args!("for the next elements, add --offset {next}"));
    }
    Ok(())
}

/// Such as `list, 3 elements`.
pub(super) fn summary(collection: CollectionSummary) -> String {
    describe(collection.kind, collection.length)
}

fn describe(kind: &str, length: Option<u64>) -> String {
    match length {
        Some(1) => format!("{kind}, 1 element"),
        Some(length) => format!("{kind}, {length} elements"),
        None => kind.to_owned(),
    }
}

/// Text as it is, and other bytes as redis-cli shows them.
pub(super) fn escaped(bytes: &[u8]) -> String {
    str::from_utf8(bytes).map_or_else(|_| bytes.escape_ascii().to_string(), str::to_owned)
}
