//! `queue purge` and `redrive`.
//!
//! Invariant: each says what it did, and what it left and why.

use lockstep_client::{Queues, Redriven};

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
