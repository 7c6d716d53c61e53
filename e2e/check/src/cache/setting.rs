//! The small clusters that are explored, and what may go wrong in each.
//!
//! Invariant: what may go wrong is counted, so that a setting has finitely many states.

mod planted;
mod sound;

use lockstep_model::{
    Millis, NodeId,
    cache::{id::BootTime, lease::Timing},
};

use super::{action::Action, client::Plan, mistake::Mistake, world::Mark};

/// Keys, of which most settings use one.
pub const KEYS: usize = 2;

/// A small cluster, who uses it, and what may go wrong.
#[derive(Clone, Debug)]
pub struct Setting {
    /// Lower case, words joined by `_`.
    pub name: &'static str,
    /// What it is about.
    pub about: &'static str,
    /// How many, each with an agent. The first is the first home's.
    pub nodes: usize,
    /// Who writes, and when that is acknowledged.
    pub policy: Policy,
    /// Who uses it.
    pub clients: &'static [Plan],
    /// How often something may go wrong.
    pub faults: Faults,
    /// How much time passes at once.
    pub pace: Pace,
    /// True if an agent has room for one line.
    pub evicts: bool,
    /// True if requests for leases travel like other messages; else they are answered at once.
    pub slow_leases: bool,
    /// True if a majority confirms each renewal, and a new home waits for a lease from the last one. Otherwise it has no
    /// reports of its voters, and waits for its predecessor's lease too.
    pub confirms_renewals: bool,
    /// True if agents renew their leases although they neither have nor want a line.
    pub renews_idle: bool,
    /// True if what goes over one connection arrives in order, as it does with gRPC. The protocol does not need it.
    pub in_order: bool,
    /// True if all agents have their first lease.
    pub begins_admitted: bool,
    /// The node whose agent has the first key already.
    pub owner: Option<usize>,
    /// What happens first, in this order.
    pub opening: &'static [Action],
    /// An agent that answers no recall.
    pub deaf: Option<NodeId>,
    /// What has to happen in some state.
    pub shows: &'static [Mark],
    /// What is planted.
    pub mistake: Option<Mistake>,
}

/// Who writes, and when that is acknowledged: see `lockstep_model::cache::store::WritePolicy`.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Policy {
    /// The owner, when it is committed.
    Back,
    /// The owner, at once.
    BackLocal,
    /// The agent beside the home, when it is committed.
    Through,
}

/// How often something may happen that disturbs.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Hash)]
pub struct Faults {
    /// Time passes.
    pub passes: u8,
    /// An agent loses its connection.
    pub cuts: u8,
    /// A node dies.
    pub crashes: u8,
    /// Another home begins, although there is one.
    pub elections: u8,
    /// Something comes twice.
    pub doubles: u8,
    /// A client asks again.
    pub repeats: u8,
    /// A value is due.
    pub expiries: u8,
    /// A transaction begins.
    pub transactions: u8,
    /// One is lost on its way to the log, and its home goes on.
    pub losses: u8,
}

/// How much time passes at once. Agents' clocks are 5 % slower than homes': the worst case, except for that of
/// a leader who was deposed.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Pace {
    /// A lease.
    Lease,
    /// Nearly a lease, and the rest of it.
    Edges,
    /// Longer than an agent stays admitted that has no lease.
    Minutes,
}

/// A lease, in milliseconds.
const LEASE: u64 = 100;

impl Pace {
    /// What a slow clock says when time has passed so often.
    #[must_use]
    pub const fn slow(self, passed: u64) -> BootTime {
        BootTime(match self {
            Self::Lease => LEASE * passed,
            Self::Edges => LEASE * (passed / 2) + 99 * (passed % 2),
            Self::Minutes => 70_000 * passed,
        })
    }

    /// What a fast clock says.
    #[must_use]
    pub const fn fast(self, passed: u64) -> BootTime {
        BootTime(match self {
            Self::Lease => 105 * passed,
            Self::Edges => 105 * (passed / 2) + 103 * (passed % 2),
            Self::Minutes => 73_500 * passed,
        })
    }

    /// What a clock says that is faster than is allowed for.
    #[must_use]
    pub const fn too_fast(self, passed: u64) -> BootTime {
        BootTime(self.fast(passed).0 * 21 / 20)
    }
}

impl Setting {
    /// True if not even `BackLocal` may lose a write: no node dies, and no lease runs out.
    #[must_use]
    pub const fn keeps_local_writes(&self) -> bool {
        self.faults.crashes == 0 && self.faults.passes == 0
    }

    /// How long leases are.
    #[must_use]
    pub const fn timing(&self) -> Timing {
        Timing {
            agent_lease: Millis(LEASE),
            leader_lease: Millis(LEASE * 3 / 2),
            patience: match self.mistake {
                Some(Mistake::RenewsForEver) => Millis(u64::MAX),
                Some(_) | None => Millis(LEASE / 2),
            },
        }
    }
}
