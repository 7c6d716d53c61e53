//! Settings with a mistake: each where it shows soonest.

use super::{
    Faults, Pace, Setting,
    sound::{
        COMPANY, CONNECTIONS, DEAF, EXPIRY, FAILOVER, HANDOVER, LEASES, NEW_HOME, NONE, REPEATS,
        SHARING, SUCCESSION, TRANSACTIONS,
    },
};
use crate::cache::{
    action::Action,
    client::{Deed, Plan},
    mistake::Mistake,
};

/// Two clients, and another home.
const TWO_HOMES: Setting = Setting {
    clients: &[
        Plan {
            node: 0,
            deeds: &[Deed::Read(0)],
        },
        Plan {
            node: 1,
            deeds: &[Deed::Add(0)],
        },
    ],
    faults: Faults {
        passes: 1,
        elections: 1,
        ..NONE
    },
    owner: None,
    ..SUCCESSION
};

/// Only the second agent has heard of the new home.
const DIVIDED: Setting = Setting {
    opening: &[Action::Elect(false), Action::Join(1)],
    ..SUCCESSION
};

/// Another home, and no lease runs out.
const TIMELESS: Setting = Setting {
    faults: Faults {
        elections: 1,
        ..NONE
    },
    ..NEW_HOME
};

/// Deadlines are not all at the same moments.
const AT_EDGES: Setting = Setting {
    pace: Pace::Edges,
    ..CONNECTIONS
};

impl Setting {
    /// One for each mistake.
    #[must_use]
    pub fn planted() -> Vec<Self> {
        let planted = [
            (Mistake::LeasePerPair, DIVIDED),
            (Mistake::WaitsOneLease, SUCCESSION),
            (Mistake::RenewsUnconfirmed, FAILOVER),
            (Mistake::ClaimsNothing, HANDOVER),
            (Mistake::ForgetsAgents, NEW_HOME),
            (Mistake::BeginsTooSoon, TIMELESS),
            (Mistake::NoLeaseAtHome, CONNECTIONS),
            (Mistake::FastClock, AT_EDGES),
            (Mistake::CountsFromAnswer, LEASES),
            (Mistake::ShownLate, CONNECTIONS),
            (Mistake::ReadsPending, COMPANY),
            (Mistake::ReadsOvertaken, COMPANY),
            (Mistake::AnswersEarly, SHARING),
            (Mistake::YieldsEarly, SHARING),
            (Mistake::GrantsEarly, SHARING),
            (Mistake::SkipsConfirm, SHARING),
            (Mistake::GoesBack, TWO_HOMES),
            (Mistake::RenewsForEver, DEAF),
            (Mistake::DropsAnswers, REPEATS),
            (Mistake::ExpiresAny, EXPIRY),
            (Mistake::UnreservesEarly, TRANSACTIONS),
            (Mistake::IgnoresLoss, TRANSACTIONS),
            (Mistake::ReadsDirtyKey, HANDOVER),
            (Mistake::ReadsWhileWaiting, HANDOVER),
            (Mistake::ReadsWithoutLease, TIMELESS),
        ];
        let with = |(mistake, setting): (Mistake, Self)| Self {
            mistake: Some(mistake),
            ..setting
        };
        planted.into_iter().map(with).collect()
    }
}
