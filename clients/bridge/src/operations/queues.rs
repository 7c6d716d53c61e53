//! Defining queues, and looking at them. Each operation takes the queue's `name`.
//!
//! Settings are `partitions`, `visibility`, `maxDeliveries`, `deadLetterQueue` (empty for none), `singleActiveConsumer`,
//! `paused`, `requireEncryption`, `maxLength`, `maxBytes`, `overflow` (`reject` or `drop-oldest`), `maxMessageBytes`,
//! `idWindow`, `maxInFlight`, `retention`, `countTimeouts`, `minBackoff` and `maxBackoff` (0 for none), `attemptTimeout`,
//! `deadLettersBlockKey`, `deletionProtection` and `labels`. Infinity removes a limit.
//!
//! Invariant: a setting that is left out has its default in a new queue, and stays as it is in an update.

use std::{collections::BTreeMap, time::Duration};

use lockstep_client::{Client, Overflow, QueueOptions, Queues};

use crate::{
    Error,
    arguments::Limit,
    call::{Call, Started, run},
    value::map,
};

fn named(call: &mut Call) -> Result<(Queues, String), Error> {
    Ok((call.this::<Client>()?.queues(), call.required("name")?))
}

fn settings(call: &mut Call) -> Result<QueueOptions, Error> {
    let mut it = QueueOptions::new();
    it = call.apply("partitions", it, QueueOptions::partitions)?;
    it = call.apply("visibility", it, QueueOptions::visibility)?;
    it = call.apply("maxDeliveries", it, |it, Limit(most)| {
        it.max_deliveries(most.unwrap_or(u32::MAX))
    })?;
    it = call.apply("deadLetterQueue", it, |it, name: String| {
        it.dead_letter_queue(Some(name.as_str()).filter(|name| !name.is_empty()))
    })?;
    it = call.apply(
        "singleActiveConsumer",
        it,
        QueueOptions::single_active_consumer,
    )?;
    it = call.apply("paused", it, QueueOptions::paused)?;
    it = call.apply("requireEncryption", it, QueueOptions::require_encryption)?;
    it = call.apply("maxLength", it, |it, Limit::<u64>(most)| {
        it.max_length(most)
    })?;
    it = call.apply("maxBytes", it, |it, Limit::<u64>(most)| it.max_bytes(most))?;
    it = call.apply("maxMessageBytes", it, QueueOptions::max_message_bytes)?;
    it = call.apply("idWindow", it, QueueOptions::id_window)?;
    it = call.apply("maxInFlight", it, QueueOptions::max_in_flight)?;
    it = call.apply("retention", it, |it, Limit::<Duration>(most)| {
        it.retention(most)
    })?;
    it = call.apply("countTimeouts", it, QueueOptions::count_timeouts)?;
    it = call.apply("minBackoff", it, |it, by: Duration| it.min_backoff(by))?;
    it = call.apply("maxBackoff", it, |it, by: Duration| it.max_backoff(by))?;
    it = call.apply("attemptTimeout", it, |it, Limit::<Duration>(most)| {
        it.attempt_timeout(most)
    })?;
    it = call.apply(
        "deadLettersBlockKey",
        it,
        QueueOptions::dead_letters_block_key,
    )?;
    it = call.apply("deletionProtection", it, QueueOptions::deletion_protection)?;
    let overflows = [
        ("reject", Overflow::Reject),
        ("drop-oldest", Overflow::DropOldest),
    ];
    if let Some(overflow) = call.choice("overflow", &overflows)? {
        it = it.overflow(overflow);
    }
    let labels: BTreeMap<String, String> = call.optional("labels")?.unwrap_or_default();
    Ok(labels
        .into_iter()
        .fold(it, |it, (name, text)| it.label(name, text)))
}

/// Settings. Creates the queue, unless one of this name exists.
pub(super) fn declare(call: &mut Call) -> Started {
    let ((queues, name), settings) = (named(call)?, settings(call)?);
    run(async move { Ok(queues.declare_with(&name, &settings).await.map(drop)?) })
}

/// Settings. Fails if the queue exists with others.
pub(super) fn create(call: &mut Call) -> Started {
    let ((queues, name), settings) = (named(call)?, settings(call)?);
    run(async move { Ok(queues.create_with(&name, &settings).await.map(drop)?) })
}

/// Settings.
pub(super) fn update(call: &mut Call) -> Started {
    let ((queues, name), settings) = (named(call)?, settings(call)?);
    run(async move { Ok(queues.change_with(&name, &settings).await.map(drop)?) })
}

/// `ifEmpty?`.
pub(super) fn delete(call: &mut Call) -> Started {
    let ((queues, name), if_empty) = (named(call)?, call.flag("ifEmpty")?);
    run(async move {
        match if_empty {
            true => queues.delete_if_empty(&name).await?,
            false => queues.delete(&name).await?,
        }
        Ok(())
    })
}

/// Gives `{ready, deliverable, delayed, inFlight, dead, bytes, consumers, oldest}`.
pub(super) fn depth(call: &mut Call) -> Started {
    let (queues, name) = named(call)?;
    run(async move {
        let queue = queues.describe(&name).await?;
        let depth = queue.info.depth();
        Ok(map! {
            "ready": depth.ready,
            "deliverable": queue.deliverable,
            "delayed": depth.delayed,
            "inFlight": depth.in_flight,
            "dead": depth.dead,
            "bytes": depth.bytes,
            "consumers": depth.consumers,
            "oldest": depth.oldest,
        })
    })
}

/// Drops the messages that wait, and gives their number.
pub(super) fn purge(call: &mut Call) -> Started {
    let (queues, name) = named(call)?;
    run(async move { Ok(queues.purge(&name).await?) })
}

/// Gives dead letters another chance, and gives their number.
pub(super) fn redrive(call: &mut Call) -> Started {
    let (queues, name) = named(call)?;
    run(async move { Ok(queues.redrive(&name).await?) })
}

/// `id`. Drops the delayed messages that have it, and gives whether there was one.
pub(super) fn cancel_delayed(call: &mut Call) -> Started {
    let ((queues, name), id) = (named(call)?, call.required::<String>("id")?);
    run(async move { Ok(queues.cancel_delayed(&name, &id).await?) })
}
