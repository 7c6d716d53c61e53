//! The ways in which a whole cluster is slow.
//!
//! Invariant: the proof that it was slow comes from the harness or the kernel, not from the nodes.

use std::{fmt, time::Duration};

use anyhow::Context as _;
use lockstep_harness::{
    cluster::{Cluster, CpuGroups, Syncs},
    link::LinkMode,
};

use super::GrayFault;

const ROUND_TRIP: Duration = Duration::from_millis(600);
const SYNC: Duration = Duration::from_millis(500);
const CORES: f64 = 0.1;

#[derive(Clone, Copy, Debug, PartialEq)]
pub(super) enum Slowness {
    /// Each round trip between two nodes takes so long.
    Links(Duration),
    /// Each sync does.
    Syncs(Duration),
    /// Each node has so many cores.
    Cpu(f64),
}

impl Slowness {
    /// None for a fault of another kind. `factor` must be positive.
    pub(super) fn of(fault: GrayFault, factor: f64) -> Option<Self> {
        let all = [
            (
                GrayFault::SlowLinks,
                Self::Links(ROUND_TRIP.mul_f64(factor)),
            ),
            (GrayFault::SlowSyncs, Self::Syncs(SYNC.mul_f64(factor))),
            (GrayFault::SlowCpu, Self::Cpu(CORES / factor)),
        ];
        let found = all.into_iter().find(|(of, _)| *of == fault);
        found.map(|(_, slowness)| slowness)
    }

    /// What its figures begin with.
    pub(super) const fn name(self) -> &'static str {
        match self {
            Self::Links(_) => "slow_links",
            Self::Syncs(_) => "slow_syncs",
            Self::Cpu(_) => "slow_cpu",
        }
    }

    /// Turns it on or off. All nodes must run.
    pub(super) fn switch(
        self,
        cluster: &Cluster,
        groups: Option<&CpuGroups>,
        is_on: bool,
    ) -> anyhow::Result<()> {
        for at in 0..cluster.size() {
            match (self, is_on) {
                (Self::Links(time), true) => {
                    for to in 0..cluster.size() {
                        cluster.links()?.set(at, to, LinkMode::Delay(time / 2));
                    }
                }
                (Self::Links(_), false) => cluster.links()?.heal(),
                (Self::Syncs(time), true) => cluster.set_syncs(at, Syncs::Slow(time))?,
                (Self::Syncs(_), false) => cluster.set_syncs(at, Syncs::Normal)?,
                (Self::Cpu(cores), _) => {
                    let groups = groups.context("there are no control groups")?;
                    groups.add(cluster, at)?;
                    groups.limit(is_on.then_some(cores))?;
                }
            }
        }
        Ok(())
    }

    /// What grows while it has an effect: bytes that the links have carried, delayed syncs, or throttled periods.
    pub(super) fn counter(
        self,
        cluster: &Cluster,
        groups: Option<&CpuGroups>,
        at: usize,
    ) -> anyhow::Result<u64> {
        match self {
            Self::Links(_) => Ok(cluster.links()?.carried()),
            Self::Syncs(_) => cluster.delayed_syncs(at),
            Self::Cpu(_) => {
                let groups = groups.context("there are no control groups")?;
                groups.throttled_periods(at)
            }
        }
    }
}

impl fmt::Display for Slowness {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Links(time) => write!(f, "round trips of {time:.2?}"),
            Self::Syncs(time) => write!(f, "syncs of {time:.2?}"),
            Self::Cpu(cores) => write!(f, "{cores:.3} cores for each node"),
        }
    }
}
