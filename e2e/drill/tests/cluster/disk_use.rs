//! What a node keeps in its data directory: little more than what is alive, and for its own user alone.

use std::{
    fs::{self, Permissions},
    os::unix::fs::PermissionsExt as _,
    path::{Path, PathBuf},
    time::Duration,
};

use anyhow::ensure;
use lockstep_drill::drill::{MostlyDead, disk_use};
use lockstep_harness::{
    cluster::{Cluster, ClusterOptions, Protection, with_cluster},
    poll::until,
};

use crate::clients::connect;

const LIMIT: Duration = Duration::from_secs(300);
const MIB: u64 = 1 << 20;

/// With the smallest log budget, a busy node has ballast, journal and logs of less than this.
const BUSY_BYTES: u64 = 48 * MIB;

async fn shrunk(cluster: &Cluster, at: usize) -> anyhow::Result<()> {
    let dir = cluster.data_dir(at)?;
    until("the dead bodies are gone", LIMIT / 3, || async {
        match disk_use(&dir) {
            used if used < BUSY_BYTES => Ok(()),
            used => Err(format!("{} MiB are used", used / MIB)),
        }
    })
    .await?;
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn one_live_body_in_a_hundred_keeps_only_itself() -> anyhow::Result<()> {
    let options = ClusterOptions::new("mostly-dead")
        .with_shards(1)
        .with_env("LOCKSTEP_LOG_BUDGET_MIB", 16);
    let load = MostlyDead {
        values: 4_000,
        messages: 8_000,
        bytes: 8_000,
        seed: rand::random(),
    };
    eprintln!("{load:?}");
    with_cluster(options, LIMIT, async |cluster| {
        cluster.terminate(2).await?;
        let client = connect(cluster).await?;
        load.write(&client).await?;
        shrunk(cluster, 0).await?;
        shrunk(cluster, 1).await?;
        load.check(&client).await?;

        // It gets the trimmed entries with a snapshot, and has to serve them.
        cluster.restart(2).await?;
        cluster.make_leader(1, 2).await?;
        shrunk(cluster, 2).await?;
        load.check(&client).await
    })
    .await
}

/// A directory and all below it.
fn tree(path: &Path) -> Vec<PathBuf> {
    let entries = fs::read_dir(path).into_iter().flatten().flatten();
    let below = entries.flat_map(|entry| tree(&entry.path()));
    below.chain([path.to_owned()]).collect()
}

/// Those in a tree to which group or others have a right.
fn shared(dir: &Path) -> Vec<PathBuf> {
    let mut paths = tree(dir);
    paths.retain(|path| fs::metadata(path).is_ok_and(|it| it.permissions().mode() & 0o077 != 0));
    paths
}

#[tokio::test(flavor = "multi_thread")]
async fn new_and_old_files_are_private_and_those_of_others_stay() -> anyhow::Result<()> {
    let options = ClusterOptions {
        nodes: 1,
        founders: 1,
        ..ClusterOptions::new("private")
            .with_shards(1)
            .with_protection(Protection::Encrypted)
    };
    with_cluster(options, LIMIT, async |cluster| {
        let dir = cluster.data_dir(0)?;
        ensure!(shared(&dir).is_empty(), "{:?}", shared(&dir));

        // A directory that holds other things may be in use for those.
        let notes = dir.join("keys.txt");
        for expected in [vec![], vec![notes.clone(), dir.clone()]] {
            cluster.terminate(0).await?;
            if !expected.is_empty() {
                fs::write(&notes, "")?;
            }
            for path in tree(&dir) {
                // As Kubernetes leaves a volume that has an fsGroup.
                let mode = if path.is_dir() { 0o2775 } else { 0o664 };
                fs::set_permissions(path, Permissions::from_mode(mode))?;
            }
            cluster.restart(0).await?;
            ensure!(shared(&dir) == expected, "{:?}", shared(&dir));
        }
        Ok(())
    })
    .await
}
