//! `node usage`: each node's memory and disk against its limits.
//!
//! Invariant: what a node did not report is a dash or null, never zero.

use lockstep_client::{Client, Usage};
use serde::Serialize;

use crate::{
    args::Format,
    exit::Failure,
    output::Output,
    table::{Cell, Table},
};

#[derive(Serialize)]
struct List<'a> {
    nodes: Vec<Row<'a>>,
}

#[derive(Serialize)]
struct Row<'a> {
    name: &'a str,
    memory: Option<Bytes>,
    disk: Option<Bytes>,
}

#[derive(Serialize)]
struct Bytes {
    #[serde(rename = "used_bytes")]
    used: u64,
    #[serde(rename = "counted_bytes")]
    counted: u64,
    #[serde(rename = "watermark_bytes")]
    watermark: Option<u64>,
    #[serde(rename = "limit_bytes")]
    limit: Option<u64>,
}

pub(super) async fn show(client: &Client, output: &Output) -> Result<(), Failure> {
    let nodes = client.node_usage().await?;
    match output.format() {
        Format::Json => {
            let bytes = |of: Usage| Bytes {
                used: of.used,
                counted: of.counted,
                watermark: of.watermark,
                limit: of.limit,
            };
            let rows = nodes.iter().map(|node| Row {
                name: &node.name,
                memory: node.memory.map(bytes),
                disk: node.disk.map(bytes),
            });
            output.json(&List {
                nodes: rows.collect(),
            })
        }
        Format::Table => {
            let mut table = Table::new([
                "NAME",
                "MEMORY",
                "DATA",
                "WATERMARK",
                "LIMIT",
                "DISK",
                "WATERMARK",
                "SIZE",
            ]);
            for node in &nodes {
                let memory = text(node.memory.map(|of| of.used)).into();
                let [data, memory_mark, limit] = cells(node.memory);
                let [disk, disk_mark, size] = cells(node.disk);
                let name = node.name.as_str().into();
                table.row([
                    name,
                    memory,
                    data,
                    memory_mark,
                    limit,
                    disk,
                    disk_mark,
                    size,
                ]);
            }
            output.write(&table.render(output.has_colour()))
        }
    }
}

fn text(bytes: Option<u64>) -> String {
    bytes.map_or_else(|| "-".to_owned(), |bytes| format!("{} MiB", bytes >> 20))
}

fn cells(usage: Option<Usage>) -> [Cell; 3] {
    let used = usage.map(|of| of.counted);
    let watermark = usage.and_then(|of| of.watermark);
    let is_over = watermark.is_some() && used >= watermark;
    [
        if is_over {
            Cell::bad(text(used))
        } else {
            text(used).into()
        },
        text(watermark).into(),
        text(usage.and_then(|of| of.limit)).into(),
    ]
}
