//! Partitions whose next message is urgent or a suspect: their consumers are told, and reserve credit for it.
//!
//! Invariant: reserved credit does not wait for messages. It is offered once, and what is left of it goes back.

use lockstep_model::queue::{Head, id::PartitionId};

use super::{ConsumerEvent, Consumers, Registration, Served, State, all_of};

/// What one consumer knows of a partition's next message.
#[derive(Default)]
pub(super) struct Reservation {
    /// What it was told, or is about to be.
    head: Head,
    /// Credit for that.
    pub(super) credit: u32,
    /// An event about it is on its way. One is enough, however slowly the consumer reads.
    is_announced: bool,
    /// The partition did not serve it: another consumer is the active one, or it has too many in flight. For a while it
    /// must not hold back credit from its other partitions.
    pub(super) is_passed_over: bool,
}

impl Consumers {
    /// There are messages in a partition, and this is the next one.
    pub fn announce(&self, partition: PartitionId, head: Head) {
        let mut state = self.state.lock();
        state.set_head(partition, head);
        let wanted = state.wake(partition);
        drop(state);
        if wanted {
            self.wanted.notify_one();
        }
    }

    /// Corrects what no effect reports: that a partition has become empty, or an isolation has ended.
    pub fn review(&self, head_of: impl Fn(PartitionId) -> Head) {
        let known = self.state.lock().heads.clone();
        for (partition, before) in known {
            let head = head_of(partition);
            if head != before {
                self.announce(partition, head);
            }
        }
    }
}

impl State {
    pub(super) fn head(&self, partition: PartitionId) -> Head {
        self.heads.get(&partition).copied().unwrap_or_default()
    }

    pub(super) fn set_head(&mut self, partition: PartitionId, head: Head) {
        let before = self.head(partition);
        if head == Head::Plain && before == Head::Plain {
            return;
        }
        self.heads.remove(&partition);
        for (_, served) in self.served.range_mut(all_of(partition)) {
            served.reservation.is_passed_over &= head == before;
            served.tell_head(head);
            if head != Head::Plain {
                self.heads.insert(partition, head);
            }
        }
    }
}

impl Served {
    pub(super) fn tell_head(&mut self, head: Head) {
        let reservation = &mut self.reservation;
        let head = if reservation.is_passed_over {
            Head::Plain
        } else {
            head
        };
        if std::mem::replace(&mut reservation.head, head) == head {
            return;
        }
        if !std::mem::replace(&mut reservation.is_announced, true) {
            let _ = self.events.send(ConsumerEvent::Head);
        }
        let unused = std::mem::take(&mut reservation.credit);
        self.return_reserved(unused);
    }

    pub(super) fn return_reserved(&mut self, unused: u32) {
        if unused > 0 {
            let _ = self.events.send(ConsumerEvent::Returned(unused));
            // Credit that comes back says that there is nothing.
            self.told = false;
        }
    }
}

impl Registration<'_> {
    /// What to tell the consumer after [`ConsumerEvent::Head`].
    #[must_use]
    pub fn head(&self) -> Head {
        let mut state = self.consumers.state.lock();
        self.mine(&mut state).map_or(Head::Plain, |served| {
            served.reservation.is_announced = false;
            served.reservation.head
        })
    }

    /// The consumer has room for this kind of message only.
    pub fn reserve(&self, head: Head, credit: u32) {
        let mut state = self.consumers.state.lock();
        let Some(served) = self.mine(&mut state) else {
            return;
        };
        let reservation = &mut served.reservation;
        if head == reservation.head && head != Head::Plain {
            reservation.credit = reservation.credit.saturating_add(credit);
        } else {
            served.return_reserved(credit);
        }
        drop(state);
        // If the partition is empty by now, the offer finds that out.
        self.consumers.available(self.key.0);
    }
}
