//! Dropping what waits.
//!
//! Invariant: what is dead or moving stays, and so does what is leased unless the command says otherwise.

use std::ops::Bound;

use super::{
    QueueEffect, QueueRefusal, QueueReply, Queues,
    command::MAX_EXPIRED,
    id::{MessageId, PartitionId, Sequence},
    message::End,
};

impl Queues {
    pub(super) fn purge(
        &mut self,
        id: PartitionId,
        below: Sequence,
    ) -> Result<QueueReply, QueueRefusal> {
        self.definition(id)?;
        let (count, more) = self.drop_waiting(id, below, MAX_EXPIRED);
        Ok(QueueReply::Handled { count, more })
    }

    /// Drops at most so many, and says how many it did and whether there are more.
    fn drop_waiting(&mut self, id: PartitionId, below: Sequence, most: usize) -> (u32, bool) {
        let next = |queues: &Self| queues.oldest_waiting(id).filter(|oldest| *oldest < below);
        let mut count = 0;
        while (count as usize) < most
            && let Some(oldest) = next(self)
        {
            count += u32::from(self.drop_message((id, oldest), End::Purged));
        }
        (count, next(self).is_some())
    }

    pub(super) fn forget_ids(
        &mut self,
        id: PartitionId,
        below: Sequence,
    ) -> Result<QueueReply, QueueRefusal> {
        self.definition(id)?;
        let least = MessageId::new("\0").ok().map(|least| (id, least));
        let stays = |sequence| sequence >= below || self.leases.contains_key(&(id, sequence));
        let forgotten: Vec<_> = least
            .iter()
            .flat_map(|least| self.ids.range_from(Bound::Included(least)))
            .take_while(|((of, _), _)| *of == id)
            .filter(|(_, remembered)| !remembered.sequence.is_some_and(stays))
            .map(|((_, message), _)| message.clone())
            .take(MAX_EXPIRED)
            .collect();
        let more = forgotten.len() == MAX_EXPIRED;
        for message in forgotten {
            self.forget_id(id, message);
        }
        Ok(QueueReply::Handled { count: 0, more })
    }

    pub(super) fn purge_all(
        &mut self,
        id: PartitionId,
        below: Sequence,
    ) -> Result<QueueReply, QueueRefusal> {
        self.definition(id)?;
        let leases = self.leases.range_from(Bound::Included(&(id, Sequence(0))));
        let leases = leases.take_while(|(at, _)| **at < (id, below));
        let leases: Vec<_> = leases
            .map(|(at, lease)| (*at, *lease))
            .take(MAX_EXPIRED)
            .collect();
        let mut count = 0;
        for (at, lease) in leases {
            count += u32::from(self.drop_message(at, End::Purged));
            self.effects.push(QueueEffect::Lapsed {
                partition: id,
                consumer: lease.consumer,
                number: lease.number,
            });
        }
        let (waiting, more) = self.drop_waiting(id, below, MAX_EXPIRED - count as usize);
        let count = count + waiting;
        let more = more || count as usize == MAX_EXPIRED;
        Ok(QueueReply::Handled { count, more })
    }
}
