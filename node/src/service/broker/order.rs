//! Notices messages that come twice, or after one that they should precede.
//!
//! One node's events arrive in order. But a database's messages come from another node after a change of leader, and a
//! connection's come from its own node or from a leader.
//!
//! Invariant: no message is delivered after a later one of its database or its connection.

use std::{
    collections::HashMap,
    time::{Duration, Instant},
};

use lockstep_proto::raft::v2::BrokerOrder;

/// How long a database or a connection is remembered: longer than a backlog keeps a message, or a node repeats a program.
const MEMORY: Duration = Duration::from_secs(60);
/// Most connections that are remembered, in about 4 MiB. Beyond that, all are forgotten.
const MAX_CLIENTS: usize = 65_536;

/// The version of a program, whose first part is the term, and a message's place in the program.
type Position = (u64, u64, u64, u64);

/// What becomes of a message.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Verdict {
    Deliver,
    /// It has come before.
    Skip,
    /// It cannot be delivered, so its subscribers are closed.
    Close,
}

/// The messages of one database in one shard.
#[derive(Default)]
struct Flow {
    delivered: Position,
    /// How far the leaders of the last two terms have got. A leader leaves no gaps.
    received: [Position; 2],
}

impl Flow {
    fn judge(&mut self, order: &BrokerOrder) -> Verdict {
        let position = (order.term, order.grant, order.sequence, order.index);
        let [earlier, latest] = &mut self.received;
        if order.is_repeat {
            let covers = |end: Position| end.0 == order.term && position <= end;
            if covers(*earlier) || covers(*latest) {
                return Verdict::Skip;
            }
        } else if order.term > latest.0 {
            *earlier = std::mem::replace(latest, position);
        } else if order.term == latest.0 {
            *latest = position;
        } else {
            *earlier = position;
        }
        if order.is_in_doubt || position <= self.delivered {
            return Verdict::Close;
        }
        self.delivered = position;
        Verdict::Deliver
    }
}

/// Each entry has the time of its last use.
#[derive(Default)]
pub(super) struct Order {
    flows: HashMap<(u64, u32), (Flow, Instant)>,
    /// The highest serial of each connection.
    clients: HashMap<u64, (u64, Instant)>,
    next_sweep: Option<Instant>,
}

impl Order {
    pub(super) fn judge(&mut self, order: &BrokerOrder, now: Instant) -> Verdict {
        self.sweep(now);
        if order.term > 0 {
            let entry = self.flows.entry((order.namespace_id, order.shard));
            let (flow, used) = entry.or_insert_with(|| (Flow::default(), now));
            *used = now;
            let verdict = flow.judge(order);
            if verdict != Verdict::Deliver {
                return verdict;
            }
        }
        if order.client > 0 {
            let highest = self.clients.entry(order.client).or_insert((0, now));
            if order.serial < highest.0 {
                return Verdict::Close;
            }
            *highest = (order.serial, now);
        }
        Verdict::Deliver
    }

    fn sweep(&mut self, now: Instant) {
        if self.clients.len() >= MAX_CLIENTS {
            self.clients.clear();
        }
        if self.next_sweep <= Some(now) {
            self.next_sweep = Some(now + MEMORY);
            self.flows.retain(|_, (_, used)| now < *used + MEMORY);
            self.clients.retain(|_, (_, used)| now < *used + MEMORY);
            self.clients.shrink_to_fit();
        }
    }
}

#[cfg(test)]
mod tests {
    use super::{
        Verdict::{Close, Deliver, Skip},
        *,
    };

    fn first(term: u64, grant: u64) -> BrokerOrder {
        BrokerOrder {
            term,
            grant,
            ..BrokerOrder::default()
        }
    }

    fn repeat(term: u64, grant: u64) -> BrokerOrder {
        BrokerOrder {
            is_repeat: true,
            ..first(term, grant)
        }
    }

    fn verdicts<const N: usize>(messages: [BrokerOrder; N]) -> [Verdict; N] {
        let mut order = Order::default();
        messages.map(|message| order.judge(&message, Instant::now()))
    }

    #[test]
    fn a_repeat_is_delivered_only_if_it_is_new_and_in_order() {
        let messages = [
            first(1, 1),
            repeat(1, 1),
            repeat(1, 3),
            repeat(1, 2),
            first(2, 1),
            repeat(1, 1),
            repeat(1, 4),
        ];
        let expected = [Deliver, Skip, Deliver, Close, Deliver, Skip, Close];
        assert_eq!(verdicts(messages), expected);
    }

    #[test]
    fn a_message_in_doubt_or_of_an_overtaken_leader_closes_its_subscribers() {
        let in_doubt = BrokerOrder {
            is_in_doubt: true,
            ..first(1, 1)
        };
        let messages = [in_doubt, repeat(1, 1), first(2, 1), first(1, 2)];
        assert_eq!(verdicts(messages), [Close, Skip, Deliver, Close]);
    }

    #[test]
    fn a_publish_that_its_connections_next_script_has_overtaken_closes_its_subscribers() {
        let of = |client, serial, term| BrokerOrder {
            client,
            serial,
            ..first(term, 1)
        };
        let messages = [of(7, 2, 1), of(8, 1, 0), of(7, 1, 0), of(7, 3, 0)];
        assert_eq!(verdicts(messages), [Deliver, Deliver, Close, Deliver]);
    }
}
