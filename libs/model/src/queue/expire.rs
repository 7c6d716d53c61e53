//! Doing what is due.
//!
//! Invariants: only what is due by the shard's time is done, the earliest first, and at most
//! [`MAX_EXPIRED`] of it by one command; each step takes what it did off the list, or puts it later.

use super::{
    QueueEffect, QueueReply, Queues,
    command::MAX_EXPIRED,
    id::{ConsumerEpoch, MessageId, PartitionId},
    index::Due,
    message::{End, Lifted},
    row::{MessageAt, Standing},
};
use crate::types::id::{Millis, ShardTime};

impl Queues {
    pub(super) fn expire_due(&mut self) -> QueueReply {
        let now = self.entry.at;
        let mut count = 0;
        while count < MAX_EXPIRED
            && let Some((at, due)) = self.index.first_due()
            && at <= now
        {
            count += self.expire(due, MAX_EXPIRED - count).max(1);
        }
        let more = self.next_due().is_some_and(|due| due <= now);
        // At most MAX_EXPIRED, and one.
        let count = u32::try_from(count).unwrap_or(u32::MAX);
        QueueReply::Handled { count, more }
    }

    /// The rest of the entry happens at this time. Ends the TTLs and delays that are over then, at most
    /// [`MAX_EXPIRED`] of them.
    pub fn advance(&mut self, now: ShardTime) {
        self.entry.at = now;
        self.is_advanced = true;
        for _ in 0..MAX_EXPIRED {
            let over = self.index.timers.first().filter(|(at, _)| *at <= now);
            let Some((_, due)) = over else {
                return;
            };
            self.expire(due, 1);
        }
    }

    /// When the next TTL or delay is over.
    #[must_use]
    pub fn next_timer(&self) -> Option<ShardTime> {
        self.index.timers.first().map(|(at, _)| at)
    }

    /// Drops a ready message whose TTL is over, and says whether it did. [`Self::advance`] may have had too many to
    /// reach it, or it was given back since.
    pub(super) fn drop_if_expired(&mut self, at: MessageAt) -> bool {
        let is_over = |time: ShardTime| time <= self.entry.at;
        self.is_advanced
            && self.next_timer().is_some_and(is_over)
            && self
                .rows
                .get(&at)
                .and_then(|row| row.expires)
                .is_some_and(is_over)
            && self.drop_message(at, End::Expired)
    }

    /// Forgets an id whose window is over, without waiting for [`Self::expire_due`].
    pub(super) fn forget_id_if_expired(&mut self, id: PartitionId, message: &MessageId) {
        let known = self.ids.get(&(id, message.clone()));
        if self.is_advanced && known.is_some_and(|known| known.until <= self.entry.at) {
            self.forget_id(id, message.clone());
        }
    }

    /// Does something, in at most so many steps, and says in how many.
    fn expire(&mut self, due: Due, most: usize) -> usize {
        match due {
            Due::Sweep(queue) => return self.sweep(queue, most),
            Due::Lease(at) => self.lapse(at),
            Due::Delay(at) => {
                self.forget_delayed_id(at);
                if let Some(Lifted { at, mut row }) = self.lift(at) {
                    row.standing = Standing::Ready;
                    self.place(at, row);
                }
            }
            Due::Ttl(at) => {
                self.drop_message(at, End::Expired);
            }
            Due::Retention(id) => self.end_retention(id),
            Due::Id(id, message) => self.forget_id(id, message),
            Due::Window(id, of) => self.forget_window(id, of),
            Due::Consumer(id, consumer) => self.outlive(id, consumer),
        }
        1
    }

    fn lapse(&mut self, at: MessageAt) {
        let Some(lease) = self.leases.get(&at).copied() else {
            return;
        };
        let has_timed_out = self
            .attempt_end(at)
            .is_some_and(|end| end <= lease.deadline);
        match self.definition(at.0) {
            Ok(definition) if self.is_advanced && !definition.count_timeouts => {
                self.suspect(&definition, at);
            }
            Ok(definition) => self.fail(&definition, at, Millis(0), 1),
            // It is being swept.
            Err(_) => {
                self.drop_message(at, End::Purged);
            }
        }
        if has_timed_out {
            self.note_timeout(at);
        }
        self.effects.push(QueueEffect::Lapsed {
            partition: at.0,
            consumer: lease.consumer,
            number: lease.number,
        });
    }

    /// A consumer's time is over. One that has leases gets more: they may still be settled.
    fn outlive(&mut self, id: PartitionId, consumer: ConsumerEpoch) {
        let known = self.consumers.get(&(id, consumer));
        if known.is_some_and(|known| known.in_flight > 0) {
            self.hear_of(id, consumer);
            return;
        }
        self.forget_consumer(id, consumer);
        let partition = id;
        self.effects.push(QueueEffect::ConsumerGone {
            partition,
            consumer,
        });
    }
}
