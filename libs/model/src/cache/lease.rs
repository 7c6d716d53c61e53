//! The leases under which agents use their lines: one for each agent and (shard, term).
//!
//! Invariants: an agent takes a lease to be over before its home does; what was granted under a lease is
//! void when it is over, and no later message revives it; an agent listens to no home of an earlier term
//! than the latest that it has heard of.
//!
//! This is the lease of Gray and Cheriton ("Leases", SOSP 1989). An agent counts it from sending its
//! request, a home from answering it, each by its own clock, and a home adds [`DRIFT`].
//!
//! A lease is also the agent's connection with its home. Where one loses the other, or something that
//! was sent, the agent begins a new lease: so there is one way to recover, and nothing is sent twice.
//!
//! A *renewal* waits for a majority to confirm the home, and so rules out a later home for as long as it lasts. Where
//! that is too slow, the agent also sends *keep-alives*, which the home answers at once. They keep its lines, and give
//! it no right to answer from them.

use super::id::{BootTime, LeaseNumber, Term};
use crate::types::id::Millis;

/// By how much the rates of two machines' clocks may differ, in parts of a hundred: a hundred times what
/// quartz does.
pub const DRIFT: u64 = 5;
/// How often an agent renews its leases: four times in [`Timing::agent_lease`], so that three may get
/// lost.
pub const RENEWAL: Millis = Millis(500);

/// How long leases are.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub struct Timing {
    /// An agent's, from a home: how long a writer waits for one that does not answer.
    pub agent_lease: Millis,
    /// A leader's, from its quorum: how long it may go on renewing after another was elected.
    pub leader_lease: Millis,
    /// How long an agent may owe the answer to a recall and still have its lease renewed: a writer waits for
    /// so long and a lease more, whatever the agent does.
    pub patience: Millis,
}

impl Timing {
    /// A span of another machine's clock is over when so much has passed by one's own.
    #[must_use]
    pub const fn surely(span: Millis) -> Millis {
        Millis(span.0 + (span.0 * DRIFT).div_ceil(100))
    }
}

/// An agent's side of its leases from the homes of one shard, one after another.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct Link {
    term: Term,
    lease: LeaseNumber,
    state: State,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
enum State {
    /// None is asked for.
    Closed,
    /// It is asked for, and worth nothing after this even if it was given.
    Asked(BootTime),
    /// It was given.
    Given {
        /// The home honours the lines until then.
        alive: BootTime,
        /// No later home serves before then. Never after `alive`.
        confirmed: BootTime,
    },
}

/// A request for a lease, or for more of it.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct Renewal {
    /// The home.
    pub term: Term,
    /// The lease.
    pub lease: LeaseNumber,
    /// When it was sent, by the agent's clock. The answer repeats it.
    pub sent: BootTime,
}

impl Link {
    /// No lease yet. `first` is above all lease numbers that this agent has used.
    #[must_use]
    pub const fn new(first: LeaseNumber) -> Self {
        Self {
            term: Term(0),
            lease: first,
            state: State::Closed,
        }
    }

    /// The latest term that was heard of.
    #[must_use]
    pub const fn term(&self) -> Term {
        self.term
    }

    /// The latest lease.
    #[must_use]
    pub const fn lease(&self) -> LeaseNumber {
        self.lease
    }

    /// True if no later home has served anybody by this time. So a call that came then may be answered from a line of
    /// this lease, for as long as the lease [is alive](Self::is_alive).
    #[must_use]
    pub fn is_open(&self, time: BootTime) -> bool {
        matches!(self.state, State::Given { confirmed, .. } if time < confirmed)
    }

    /// True if the home still honours the lines that it has granted under this lease.
    #[must_use]
    pub fn is_alive(&self, now: BootTime) -> bool {
        matches!(self.state, State::Given { alive, .. } if now < alive)
    }

    /// There is a home of this term. All that an earlier one granted is void. False if it is no news.
    pub fn hear(&mut self, term: Term) -> bool {
        let is_news = term > self.term;
        if is_news {
            self.term = term;
            self.close();
        }
        is_news
    }

    /// The connection was lost, or a message on it: all that was granted is void.
    pub const fn close(&mut self) {
        self.lease = self.lease.next();
        self.state = State::Closed;
    }

    /// What to send to the home now, and every [`RENEWAL`]. Begins a new lease where the last one is over.
    pub fn renew(&mut self, now: BootTime, timing: Timing) -> Renewal {
        if let State::Given { alive: until, .. } | State::Asked(until) = self.state
            && now >= until
        {
            self.close();
        }
        if self.state == State::Closed {
            self.state = State::Asked(now.plus(timing.agent_lease));
        }
        Renewal {
            term: self.term,
            lease: self.lease,
            sent: now,
        }
    }

    /// The home has renewed, however long ago that was asked for. True if lines that wait may go on now.
    pub fn renewed(&mut self, now: BootTime, renewal: Renewal, timing: Timing) -> bool {
        let until = renewal.sent.plus(timing.agent_lease);
        self.extend(now, renewal, until, until)
    }

    /// The home has answered a keep-alive. True if lines that wait may go on now.
    pub fn kept_alive(&mut self, now: BootTime, renewal: Renewal, timing: Timing) -> bool {
        let until = renewal.sent.plus(timing.agent_lease);
        self.extend(now, renewal, until, BootTime(0))
    }

    fn extend(
        &mut self,
        now: BootTime,
        renewal: Renewal,
        alive: BootTime,
        confirmed: BootTime,
    ) -> bool {
        if renewal.term != self.term || renewal.lease != self.lease {
            return false;
        }
        match self.state {
            State::Asked(end) if now < end.max(alive) => {
                self.state = State::Given { alive, confirmed };
                now < alive
            }
            State::Given {
                alive: end,
                confirmed: before,
            } if now < end => {
                self.state = State::Given {
                    alive: alive.max(end),
                    confirmed: confirmed.max(before),
                };
                before <= now && before < confirmed
            }
            State::Closed | State::Asked(_) | State::Given { .. } => false,
        }
    }
}
