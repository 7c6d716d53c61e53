//! The rules of Amazon SQS that hold for a message by whichever protocol it arrives.
//!
//! Invariant: a queue's delay and deduplication by content are not among them. Only the SQS port applies those.

use lockstep_model::queue::{Definition, command::NewMessage, id::MessageId};
use lockstep_proto::queue::v1 as pb;
use ring::digest::{SHA256, digest};
use xxhash_rust::xxh3::xxh3_64;

use crate::auth::Caller;

/// The header that SQS clients see as `SenderId`.
pub const SENDER: &str = "sqs:sender";
/// The label with a FIFO queue's `DeduplicationScope`.
pub const SCOPE: &str = "sqs.DeduplicationScope";

/// SQS allows this ending for FIFO queues only, and demands it of them.
#[must_use]
pub fn is_fifo(name: &str) -> bool {
    name.ends_with(".fifo")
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

/// Confines a message's id to its group, unless the SQS port has done so.
pub(super) fn scope_id(message: &mut NewMessage) {
    let (Some(key), Some(id)) = (&message.key, &message.id) else {
        return;
    };
    let (prefix, id) = (group_prefix(key.as_str()), id.as_str());
    if !id.starts_with(&prefix) {
        let scoped = |id: &str| MessageId::new(&format!("{prefix}{id}")).ok();
        message.id = scoped(id).or_else(|| scoped(&hex::encode(digest(&SHA256, id.as_bytes()))));
    }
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
