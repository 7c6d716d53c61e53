//! This build's nodes on a copy of the recorded directories.

use std::{collections::BTreeMap, fs, path::PathBuf, process::Command};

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
}

impl Old {
    /// Starts nothing.
    pub(super) async fn unpack(archive: &str, options: ClusterOptions) -> anyhow::Result<Self> {
        let cluster = Cluster::prepare(options).await?;
        let mut tar = Command::new("tar");
        tar.arg("-xzf").arg(file(&format!("{archive}.tar.gz")));
        ensure!(tar.current_dir(cluster.dir()).status()?.success());
        Ok(Self { cluster })
    }

    /// Starts a node's process under the address that the directories know.
    pub(super) fn spawn(&mut self, at: usize, more: &[(&str, &str)]) -> anyhow::Result<()> {
        let known = |at: usize| format!("node-{}.invalid:7401", at + 1);
        let all = 0..self.cluster.size();
        let founders = all.clone().map(known).collect::<Vec<_>>().join(",");
        let dial = all.map(|at| Ok(format!("{}={}", known(at), self.cluster.peer_endpoint(at)?)));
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

    /// Starts those of these nodes that do not run, and waits until they serve.
    pub(super) async fn start(&mut self, nodes: &[usize]) -> anyhow::Result<()> {
        for at in nodes {
            if !self.cluster.is_running(*at) {
                self.spawn(*at, &[])?;
            }
        }
        let ready = self.cluster.wait_all_ready().await;
        ready.map_err(|error| self.cluster.explain(error))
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

    /// Waits until so many lines of a node's log have these words.
    pub(super) async fn wait_said(
        &self,
        at: usize,
        words: &str,
        lines: usize,
    ) -> anyhow::Result<()> {
        let says = || async {
            let said = self.cluster.said(at, words).unwrap_or(0);
            (said >= lines).then_some(()).ok_or(format!("{said} lines"))
        };
        Ok(until(words, READY_LIMIT, says).await?)
    }
}
