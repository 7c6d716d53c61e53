//! How a consumer's credit is shared between the partitions of its queue.
//!
//! Half of it, where there is enough, stands at the partitions and waits for messages: those are delivered without
//! a round trip. The rest goes to partitions that say they have messages, so that a consumer which takes one at a
//! time is served by whichever has any, and one busy partition can use most of the credit. It gets the
//! rest too once that has stood unused for a while.
//!
//! While partitions have urgent messages, credit goes only to those with the highest priority, and is reserved for it.
//! While one has a suspect, nothing is lent until the consumer has nothing left; then it gets the suspect alone.
//!
//! Invariant: deliveries in hand and credit that is lent are never more than the consumer's window, except where a
//! partition sends again what a lost connection has swallowed.

use lockstep_model::queue::Head;

/// See the module.
#[derive(Clone, Debug)]
pub struct Credit {
    window: u32,
    /// What the partitions were told when the consumer came: they give back what waits there beyond it.
    standing: u32,
    /// Delivered, and not settled.
    in_hand: u32,
    partitions: Vec<Lent>,
    /// Who is asked first for the next credit that is free.
    pub(super) turn: usize,
    /// The same for credit that stands. A slow consumer frees one at a time, and every partition wants it.
    standing_turn: usize,
    /// All free credit goes to one partition: a FIFO group's batch cannot be topped up later.
    pub(super) is_undivided: bool,
    /// The last loan was for a suspect.
    is_exclusive: bool,
}

#[derive(Clone, Copy, Debug, Default)]
struct Lent {
    credit: u32,
    /// It has messages, and no credit.
    ready: bool,
    /// It has returned credit, and delivered nothing since, so what stands there is not topped up. It may have more than
    /// is counted here, because deliveries that it sends again use none of its credit.
    has_returned: bool,
    activity: Activity,
    head: Head,
}

/// What a partition has done with its credit lately.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
enum Activity {
    /// It has asked for credit, and not used it yet. On a slow cluster a recall could come first, again and again.
    Asking,
    #[default]
    Recent,
    /// It had credit at the last [`Credit::idle_partitions`], and has delivered nothing since.
    Idle,
}

/// Credit for a partition, by its place among the queue's.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Loan {
    /// The partition.
    pub partition: usize,
    /// How much more.
    pub credit: u32,
}

impl Credit {
    /// Nothing is lent yet.
    #[must_use]
    pub fn new(partitions: usize, window: u32) -> Self {
        Self {
            window,
            standing: share(window, partitions),
            in_hand: 0,
            partitions: vec![Lent::default(); partitions],
            turn: 0,
            standing_turn: 0,
            is_undivided: false,
            is_exclusive: false,
        }
    }

    /// The consumer has brought so many deliveries along.
    pub fn brought(&mut self, count: u32) {
        self.in_hand = self.in_hand.saturating_add(count);
    }

    /// How many the consumer takes at a time.
    #[must_use]
    pub const fn window(&self) -> u32 {
        self.window
    }

    /// How much may wait at each partition for messages.
    #[must_use]
    pub fn standing(&self) -> u32 {
        share(self.window, self.partitions.len()).min(self.standing)
    }

    /// The consumer takes so many at a time now. What is lent beyond has to be recalled.
    pub fn resize(&mut self, window: u32) {
        self.window = window;
    }

    /// True if nothing more can be lent, and what is lent is too much.
    #[must_use]
    pub fn is_exceeded(&self) -> bool {
        let lent: u32 = self.partitions.iter().map(|lent| lent.credit).sum();
        lent > 0 && lent.saturating_add(self.in_hand) > self.window
    }

    /// True if a partition may still deliver.
    #[must_use]
    pub fn is_lent(&self) -> bool {
        self.partitions.iter().any(|lent| lent.credit > 0)
    }

    /// True if a partition has messages and no credit, while credit is lent elsewhere.
    #[must_use]
    pub fn is_contended(&self) -> bool {
        self.partitions.iter().any(|lent| lent.ready)
            && self.is_lent()
            && self.head() == Head::Plain
    }

    /// The partitions whose credit has found no message since the last call.
    pub fn idle_partitions(&mut self) -> Vec<usize> {
        let mut idle = Vec::new();
        for (partition, lent) in self.partitions.iter_mut().enumerate() {
            match lent.activity {
                Activity::Recent if lent.credit > 0 => lent.activity = Activity::Idle,
                Activity::Idle if lent.credit > 0 => idle.push(partition),
                Activity::Asking | Activity::Recent | Activity::Idle => {}
            }
        }
        idle
    }

    /// A partition has delivered.
    pub fn delivered(&mut self, partition: usize, count: u32) {
        self.in_hand = self.in_hand.saturating_add(count);
        self.took_back(partition, count);
        if let Some(lent) = self.partitions.get_mut(partition) {
            lent.has_returned = false;
            lent.activity = Activity::Recent;
        }
    }

    /// Deliveries are settled, or lost.
    pub fn settled(&mut self, count: u32) {
        self.in_hand = self.in_hand.saturating_sub(count);
    }

    /// A partition gives credit back that found no messages.
    pub fn returned(&mut self, partition: usize, count: u32) {
        self.took_back(partition, count);
        if let Some(lent) = self.partitions.get_mut(partition) {
            lent.ready = false;
            lent.has_returned = true;
            lent.activity = Activity::Recent;
        }
    }

    /// A partition has messages, and no credit.
    pub fn ready(&mut self, partition: usize) {
        if let Some(lent) = self.partitions.get_mut(partition) {
            lent.ready = true;
            lent.activity = Activity::Asking;
        }
    }

    /// The next message of a partition is of this kind.
    pub fn set_head(&mut self, partition: usize, head: Head) {
        if let Some(lent) = self.partitions.get_mut(partition) {
            lent.head = head;
        }
    }

    /// The suspect in hand need not be alone any more.
    pub const fn end_isolation(&mut self) {
        self.is_exclusive = false;
    }

    /// What the next loans are for.
    #[must_use]
    pub fn head(&self) -> Head {
        let heads = self.partitions.iter().map(|lent| lent.head);
        heads.max().unwrap_or_default()
    }

    /// The connection to a partition is lost, and with it the credit that it had. True if it had any.
    pub fn lost(&mut self, partition: usize) -> bool {
        let lent = self.partitions.get_mut(partition);
        lent.is_some_and(|lent| std::mem::take(lent).credit > 0)
    }

    /// Lends what is free to those partitions that `attached` says are there.
    pub fn lend(&mut self, attached: impl Fn(usize) -> bool) -> Vec<Loan> {
        let lent: u32 = self.partitions.iter().map(|lent| lent.credit).sum();
        let used = lent.saturating_add(self.in_hand);
        let mut free = self.window.saturating_sub(used);
        let head = self.head();
        if self.is_exclusive || head == Head::Suspect {
            if used > 0 {
                return Vec::new();
            }
            self.is_exclusive = head == Head::Suspect;
            if self.is_exclusive {
                free = free.min(1);
            }
        }
        let is_plain = head == Head::Plain;
        let standing = if is_plain { self.standing() } else { 0 };
        let count = self.partitions.len();
        let mut loans = vec![0; count];
        let all = self.partitions.iter().enumerate().cycle();
        for (partition, lent) in all.skip(self.standing_turn).take(count) {
            if free > 0 && attached(partition) && lent.credit < standing && !lent.has_returned {
                self.standing_turn = partition + 1;
                let more = (standing - lent.credit).min(free);
                free -= more;
                if let Some(loan) = loans.get_mut(partition) {
                    *loan += more;
                }
            }
        }
        let turns = (0..count).map(|nth| (self.turn + nth) % count.max(1));
        let ready = |partition: &usize| {
            let lent = self.partitions.get(*partition);
            lent.is_some_and(|lent| lent.head == head && (lent.ready || !is_plain))
                && attached(*partition)
        };
        let mut waiting: Vec<_> = turns.filter(ready).collect();
        if self.is_undivided {
            waiting.truncate(1);
        }
        while free > 0 && !waiting.is_empty() {
            let share = (free / u32::try_from(waiting.len()).unwrap_or(u32::MAX)).max(1);
            let partition = waiting.remove(0);
            free -= share;
            self.turn = partition + 1;
            if let Some(loan) = loans.get_mut(partition) {
                *loan += share;
            }
        }
        let loans = loans.into_iter().enumerate();
        let loans = loans.filter(|(_, credit)| *credit > 0);
        let loans: Vec<_> = loans
            .map(|(partition, credit)| Loan { partition, credit })
            .collect();
        for Loan { partition, credit } in &loans {
            if let Some(lent) = self.partitions.get_mut(*partition) {
                lent.credit += credit;
                lent.ready &= !is_plain;
            }
        }
        loans
    }

    fn took_back(&mut self, partition: usize, count: u32) {
        if let Some(lent) = self.partitions.get_mut(partition) {
            lent.credit = lent.credit.saturating_sub(count);
        }
    }
}

/// What stands at each partition of half a window.
fn share(window: u32, partitions: usize) -> u32 {
    let partitions = u32::try_from(partitions).unwrap_or(u32::MAX);
    window / 2 / partitions.max(1)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn loan(partition: usize, credit: u32) -> Loan {
        Loan { partition, credit }
    }

    #[test]
    fn one_at_a_time_is_lent_to_whoever_has_messages() {
        let mut credit = Credit::new(4, 1);
        assert_eq!(credit.lend(|_| true), []);
        credit.ready(2);
        credit.ready(3);
        assert_eq!(credit.lend(|_| true), [loan(2, 1)]);
        assert_eq!(credit.lend(|_| true), []);
        credit.delivered(2, 1);
        assert_eq!(credit.lend(|_| true), []);
        credit.settled(1);
        credit.ready(2);
        assert_eq!(credit.lend(|_| true), [loan(3, 1)], "in turn");
        credit.returned(3, 1);
        assert_eq!(credit.lend(|_| true), [loan(2, 1)]);
    }

    #[test]
    fn half_stands_at_the_partitions_and_a_busy_one_gets_the_rest() {
        let mut credit = Credit::new(2, 16);
        assert_eq!(credit.lend(|_| true), [loan(0, 4), loan(1, 4)]);
        credit.ready(1);
        assert_eq!(credit.lend(|_| true), [loan(1, 8)]);
        credit.delivered(1, 12);
        assert_eq!(credit.lend(|_| true), [], "the other half is in hand");
        credit.settled(12);
        credit.ready(1);
        assert_eq!(credit.lend(|_| true), [loan(1, 12)]);
    }

    #[test]
    fn credit_that_stands_unused_goes_to_the_busy_partition() {
        let mut credit = Credit::new(2, 8);
        credit.ready(1);
        assert_eq!(credit.lend(|_| true), [loan(0, 2), loan(1, 6)]);
        assert_eq!(credit.idle_partitions(), [0; 0]);
        assert_eq!(credit.idle_partitions(), [0], "not one that has asked");
        credit.delivered(1, 6);
        assert!(!credit.is_contended());
        credit.ready(1);
        assert!(credit.is_contended());
        assert_eq!(credit.idle_partitions(), [0]);
        credit.returned(0, 2);
        assert_eq!(credit.lend(|_| true), [loan(1, 2)]);
    }

    #[test]
    fn a_slow_consumer_that_prefetches_takes_from_all_partitions_in_turn() {
        let mut credit = Credit::new(4, 16);
        credit.brought(16);
        for partition in (0..4).cycle().take(12) {
            (0..4).for_each(|partition| credit.ready(partition));
            credit.settled(1);
            assert_eq!(credit.lend(|_| true), [loan(partition, 1)]);
            credit.delivered(partition, 1);
        }
    }

    /// It would come back at once, and be lent again, for as long as there is no message.
    #[test]
    fn no_more_stands_at_a_partition_than_it_was_told() {
        let mut credit = Credit::new(4, 0);
        credit.resize(64);
        assert_eq!(credit.lend(|_| true), []);
        credit.ready(1);
        assert_eq!(credit.lend(|_| true), [loan(1, 64)]);
    }

    #[test]
    fn credit_does_not_go_back_and_forth_after_deliveries_were_sent_again() {
        let mut credit = Credit::new(1, 8);
        assert_eq!(credit.lend(|_| true), [loan(0, 4)]);
        // A new leader sends one again, and still has all four.
        credit.delivered(0, 1);
        assert_eq!(credit.lend(|_| true), [loan(0, 1)]);
        credit.returned(0, 1);
        assert_eq!(credit.lend(|_| true), []);
        credit.delivered(0, 2);
        assert_eq!(credit.lend(|_| true), [loan(0, 3)]);
    }

    #[test]
    fn a_suspect_waits_until_nothing_is_in_hand_and_then_stays_alone() {
        let mut credit = Credit::new(2, 8);
        credit.brought(1);
        credit.ready(0);
        credit.set_head(1, Head::Suspect);
        assert_eq!(credit.lend(|_| true), []);
        credit.settled(1);
        assert_eq!(credit.lend(|_| true), [loan(1, 1)]);
        credit.delivered(1, 1);
        credit.set_head(1, Head::Plain);
        assert_eq!(credit.lend(|_| true), []);
        credit.settled(1);
        assert_eq!(credit.clone().lend(|_| true), [loan(0, 6), loan(1, 2)]);
        credit.brought(1);
        credit.end_isolation();
        assert_eq!(credit.lend(|_| true), [loan(0, 5), loan(1, 2)]);
    }

    #[test]
    fn what_is_lost_with_a_connection_is_lent_again() {
        let mut credit = Credit::new(2, 8);
        credit.lend(|_| true);
        credit.lost(0);
        assert_eq!(credit.lend(|partition| partition == 1), []);
        assert_eq!(credit.lend(|_| true), [loan(0, 2)]);
        credit.resize(1);
        assert!(credit.is_exceeded());
    }
}
