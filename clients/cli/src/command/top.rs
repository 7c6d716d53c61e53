//! `top`: what is used most, and what holds the most.
//!
//! Invariant: a figure that a kind does not have is a dash, never zero.

use lockstep_client::Client;

use super::slow::{note_unanswered, or_dash};
use crate::{
    args::Format,
    exit::Failure,
    output::Output,
    row::Top,
    table::{Cell, Table},
};

/// Shows `limit` items of each kind.
pub(crate) async fn show(client: &Client, limit: u32, output: &Output) -> Result<(), Failure> {
    let top = Top::new(client.hottest(limit).await?, client.largest(limit).await?);
    if output.format() == Format::Json {
        return output.json(&top);
    }
    let mut hottest = Table::new(["HOTTEST", "NAME", "KEY", "PER SECOND"]);
    for item in &top.hottest {
        let rate = format!("{:.1}", item.per_second).into();
        hottest.row([
            item.kind.into(),
            or_dash(&item.name),
            or_dash(&item.key),
            rate,
        ]);
    }
    let mut largest = Table::new(["LARGEST", "NAME", "KEY", "HAS", "PAYLOAD", "MEMORY"]);
    for item in &top.largest {
        let unit = match item.kind {
            "key" if item.count > 0 => Some("element"),
            "namespace" => Some("key"),
            "lock" => Some("waiter"),
            "queue" => Some("message"),
            _ => None,
        };
        let plural = if item.count == 1 { "" } else { "s" };
        let has = unit.map(|unit| format!("{} {unit}{plural}", item.count));
        largest.row([
            item.kind.into(),
            or_dash(&item.name),
            or_dash(&item.key),
            or_dash(&has.unwrap_or_default()),
            size((item.kind != "lock").then_some(item.payload_bytes)),
            size((!matches!(item.kind, "key" | "lock")).then_some(item.memory_bytes)),
        ]);
    }
    let tables = [hottest, largest].map(|table| table.render(output.has_colour()));
    output.write(&tables.join("\n"))?;
    note_unanswered(&top.unanswered_nodes, output);
    if top.partial && top.unanswered_nodes.is_empty() {
        output.hint("this is incomplete: the nodes could not look at everything in time");
    }
    Ok(())
}

fn size(bytes: Option<u64>) -> Cell {
    match bytes {
        None => "-".into(),
        Some(bytes @ 0..10_240) => format!("{bytes} B").into(),
        Some(bytes @ 10_240..10_485_760) => format!("{} KiB", bytes >> 10).into(),
        Some(bytes) => format!("{} MiB", bytes >> 20).into(),
    }
}
