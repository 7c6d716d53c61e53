//! Drills: a fault, again and again, under load, with a verdict. One module a drill.
//!
//! Invariant: a drill says that it proved something only if the fault happened and the load went
//! on; and what it says is what the checker found.

mod backup_cut;
mod bit_rot;
mod cache;
mod clock;
mod deadlock;
mod descriptors;
mod disk_full;
mod driver_kill;
mod evict;
mod exercise;
mod flood;
mod foreign;
mod gray;
mod kill;
mod lose_disk;
mod minority;
mod model;
mod moved;
mod observer;
mod overload;
mod partition;
mod pause;
mod queue;
mod queue_probe;
mod reclaim;
mod recover;
mod removed_voter;
mod restore;
mod roll;
mod rotate;
mod scale;
mod steady;
mod topic;
mod topic_rate;
mod upgrade;

use std::{fmt, path::PathBuf};

use lockstep_harness::{
    cluster::{Cluster, ClusterOptions, Medium},
    console::say,
    figure::{Figures, Goal},
};

pub use self::{
    backup_cut::backup_cut,
    bit_rot::bit_rot,
    cache::{CacheFault, CachePolicy, cache},
    clock::clock,
    deadlock::deadlock,
    descriptors::descriptors,
    disk_full::disk_full,
    driver_kill::driver_kill,
    evict::{EvictOptions, evict},
    exercise::{Exercise, Going, SERVE_LIMIT},
    flood::flood,
    foreign::{ForeignOptions, Service, load},
    gray::{GrayFault, gray},
    kill::kill,
    lose_disk::lose_disk,
    minority::MinorityRequest,
    model::{ModelOptions, model},
    overload::overload,
    partition::{Cut, partition},
    pause::pause,
    queue::{QueueFault, queue},
    queue_probe::QueueProbe,
    reclaim::{MostlyDead, disk_use, reclaim},
    recover::recover,
    removed_voter::removed_voter,
    restore::restore,
    roll::roll,
    rotate::rotate,
    scale::scale,
    topic::topic,
    topic_rate::topic_rate,
    upgrade::{Release, upgrade},
};
use crate::checker::{Verdict, Violation};

/// The volume of a node whose disk is to fill up.
const SMALL_VOLUME: Medium = Medium::Memory(300);
/// The volume of a node that is to lose power: small, so that journal segments change every few seconds.
const DISK: Medium = Medium::Disk(512);

/// What a drill is asked to do.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct DrillOptions {
    /// How often the fault happens.
    pub cycles: u32,
    /// How many clients lock and unlock meanwhile.
    pub clients: usize,
    /// From which all that is random is drawn.
    pub seed: u64,
    /// Data shards.
    pub shards: u32,
}

/// How a drill ended.
#[derive(Debug)]
pub struct Outcome {
    /// What was measured.
    pub figures: Figures,
    /// What was found.
    pub verdict: Verdict,
    /// Where data, logs and the histories of violations are kept, if something was found.
    pub kept: Option<PathBuf>,
}

impl Outcome {
    /// Adds the figures that are beyond their hard limits to the violations, and the number of those to the figures.
    fn new(mut figures: Figures, mut verdict: Verdict) -> Self {
        for figure in figures.beyond_limits() {
            verdict.report(Violation::BeyondLimit(figure));
        }
        let violations = verdict.violation_count as f64;
        figures.judge("violations", violations, "count", Goal::exactly(0.0));
        Self {
            figures,
            verdict,
            kept: None,
        }
    }

    /// As [`Self::new`], for a drill with a cluster of its own, which it has healed. Compares its replicas, ends it, adds
    /// its panics, and keeps its directory if something was found.
    async fn of_cluster(mut cluster: Cluster, figures: Figures, mut verdict: Verdict) -> Self {
        compare_replicas(&mut cluster, &mut verdict).await;
        Self::of_compared(cluster, figures, verdict)
    }

    fn of_compared(mut cluster: Cluster, figures: Figures, mut verdict: Verdict) -> Self {
        for panic in cluster.end() {
            verdict.report(Violation::Panic(panic));
        }
        let mut outcome = Self::new(figures, verdict);
        if !outcome.verdict.is_clean() {
            cluster.keep();
            outcome.kept = Some(cluster.dir().to_owned());
        }
        outcome
    }

    /// The outcome of a drill whose volumes cannot be had on this machine; none if they can.
    fn skipped(cluster: &ClusterOptions) -> Option<Self> {
        let obstacle = cluster.volumes?.obstacle()?;
        Some(Self::skipped_for(cluster, obstacle))
    }

    fn skipped_for(cluster: &ClusterOptions, obstacle: impl fmt::Display) -> Self {
        say(format_args!("{}: skipped: {obstacle}", cluster.name));
        let mut figures = Figures::new(&cluster.name);
        figures.set("skipped", obstacle);
        Self {
            figures,
            verdict: Verdict::default(),
            kept: None,
        }
    }
}

async fn compare_replicas(cluster: &mut Cluster, verdict: &mut Verdict) {
    if let Err(difference) = Box::pin(cluster.compare_replicas()).await {
        verdict.report(Violation::Divergence(difference));
    }
}

/// Ends a cluster and adds its panics. Gives its directory, which is kept, if something was found so far.
fn end_cluster(mut cluster: Cluster, verdict: &mut Verdict) -> Option<PathBuf> {
    for panic in cluster.end() {
        verdict.report(Violation::Panic(panic));
    }
    (!verdict.is_clean()).then(|| {
        cluster.keep();
        cluster.dir().to_owned()
    })
}

impl fmt::Display for Outcome {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        for violation in &self.verdict.violations {
            writeln!(f, "violation: {violation}")?;
        }
        if self.verdict.is_clean() {
            return writeln!(f, "no violations");
        }
        write!(f, "{} violations", self.verdict.violation_count)?;
        match &self.kept {
            None => writeln!(f),
            Some(dir) => writeln!(
                f,
                "; data, logs and histories are kept in {}",
                dir.display()
            ),
        }
    }
}
