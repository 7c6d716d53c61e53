//! This build's nodes on a copy of the recorded directories.

use std::{
    collections::{BTreeMap, BTreeSet},
    fs,
    path::PathBuf,
    process::Command,
};

use anyhow::ensure;
use lockstep_harness::{
    cluster::{Cluster, ClusterOptions, READY_LIMIT},
    poll::until,
};

use super::recorded::{SHARDS, file};

/// As the recorded cluster was founded.
pub(super) fn options() -> ClusterOptions {
    ClusterOptions::new("migration").with_shards(SHARDS)
}

pub(super) struct Old {
    pub(super) cluster: Cluster,
    held: BTreeSet<usize>,
}

impl Old {
    /// Starts nothing.
    pub(super) async fn unpack(archive: &str, options: ClusterOptions) -> anyhow::Result<Self> {
        let cluster = Cluster::prepare(options).await?;
        let mut tar = Command::new("tar");
        tar.arg("-xzf").arg(file(&format!("{archive}.tar.gz")));
        ensure!(tar.current_dir(cluster.dir()).status()?.success());
        let held = BTreeSet::new();
        Ok(Self { cluster, held })
    }

    /// Starts a node's process under the address that the directories know.
    pub(super) fn spawn(&mut self, at: usize, more: &[(&str, &str)]) -> anyhow::Result<()> {
        self.spawn_dialing(at, |peer| peer, more)
    }

    /// Starts a node that reaches only itself. The others see that it runs this release, so they do not wait for it; but
    /// it waits for them, and leaves its directory as it is.
    pub(super) fn hold(&mut self, at: usize) -> anyhow::Result<()> {
        self.held.insert(at);
        self.spawn_dialing(at, |_| at, &[])
    }

    /// Holds all nodes but one.
    pub(super) fn hold_others(&mut self, at: usize) -> anyhow::Result<()> {
        let mut others = (0..self.cluster.size()).filter(|other| *other != at);
        others.try_for_each(|other| self.hold(other))
    }

    /// Kills the nodes that run.
    pub(super) async fn kill_all(&mut self) -> anyhow::Result<()> {
        self.held.clear();
        self.cluster.kill_all().await
    }

    fn spawn_dialing(
        &mut self,
        at: usize,
        reached: impl Fn(usize) -> usize,
        more: &[(&str, &str)],
    ) -> anyhow::Result<()> {
        let known = |at: usize| format!("node-{}.invalid:7401", at + 1);
        let all = 0..self.cluster.size();
        let founders = all.clone().map(known).collect::<Vec<_>>().join(",");
        let endpoint = |at| self.cluster.peer_endpoint(reached(at));
        let dial = all.map(|at| Ok(format!("{}={}", known(at), endpoint(at)?)));
        let dial = dial.collect::<anyhow::Result<Vec<_>>>()?.join(",");
        let own = known(at);
        let env = [
            ("LOCKSTEP_PEER_ADVERTISE", own.as_str()),
            ("LOCKSTEP_INITIAL_NODES", &founders),
            ("LOCKSTEP_DIAL", &dial),
        ];
        self.cluster
            .spawn_with(at, &[env.as_slice(), more].concat())
    }

    /// Starts those of these nodes that do not run or are held, and waits until they serve.
    pub(super) async fn start(&mut self, nodes: &[usize]) -> anyhow::Result<()> {
        for at in nodes {
            if self.held.remove(at) {
                self.cluster.kill(*at).await?;
            }
            if !self.cluster.is_running(*at) {
                self.spawn(*at, &[])?;
            }
        }
        for at in nodes {
            let ready = self.cluster.wait_ready(*at).await;
            ready.map_err(|error| self.cluster.explain(error))?;
        }
        Ok(())
    }

    /// Waits until all nodes but one have reached their crash points, and returns that one.
    pub(super) async fn wait_last_running(&self) -> anyhow::Result<usize> {
        let last = || async {
            let runs = |at: &usize| matches!(self.cluster.said(*at, "crash point reached"), Ok(0));
            match (0..self.cluster.size()).filter(runs).collect::<Vec<_>>()[..] {
                [last] => Ok(last),
                ref running => Err(format!("nodes {running:?} run")),
            }
        };
        Ok(until("one node is left", READY_LIMIT, last).await?)
    }

    /// The content of every file in a node's directory, by its path in there.
    pub(super) fn files(&self, at: usize) -> anyhow::Result<BTreeMap<PathBuf, Vec<u8>>> {
        let root = self.cluster.data_dir(at)?;
        let (mut files, mut left) = (BTreeMap::new(), vec![root.clone()]);
        while let Some(path) = left.pop() {
            if path.is_dir() {
                for entry in fs::read_dir(path)? {
                    left.push(entry?.path());
                }
            } else if !path.ends_with("ballast") {
                files.insert(path.strip_prefix(&root)?.to_owned(), fs::read(path)?);
            }
        }
        Ok(files)
    }

    /// Waits until no log has the entries of the migration any more.
    pub(super) async fn wait_until_ordinary(&self) -> anyhow::Result<()> {
        for at in 0..self.cluster.size() {
            let purged = || async {
                let metrics = self.cluster.metrics(at).await;
                let metrics = metrics.map_err(|error| error.to_string())?;
                let purged = |shard| metrics.of_shard("lockstep_raft_purged_index", shard);
                let kept = (0..=SHARDS).find(|shard| purged(*shard) < Some(1.0));
                kept.map_or(Ok(()), |shard| Err(format!("shard {shard} of node {at}")))
            };
            until("the migration's entries are purged", READY_LIMIT, purged).await?;
        }
        Ok(())
    }

    /// Waits until a node gives this reason for not being ready.
    pub(super) async fn wait_not_ready(&self, at: usize, words: &str) -> anyhow::Result<()> {
        let says = || async {
            let answer = self.cluster.http(at, "/readyz").await;
            let answer = answer.map_err(|error| error.to_string())?;
            let found = answer.status == 503 && answer.body.contains(words);
            found.then_some(()).ok_or(answer.body)
        };
        Ok(until(words, READY_LIMIT, says).await?)
    }
}
