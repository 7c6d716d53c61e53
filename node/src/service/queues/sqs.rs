//! The rules of Amazon SQS that hold for a message by whichever protocol it arrives.
//!
//! Invariant: a queue's delay and deduplication by content are not among them. They apply only to what SQS clients send or move.

use lockstep_model::{
    Millis, QueueCommand,
    meta::QueueRecord,
    queue::{Definition, command::NewMessage, id::MessageId},
};
use lockstep_proto::queue::v1 as pb;
use ring::digest::{SHA256, digest};
use xxhash_rust::xxh3::xxh3_64;

use crate::auth::Caller;

/// The header that SQS clients see as `SenderId`.
pub const SENDER: &str = "sqs:sender";
/// The header with its `SentTimestamp`, in milliseconds of Unix time.
pub const SENT: &str = "sqs:sent";
/// The label with a queue's `DelaySeconds`.
pub const DELAY: &str = "sqs.DelaySeconds";
/// The longest delay, as in SQS.
pub const MAX_DELAY_SECONDS: u32 = 900;
/// The label with a FIFO queue's `DeduplicationScope`.
pub const SCOPE: &str = "sqs.DeduplicationScope";

/// SQS allows this ending for FIFO queues only, and demands it of them.
#[must_use]
pub fn is_fifo(name: &str) -> bool {
    name.ends_with(".fifo")
}

/// The seconds in a label, or 0: a native client may have written anything there.
#[must_use]
pub fn seconds(label: Option<&str>, max: u32) -> u32 {
    let seconds = label.and_then(|text| text.parse::<u32>().ok());
    seconds.filter(|seconds| *seconds <= max).unwrap_or(0)
}

/// A queue's `DelaySeconds`.
#[must_use]
pub fn delay_seconds(definition: &Definition) -> u32 {
    seconds(definition.labels.get(DELAY), MAX_DELAY_SECONDS)
}

pub(super) fn delay(definition: &Definition) -> Millis {
    Millis(u64::from(delay_seconds(definition)) * 1_000)
}

/// Keeps the messages that a command stores in a FIFO queue from being overtaken in their group while they are delayed.
pub(super) fn hold_groups(command: QueueCommand, queue: &QueueRecord) -> QueueCommand {
    match is_fifo(queue.name.as_str()) {
        true => QueueCommand::HoldingKeys(Box::new(command)),
        false => command,
    }
}

/// True if a new queue gets one partition by default: a FIFO queue deduplicates across groups, and each partition
/// knows only the ids of its own messages.
pub(super) fn wants_one_partition(name: &str, settings: &pb::QueueSettings) -> bool {
    let scope = settings
        .labels
        .as_ref()
        .and_then(|labels| labels.pairs.get(SCOPE));
    is_fifo(name) && scope.is_none_or(|scope| scope != "messageGroup")
}

/// True if messages of different groups in this FIFO queue are never duplicates of each other.
#[must_use]
pub fn deduplicates_by_group(definition: &Definition) -> bool {
    // Each partition remembers its own ids, also in a queue that was created natively.
    definition.partitions > 1 || definition.labels.get(SCOPE) == Some("messageGroup")
}

/// What the ids of a group begin with in such a queue. The group in full would be too long.
#[must_use]
pub fn group_prefix(group: &str) -> String {
    format!("{:016x} ", xxh3_64(group.as_bytes()))
}

/// Confines a message's id to its group, unless the SQS port has done so. Returns the id that it had, if that has changed.
///
/// Messages without a key are a group too. So a stored id without a prefix is always a former one, and is forgotten
/// within one id window.
pub(super) fn scope_id(message: &mut NewMessage) -> Option<MessageId> {
    let group = message.key.as_ref().map_or("", |key| key.as_str());
    let (prefix, id) = (group_prefix(group), message.id.as_ref()?.as_str());
    if id.starts_with(&prefix) {
        return None;
    }
    let scoped = |id: &str| MessageId::new(&format!("{prefix}{id}")).ok();
    let scoped = scoped(id).or_else(|| scoped(&hex::encode(digest(&SHA256, id.as_bytes()))));
    std::mem::replace(&mut message.id, scoped)
}

/// Lets messages name no sender but their caller. They are not refused: programs forward messages with all headers.
pub(super) fn correct_sender(caller: &Caller, messages: &mut [pb::Message]) {
    for message in messages {
        if message.headers.remove(SENDER).is_some()
            && let Some(name) = caller.name()
        {
            message.headers.insert(SENDER.to_owned(), name.to_string());
        }
    }
}
