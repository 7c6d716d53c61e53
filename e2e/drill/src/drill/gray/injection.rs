//! Turns a fault on, keeps it on, proves that it was on, and ends it.
//!
//! Invariant: wherever it can, the proof comes from the harness and not from the node under test.

use std::time::Duration;

use anyhow::{Context as _, ensure};
use lockstep_harness::{
    cluster::{Cluster, SETTLE_LIMIT, Syncs},
    console::say,
    link::Way,
    poll::until,
};
use rand::{SeedableRng as _, rngs::StdRng};

use super::fault::Fault;
use crate::drill::{Cut, Exercise};

/// Each node's memory limit, and what a node that is low on memory uses of it.
pub(super) const MEMORY_MIB: u64 = 1_024;
const LOW_MEMORY_BYTES: u64 = (MEMORY_MIB << 20) / 100 * 90;
/// What is free on a nearly full volume. Its node refuses writes below a tenth of its 300 MiB.
const LOW_DISK_BYTES: u64 = 20 << 20;
/// A sync of one slow disk.
const SLOW_SYNC: Duration = Duration::from_secs(1);
/// A sync when all disks are slow. No node can do better then, and a round of a client takes about ten in a row.
const ALL_SLOW_SYNC: Duration = Duration::from_millis(400);
/// When an operator runs `leader transfer` on a slow node, whether or not it has stepped aside by then.
const TRANSFER_AFTER: Duration = Duration::from_secs(6);
/// When the network of a node with an old image comes up.
const NETWORK_AFTER: Duration = Duration::from_secs(4);
/// Between two flipped bits. Some hit bytes that the node no longer needs, so one would not do.
const FLIP_PERIOD: Duration = Duration::from_secs(1);
/// Grants that an old image lacks, at least.
const LOST_GRANTS: usize = 200;

const DAMAGE_FOUND: &str = "lockstep_damage_found_total";
const DAMAGE_REPAIRED: &str = "lockstep_damage_repaired_total";
const SCRUB_PASSES: &str = "lockstep_scrub_passes_total";

pub(super) struct Injection {
    pub(super) fault: Fault,
    /// [`Self::counter`] of each faulty node, as the fault began.
    baseline: Vec<u64>,
    /// True once the step that comes late is done: the transfer, the network, or the baseline of a cut.
    followed_up: bool,
    flips: u32,
    rng: StdRng,
}

impl Injection {
    /// Does what has to happen before the fault, and is not part of its cost.
    pub(super) async fn prepare(fault: Fault, exercise: &mut Exercise) -> anyhow::Result<Self> {
        if let Fault::OldImage(at) = fault {
            exercise.cluster.take_image(at)?;
            exercise.granted(LOST_GRANTS, exercise.now()).await?;
        }
        Ok(Self {
            fault,
            baseline: Vec::new(),
            followed_up: false,
            flips: 0,
            rng: StdRng::from_rng(&mut exercise.rng),
        })
    }

    pub(super) async fn inject(&mut self, cluster: &mut Cluster) -> anyhow::Result<()> {
        for at in self.fault.nodes() {
            self.baseline.push(self.counter(cluster, at).await?);
            match self.fault {
                Fault::StalledDisk(_) => cluster.set_syncs(at, Syncs::Stalled)?,
                Fault::SlowDisk(_) => cluster.set_syncs(at, Syncs::Slow(SLOW_SYNC))?,
                Fault::AllSlow => cluster.set_syncs(at, Syncs::Slow(ALL_SLOW_SYNC))?,
                Fault::LowDisk(_) | Fault::AllFull => cluster.fill_leaving(at, LOW_DISK_BYTES)?,
                Fault::FullDisk(_) => cluster.fill(at)?,
                Fault::LowMemory(_) => {
                    let used = cluster.resident_bytes(at)?;
                    cluster.occupy_memory(at, LOW_MEMORY_BYTES.saturating_sub(used))?;
                }
                Fault::Cut(cut) => cut.apply(cluster.links()?),
                Fault::FlippedBits(_) => self.flip(cluster, at)?,
                Fault::OldImage(_) => {
                    cluster.kill(at).await?;
                    cluster.restore_image(at)?;
                    cluster.links()?.isolate(at);
                    cluster.spawn(at)?;
                }
            }
        }
        Ok(())
    }

    /// Called again and again while the fault is on. Restarts a node that has exited, as a kubelet would.
    pub(super) async fn sustain(
        &mut self,
        cluster: &mut Cluster,
        elapsed: Duration,
    ) -> anyhow::Result<()> {
        for at in self.fault.nodes() {
            if !cluster.is_running(at) {
                say(format_args!("  node-{} exited after {elapsed:.1?}", at + 1));
                cluster.spawn(at)?;
            }
            match self.fault {
                Fault::LowDisk(_) | Fault::AllFull => cluster.fill_leaving(at, LOW_DISK_BYTES)?,
                Fault::FullDisk(_) => cluster.fill(at)?,
                Fault::SlowDisk(_) if elapsed > TRANSFER_AFTER && !self.followed_up => {
                    self.followed_up = true;
                    let node = format!("node-{}", at + 1);
                    let output = cluster.lockstepctl(&["leader", "transfer", &node]).await;
                    let output = output.unwrap_or_else(|error| format!("{error:#}"));
                    say(format_args!("  leader transfer: {}", output.trim_end()));
                }
                Fault::OldImage(_) if elapsed > NETWORK_AFTER && !self.followed_up => {
                    self.followed_up = true;
                    cluster.links()?.heal();
                }
                Fault::FlippedBits(_) if elapsed > FLIP_PERIOD * self.flips => {
                    self.flip(cluster, at)?;
                }
                // A write that was under way as the cut began has ended by now.
                Fault::Cut(_) if !self.followed_up => {
                    self.followed_up = true;
                    let carried = self.counter(cluster, at).await?;
                    self.baseline.fill(carried);
                }
                Fault::StalledDisk(_)
                | Fault::SlowDisk(_)
                | Fault::LowMemory(_)
                | Fault::Cut(_)
                | Fault::FlippedBits(_)
                | Fault::OldImage(_)
                | Fault::AllSlow => {}
            }
        }
        Ok(())
    }

    fn flip(&mut self, cluster: &Cluster, at: usize) -> anyhow::Result<()> {
        self.flips += 1;
        let bit = cluster.flip_bit(at, &mut self.rng)?;
        say(format_args!("  flipped {bit}"));
        Ok(())
    }

    /// Fails unless the fault has taken effect and is still on.
    pub(super) async fn verify(&self, cluster: &Cluster) -> anyhow::Result<()> {
        for (at, before) in self.fault.nodes().into_iter().zip(&self.baseline) {
            let now = self.counter(cluster, at).await?;
            let is_on = match self.fault {
                Fault::StalledDisk(_) | Fault::SlowDisk(_) | Fault::AllSlow => now > *before,
                // A node frees space of its own between two ticks.
                Fault::LowDisk(_) | Fault::FullDisk(_) | Fault::AllFull => now < 2 * LOW_DISK_BYTES,
                Fault::LowMemory(_) => now > (MEMORY_MIB << 20) / 100 * 80,
                Fault::Cut(_) => now > 0 && now == *before,
                Fault::FlippedBits(_) => now > *before,
                Fault::OldImage(_) => self.followed_up,
            };
            let node = at + 1;
            ensure!(is_on, "no effect on node-{node}: {before}, then {now}");
        }
        Ok(())
    }

    /// What shows the fault on a node: delayed syncs, free bytes, resident bytes, bytes that crossed the cut, or
    /// damage that it has found.
    async fn counter(&self, cluster: &Cluster, at: usize) -> anyhow::Result<u64> {
        match self.fault {
            Fault::StalledDisk(_) | Fault::SlowDisk(_) | Fault::AllSlow => {
                cluster.delayed_syncs(at)
            }
            Fault::LowDisk(_) | Fault::FullDisk(_) | Fault::AllFull => cluster.free_bytes(at),
            Fault::LowMemory(_) => cluster.resident_bytes(at),
            Fault::Cut(cut) => bytes_across(cluster, cut),
            Fault::FlippedBits(_) => Ok(cluster.metrics(at).await?.sum(DAMAGE_FOUND) as u64),
            Fault::OldImage(_) => Ok(0),
        }
    }

    /// Ends the fault, and does what the manual asks of an operator afterwards.
    pub(super) async fn end(&self, cluster: &mut Cluster) -> anyhow::Result<()> {
        for at in self.fault.nodes() {
            match self.fault {
                Fault::StalledDisk(_) | Fault::AllSlow => cluster.set_syncs(at, Syncs::Normal)?,
                Fault::SlowDisk(_) => {
                    cluster.set_syncs(at, Syncs::Normal)?;
                    cluster.activate(at).await?;
                }
                Fault::LowDisk(_) | Fault::FullDisk(_) | Fault::AllFull => cluster.relieve(at)?,
                Fault::LowMemory(_) => cluster.occupy_memory(at, 0)?,
                Fault::Cut(_) => cluster.links()?.heal(),
                Fault::FlippedBits(_) => wait_repaired(cluster, at).await?,
                Fault::OldImage(_) => cluster.wait_ready(at).await?,
            }
        }
        Ok(())
    }
}

/// Waits for a whole pass of the scrub after the last flip, and until all that was found is repaired.
async fn wait_repaired(cluster: &Cluster, at: usize) -> anyhow::Result<()> {
    let before = cluster.metrics(at).await?.sum(SCRUB_PASSES);
    let repaired = until("all damage is repaired", SETTLE_LIMIT, || async {
        let samples = cluster.metrics(at).await;
        let samples = samples.map_err(|error| format!("{error:#}"))?;
        let passes = samples.sum(SCRUB_PASSES) - before;
        let (found, repaired) = (samples.sum(DAMAGE_FOUND), samples.sum(DAMAGE_REPAIRED));
        match passes >= 2.0 && repaired >= found {
            true => Ok(()),
            false => Err(format!("{repaired} of {found} after {passes} passes")),
        }
    });
    Ok(repaired.await?)
}

/// All bytes that the links have ever carried in the directions that are cut.
fn bytes_across(cluster: &Cluster, cut: Cut) -> anyhow::Result<u64> {
    let (links, nodes) = (cluster.links()?, 0..cluster.size());
    let mut bytes = 0;
    for from in nodes.clone() {
        for to in nodes.clone().filter(|to| *to != from) {
            let is_cut = match cut {
                Cut::Pair(a, b) => [(a, b), (b, a)].contains(&(from, to)),
                Cut::OneWay(a, b) => (a, b) == (from, to),
                Cut::Isolate(node) => node == from || node == to,
                Cut::Mute(node) => node == from,
                Cut::Deafen(node) => node == to,
            };
            if is_cut {
                let link = |a, b| links.get(a, b).context("no such link");
                bytes += link(from, to)?.carried(Way::Forward);
                bytes += link(to, from)?.carried(Way::Backward);
            }
        }
    }
    Ok(bytes)
}
