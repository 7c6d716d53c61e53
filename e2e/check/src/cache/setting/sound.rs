//! Settings without a mistake.

use lockstep_model::NodeId;

use super::{Faults, Pace, Policy, Setting};
use crate::cache::{
    action::Action,
    client::{
        Deed::{Add, Raise, Read},
        Plan,
    },
    world::Mark,
};

/// Nothing goes wrong.
pub(super) const NONE: Faults = Faults {
    passes: 0,
    cuts: 0,
    crashes: 0,
    elections: 0,
    doubles: 0,
    repeats: 0,
    expiries: 0,
    transactions: 0,
    losses: 0,
};

/// Two nodes, and nothing special.
pub(super) const PLAIN: Setting = Setting {
    name: "",
    about: "",
    nodes: 2,
    policy: Policy::Back,
    clients: &[],
    faults: NONE,
    pace: Pace::Lease,
    evicts: false,
    slow_leases: false,
    confirms_renewals: false,
    renews_idle: true,
    in_order: true,
    begins_admitted: true,
    owner: None,
    opening: &[],
    deaf: None,
    shows: &[],
    mistake: None,
};

/// A client on the first node.
const fn first(deeds: &'static [super::super::client::Deed]) -> Plan {
    Plan { node: 0, deeds }
}

/// A client on the second node.
const fn second(deeds: &'static [super::super::client::Deed]) -> Plan {
    Plan { node: 1, deeds }
}

/// A client on the third node.
const fn third(deeds: &'static [super::super::client::Deed]) -> Plan {
    Plan { node: 2, deeds }
}

pub(super) const SHARING: Setting = Setting {
    name: "cache_sharing",
    about: "three agents read and write a key, and messages come twice",
    nodes: 3,
    clients: &[
        first(&[Read(0), Add(0)]),
        second(&[Add(0)]),
        third(&[Read(0)]),
    ],
    faults: Faults { doubles: 1, ..NONE },
    in_order: false,
    ..PLAIN
};

/// Two clients at one agent.
pub(super) const COMPANY: Setting = Setting {
    name: "cache_company",
    about: "two clients use a key at one agent, and a third elsewhere",
    clients: &[
        first(&[Add(0)]),
        first(&[Read(0), Add(0)]),
        second(&[Add(0), Read(0)]),
    ],
    faults: Faults { cuts: 1, ..NONE },
    ..PLAIN
};

pub(super) const CONNECTIONS: Setting = Setting {
    name: "cache_connections",
    about: "connections are lost, and leases run out",
    clients: &[first(&[Add(0)]), second(&[Add(0)])],
    faults: Faults {
        passes: 1,
        cuts: 1,
        ..NONE
    },
    ..PLAIN
};

pub(super) const NEW_HOME: Setting = Setting {
    name: "cache_new_home",
    about: "another home begins, and the one before goes on for a while",
    clients: &[second(&[Add(0)])],
    faults: Faults {
        passes: 3,
        elections: 1,
        ..NONE
    },
    renews_idle: false,
    owner: Some(0),
    ..PLAIN
};

/// Five passes are the whole wait. The election comes first, or there would be too many states.
pub(super) const SUCCESSION: Setting = Setting {
    name: "cache_succession",
    about: "a new home waits out the leases that the one before still renews",
    faults: Faults {
        passes: 5,
        ..NEW_HOME.faults
    },
    pace: Pace::Edges,
    opening: &[Action::Elect(false)],
    ..NEW_HOME
};

pub(super) const FAILOVER: Setting = Setting {
    name: "cache_failover",
    about: "a new home waits for one lease from the last renewal that a majority confirmed",
    pace: Pace::Edges,
    confirms_renewals: true,
    ..NEW_HOME
};

pub(super) const DEATHS: Setting = Setting {
    name: "cache_deaths",
    about: "owner and home die, one after the other or together",
    clients: &[second(&[Add(0), Read(0)])],
    faults: Faults {
        passes: 1,
        crashes: 2,
        ..NONE
    },
    shows: &[Mark::Repeated],
    owner: Some(1),
    ..PLAIN
};

pub(super) const REPEATS: Setting = Setting {
    name: "cache_repeats",
    about: "operations are repeated at another agent while they are under way",
    clients: &[first(&[Raise(0)]), second(&[Add(0)])],
    faults: Faults { repeats: 2, ..NONE },
    shows: &[Mark::Repeated],
    ..PLAIN
};

pub(super) const LOCAL: Setting = Setting {
    name: "cache_local",
    about: "writes are acknowledged at once, and owners die or lose their leases",
    policy: Policy::BackLocal,
    clients: &[first(&[Add(0), Add(0)]), second(&[Add(0)])],
    faults: Faults {
        cuts: 1,
        crashes: 1,
        ..NONE
    },
    shows: &[Mark::LocalLost],
    ..PLAIN
};

pub(super) const HANDOVER: Setting = Setting {
    name: "cache_handover",
    about: "writes are acknowledged at once, and survive another home and a lost connection",
    policy: Policy::BackLocal,
    clients: &[first(&[Add(0)]), second(&[Add(0)])],
    faults: Faults {
        cuts: 1,
        elections: 1,
        ..NONE
    },
    confirms_renewals: true,
    renews_idle: false,
    ..PLAIN
};

pub(super) const THROUGH: Setting = Setting {
    name: "cache_through",
    about: "the agent beside the home writes, and another home begins",
    policy: Policy::Through,
    clients: &[first(&[Add(0)])],
    faults: Faults {
        passes: 1,
        elections: 1,
        repeats: 1,
        ..NONE
    },
    renews_idle: false,
    owner: Some(1),
    ..PLAIN
};

pub(super) const EVICTION: Setting = Setting {
    name: "cache_eviction",
    about: "agents have room for one line, and use two keys",
    clients: &[first(&[Add(0), Read(1)]), second(&[Add(1)])],
    faults: Faults { cuts: 1, ..NONE },
    evicts: true,
    ..PLAIN
};

pub(super) const LEASES: Setting = Setting {
    name: "cache_leases",
    about: "requests for leases and their answers come late",
    clients: &[second(&[Add(0)])],
    faults: Faults { passes: 2, ..NONE },
    pace: Pace::Edges,
    slow_leases: true,
    renews_idle: false,
    owner: Some(0),
    ..PLAIN
};

pub(super) const EXPIRY: Setting = Setting {
    name: "cache_expiry",
    about: "a value is due while it is written",
    clients: &[first(&[Add(0), Add(0)]), second(&[Read(0)])],
    faults: Faults {
        cuts: 1,
        expiries: 2,
        ..NONE
    },
    shows: &[Mark::Expired],
    ..PLAIN
};

pub(super) const DEAF: Setting = Setting {
    name: "cache_deaf",
    about: "an agent renews its lease and answers no recall",
    nodes: 3,
    clients: &[first(&[Add(0)]), second(&[Read(0)])],
    owner: Some(2),
    renews_idle: false,
    faults: Faults { passes: 2, ..NONE },
    pace: Pace::Edges,
    deaf: Some(NodeId(3)),
    ..PLAIN
};

pub(super) const ADMISSION: Setting = Setting {
    name: "cache_admission",
    about: "agents are admitted, dismissed after a while, and admitted again",
    clients: &[second(&[Add(0)])],
    faults: Faults {
        passes: 2,
        doubles: 1,
        ..NONE
    },
    pace: Pace::Minutes,
    begins_admitted: false,
    shows: &[Mark::Dismissed],
    ..PLAIN
};

pub(super) const TRANSACTIONS: Setting = Setting {
    name: "cache_transactions",
    about: "transactions of two keys follow each other while agents use the keys, and one is lost",
    clients: &[first(&[Add(0)]), second(&[Read(1), Read(0)])],
    faults: Faults {
        transactions: 2,
        losses: 1,
        ..NONE
    },
    shows: &[Mark::Transacted, Mark::Pipelined],
    ..PLAIN
};

const TRANSACTION_FAULTS: Setting = Setting {
    name: "cache_transaction_faults",
    about: "a transaction meets an owner whose lease runs out, and another home",
    clients: &[second(&[Add(0)])],
    faults: Faults {
        transactions: 1,
        passes: 1,
        elections: 1,
        ..NONE
    },
    renews_idle: false,
    shows: &[Mark::Transacted],
    ..PLAIN
};

impl Setting {
    /// All of them.
    #[must_use]
    pub fn all() -> Vec<Self> {
        vec![
            SHARING,
            COMPANY,
            CONNECTIONS,
            NEW_HOME,
            SUCCESSION,
            FAILOVER,
            DEATHS,
            REPEATS,
            LOCAL,
            HANDOVER,
            THROUGH,
            EVICTION,
            LEASES,
            EXPIRY,
            DEAF,
            ADMISSION,
            TRANSACTIONS,
            TRANSACTION_FAULTS,
        ]
    }

    /// Those that take seconds.
    #[must_use]
    pub fn small() -> Vec<Self> {
        vec![
            SHARING,
            NEW_HOME,
            SUCCESSION,
            FAILOVER,
            REPEATS,
            LOCAL,
            HANDOVER,
            EVICTION,
            EXPIRY,
            TRANSACTIONS,
        ]
    }
}
