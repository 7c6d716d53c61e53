//! `queue purge` and `redrive`.
//!
//! Invariant: each says what it did, and what it left and why.

use lockstep_client::{QueueDescription, Queues, Redriven};

use crate::{
    args::{Format, MessageAt},
    exit::Failure,
    output::Output,
    progress::timed,
    row::{QueueMessages, QueueRedriven},
    table::printable,
};

/// Drops what waits, or dead letters: all, or one.
pub(super) async fn purge(
    queues: &Queues,
    name: &str,
    (dead, one): (bool, Option<(u32, u64)>),
    in_flight: bool,
    output: &Output,
) -> Result<(), Failure> {
    let before = if dead {
        None
    } else {
        queues.describe(name).await.ok()
    };
    let messages = match one {
        Some((partition, sequence)) => {
            queues.delete_dead_letter(name, partition, sequence).await?;
            1
        }
        None if dead => timed("purging", queues.purge_dead_letters(name)).await?,
        None if in_flight => timed("purging", queues.purge_with_in_flight(name)).await?,
        None => timed("purging", queues.purge(name)).await?,
    };
    let shown = printable(name);
    match output.format() {
        Format::Json => output.json(&QueueMessages {
            queue: name.to_owned(),
            messages,
        })?,
        Format::Table => {
            output.write(&format!("{messages} messages were dropped from {shown}\n"))?;
        }
    }
    let received: u64 = before.map_or(0, |found| found.dead_letters_received.values().sum());
    if received > 0 {
        output.hint(format_args!(
            "{} of them were dead letters of other queues",
            received.min(messages)
        ));
    }
    if dead && one.is_none() {
        hint_elsewhere(queues, name, "purge --dead", output).await;
    }
    if !dead && let Ok(info) = queues.get(name).await {
        let left = info.depth().dead + info.depth().moving;
        if left > 0 {
            output.hint(format_args!("{left} dead messages stay: --dead drops them"));
        }
    }
    Ok(())
}

/// Gives dead letters another chance: all, or one.
pub(super) async fn redrive(
    queues: &Queues,
    name: &str,
    one: &MessageAt,
    output: &Output,
) -> Result<(), Failure> {
    let Redriven {
        messages,
        skipped,
        moving,
        ..
    } = match one.get() {
        Some((partition, sequence)) => {
            queues
                .redrive_dead_letter(name, partition, sequence)
                .await?
        }
        None => timed("redriving", queues.redrive_all(name)).await?,
    };
    let shown = printable(name);
    match output.format() {
        Format::Json => output.json(&QueueRedriven {
            queue: name.to_owned(),
            messages,
            skipped,
            moving,
        })?,
        Format::Table => output.write(&format!(
            "{messages} dead letters are redelivered: {shown}\n"
        ))?,
    }
    if one.get().is_none() {
        hint_elsewhere(queues, name, "redrive", output).await;
    }
    if moving > 0 {
        output.hint(format_args!(
            "{moving} of them have not arrived yet: they follow as soon as their queue has room"
        ));
    }
    if skipped > 0 {
        return Err(Failure::Other(format!(
            "{skipped} dead messages stay, because the queue that they came from does not exist: `queue peek` names it; create it again, or drop them with `queue purge --dead`"
        )));
    }
    Ok(())
}

/// Says that `command` has not reached the messages in the queue's dead-letter queue.
pub(super) async fn hint_elsewhere(queues: &Queues, name: &str, command: &str, output: &Output) {
    if let Ok(found) = queues.describe(name).await
        && let Some(words) = elsewhere(&found, command)
    {
        output.hint(words);
    }
}

/// Where a queue's dead letters are, unless its dead-letter queue is known to have none of them.
pub(super) fn elsewhere(found: &QueueDescription, command: &str) -> Option<String> {
    let other = found.info.queue.settings.dead_letter_queue.as_ref()?;
    let which = match found.in_dead_letter_queue {
        Some(0) => return None,
        Some(count) => format!("{count} of its dead letters are in"),
        None => "its dead letters go to".to_owned(),
    };
    Some(format!(
        "{which} {other}: run `queue {command}` on that queue"
    ))
}
