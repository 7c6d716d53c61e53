//! A cluster of an earlier release is rolled to this build and back, node by node, while all three services are used,
//! and the Redis port's collections if that release has them. In the end the cluster version is raised, after which the
//! earlier release must refuse the data. Leaders of the cache are killed while both releases run, and around the raise.

use std::path::{Path, PathBuf};

use anyhow::{Context as _, bail, ensure};
use lockstep_harness::{
    cluster::{ClusterOptions, Protection, READY_LIMIT},
    console::say,
    figure::{Figures, Goal},
    poll::until,
};
use lockstep_model::ClusterVersion;
use lockstep_proto::cache::v1::WritePolicy;
use rand::{Rng as _, SeedableRng as _, rngs::StdRng};

use super::{
    DrillOptions, Exercise, Going, Outcome, cache, queue,
    raise::{kill_home, raise_amid_kills},
    roll,
};
use crate::{
    caches::{CacheLoad, collections::CollectionLoad},
    checker::Expectations,
    queues::QueueLoad,
};

/// Few, so that each release writes snapshots that the other has to read.
const SNAPSHOT_ENTRIES: u32 = 500;
/// Of the queue, and of the cache. With fewer, the queue's backlog is spread over so few keys that it drains slowly.
const CLIENTS: usize = 16;

/// What the earlier release's command line does after every step, as `$ctl`.
const OLD_CLIENT: &str = r#"
word=$RANDOM
"$ctl" lock run old-client -- true
"$ctl" cache put old-client key $word
test "$("$ctl" cache get old-client key)" = $word
echo $word | "$ctl" queue publish old-client
test "$("$ctl" queue consume old-client --count 1)" = $word
"$ctl" status"#;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Release {
    Earlier,
    This,
}

/// The cluster and its loads.
struct Upgrade {
    exercise: Exercise,
    queue: QueueLoad,
    cache: CacheLoad,
    collections: Option<CollectionLoad>,
    /// The earlier release's newest, at which the cluster is founded.
    version: ClusterVersion,
    /// Where the earlier release's programs are.
    earlier: PathBuf,
    /// The longest time without a grant in each step, in seconds, and which release the step went to.
    gaps: Vec<(Release, f64)>,
    /// The cache's figures for the deaths of leaders.
    failovers: Figures,
}

/// Each cycle rolls every node forward, and back. `earlier` has the programs of the earlier release.
///
/// # Errors
/// If the harness itself fails, a node does not start on the other release's data, or a service stops.
pub async fn upgrade(
    options: DrillOptions,
    cluster: ClusterOptions,
    earlier: &Path,
) -> anyhow::Result<Outcome> {
    let cycles = options.cycles;
    let earlier = std::path::absolute(earlier)?;
    let cluster = ClusterOptions {
        program: Some(earlier.join("lockstep-node")),
        // The Redis clients have no TLS.
        front_ends: cluster.protection == Protection::Off,
        ..cluster.with_env("LOCKSTEP_SNAPSHOT_ENTRIES", SNAPSHOT_ENTRIES)
    };
    let expectations = Expectations {
        sessions_survive: true,
    };
    let mut exercise = Exercise::start("upgrade", options, cluster, expectations).await?;
    let (endpoints, rng) = (exercise.cluster.endpoints(), &mut exercise.rng);
    let (cluster, policy) = (&exercise.cluster, WritePolicy::Back);
    let version = ClusterVersion(cluster.status(0).await?.cluster_version);
    let cache = CacheLoad::start(&endpoints, "drill", CLIENTS, policy, rng.random()).await?;
    let ports = (0..cluster.size()).map(|at| Ok(cluster.addresses(at)?.redis));
    let ports = ports.collect::<anyhow::Result<_>>()?;
    let has_collections = cluster.options().front_ends && version >= ClusterVersion::V4;
    let queue = QueueLoad::start(&endpoints, "drill", CLIENTS, rng.random()).await?;
    if version < ClusterVersion::V3 {
        queue.ledger().allow_repeated_receipts();
    }
    let mut upgrade = Upgrade {
        queue,
        collections: has_collections.then(|| CollectionLoad::start(ports, cache.ledger(), rng)),
        cache,
        version,
        exercise,
        earlier,
        gaps: Vec::new(),
        failovers: Figures::new("cache"),
    };
    if let Err(error) = upgrade.run(cycles).await {
        return Err(upgrade.exercise.cluster.explain(error));
    }
    upgrade.finish().await
}

impl Upgrade {
    async fn run(&mut self, cycles: u32) -> anyhow::Result<()> {
        self.old_client(r#""$ctl" queue create old-client; "$ctl" cache ns create old-client"#)
            .await?;
        let raises = self.raises_version().await?;
        let nodes = 0..self.exercise.cluster.size();
        for cycle in 1..=cycles {
            say(format_args!("cycle {cycle}/{cycles}"));
            for at in nodes.clone() {
                self.switch(at, Release::This).await?;
                if raises && at + 1 < nodes.end {
                    self.cannot_finalize().await?;
                }
            }
            for at in nodes.clone().rev() {
                self.switch(at, Release::Earlier).await?;
                if at + 1 == nodes.end {
                    self.replace_disk(at).await?;
                }
            }
            self.exercise.cycle_done(cycle).await?;
        }
        let mut longest = 0.0_f64;
        for at in nodes {
            self.switch(at, Release::This).await?;
            let Exercise { cluster, rng, .. } = &mut self.exercise;
            longest = longest.max(kill_home(cluster, &self.cache, rng).await?);
        }
        let goal = Goal::seconds(match self.version >= ClusterVersion::V4 {
            true => cache::FAILOVER_GOAL,
            false => cache::LONG_GOAL,
        });
        self.failovers
            .judge("failover_before_raise", longest, "s", goal);
        if raises {
            self.finalize().await?;
        }
        Ok(())
    }

    /// True if this build has a cluster version that the earlier release lacks.
    async fn raises_version(&self) -> anyhow::Result<bool> {
        let cluster = &self.exercise.cluster;
        let this = cluster
            .script("lockstep-node version", cluster.dir())
            .await?;
        let this: serde_json::Value = serde_json::from_str(&this)?;
        let newest = this
            .get("max_cluster_version")
            .and_then(serde_json::Value::as_u64);
        Ok(newest > Some(self.version.0.into()))
    }

    fn program(&self, release: Release) -> Option<PathBuf> {
        (release == Release::Earlier).then(|| self.earlier.join("lockstep-node"))
    }

    /// Restarts a node in order, as another release.
    async fn switch(&mut self, at: usize, to: Release) -> anyhow::Result<()> {
        let (begin, program) = (self.exercise.now(), self.program(to));
        let cluster = &mut self.exercise.cluster;
        cluster.terminate(at).await?;
        cluster.set_program(at, program)?;
        cluster.restart(at).await?;
        let shards: Vec<u32> = (1..=cluster.options().shards).collect();
        // Or one release might never lead a shard while the other follows.
        cluster
            .wait_settled("leaders are spread again", cluster.size())
            .await?;
        self.serving(&format!("after node-{} went to {to:?}", at + 1))
            .await?;
        let gaps = self.exercise.gaps(&shards, begin);
        let gap = gaps.into_iter().fold(0.0, f64::max);
        self.gaps.push((to, gap));
        say(format_args!(
            "node-{} runs release {to:?}; longest gap of locks {:.0} ms",
            at + 1,
            gap * 1e3
        ));
        Ok(())
    }

    /// Has a node of the earlier release join, and get all its data as snapshots from nodes of this one.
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

    async fn serving(&mut self, when: &str) -> anyhow::Result<()> {
        self.cache.ledger().next_cycle();
        let now = self.exercise.now();
        if self.exercise.serving(when, now).await? == Going::Stuck {
            bail!("locks are not granted {when}");
        }
        self.queue.serving().await?;
        self.cache.serving().await?;
        if let Some(collections) = &self.collections {
            collections.serving().await?;
        }
        let used = self.old_client(OLD_CLIENT).await;
        used.with_context(|| format!("the earlier lockstepctl {when}"))
    }

    async fn old_client(&self, script: &str) -> anyhow::Result<()> {
        let cluster = &self.exercise.cluster;
        let script = format!("ctl=./lockstepctl\n{script}");
        cluster.script(&script, &self.earlier).await.map(drop)
    }

    /// Beside an earlier node, a backup works as in that release, and the upgrade cannot be finalized.
    async fn cannot_finalize(&self) -> anyhow::Result<()> {
        let cluster = &self.exercise.cluster;
        let is_cut = self.version >= ClusterVersion::V4;
        let save = format!(
            "lockstepctl backup save - | lockstepctl -o json backup verify - | jq -e '.consistent == {is_cut}'"
        );
        let saved = cluster.script(&save, cluster.dir()).await;
        saved.context("a backup beside an earlier node")?;
        // Each node is asked by itself, because the two releases answer differently.
        for endpoint in cluster.endpoints() {
            let finalize = format!(
                "LOCKSTEP_ENDPOINTS={endpoint} lockstepctl --only-endpoints upgrade finalize"
            );
            // An earlier node tells of the newer version only if a newer node has answered it in time.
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
        let program = self.program(Release::Earlier);
        let Exercise { cluster, rng, .. } = &mut self.exercise;
        raise_amid_kills(cluster, &self.cache, rng, &mut self.failovers).await?;
        self.serving("after the cluster version was raised").await?;

        let cluster = &mut self.exercise.cluster;
        cluster.kill(0).await?;
        cluster.set_program(0, program)?;
        cluster.spawn(0)?;
        let exit = cluster.wait_exit(0, READY_LIMIT).await?;
        ensure!(!exit.success(), "the earlier release took the directory");
        cluster.set_program(0, None)?;
        cluster.restart(0).await?;
        say("the earlier release refuses the directory, and this one still opens it");
        self.serving("after a rollback was refused").await
    }

    async fn finish(mut self) -> anyhow::Result<Outcome> {
        let rng = StdRng::from_rng(&mut self.exercise.rng);
        let (mut of_queue, mut of_cache) = (Figures::new("queue"), self.failovers);
        let queue = queue::judge(
            &mut of_queue,
            self.queue.finish().await?,
            Some(queue::GAP_LIMIT),
        );
        let mut summary = self.cache.finish(rng).await?;
        if let Some(collections) = self.collections {
            collections.finish(&mut summary, &mut of_cache).await?;
        }
        let cache = cache::judge(&mut of_cache, summary);
        self.exercise.include("queue", &of_queue, queue);
        self.exercise.include("cache", &of_cache, cache);
        let figures = self.exercise.figures();
        for (to, way) in [(Release::This, "forward"), (Release::Earlier, "back")] {
            let gaps = self.gaps.iter().filter(|(release, _)| *release == to);
            let gaps: Vec<f64> = gaps.map(|(_, gap)| *gap).collect();
            figures.note(&format!("steps_{way}"), gaps.len() as f64, "count");
            let longest = gaps.into_iter().fold(0.0, f64::max);
            let goal = Goal::seconds(roll::GAP_GOAL);
            figures.judge(&format!("longest_gap_{way}"), longest, "s", goal);
        }
        self.exercise.finish().await
    }
}
