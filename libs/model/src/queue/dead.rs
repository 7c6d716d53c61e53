//! Messages that are given up, and what becomes of them.
//!
//! Invariants: a message that moves stays here until it is confirmed to be there; each move has a number
//! of its own, by which its target knows it again; a message that gets another chance counts its
//! attempts anew, and goes to the tail unless it has held back its key.

use std::ops::Bound;

use super::{
    Definition, MoveOrder, QueueRefusal, QueueReply, Queues,
    command::{DeathReason, MAX_EXPIRED, MoveCause},
    id::{MoveNumber, PartitionId, Sequence},
    message::{End, Lifted},
    row::{MessageAt, Standing},
};

impl Queues {
    /// A lifted message is given up.
    pub(super) fn die(&mut self, definition: &Definition, lifted: Lifted, reason: DeathReason) {
        let standing = match definition.dead_letter {
            None if definition.retry.dead_letters_block_key && lifted.row.key.is_some() => {
                Standing::Blocking(reason)
            }
            None => Standing::Dead(reason),
            Some(to) => {
                let attempts = lifted.row.attempts;
                Standing::Moving {
                    number: self.next_move(lifted.at.0),
                    to,
                    cause: MoveCause::Dead { reason, attempts },
                }
            }
        };
        self.stand(lifted, standing);
    }

    /// The moves after one that are not confirmed, by partition and number: what a new leader goes on with.
    pub fn pending_moves(
        &self,
        after: Option<(PartitionId, MoveNumber)>,
    ) -> impl Iterator<Item = MoveOrder> + '_ {
        let from = after.map_or(Bound::Unbounded, Bound::Excluded);
        let moving = self.index.moving.range((from, Bound::Unbounded));
        moving.filter_map(|((id, _), sequence)| {
            let at = (*id, *sequence);
            self.rows.get(&at)?.order(at)
        })
    }

    /// The lowest move of a partition that is not confirmed; the next one, if all are.
    #[must_use]
    pub fn confirmed_below(&self, id: PartitionId) -> MoveNumber {
        let first = self.index.moving.range((id, MoveNumber(0))..).next();
        let first = first.filter(|((of, _), _)| *of == id);
        let last = || self.partitions.get(&id).map(|core| core.last_move);
        match first {
            Some(((_, number), _)) => *number,
            None => last().unwrap_or_default().next(),
        }
    }

    pub(super) fn confirm_moves(
        &mut self,
        id: PartitionId,
        moves: &[MoveNumber],
    ) -> Result<QueueReply, QueueRefusal> {
        self.definition(id)?;
        let mut count = 0;
        for number in moves {
            count += u32::from(match self.moving(id, *number) {
                Some(at) => self.drop_message(at, End::Moved),
                None => self.remove_follow_up(id, *number),
            });
        }
        Ok(QueueReply::Handled { count, more: false })
    }

    pub(super) fn abandon_moves(
        &mut self,
        id: PartitionId,
        moves: &[MoveNumber],
    ) -> Result<QueueReply, QueueRefusal> {
        self.definition(id)?;
        let mut count = 0;
        for number in moves {
            let at = self.moving(id, *number);
            let Some(lifted) = at.and_then(|at| self.lift(at)) else {
                continue;
            };
            let standing = match lifted.row.standing {
                Standing::Moving { cause, .. } => match cause {
                    MoveCause::Dead { reason, .. } => Standing::Dead(reason),
                    MoveCause::Redrive | MoveCause::Task { .. } => Standing::Ready,
                },
                other @ (Standing::Ready
                | Standing::Delayed(_)
                | Standing::Holding(_)
                | Standing::Retrying(_)
                | Standing::Dead(_)
                | Standing::Blocking(_)) => other,
            };
            self.stand(lifted, standing);
            count += 1;
        }
        Ok(QueueReply::Handled { count, more: false })
    }

    fn moving(&self, id: PartitionId, number: MoveNumber) -> Option<MessageAt> {
        let sequence = self.index.moving.get(&(id, number))?;
        Some((id, *sequence))
    }

    pub(super) fn redrive(
        &mut self,
        id: PartitionId,
        below: Sequence,
    ) -> Result<QueueReply, QueueRefusal> {
        self.definition(id)?;
        let range = (id, Sequence(0))..(id, below);
        let redrivable = self.index.redrivable.range(range.clone());
        let all: Vec<_> = redrivable.copied().take(MAX_EXPIRED).collect();
        let count = u32::try_from(all.len()).unwrap_or(u32::MAX);
        for at in all {
            if let Some(lifted) = self.lift(at) {
                self.try_anew(lifted);
            }
        }
        let more = self.index.redrivable.range(range).next().is_some();
        Ok(QueueReply::Handled { count, more })
    }

    pub(super) fn redrive_each(
        &mut self,
        id: PartitionId,
        sequences: &[Sequence],
    ) -> Result<QueueReply, QueueRefusal> {
        self.definition(id)?;
        let mut count = 0;
        for at in sequences.iter().map(|sequence| (id, *sequence)) {
            if !self.index.dead_letters.contains(at) {
                continue;
            }
            // One that is on its way back already keeps the number of its move, or it might be stored twice.
            let order = self.rows.get(&at).and_then(|row| row.order(at));
            if order.is_none_or(|order| matches!(order.cause, MoveCause::Dead { .. }))
                && let Some(lifted) = self.lift(at)
            {
                self.try_anew(lifted);
            }
            count += 1;
        }
        Ok(QueueReply::Handled { count, more: false })
    }

    pub(super) fn drop_each(
        &mut self,
        id: PartitionId,
        sequences: &[Sequence],
    ) -> Result<QueueReply, QueueRefusal> {
        self.definition(id)?;
        let mut count = 0;
        for at in sequences.iter().map(|sequence| (id, *sequence)) {
            if self.index.dead_letters.contains(at) {
                count += u32::from(self.drop_message(at, End::Purged));
            }
        }
        Ok(QueueReply::Handled { count, more: false })
    }

    /// The message that makes room in a full partition: the oldest that waits or is dead.
    ///
    /// One that is moving is usually the oldest, and about to arrive. It is only dropped while such messages outnumber
    /// the waiting ones, which means that their target is full.
    pub(super) fn oldest_to_drop(&self, id: PartitionId) -> Option<Sequence> {
        let waiting = self.oldest_waiting(id);
        if !self.is_advanced {
            return waiting;
        }
        let dead = self.index.redrivable.range((id, Sequence(0))..).next();
        let dead = dead.filter(|at| at.0 == id).map(|at| at.1);
        let counts = self.partitions.get(&id)?.counts;
        let is_stuck = counts.moving > counts.ready + counts.delayed;
        let moving = self.index.moving.range((id, MoveNumber(0))..).next();
        let moving = moving.filter(|_| is_stuck).map(|(_, sequence)| *sequence);
        [waiting, dead, moving].into_iter().flatten().min()
    }

    fn try_anew(&mut self, lifted: Lifted) {
        let Lifted { at, mut row } = lifted;
        self.forget_failures(at);
        if let Some(origin) = row.origin {
            let standing = Standing::Moving {
                number: self.next_move(at.0),
                to: origin.source.queue,
                cause: MoveCause::Redrive,
            };
            self.stand(Lifted { at, row }, standing);
            return;
        }
        row.attempts = 0;
        row.expires = None;
        if self.definition(at.0).is_ok_and(|it| it.retention.is_some()) {
            // Otherwise it might be dropped at once.
            row.since = self.entry.at;
        }
        let keeps_place = matches!(row.standing, Standing::Blocking(_));
        let sequence = if keeps_place {
            at.1
        } else {
            self.next_sequence(at.0)
        };
        let at = (at.0, sequence);
        self.stand(Lifted { at, row }, Standing::Ready);
    }
}
