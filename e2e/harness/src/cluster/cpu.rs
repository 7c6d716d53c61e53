//! Holds each node to a part of a core, as a container's CPU limit does.
//!
//! Invariant: the control groups are children of this process's own, hold only its nodes, and are removed at the end.

use std::{
    fs::{self, OpenOptions},
    io::{self, Write as _},
    path::{Path, PathBuf},
};

use anyhow::Context as _;

use super::Cluster;

/// The kernel's default period of a quota, in microseconds.
const PERIOD_MICROS: u64 = 100_000;
const MEMBERS: &str = "cgroup.procs";

/// A control group for each node.
pub struct CpuGroups {
    parent: PathBuf,
    /// True with the first version of control groups, where each controller has its own tree.
    is_v1: bool,
    groups: Vec<PathBuf>,
}

/// Writes a file of the kernel's, and creates none.
fn write(path: &Path, text: &str) -> io::Result<()> {
    let mut file = OpenOptions::new().write(true).open(path)?;
    file.write_all(text.as_bytes())
}

impl CpuGroups {
    /// Empty ones without a limit.
    ///
    /// # Errors
    /// Without root, or where this process's group cannot have limited children.
    pub fn create(nodes: usize) -> anyhow::Result<Self> {
        let own = fs::read_to_string("/proc/self/cgroup")?;
        let path_in = |controller: &str| {
            own.lines().find_map(|line| {
                let (controllers, path) = line.split_once(':')?.1.split_once(':')?;
                let is_it = controllers.split(',').any(|it| it == controller);
                is_it.then(|| path.trim_start_matches('/').to_owned())
            })
        };
        let (tree, path, is_v1) = match path_in("cpu") {
            Some(path) => ("/sys/fs/cgroup/cpu", path, true),
            None => ("/sys/fs/cgroup", path_in("").unwrap_or_default(), false),
        };
        let mut created = Self {
            parent: Path::new(tree).join(path),
            is_v1,
            groups: Vec::new(),
        };
        for at in 0..nodes {
            let name = format!("lockstep-{}-{at}", std::process::id());
            let group = created.parent.join(name);
            fs::create_dir(&group).with_context(|| format!("creating {}", group.display()))?;
            created.groups.push(group);
        }
        created.limit(None)?;
        Ok(created)
    }

    /// Puts a node that runs into its group. It is needed again after each start.
    ///
    /// # Errors
    /// If the node does not run.
    pub fn add(&self, cluster: &Cluster, at: usize) -> anyhow::Result<()> {
        let id = cluster.node(at)?.process_id();
        let id = id.context("the node does not run")?;
        let group = self.groups.get(at).context("the node has no group")?;
        Ok(write(&group.join(MEMBERS), &id.to_string())?)
    }

    /// Holds each group to so many cores, or to no limit.
    ///
    /// # Errors
    /// If the kernel refuses, as it does below a hundredth of a core.
    pub fn limit(&self, cores: Option<f64>) -> anyhow::Result<()> {
        let (file, unlimited) = match self.is_v1 {
            true => ("cpu.cfs_quota_us", "-1"),
            false => ("cpu.max", "max"),
        };
        let quota = cores.map_or_else(
            || unlimited.to_owned(),
            |cores| format!("{:.0}", cores * PERIOD_MICROS as f64),
        );
        for group in &self.groups {
            let path = group.join(file);
            write(&path, &quota).with_context(|| format!("writing {}", path.display()))?;
        }
        Ok(())
    }

    /// In how many periods a node has used up its quota.
    ///
    /// # Errors
    /// If the kernel does not say.
    pub fn throttled_periods(&self, at: usize) -> anyhow::Result<u64> {
        let group = self.groups.get(at).context("the node has no group")?;
        let stat = fs::read_to_string(group.join("cpu.stat"))?;
        let count = stat.lines().find_map(|it| it.strip_prefix("nr_throttled "));
        Ok(count.context("cpu.stat lacks nr_throttled")?.parse()?)
    }
}

impl Drop for CpuGroups {
    fn drop(&mut self) {
        for group in &self.groups {
            // Only an empty group can be removed.
            let members = fs::read_to_string(group.join(MEMBERS)).unwrap_or_default();
            for id in members.lines() {
                let _ended = write(&self.parent.join(MEMBERS), id);
            }
            let _left = fs::remove_dir(group);
        }
    }
}
