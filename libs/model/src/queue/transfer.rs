//! Moving chosen messages to any other queue.
//!
//! Invariant: no message is taken from a consumer, and none overtakes an earlier one of its key.

use super::{
    QueueRefusal, QueueReply, Queues,
    command::MoveCause,
    id::{PartitionId, QueueId, Sequence},
    row::{Row, Standing},
};
use crate::types::id::Millis;

impl Queues {
    pub(super) fn move_each(
        &mut self,
        id: PartitionId,
        sequences: &[Sequence],
        to: QueueId,
    ) -> Result<QueueReply, QueueRefusal> {
        self.definition(id)?;
        let (mut count, mut is_short) = (0, false);
        for at in sequences.iter().map(|sequence| (id, *sequence)) {
            if self.is_in_tail(at) {
                is_short = true;
                continue;
            }
            let is_next = |row: &Row| {
                row.standing == Standing::Ready
                    && row
                        .key
                        .as_ref()
                        .is_none_or(|key| self.index.keys.previous(at, key.hash()).is_none())
            };
            if !self.leases.contains_key(&at)
                && self.row(at).as_deref().is_some_and(is_next)
                && let Some(lifted) = self.lift(at)
            {
                self.forget_failures(at);
                let (number, cause) = (self.next_move(id), MoveCause::Task { delay: Millis(0) });
                self.stand(lifted, Standing::Moving { number, to, cause });
                count += 1;
            }
        }
        let more = is_short && self.key_demand(id).is_some();
        Ok(QueueReply::Handled { count, more })
    }
}
