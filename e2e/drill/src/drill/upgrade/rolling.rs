//! The rolling upgrade that later releases have. This build plays the next release too: with `LOCKSTEP_NEXT_VERSION`, it
//! supports one more cluster version, which resizing a semaphore needs.
//!
//! Invariant: until the version is raised, every node can go back.

use anyhow::{Context as _, ensure};
use lockstep_harness::{cluster::READY_LIMIT, console::say, figure::Goal, poll::until};

use super::{Upgrade, raise::raise_amid_kills};
use crate::drill::{Exercise, roll::GAP_GOAL};

const NEXT_VERSION: &str = "LOCKSTEP_NEXT_VERSION";
const RESIZE: [&str; 5] = ["semaphore", "resize", "next", "--size", "2"];

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Build {
    This,
    Next,
}

impl Upgrade {
    /// Rolls forward and back for each cycle, then forward again, and finalizes.
    pub(super) async fn roll(&mut self, cycles: u32) -> anyhow::Result<()> {
        if !self.has_next_version().await? {
            say("upgrade: skipped: the roll needs a node with debug assertions");
            return Ok(());
        }
        let nodes = 0..self.exercise.cluster.size();
        let (mut forward, mut back) = (Vec::new(), Vec::new());
        for cycle in 1..=cycles {
            say(format_args!("cycle {cycle}/{cycles}"));
            for at in nodes.clone() {
                forward.push(self.switch(at, Build::Next).await?);
                if at + 1 < nodes.end {
                    self.cannot_finalize().await?;
                }
            }
            for at in nodes.clone().rev() {
                back.push(self.switch(at, Build::This).await?);
                if at + 1 == nodes.end {
                    self.replace_disk(at).await?;
                }
            }
            self.exercise.cycle_done(cycle).await?;
        }
        for at in nodes {
            forward.push(self.switch(at, Build::Next).await?);
        }
        let figures = self.exercise.figures();
        for (way, gaps) in [("forward", forward), ("back", back)] {
            figures.note(&format!("steps_{way}"), gaps.len() as f64, "count");
            let (longest, goal) = (
                gaps.into_iter().fold(0.0, f64::max),
                Goal::seconds(GAP_GOAL),
            );
            figures.judge(&format!("longest_gap_{way}"), longest, "s", goal);
        }
        self.finalize().await
    }

    async fn has_next_version(&self) -> anyhow::Result<bool> {
        let cluster = &self.exercise.cluster;
        let script = format!(
            "{NEXT_VERSION}=1 lockstep-node version | jq '.max_cluster_version > .min_cluster_version'"
        );
        Ok(cluster
            .script(&script, cluster.dir())
            .await?
            .trim()
            .parse()?)
    }

    fn set_build(&mut self, at: usize, build: Build) -> anyhow::Result<()> {
        let value = match build {
            Build::This => "0",
            Build::Next => "1",
        };
        self.exercise.cluster.set_env(at, NEXT_VERSION, value)
    }

    /// Restarts a node in order, as the other build. The longest time without a grant meanwhile, in seconds.
    async fn switch(&mut self, at: usize, to: Build) -> anyhow::Result<f64> {
        let begin = self.exercise.now();
        self.set_build(at, to)?;
        let cluster = &mut self.exercise.cluster;
        cluster.terminate(at).await?;
        cluster.restart(at).await?;
        // Or one build might never lead a shard while the other follows.
        cluster
            .wait_settled("leaders are spread again", cluster.size())
            .await?;
        self.serving(&format!("after node-{} went to {to:?}", at + 1))
            .await?;
        let gap = self.longest_gap(begin);
        say(format_args!(
            "node-{} runs the build {to:?}; longest gap of locks {:.0} ms",
            at + 1,
            gap * 1e3
        ));
        Ok(gap)
    }

    /// Has a node of this build join, and get all its data as snapshots from nodes of the next one.
    async fn replace_disk(&mut self, at: usize) -> anyhow::Result<()> {
        let cluster = &mut self.exercise.cluster;
        cluster.kill(at).await?;
        cluster.wipe(at)?;
        cluster.restart(at).await?;
        cluster
            .wait_settled("the replicas are replaced", cluster.size())
            .await?;
        say(format_args!(
            "node-{} lost its disk, and joined again",
            at + 1
        ));
        self.serving("after a disk was replaced").await
    }

    /// While both builds run, a backup works, and the upgrade cannot be finalized.
    async fn cannot_finalize(&self) -> anyhow::Result<()> {
        let cluster = &self.exercise.cluster;
        let save = "lockstepctl backup save - | lockstepctl backup verify -";
        let saved = cluster.script(save, cluster.dir()).await;
        saved.context("a backup of both builds")?;
        // Each node is asked by itself, because the two builds answer differently.
        for endpoint in cluster.endpoints() {
            let finalize = format!(
                "LOCKSTEP_ENDPOINTS={endpoint} lockstepctl --only-endpoints upgrade finalize"
            );
            // A node of this build tells of the next version only if another node has answered it in time.
            let is_refused = || async {
                match cluster.script(&finalize, cluster.dir()).await {
                    Err(error) if error.to_string().contains("upgrade every node first") => Ok(()),
                    other => Err(format!("{endpoint}: {other:?}")),
                }
            };
            until("finalizing is refused", READY_LIMIT, is_refused).await?;
        }
        Ok(())
    }

    async fn finalize(&mut self) -> anyhow::Result<()> {
        let Exercise { cluster, rng, .. } = &mut self.exercise;
        let early = format!("{:?}", cluster.lockstepctl(&RESIZE).await);
        ensure!(
            early.contains("CLUSTER_VERSION_TOO_LOW"),
            "a command of the next version, before the raise: {early}"
        );
        raise_amid_kills(cluster, &self.cache, rng, &mut self.failovers).await?;
        cluster.lockstepctl(&RESIZE).await?;
        self.serving("after the cluster version was raised").await?;

        self.set_build(0, Build::This)?;
        let cluster = &mut self.exercise.cluster;
        cluster.kill(0).await?;
        cluster.spawn(0)?;
        let exit = cluster.wait_exit(0, READY_LIMIT).await?;
        ensure!(!exit.success(), "this build took the next one's directory");
        self.set_build(0, Build::Next)?;
        self.exercise.cluster.restart(0).await?;
        say("this build refuses the directory, and the next one still opens it");
        self.serving("after a rollback was refused").await
    }
}
