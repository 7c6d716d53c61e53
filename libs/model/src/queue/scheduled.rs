//! Storing the messages of schedules.
//!
//! A partition keeps the latest time that it has stored of each schedule, as the floor of a [`Window`](super::window).
//! A schedule sends its times in ascending order, so one that is not above the floor is a repetition.
//!
//! Invariant: no clock ends such a window. It goes only with its queue, or when [`MAX_SCHEDULE_WINDOWS`] other schedules
//! have published to the partition since, which is more than can exist together.

use std::ops::Bound;

use super::{
    Published, QueueCommand, QueueRefusal, QueueReply, Queues,
    id::PartitionId,
    window::{Known, MAX_PRODUCERS, Numberer, ScheduleId},
};
use crate::types::id::Timestamp;

/// Most schedules that a partition remembers, deleted ones too. They leave half of its windows to producers.
pub const MAX_SCHEDULE_WINDOWS: usize = MAX_PRODUCERS as usize / 2;

impl Queues {
    pub(super) fn publish_scheduled(
        &mut self,
        command: QueueCommand,
        schedule: ScheduleId,
        time: Timestamp,
    ) -> Result<QueueReply, QueueRefusal> {
        let QueueCommand::Publish {
            partition,
            messages,
            ..
        } = &command
        else {
            return self.execute(command);
        };
        let (id, count, of) = (*partition, messages.len(), Numberer::Schedule(schedule));
        let known = self.look_up_time(id, of, time);
        if known != Ok(Known::New) {
            self.count_bodies(count);
            return known.map(|_| QueueReply::Published(vec![Published::Duplicate; count]));
        }
        let reply = self.execute(command)?;
        if let QueueReply::Published(all) = &reply
            && all.iter().all(|one| !matches!(one, Published::Refused(_)))
            && let Some(window) = self.windows.get_mut(&(id, of))
        {
            window.raise(time.0.saturating_add(1));
        }
        Ok(reply)
    }

    /// Also opens the schedule's window, and notes that it is in use.
    fn look_up_time(
        &mut self,
        id: PartitionId,
        of: Numberer,
        time: Timestamp,
    ) -> Result<Known, QueueRefusal> {
        self.open_definition(id)?;
        if !self.windows.contains_key(&(id, of)) {
            self.make_room_for_schedule(id);
            self.new_window(id, of, None)?;
        }
        self.keep_window(id, of);
        let window = self.windows.get(&(id, of));
        Ok(window.map_or(Known::New, |window| window.look_up(time.0)))
    }

    /// Forgets the schedule that was heard of longest ago, if there are too many.
    fn make_room_for_schedule(&mut self, id: PartitionId) {
        let first = (id, Numberer::Schedule(ScheduleId(0)));
        let windows = self.windows.range_from(Bound::Included(&first));
        let windows = windows.take_while(|((partition, _), _)| *partition == id);
        let used: Vec<_> = windows.map(|((_, of), it)| (it.until, *of)).collect();
        if used.len() >= MAX_SCHEDULE_WINDOWS
            && let Some((_, oldest)) = used.into_iter().min()
        {
            self.forget_window(id, oldest);
        }
    }
}
