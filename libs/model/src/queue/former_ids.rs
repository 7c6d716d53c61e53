//! Recognizes a repeated message whose first attempt an earlier cluster version stored under another id.
//!
//! Invariant: no new message is remembered under its former id, so these ids end with the id window.

use super::{
    QueueCommand, QueueRefusal, QueueReply, Queues,
    id::{MessageId, PartitionId},
};

impl Queues {
    pub(super) fn with_former_ids(
        &mut self,
        mut command: QueueCommand,
        ids: Vec<Option<MessageId>>,
    ) -> Result<QueueReply, QueueRefusal> {
        let inner = if let QueueCommand::InOrder(inner, _) = &mut command {
            inner
        } else {
            &mut command
        };
        if let QueueCommand::Publish {
            partition,
            messages,
            ..
        } = inner
        {
            for (message, former) in messages.iter_mut().zip(ids) {
                if former.as_ref().is_some_and(|id| self.knows(*partition, id)) {
                    message.id = former;
                }
            }
        }
        self.execute(command)
    }

    fn knows(&mut self, partition: PartitionId, id: &MessageId) -> bool {
        self.forget_id_if_expired(partition, id);
        self.ids.contains_key(&(partition, id.clone()))
    }
}
