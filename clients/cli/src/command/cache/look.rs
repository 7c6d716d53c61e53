//! `cache scan` and `inspect`: which keys there are, and who has them.
//!
//! Invariant: this shows what the cluster reports, and adds nothing.

use lockstep_client::{Cache, CacheKeyInfo, CacheRow};

use super::get::summary;
use crate::{
    args::Format,
    command::collect,
    exit::Failure,
    output::Output,
    row::{self, CacheKey, CacheKeyList},
    span::show,
    table::{Cell, Table, printable},
};

/// Most characters of a value in a table.
const MAX_SHOWN: usize = 60;

/// Lists keys, with or without their values.
pub(super) async fn scan(
    cache: &Cache,
    prefix: &str,
    keys_only: bool,
    limit: u32,
    output: &Output,
) -> Result<(), Failure> {
    let page = |rows, token: String| {
        let (cache, prefix) = (cache.clone(), prefix.to_owned());
        async move {
            cache
                .scan_with_summaries(prefix, rows, &token, keys_only)
                .await
        }
    };
    let (rows, truncated) = collect(limit, page).await?;
    match output.format() {
        Format::Json => output.json(&CacheKeyList {
            keys: rows.iter().map(Into::into).collect(),
            truncated,
        })?,
        Format::Table => {
            let mut head = vec!["KEY", "BYTES", "LIVES ON", "VERSION"];
            head.extend((!keys_only).then_some("VALUE"));
            let has_kinds = rows.iter().any(|(_, collection)| collection.is_some());
            if has_kinds {
                head.insert(1, "KIND");
            }
            let mut table = Table::new(head);
            for (row, collection) in &rows {
                let mut cells = cells(row);
                if has_kinds {
                    cells.insert(1, collection.map_or("string".to_owned(), summary).into());
                }
                table.row(cells);
            }
            output.write(&table.render(output.has_colour()))?;
        }
    }
    if truncated {
        output.hint(format_args!(
            "only the first {limit} are shown: raise --limit"
        ));
    }
    Ok(())
}

fn cells(row: &CacheRow) -> Vec<Cell> {
    let mut cells = vec![
        String::from_utf8_lossy(&row.key).into_owned().into(),
        row.value_bytes.into(),
        row.ttl.map_or("for ever".to_owned(), show).into(),
        row.version.to_string().into(),
    ];
    cells.extend(row.value.as_ref().map(|value| {
        let text = String::from_utf8_lossy(value);
        let mut shown: String = text.chars().take(MAX_SHOWN).collect();
        if shown.len() < text.len() {
            shown.push('…');
        }
        shown.into()
    }));
    cells
}

/// Shows the state of a key's line on every node.
pub(super) async fn inspect(cache: &Cache, key: &str, output: &Output) -> Result<(), Failure> {
    let found = cache.inspect(key).await?;
    match output.format() {
        Format::Json => output.json(&CacheKey::new(key, &found)),
        Format::Table => output.write(&in_words(key, &found, output.has_colour())),
    }
}

fn in_words(key: &str, found: &CacheKeyInfo, colour: bool) -> String {
    let holds = match found.value_bytes {
        Some(bytes) => format!("{bytes} bytes"),
        None => "no value".to_owned(),
    };
    let mut table = Table::new(["NODE", "STATE", "VERSION", "ITS HOME BELIEVES"]);
    for line in &found.lines {
        table.row([
            line.node.as_str().into(),
            row::line_state(line.state).into(),
            line.version.to_string().into(),
            row::line_state(line.directory).into(),
        ]);
    }
    format!(
        "{}: {holds}, version {}; its home is {}, which leads shard {}\n\n{}",
        printable(key),
        found.version,
        printable(&found.home),
        found.shard.0,
        table.render(colour)
    )
}
