//! Cancels delayed messages by their ids, which are kept for that, whatever the id window.
//!
//! Invariant: such an id is kept only until its message is first due.

use std::collections::BTreeMap;

use super::{
    Published, QueueCommand, QueueRefusal, QueueReply, Queues,
    command::MAX_EXPIRED,
    id::{MessageId, PartitionId, PartitionNumber, QueueId, Sequence},
    message::End,
    row::{MessageAt, Standing},
};
use crate::{
    codec::{DecodeError, Encode, Reader, Sink, sections},
    collections::allocation::{entry, shared},
};

/// The tag of the ids of delayed messages in a snapshot.
const SECTION: u8 = 125;

fn id_bytes(id: &MessageId) -> u64 {
    entry::<MessageAt, MessageId>()
        + entry::<(QueueId, MessageId, MessageAt), ()>()
        + shared(id.as_str().len())
}

impl Queues {
    pub(super) fn with_cancel_ids(
        &mut self,
        command: QueueCommand,
        ids: Vec<Option<MessageId>>,
    ) -> Result<QueueReply, QueueRefusal> {
        let (&QueueCommand::Publish { partition, .. }
        | &QueueCommand::ReceiveFollowUps { partition, .. }) = command.unwrapped()
        else {
            return self.execute(command);
        };
        let reply = self.execute(command)?;
        if let QueueReply::Published(all) = &reply {
            for (published, id) in all.iter().zip(ids) {
                if let (Published::Stored(sequence), Some(id)) = (published, id) {
                    self.keep_delayed_id((partition, *sequence), id);
                }
            }
        }
        Ok(reply)
    }

    /// False, and nothing is kept, unless the message was published for later and is not due yet.
    pub(super) fn keep_delayed_id(&mut self, at: MessageAt, id: MessageId) -> bool {
        let standing = self.rows.get(&at).map(|row| row.standing);
        let is_delayed = matches!(standing, Some(Standing::Delayed(_) | Standing::Holding(_)));
        if is_delayed {
            self.index.count_bytes(at.0.queue, id_bytes(&id), true);
            self.index.delayed_ids.insert((at.0.queue, id.clone(), at));
            self.delayed_ids.insert(at, id);
        }
        is_delayed
    }

    /// A message is due, or gone.
    pub(super) fn forget_delayed_id(&mut self, at: MessageAt) {
        // Every acknowledgement comes here.
        if self.delayed_ids.len() > 0
            && let Some(id) = self.delayed_ids.remove(&at)
        {
            self.index.count_bytes(at.0.queue, id_bytes(&id), false);
            self.index.delayed_ids.remove(&(at.0.queue, id, at));
        }
    }

    pub(super) fn cancel_delayed(
        &mut self,
        queue: QueueId,
        id: &MessageId,
    ) -> Result<QueueReply, QueueRefusal> {
        let number = PartitionNumber(0);
        let first = PartitionId { queue, number };
        if !self.definitions.contains_key(&queue) {
            self.definition(first)?;
        }
        let from = (queue, id.clone(), (first, Sequence(0)));
        let all = self.index.delayed_ids.range(from..);
        let all = all.take_while(|it| (it.0, &it.1) == (queue, id));
        let all: Vec<_> = all.map(|it| it.2).take(MAX_EXPIRED).collect();
        let (mut count, more) = (0, all.len() == MAX_EXPIRED);
        for at in all {
            count += u32::from(self.drop_message(at, End::Purged));
            // Otherwise the message that is to replace it would be dropped as its duplicate.
            let remembered = self.ids.get(&(at.0, id.clone()));
            if remembered.is_some_and(|it| it.sequence == Some(at.1)) {
                self.forget_id(at.0, id.clone());
            }
        }
        Ok(QueueReply::Handled { count, more })
    }

    /// Appends the optional section of a shard's snapshot that holds the ids of delayed messages.
    pub fn encode_delayed_ids(&self, out: &mut dyn Sink) {
        if self.delayed_ids.len() > 0 {
            out.push(SECTION);
            self.delayed_ids.encode_into(out);
        }
    }

    /// Reads what [`Self::encode_delayed_ids`] wrote.
    ///
    /// # Errors
    /// If it is malformed, or about other messages than these.
    pub fn decode_delayed_ids(&mut self, input: &mut Reader<'_>) -> Result<(), DecodeError> {
        let all: BTreeMap<MessageAt, MessageId> = sections::decode(SECTION, input)?;
        if all.into_iter().all(|(at, id)| self.keep_delayed_id(at, id)) {
            return Ok(());
        }
        Err(DecodeError::Inconsistent {
            what: "an id to cancel a message by that is not delayed",
        })
    }
}
