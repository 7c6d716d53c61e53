//! The messages of schedules. Every step goes through a snapshot.

use lockstep_model::{
    Timestamp,
    queue::{MAX_SCHEDULE_WINDOWS, QueueRefusal, ScheduleId},
};

use super::*;

fn scheduled(schedule: u64, time: u64) -> QueueCommand {
    let publish = QueueCommand::Publish {
        partition: HERE,
        producer: None,
        messages: vec![plain()],
    };
    QueueCommand::Scheduled(Box::new(publish), ScheduleId(schedule), Timestamp(time))
}

impl World {
    fn publish_for(&mut self, schedule: u64, time: u64) -> Published {
        let (QueueReply::Published(mut all), _) = self.apply(scheduled(schedule, time)) else {
            panic!("another reply");
        };
        all.pop().unwrap()
    }
}

#[test]
fn a_time_is_stored_once_however_late_it_comes_again() {
    let definition = Definition {
        max_length: 3,
        ..definition()
    };
    let mut world = World::new(definition, vec![plain()]);
    assert_eq!(world.publish_for(1, 500), Published::Stored(Sequence(2)));
    assert_eq!(world.publish_for(2, 500), Published::Stored(Sequence(3)));
    let full = QueueRefusal::TooManyMessages { limit: 3 };
    assert_eq!(world.publish_for(1, 600), Published::Refused(full));
    let (partition, below) = (HERE, Sequence(9));
    world.apply(QueueCommand::Purge { partition, below });
    world.wait(Millis(10 * 366 * 86_400_000));
    assert_eq!(world.publish_for(1, 500), Published::Duplicate);
    assert_eq!(world.publish_for(1, 600), Published::Stored(Sequence(4)));
    assert_eq!(world.publish_for(1, 500), Published::Duplicate);
}

#[test]
fn only_the_schedule_that_was_silent_longest_makes_room() {
    let mut world = World::new(definition(), vec![plain()]);
    let most = MAX_SCHEDULE_WINDOWS as u64;
    world.publish_for(0, 500);
    world.wait(Millis(1));
    for schedule in 1..most {
        // Without a snapshot for each.
        world.queues.execute(scheduled(schedule, 500)).unwrap();
    }
    world.wait(Millis(1));
    assert_eq!(world.publish_for(0, 500), Published::Duplicate);
    world.publish_for(most, 500);
    assert_eq!(world.publish_for(0, 500), Published::Duplicate);
    assert!(matches!(world.publish_for(1, 500), Published::Stored(_)));
}
