//! `slow`: the slow log of all nodes.
//!
//! Invariant: scripts come first, because the requests of their databases are often slow only for waiting behind them.

use std::time::{Duration, UNIX_EPOCH};

use lockstep_client::Client;

use crate::{
    args::Format,
    exit::Failure,
    output::Output,
    row::{SlowEntry, SlowList},
    span::show_age,
    table::{Cell, Table},
};

/// So many digits of a SHA-1 are enough to find its script in the table above.
const SHORT_HASH: usize = 8;

/// Shows the latest `limit` scripts and requests.
pub(crate) async fn show(client: &Client, limit: u32, output: &Output) -> Result<(), Failure> {
    let log = SlowList::from(client.slow_log(limit).await?);
    if output.format() == Format::Json {
        return output.json(&log);
    }
    if !log.scripts.is_empty() {
        let head = [
            "AGO", "RAN", "SCRIPT", "NAME", "KEY", "USER", "CLIENT", "NODE",
        ];
        let mut table = Table::new(head);
        for script in &log.scripts {
            table.row(cells(script, &script.script));
        }
        output.write(&(table.render(output.has_colour()) + "\n"))?;
    }
    let head = [
        "AGO",
        "TOOK",
        "OPERATION",
        "NAME",
        "KEY",
        "USER",
        "CLIENT",
        "NODE",
    ];
    let mut table = Table::new(head.into_iter().chain(["COUNT", "DURING SCRIPT"]));
    for request in &log.requests {
        let script = request.script.get(..SHORT_HASH).unwrap_or_default();
        let more = [request.count.into(), or_dash(script)];
        table.row(cells(request, &request.operation).into_iter().chain(more));
    }
    output.write(&table.render(output.has_colour()))?;
    note_unanswered(&log.unanswered_nodes, output);
    Ok(())
}

fn cells(entry: &SlowEntry, what: &str) -> [Cell; 8] {
    let client = format!("{} {}", entry.client_address, entry.client_name);
    [
        show_age(UNIX_EPOCH + Duration::from_millis(entry.at_ms)).into(),
        format!("{}ms", entry.duration_us / 1_000).into(),
        what.into(),
        or_dash(&entry.name),
        or_dash(&entry.key),
        or_dash(&entry.user),
        or_dash(client.trim()),
        entry.node.as_str().into(),
    ]
}

pub(super) fn or_dash(text: &str) -> Cell {
    if text.is_empty() { "-" } else { text }.into()
}

pub(super) fn note_unanswered(nodes: &[String], output: &Output) {
    if !nodes.is_empty() {
        let names = nodes.join(", ");
        output.hint(format_args!("this is incomplete: no answer from {names}"));
    }
}
