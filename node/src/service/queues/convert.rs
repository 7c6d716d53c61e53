//! Wire types to the model's, and back.
//!
//! Invariant: what goes into the log is within every bound that the model checks when it decodes.

use lockstep_model::{
    Millis,
    body::Body,
    meta::QueueRecord,
    page::MAX_PAGE,
    queue::{
        Definition, ErrorText, Labels, Overflow, RetryPolicy,
        command::{MAX_SPAN, NewMessage, Settlement},
        definition::{
            DEFAULT_ID_WINDOW, DEFAULT_MESSAGE_BYTES, MAX_BYTES, MAX_ID_WINDOW, MAX_IN_FLIGHT,
            MAX_LENGTH, MAX_MAX_DELIVERIES, MAX_PARTITIONS, MAX_RETENTION, MAX_VISIBILITY,
            MIN_RETENTION, MIN_VISIBILITY, UNLIMITED_DELIVERIES,
        },
        id::{
            MessageId, MessagePriority, OrderingKey, PartitionNumber, ProducerSequence, QueueId,
            QueueName,
        },
        query::{MessageState, MessageView, PartitionView},
    },
};
use lockstep_proto::queue::v1 as pb;

use crate::{error::fault::Fault, process::config::QueueDefaults};

/// What a message may have beside its data without counting: so a message of the largest size fits with a content type
/// and a few headers.
const ENVELOPE_BYTES: u32 = 1 << 10;

/// A number within its bounds; 0 stands for the default.
fn setting(field: &str, value: u64, default: u64, min: u64, max: u64) -> Result<u64, Fault> {
    match value {
        0 => Ok(default),
        value if (min..=max).contains(&value) => Ok(value),
        _ => Err(Fault::invalid(
            field,
            format!("must be {min} to {max}, or 0 for {default}"),
        )),
    }
}

fn small(field: &str, value: u32, default: u32, min: u32, max: u32) -> Result<u32, Fault> {
    let value = setting(field, value.into(), default.into(), min.into(), max.into())?;
    // It is at most `max`.
    Ok(u32::try_from(value).unwrap_or(max))
}

/// The name of a queue.
///
/// # Errors
/// If it is outside its bounds.
pub fn name(field: &str, text: &str) -> Result<QueueName, Fault> {
    QueueName::new(text).map_err(|bad| Fault::invalid(field, bad.to_string()))
}

/// A definition; `dead_letter` is the queue that the settings name.
///
/// # Errors
/// If a setting is outside its bounds.
pub fn definition(
    settings: &pb::QueueSettings,
    defaults: QueueDefaults,
    dead_letter: Option<QueueId>,
) -> Result<Definition, Fault> {
    let field = |name: &str| format!("settings.{name}");
    let visibility = setting(
        &field("visibility_ms"),
        settings.visibility_ms,
        defaults.visibility.0,
        MIN_VISIBILITY.0,
        MAX_VISIBILITY.0,
    )?;
    let id_window = setting(
        &field("id_window_ms"),
        settings.id_window_ms,
        DEFAULT_ID_WINDOW.0,
        1,
        MAX_ID_WINDOW.0,
    )?;
    let count = |name, value, default, max| small(&field(name), value, default, 1, max);
    let bound = |name, value, max| setting(&field(name), value, max, 1, max);
    Ok(Definition {
        partitions: count(
            "partitions",
            settings.partitions,
            defaults.partitions,
            MAX_PARTITIONS,
        )?,
        visibility: Millis(visibility),
        max_deliveries: match settings.max_deliveries {
            UNLIMITED_DELIVERIES => UNLIMITED_DELIVERIES,
            most => count(
                "max_deliveries",
                most,
                defaults.max_deliveries,
                MAX_MAX_DELIVERIES,
            )?,
        },
        dead_letter,
        single_active: settings.single_active_consumer,
        paused: settings.paused,
        require_encryption: settings.require_encryption,
        max_in_flight: count(
            "max_in_flight",
            settings.max_in_flight,
            MAX_IN_FLIGHT,
            MAX_IN_FLIGHT,
        )?,
        max_length: bound("max_length", settings.max_length, MAX_LENGTH)?,
        max_bytes: bound("max_bytes", settings.max_bytes, MAX_BYTES)?,
        overflow: overflow(settings.overflow)?,
        max_message_bytes: count(
            "max_message_bytes",
            settings.max_message_bytes,
            defaults.max_message_bytes,
            defaults.max_message_bytes,
        )? + ENVELOPE_BYTES,
        id_window: Millis(id_window),
        ..optional_settings(settings)?
    })
}

/// A definition with the settings that a client may leave unset.
fn optional_settings(settings: &pb::QueueSettings) -> Result<Definition, Fault> {
    let (min, max) = (MIN_RETENTION.0, MAX_RETENTION.0);
    let retention = settings.retention_ms.unwrap_or_default();
    if retention != 0 && !(min..=max).contains(&retention) {
        let words = format!("must be {min} to {max}, or 0 to keep messages for ever");
        return Err(Fault::invalid("settings.retention_ms", words));
    }
    let labels = Labels::new(settings.labels.clone().unwrap_or_default().pairs);
    let labels = labels.map_err(|error| Fault::invalid("settings.labels", error.to_string()))?;
    let retry = retry_policy(settings)?;
    let has_other_queue =
        !settings.dead_letter_queue.is_empty() || labels.detached_dead_letter().is_some();
    if retry.dead_letters_block_key && has_other_queue {
        let words = "does not go with a dead-letter queue, because only a dead letter that stays can hold back its key: turn one of the two off";
        return Err(Fault::invalid("settings.dead_letters_block_key", words));
    }
    Ok(Definition {
        retry,
        deletion_protection: settings.deletion_protection.unwrap_or_default(),
        retention: (retention > 0).then_some(Millis(retention)),
        count_timeouts: settings.count_timeouts.unwrap_or_default(),
        labels,
        ..Definition::default()
    })
}

fn retry_policy(settings: &pb::QueueSettings) -> Result<RetryPolicy, Fault> {
    let span = |name: &str, value: Option<u64>, min: u64| match value.unwrap_or_default() {
        0 => Ok(None),
        value if (min..=MAX_SPAN.0).contains(&value) => Ok(Some(Millis(value))),
        _ => {
            let words = format!("must be {min} to {} ms, or 0 for none", MAX_SPAN.0);
            Err(Fault::invalid(format!("settings.{name}"), words))
        }
    };
    let min_backoff = span("min_backoff_ms", settings.min_backoff_ms, 1)?;
    let max_backoff = span("max_backoff_ms", settings.max_backoff_ms, 1)?;
    if let Some((min, _)) = min_backoff.zip(max_backoff).filter(|(min, max)| min > max) {
        let words = format!("must be at least min_backoff_ms, which is {}", min.0);
        return Err(Fault::invalid("settings.max_backoff_ms", words));
    }
    let timeout = settings.attempt_timeout_ms;
    Ok(RetryPolicy {
        min_backoff,
        max_backoff,
        attempt_timeout: span("attempt_timeout_ms", timeout, MIN_VISIBILITY.0)?,
        dead_letters_block_key: settings.dead_letters_block_key.unwrap_or_default(),
    })
}

/// Fills in what is unset from the queue as it is: a client that does not know a setting must not reset it.
pub fn keep_unset(settings: &mut pb::QueueSettings, present: &Definition) {
    let retry = &present.retry;
    for (setting, span) in [
        (&mut settings.retention_ms, present.retention),
        (&mut settings.min_backoff_ms, retry.min_backoff),
        (&mut settings.max_backoff_ms, retry.max_backoff),
        (&mut settings.attempt_timeout_ms, retry.attempt_timeout),
    ] {
        *setting = setting.or(span.map(|span| span.0));
    }
    for (setting, is_on) in [
        (&mut settings.count_timeouts, present.count_timeouts),
        (
            &mut settings.dead_letters_block_key,
            retry.dead_letters_block_key,
        ),
        (
            &mut settings.deletion_protection,
            present.deletion_protection,
        ),
    ] {
        setting.get_or_insert(is_on);
    }
    settings.labels = settings.labels.take().or_else(|| labels(&present.labels));
}

fn labels(labels: &Labels) -> Option<pb::Labels> {
    let shown = labels
        .iter()
        .filter(|(key, _)| *key != super::dead_letter_maker::LABEL);
    let pairs = shown.map(|(key, value)| (key.to_owned(), value.to_owned()));
    let pairs = pairs.collect();
    Some(pb::Labels { pairs }).filter(|labels| !labels.pairs.is_empty())
}

/// The defaults for new settings of an existing queue. It keeps its partitions, and may keep a message size from before
/// the limit was lowered: otherwise it could not even be paused.
#[must_use]
pub const fn defaults_of_update(
    mut defaults: QueueDefaults,
    present: &Definition,
    settings: &pb::QueueSettings,
) -> QueueDefaults {
    defaults.partitions = present.partitions;
    if settings.max_message_bytes != 0 && settings.max_message_bytes <= max_data_bytes(present) {
        defaults.max_message_bytes = settings.max_message_bytes;
    }
    defaults
}

/// The defaults for creating a queue that exists: what the settings leave open is as it is.
#[must_use]
pub const fn defaults_of_repetition(
    present: &Definition,
    settings: &pb::QueueSettings,
) -> QueueDefaults {
    QueueDefaults {
        partitions: present.partitions,
        visibility: present.visibility,
        max_deliveries: present.max_deliveries,
        max_message_bytes: match settings.max_message_bytes {
            0 => max_data_bytes(present),
            _ => DEFAULT_MESSAGE_BYTES,
        },
    }
}

/// The most data that a message of this queue may have.
#[must_use]
pub const fn max_data_bytes(definition: &Definition) -> u32 {
    definition.max_message_bytes.saturating_sub(ENVELOPE_BYTES)
}

fn overflow(value: i32) -> Result<Overflow, Fault> {
    match pb::Overflow::try_from(value) {
        Ok(pb::Overflow::Unspecified | pb::Overflow::Reject) => Ok(Overflow::Reject),
        Ok(pb::Overflow::DropOldest) => Ok(Overflow::DropOldest),
        Err(_) => {
            let words = "must be OVERFLOW_REJECT or OVERFLOW_DROP_OLDEST";
            Err(Fault::invalid("settings.overflow", words))
        }
    }
}

/// A queue as clients see it; `dead_letter` is the name of its dead-letter queue.
#[must_use]
pub fn queue(record: &QueueRecord, dead_letter: Option<QueueName>) -> pb::Queue {
    let definition = &record.definition;
    let bound = |value, none| if value == none { 0 } else { value };
    let overflow = match definition.overflow {
        Overflow::Reject => pb::Overflow::Reject,
        Overflow::DropOldest => pb::Overflow::DropOldest,
    };
    let settings = pb::QueueSettings {
        partitions: definition.partitions,
        visibility_ms: definition.visibility.0,
        max_deliveries: definition.max_deliveries,
        dead_letter_queue: dead_letter
            .map(|name| name.as_str().to_owned())
            .unwrap_or_default(),
        single_active_consumer: definition.single_active,
        paused: definition.paused,
        require_encryption: definition.require_encryption,
        max_length: bound(definition.max_length, MAX_LENGTH),
        max_bytes: bound(definition.max_bytes, MAX_BYTES),
        overflow: overflow.into(),
        max_message_bytes: max_data_bytes(definition),
        id_window_ms: definition.id_window.0,
        max_in_flight: definition.max_in_flight,
        retention_ms: definition.retention.map(|retention| retention.0),
        count_timeouts: definition.count_timeouts.then_some(true),
        labels: labels(&definition.labels),
        min_backoff_ms: definition.retry.min_backoff.map(|span| span.0),
        max_backoff_ms: definition.retry.max_backoff.map(|span| span.0),
        attempt_timeout_ms: definition.retry.attempt_timeout.map(|span| span.0),
        dead_letters_block_key: definition.retry.dead_letters_block_key.then_some(true),
        deletion_protection: definition.deletion_protection.then_some(true),
    };
    pb::Queue {
        name: record.name.as_str().to_owned(),
        settings: Some(settings),
        revision: record.revision,
        manager: record.manager.clone(),
    }
}

fn span(field: impl FnOnce() -> String, value: u64) -> Result<Millis, Fault> {
    if value <= MAX_SPAN.0 {
        Ok(Millis(value))
    } else {
        let words = format!("must be at most {} ms, a year", MAX_SPAN.0);
        Err(Fault::invalid(field(), words))
    }
}

/// What the machine is told of a message whose body was packed.
///
/// # Errors
/// If a field is outside its bounds.
pub fn message(at: usize, message: &pb::Message, body: Body) -> Result<NewMessage, Fault> {
    let field = |name: &str| format!("messages[{at}].{name}");
    let bad = |name: &str, words: String| Fault::invalid(field(name), words);
    let key = match message.key.as_str() {
        "" => None,
        key => Some(OrderingKey::new(key).map_err(|error| bad("key", error.to_string()))?),
    };
    let id = match message.id.as_str() {
        "" => None,
        id => Some(MessageId::new(id).map_err(|error| bad("id", error.to_string()))?),
    };
    let priority = u8::try_from(message.priority).unwrap_or(u8::MAX);
    let priority = MessagePriority::new(priority);
    let ttl = span(|| field("ttl_ms"), message.ttl_ms)?;
    Ok(NewMessage {
        body,
        key,
        priority: priority.map_err(|error| bad("priority", error.to_string()))?,
        delay: span(|| field("delay_ms"), message.delay_ms)?,
        ttl: (ttl.0 > 0).then_some(ttl),
        id,
        number: (message.number > 0).then_some(ProducerSequence(message.number)),
    })
}

/// What becomes of a delivery, and why it failed; `visibility` is the queue's.
///
/// # Errors
/// If nothing is said, or it is outside its bounds.
pub fn settlement(
    at: usize,
    verdict: Option<&pb::settlement::Verdict>,
    visibility: Millis,
) -> Result<(Settlement, Option<ErrorText>), Fault> {
    use pb::settlement::Verdict;
    let field = |name: &str| format!("settlements[{at}].{name}");
    let error = match verdict {
        Some(Verdict::Nack(pb::Nack { error, .. }) | Verdict::Reject(pb::Reject { error })) => {
            ErrorText::truncated(error)
        }
        Some(
            Verdict::Ack(_) | Verdict::FollowUp(_) | Verdict::GiveBack(_) | Verdict::Extend(_),
        )
        | None => None,
    };
    let settlement = match verdict {
        Some(Verdict::Ack(_) | Verdict::FollowUp(_)) => Settlement::Ack,
        Some(Verdict::Nack(nack)) if nack.backoff && nack.delay_ms > 0 => {
            let words = "does not go with delay_ms: leave one out";
            return Err(Fault::invalid(field("nack.backoff"), words));
        }
        Some(Verdict::Nack(nack)) if nack.backoff => Settlement::Backoff,
        Some(Verdict::Nack(nack)) => Settlement::Nack {
            delay: span(|| field("nack.delay_ms"), nack.delay_ms)?,
        },
        Some(Verdict::Reject(_)) => Settlement::Reject,
        Some(Verdict::GiveBack(pb::GiveBack {})) => Settlement::GiveBack,
        Some(Verdict::Extend(pb::Extend { by_ms })) => {
            let (min, max) = (MIN_VISIBILITY.0, MAX_VISIBILITY.0);
            let by = setting(&field("extend.by_ms"), *by_ms, visibility.0, min, max)?;
            Settlement::Extend { by: Millis(by) }
        }
        None => {
            let words = "must be one of ack, nack, reject, give_back, extend, follow_up";
            return Err(Fault::invalid(field("verdict"), words));
        }
    };
    Ok((settlement, error))
}

/// A partition of a queue.
///
/// # Errors
/// If the queue has none of this number.
pub fn partition_number(number: u32, definition: &Definition) -> Result<PartitionNumber, Fault> {
    let partitions = definition.partitions;
    if number >= partitions {
        let words = format!("must be below {partitions}, the number of partitions");
        return Err(Fault::invalid("partition", words));
    }
    Ok(PartitionNumber(number))
}

/// How many rows are asked for; 0 stands for `default`.
///
/// # Errors
/// If they are too many for a page.
pub fn limit(field: &str, value: u32, default: u32) -> Result<u32, Fault> {
    small(field, value, default, 1, MAX_PAGE)
}

/// A partition as clients see it; `now` is its shard's time, as far as is known.
#[must_use]
pub fn partition(view: &PartitionView, shard: u32, age: Millis) -> pb::PartitionInfo {
    let (counts, totals) = (view.counts, view.totals);
    pb::PartitionInfo {
        partition: view.partition.number.0,
        shard,
        ready: counts.ready,
        delayed: counts.delayed,
        in_flight: counts.leased,
        dead: counts.dead,
        moving: counts.moving,
        bytes: counts.bytes,
        consumers: counts.consumers,
        oldest_age_ms: age.0,
        dead_letters_received: 0,
        deliverable: view.deliverable,
        follow_ups: counts.follow_ups,
        totals: Some(pb::PartitionTotals {
            published: totals.published,
            acknowledged: totals.acked,
            delivered: totals.delivered,
            failed: totals.failed,
            expired: totals.expired,
            purged: totals.purged,
            dropped: totals.dropped,
            moved: totals.moved,
        }),
    }
}

/// Where a message stands.
#[must_use]
pub const fn state(view: &MessageView) -> pb::MessageState {
    match view.state {
        MessageState::Ready => pb::MessageState::Ready,
        MessageState::Delayed { .. } => pb::MessageState::Delayed,
        MessageState::Leased { .. } => pb::MessageState::InFlight,
        MessageState::Dead { .. } => pb::MessageState::Dead,
        MessageState::Moving { .. } => pb::MessageState::Moving,
    }
}
