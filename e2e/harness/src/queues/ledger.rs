//! What producers and consumers saw, and whether it can be.
//!
//! Invariant: a violation is reported only where no order of events that fits what was seen allows it: a message
//! counts as attempted before it is sent, and as settled as soon as that is asked for.

use std::{
    collections::{HashMap, HashSet},
    time::{Duration, Instant},
};

use parking_lot::Mutex;

use crate::progress::ClientProgress;

/// By so much a lease may seem to last longer to its consumer than to the partition.
const MARGIN: Duration = Duration::from_millis(500);
/// Violations that are told in words.
const MAX_TOLD: usize = 20;

/// A message of a drill: who sent it, and which of the sender's it is.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, PartialOrd, Ord)]
pub struct MessageName {
    /// The producer.
    pub producer: u64,
    /// From 1.
    pub number: u64,
}

/// See the module.
#[derive(Default)]
pub struct Ledger {
    /// Each producer's confirmed batches, and each consumer's deliveries.
    pub progress: ClientProgress,
    state: Mutex<State>,
}

#[derive(Default)]
struct State {
    messages: HashMap<MessageName, Seen>,
    /// Of each key: the last message that was delivered for the first time, and which are out.
    keys: HashMap<String, Key>,
    receipts: HashSet<String>,
    violations: Vec<String>,
    violation_count: u64,
    acknowledged: u64,
    deliveries: u64,
    first_deliveries: u64,
    asked_again: u64,
    out_of_order: u64,
    unexpected: u64,
    longest_stall: Duration,
    last_delivery: Option<Instant>,
    longest_silence: Duration,
}

#[derive(Default)]
struct Seen {
    acknowledged: bool,
    deliveries: u32,
}

#[derive(Default)]
struct Key {
    last: u64,
    out: Vec<(MessageName, Instant)>,
}

/// What came of it.
#[derive(Clone, Debug, Default)]
pub struct Summary {
    /// Messages that were acknowledged to their producers.
    pub acknowledged: u64,
    /// Of these: never delivered.
    pub lost: u64,
    /// Messages that came after a later one of their key, or while another one of it was out.
    pub out_of_order: u64,
    /// Deliveries beyond the first of a message.
    pub again: u64,
    /// Of these: asked for by a nack or by giving back. The others follow a crashed consumer or a lost settlement.
    pub asked_again: u64,
    /// Deliveries of what nobody has sent.
    pub unexpected: u64,
    /// The longest that a producer waited for a batch, which spans all partitions.
    pub longest_stall: Duration,
    /// What should not have happened, at most the first few.
    pub violations: Vec<String>,
    /// All of it.
    pub violation_count: u64,
}

impl Ledger {
    /// A message is about to be sent.
    pub fn attempt(&self, message: MessageName) {
        self.state.lock().messages.entry(message).or_default();
    }

    /// A message was acknowledged to its producer.
    pub fn acknowledge(&self, message: MessageName) {
        let mut state = self.state.lock();
        if let Some(seen) = state.messages.get_mut(&message) {
            seen.acknowledged = true;
            state.acknowledged += 1;
        }
    }

    /// A producer has waited so long for a batch to be acknowledged.
    pub fn waited(&self, time: Duration) {
        let mut state = self.state.lock();
        state.longest_stall = state.longest_stall.max(time);
    }

    /// The longest that a producer has waited so far.
    #[must_use]
    pub fn longest_stall(&self) -> Duration {
        self.state.lock().longest_stall
    }

    /// The longest time between two deliveries so far.
    #[must_use]
    pub fn longest_silence(&self) -> Duration {
        self.state.lock().longest_silence
    }

    /// A consumer asks for a message to be delivered again.
    pub fn ask_again(&self) {
        self.state.lock().asked_again += 1;
    }

    /// How many messages were acknowledged so far.
    #[must_use]
    pub fn acknowledged(&self) -> u64 {
        self.state.lock().acknowledged
    }

    /// About how many of them have not been delivered.
    #[must_use]
    pub fn backlog(&self) -> u64 {
        let state = self.state.lock();
        state.acknowledged.saturating_sub(state.first_deliveries)
    }

    /// How many deliveries there were so far.
    #[must_use]
    pub fn deliveries(&self) -> u64 {
        self.state.lock().deliveries
    }

    /// A message came to a consumer, which has it for so long.
    pub fn deliver(&self, message: Option<MessageName>, key: &str, lease: Duration) {
        self.deliver_after(&[], message, key, lease);
    }

    /// The same, after these messages of one SQS receive. Only earlier ones among them may be out with it.
    pub fn deliver_after(
        &self,
        batch: &[MessageName],
        message: Option<MessageName>,
        key: &str,
        lease: Duration,
    ) {
        let mut state = self.state.lock();
        state.deliveries += 1;
        let now = Instant::now();
        if let Some(last) = state.last_delivery.replace(now) {
            state.longest_silence = state.longest_silence.max(now - last);
        }
        let Some(name) = message else {
            state.unexpected += 1;
            state.violate("a message came whose content nobody has sent".to_owned());
            return;
        };
        let Some(seen) = state.messages.get_mut(&name) else {
            state.unexpected += 1;
            state.violate(format!("{name:?} came, and nobody has sent it"));
            return;
        };
        seen.deliveries += 1;
        let is_first = seen.deliveries == 1;
        state.first_deliveries += u64::from(is_first);
        if key.is_empty() {
            return;
        }
        let known = state.keys.entry(key.to_owned()).or_default();
        known
            .out
            .retain(|(other, until)| *other != name && now < *until);
        let mut out = known.out.iter().map(|(other, _)| *other);
        let (last, out) = (
            known.last,
            out.find(|other| !batch.contains(other) || *other > name),
        );
        known.out.push((name, now + lease.saturating_sub(MARGIN)));
        if is_first {
            known.last = known.last.max(name.number);
        }
        if is_first && name.number < last {
            state.out_of_order += 1;
            state.violate(format!(
                "key {key}: {name:?} came first after number {last}"
            ));
        }
        if let Some(other) = out {
            state.out_of_order += 1;
            state.violate(format!("key {key}: {name:?} came while {other:?} was out"));
        }
    }

    /// A consumer was given this receipt. If two have the same, both work on the message, and it is hidden from neither.
    pub fn receipt(&self, receipt: &str) {
        let mut state = self.state.lock();
        if !state.receipts.insert(receipt.to_owned()) {
            state.violate(format!("the receipt {receipt} was given out twice"));
        }
    }

    /// A consumer is about to settle a message, or gives it up.
    pub fn settle(&self, message: MessageName, key: &str) {
        if let Some(known) = self.state.lock().keys.get_mut(key) {
            known.out.retain(|(out, _)| *out != message);
        }
    }

    /// Sums up, once the queue is empty.
    #[must_use]
    pub fn summary(&self) -> Summary {
        let mut state = self.state.lock();
        let acknowledged = state.messages.iter().filter(|(_, seen)| seen.acknowledged);
        let lost = acknowledged
            .clone()
            .filter(|(_, seen)| seen.deliveries == 0);
        let mut lost: Vec<_> = lost.map(|(name, _)| *name).collect();
        lost.sort_unstable();
        let acknowledged = acknowledged.count() as u64;
        for name in &lost {
            state.violate(format!("{name:?} was acknowledged and never delivered"));
        }
        let again = state.messages.values();
        let again = again.map(|seen| u64::from(seen.deliveries.saturating_sub(1)));
        Summary {
            acknowledged,
            lost: lost.len() as u64,
            out_of_order: state.out_of_order,
            again: again.sum(),
            asked_again: state.asked_again,
            unexpected: state.unexpected,
            longest_stall: state.longest_stall,
            violations: state.violations.clone(),
            violation_count: state.violation_count,
        }
    }
}

impl State {
    fn violate(&mut self, what: String) {
        self.violation_count += 1;
        if self.violations.len() < MAX_TOLD {
            self.violations.push(what);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const LEASE: Duration = Duration::from_secs(30);

    fn name(number: u64) -> MessageName {
        MessageName {
            producer: 1,
            number,
        }
    }

    fn sent(count: u64) -> Ledger {
        let ledger = Ledger::default();
        for number in 1..=count {
            ledger.attempt(name(number));
            ledger.acknowledge(name(number));
        }
        ledger
    }

    #[test]
    fn all_that_was_acknowledged_has_to_come() {
        let ledger = sent(3);
        ledger.attempt(name(4));
        for number in [2, 1, 1] {
            ledger.deliver(Some(name(number)), "", LEASE);
        }
        let summary = ledger.summary();
        assert_eq!(
            (summary.acknowledged, summary.lost, summary.again),
            (3, 1, 1)
        );
        assert_eq!(summary.violation_count, 1);
    }

    #[test]
    fn nothing_else_may_come() {
        let ledger = sent(1);
        ledger.deliver(Some(name(1)), "", LEASE);
        assert_eq!(ledger.summary().violation_count, 0);
        ledger.deliver(Some(name(2)), "", LEASE);
        ledger.deliver(None, "", LEASE);
        assert_eq!(ledger.summary().violation_count, 2);
    }

    #[test]
    fn a_receipt_is_given_out_once() {
        let ledger = Ledger::default();
        ledger.receipt("a");
        ledger.receipt("b");
        assert_eq!(ledger.summary().violation_count, 0);
        ledger.receipt("a");
        assert_eq!(ledger.summary().violation_count, 1);
    }

    #[test]
    fn a_batch_blocks_its_key_until_all_of_it_is_settled() {
        let ledger = sent(3);
        ledger.deliver(Some(name(1)), "k", LEASE);
        ledger.deliver_after(&[name(1)], Some(name(2)), "k", LEASE);
        ledger.settle(name(2), "k");
        assert_eq!(ledger.state.lock().violation_count, 0);
        ledger.deliver(Some(name(3)), "k", LEASE);
        assert_eq!(ledger.state.lock().violation_count, 1, "1 is out");
    }

    #[test]
    fn a_key_is_served_in_order_and_one_at_a_time() {
        let ledger = sent(4);
        ledger.deliver(Some(name(1)), "k", LEASE);
        ledger.settle(name(1), "k");
        ledger.deliver(Some(name(3)), "k", LEASE);
        assert_eq!(ledger.state.lock().violation_count, 0);
        ledger.deliver(Some(name(4)), "k", LEASE);
        assert_eq!(ledger.state.lock().violation_count, 1, "3 is out");
        ledger.settle(name(3), "k");
        ledger.settle(name(4), "k");
        ledger.deliver(Some(name(2)), "k", LEASE);
        assert_eq!(ledger.state.lock().violation_count, 2, "2 comes late");
    }
}
