//! `queue ls`, `describe` and `peek`: what queues there are, and what they hold.
//!
//! Invariant: this shows what the cluster reports, and adds nothing but sums.

use std::time::Duration;

use lockstep_client::{
    Client, ExtraSettings, PeekedDetails, PeekedState, Queue, QueueDescription, Reason,
    RequestError,
};

use super::dead_letters::{elsewhere, hint_elsewhere};
use crate::{
    args::Format,
    command::collect,
    exit::Failure,
    output::Output,
    row::{self, MessageList, QueueList},
    span::show,
    table::{Cell, Table, printable},
};

/// Queues that are looked at side by side.
const LOOKS: usize = 32;
/// Most characters of a message's data in a table.
const MAX_SHOWN: usize = 60;

/// Lists queues, and what they hold.
pub(super) async fn list(
    client: &Client,
    prefix: &str,
    limit: u32,
    output: &Output,
) -> Result<(), Failure> {
    let queues = client.listing_readable().queues();
    let page = |rows, token: String| {
        let queues = queues.clone();
        async move { queues.list_prefix(prefix, rows, &token).await }
    };
    let (listed, truncated) = collect(limit, page).await?;
    let mut found = Vec::with_capacity(listed.len());
    for names in listed.chunks(LOOKS) {
        let looks = names.iter().map(|queue| {
            let (queues, name) = (queues.clone(), queue.name.clone());
            tokio::spawn(async move { queues.describe(&name).await })
        });
        let looks: Vec<_> = looks.collect();
        for look in looks {
            let look = look
                .await
                .map_err(|error| Failure::Other(error.to_string()))?;
            match look {
                Ok(queue) => found.push(queue),
                // It was deleted meanwhile.
                Err(RequestError::Refused(error))
                    if matches!(error.reason, Reason::QueueNotFound | Reason::QueueGone) => {}
                Err(error) => return Err(error.into()),
            }
        }
    }
    match output.format() {
        Format::Json => output.json(&QueueList {
            queues: found.iter().map(row::Queue::with_depth).collect(),
            truncated,
        })?,
        Format::Table => {
            let head = [
                "NAME",
                "READY",
                "IN FLIGHT",
                "DELAYED",
                "DEAD",
                "OLDEST",
                "CONSUMERS",
                "STATE",
                "DELIVERABLE",
                "FOLLOW-UPS",
            ];
            let mut table = Table::new(head);
            for queue in &found {
                table.row(cells(queue));
            }
            output.write(&table.render(output.has_colour()))?;
            if found.is_empty() && prefix.is_empty() {
                output.progress("there is no queue: `queue create NAME` makes one");
            }
        }
    }
    if truncated {
        output.hint(format_args!(
            "only the first {limit} are shown: raise --limit"
        ));
    }
    Ok(())
}

/// Shows a queue's settings, and what each partition holds.
pub(super) async fn describe(client: &Client, name: &str, output: &Output) -> Result<(), Failure> {
    let found = client.queues().describe(name).await?;
    let topics = client.queues().topics_of(name).await?;
    match output.format() {
        Format::Json => {
            output.json(&row::Queue::with_partitions(&found, topics).with_extra(found.extra))
        }
        Format::Table => output.write(&in_words(&found, &topics, output.has_colour())),
    }
}

fn cells(found: &QueueDescription) -> [Cell; 10] {
    let info = &found.info;
    let depth = info.depth();
    [
        info.queue.name.as_str().into(),
        depth.ready.into(),
        depth.in_flight.into(),
        depth.delayed.into(),
        dead(found.dead_letters()),
        oldest(depth.oldest).into(),
        depth.consumers.into(),
        state(&info.queue).into(),
        found.deliverable.into(),
        found.follow_ups.into(),
    ]
}

fn oldest(age: Duration) -> String {
    if age.is_zero() {
        "-".to_owned()
    } else {
        show(age)
    }
}

fn dead(count: u64) -> Cell {
    match count {
        0 => count.into(),
        _ => Cell::bad(count.to_string()),
    }
}

const fn state(queue: &Queue) -> &'static str {
    if queue.settings.paused {
        "paused"
    } else {
        "open"
    }
}

fn deliveries(most: u32) -> String {
    match most {
        lockstep_model::queue::definition::UNLIMITED_DELIVERIES => "unlimited".to_owned(),
        most => most.to_string(),
    }
}

/// Only those that are set: most queues have none.
fn extra_rows(extra: &ExtraSettings) -> Vec<(String, String)> {
    let spans = [
        ("retention", extra.retention),
        ("min backoff", extra.min_backoff),
        ("max backoff", extra.max_backoff),
        ("attempt timeout", extra.attempt_timeout),
    ];
    let spans = spans.into_iter();
    let spans = spans.filter_map(|(name, span)| Some((name.to_owned(), show(span?))));
    let switches = [
        ("count timeouts", extra.count_timeouts),
        ("dead letters block key", extra.dead_letters_block_key),
        ("deletion protection", extra.deletion_protection),
    ];
    let switches = switches.into_iter().filter(|(_, is_on)| *is_on);
    let switches = switches.map(|(name, _)| (name.to_owned(), "true".to_owned()));
    let labels = extra
        .labels
        .iter()
        .map(|(key, value)| (format!("label {}", printable(key)), printable(value)));
    spans.chain(switches).chain(labels).collect()
}

/// What waits although it is due, if anything does.
fn held_up(found: &QueueDescription) -> String {
    let (ready, deliverable) = (found.info.depth().ready, found.deliverable);
    let mut text = String::new();
    if deliverable < ready {
        text += &format!("\n{deliverable} of {ready} ready messages can be delivered now");
    }
    if found.follow_ups > 0 {
        let queues = printable(&found.follow_up_queues.join(", "));
        text += &format!(
            "\nfollow-ups on their way to {queues}: {}",
            found.follow_ups
        );
    }
    text
}

fn in_words(found: &QueueDescription, topics: &[String], colour: bool) -> String {
    let (info, extra) = (&found.info, &found.extra);
    let settings = &info.queue.settings;
    let number = |bound: Option<u64>| bound.map_or("none".to_owned(), |bound| bound.to_string());
    let mut table = Table::new(["SETTING", "VALUE"]);
    for (name, value) in [
        ("visibility", show(settings.visibility)),
        ("max deliveries", deliveries(settings.max_deliveries)),
        (
            "dead-letter queue",
            settings.dead_letter_queue.clone().unwrap_or("none".into()),
        ),
        (
            "single active consumer",
            settings.single_active_consumer.to_string(),
        ),
        (
            "requires encryption",
            settings.require_encryption.to_string(),
        ),
        ("max length of a partition", number(settings.max_length)),
        ("max bytes of a partition", number(settings.max_bytes)),
        ("overflow", row::overflow(settings.overflow).to_owned()),
        ("max message bytes", settings.max_message_bytes.to_string()),
        ("id window", show(settings.id_window)),
        ("max in flight", settings.max_in_flight.to_string()),
    ] {
        table.row([name.into(), value.into()]);
    }
    for (name, value) in extra_rows(extra) {
        table.row([name.into(), value.into()]);
    }
    let mut text = format!(
        "{}: {}, revision {}",
        printable(&info.queue.name),
        state(&info.queue),
        info.queue.revision
    );
    if let Some(manager) = &info.queue.manager {
        text += &format!(", managed by {}", printable(manager));
    }
    if !topics.is_empty() {
        text += &format!("\nfed by topics: {}", printable(&topics.join(", ")));
    }
    if let Some(maker) = &found.suspended_dead_letter_maker {
        text += &format!(
            "\nits dead-letter queue is suspended, because {} has lost the right: whoever changes the queue adopts it",
            printable(maker)
        );
    }
    if let Some(words) = elsewhere(found, "peek --dead") {
        text += &format!("\n{}", printable(&words));
    }
    text += &held_up(found);
    text += "\n\n";
    text += &table.render(colour);
    text += "\n";
    text += &partitions(found).render(colour);
    text
}

fn partitions(found: &QueueDescription) -> Table {
    let mut table = Table::new([
        "PARTITION",
        "SHARD",
        "READY",
        "IN FLIGHT",
        "DELAYED",
        "DEAD",
        "OLDEST",
        "CONSUMERS",
        "BYTES",
        "PUBLISHED",
        "DONE",
    ]);
    for partition in &found.info.partitions {
        let received = found.dead_letters_received.get(&partition.partition);
        let depth = partition.depth;
        table.row([
            partition.partition.into(),
            partition.shard.0.into(),
            depth.ready.into(),
            depth.in_flight.into(),
            depth.delayed.into(),
            dead(depth.dead + depth.moving + received.unwrap_or(&0)),
            oldest(depth.oldest).into(),
            depth.consumers.into(),
            depth.bytes.into(),
            partition.totals.published.into(),
            partition.totals.acknowledged.into(),
        ]);
    }
    table
}

/// Shows messages where they are.
pub(super) async fn peek(
    client: &Client,
    name: &str,
    partition: Option<u32>,
    (after, limit): (u64, u32),
    dead_only: bool,
    output: &Output,
) -> Result<(), Failure> {
    let queues = client.queues();
    let partitions = match partition {
        Some(one) => one..=one,
        None => {
            0..=queues
                .get(name)
                .await?
                .queue
                .settings
                .partitions
                .saturating_sub(1)
        }
    };
    let mut messages = Vec::new();
    for partition in partitions {
        let (mut after, mut left) = (after, limit);
        while left > 0 {
            let page = if dead_only {
                queues.dead_letters(name, partition, after, left).await?
            } else {
                queues.peek_details(name, partition, after, left).await?
            };
            // Large messages come a few at a time.
            let Some(last) = page.last() else { break };
            after = last.peeked.sequence;
            left = left.saturating_sub(u32::try_from(page.len()).unwrap_or(u32::MAX));
            messages.extend(page);
        }
    }
    if dead_only {
        hint_elsewhere(&queues, name, "peek --dead", output).await;
    }
    match output.format() {
        Format::Json => output.json(&MessageList {
            messages: messages.iter().map(Into::into).collect(),
        }),
        Format::Table => output.write(&peeked(&messages).render(output.has_colour())),
    }
}

/// Origins and errors get columns only if there are any.
fn peeked(messages: &[PeekedDetails]) -> Table {
    let has_failed = |one: &PeekedDetails| one.peeked.origin.is_some() || one.last_error.is_some();
    if !messages.iter().any(has_failed) {
        let mut table = Table::new([
            "PARTITION",
            "SEQUENCE",
            "STATE",
            "AGE",
            "TRIES",
            "KEY",
            "DATA",
        ]);
        for message in messages {
            let [cells @ .., _origin, _error] = message_cells(message);
            table.row(cells);
        }
        return table;
    }
    let mut table = Table::new([
        "PARTITION",
        "SEQUENCE",
        "STATE",
        "AGE",
        "TRIES",
        "KEY",
        "DATA",
        "FROM",
        "ERROR",
    ]);
    for message in messages {
        table.row(message_cells(message));
    }
    table
}

fn message_cells(details: &PeekedDetails) -> [Cell; 9] {
    let seen = &details.peeked;
    let state = seen.state.map_or("unknown", row::peeked_state);
    let origin = seen.origin.as_ref().map(|origin| origin.queue.as_str());
    [
        seen.partition.into(),
        seen.sequence.into(),
        match seen.state {
            Some(PeekedState::Dead) => Cell::bad(state),
            _ => state.into(),
        },
        show(seen.age).into(),
        seen.attempts.into(),
        seen.message.key.as_str().into(),
        beginning(&String::from_utf8_lossy(&seen.message.data)).into(),
        origin.unwrap_or("-").into(),
        beginning(details.last_error.as_deref().unwrap_or("-")).into(),
    ]
}

fn beginning(text: &str) -> String {
    let mut shown: String = text.chars().take(MAX_SHOWN).collect();
    if shown.len() < text.len() {
        shown.push('…');
    }
    shown
}
