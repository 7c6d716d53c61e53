//! `queue consumers`: who consumes a queue, from where, with how many messages in flight.
//!
//! Invariant: this shows what the cluster reports, and adds nothing.

use lockstep_client::{Client, ConsumerInfo};
use serde::Serialize;

use crate::{
    args::Format,
    exit::Failure,
    output::Output,
    span::show,
    table::{Cell, Table},
};

#[derive(Serialize)]
struct List<'a> {
    consumers: Vec<Row<'a>>,
    truncated: bool,
}

#[derive(Serialize)]
struct Row<'a> {
    consumer: String,
    in_flight: u64,
    /// These are null if it is disconnected.
    address: Option<&'a str>,
    user: Option<&'a str>,
    node: Option<&'a str>,
    age_ms: Option<u128>,
    prefetch: Option<u32>,
}

pub(super) async fn list(
    client: &Client,
    name: &str,
    limit: u32,
    output: &Output,
) -> Result<(), Failure> {
    let found = client.queues().consumers(name, limit).await?;
    match output.format() {
        Format::Json => output.json(&List {
            consumers: found.consumers.iter().map(row).collect(),
            truncated: found.truncated,
        })?,
        Format::Table => {
            let mut table = Table::new(["ADDRESS", "USER", "NODE", "IN FLIGHT", "PREFETCH", "AGE"]);
            for consumer in &found.consumers {
                table.row(cells(consumer));
            }
            output.write(&table.render(output.has_colour()))?;
        }
    }
    if found.truncated {
        output.hint(format_args!(
            "only the {limit} with the most in flight are shown"
        ));
    }
    Ok(())
}

fn row(consumer: &ConsumerInfo) -> Row<'_> {
    let client = consumer.client.as_ref();
    Row {
        consumer: format!("{:016x}", consumer.id),
        in_flight: consumer.in_flight,
        address: client.map(|client| client.address.as_str()),
        user: client.and_then(|client| client.user.as_deref()),
        node: client.map(|client| client.node.as_str()),
        age_ms: client.map(|client| client.age.as_millis()),
        prefetch: client.and_then(|client| client.prefetch),
    }
}

fn cells(consumer: &ConsumerInfo) -> [Cell; 6] {
    let in_flight = consumer.in_flight.into();
    let Some(client) = &consumer.client else {
        let none = || Cell::from("-");
        return [
            Cell::bad("disconnected"),
            none(),
            none(),
            in_flight,
            none(),
            none(),
        ];
    };
    [
        client.address.as_str().into(),
        client.user.as_deref().unwrap_or("-").into(),
        client.node.as_str().into(),
        in_flight,
        client.prefetch.map_or_else(|| "polls".into(), Cell::from),
        show(client.age).into(),
    ]
}
