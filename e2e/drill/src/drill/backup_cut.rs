//! Backups under load: each one is restored, and must be a consistent cut.
//!
//! Invariant: a backup is judged only by what it holds, and by what was confirmed before it began.

mod check;
mod load;

use std::{path::Path, time::Duration};

use anyhow::Context as _;
use lockstep_client::{Client, NamespaceOptions};
use lockstep_harness::{
    cluster::{Cluster, ClusterOptions, with_cluster},
    console::say,
    credentials::client_config,
    figure::{Figures, Goal, quantile},
};
use rand::{Rng as _, RngExt as _, SeedableRng as _, rngs::StdRng};
use serde_json::Value;
use tokio::time::{Instant, sleep};

use self::load::Load;
use super::{DrillOptions, Outcome};
use crate::checker::{Verdict, Violation};

/// For one restore and its check, on a busy machine.
const RESTORE_LIMIT: Duration = Duration::from_secs(120);
/// What writers are promised, in seconds.
const MAX_PAUSE: f64 = 0.2;
/// The values whose reading is measured: batches of small ones under random keys, so that neighbours in a backup are in
/// different log entries.
const BATCHES: usize = 20;
const BATCH_VALUES: usize = 1_000;
const VALUE_BYTES: usize = 1_000;
/// After so long no node has those entries in memory.
const COOL_DOWN: Duration = Duration::from_secs(25);

/// A backup, and how many jobs of each source were confirmed before it began.
struct Saved {
    file: String,
    confirmed: Vec<u64>,
}

/// Each cycle saves a backup while `clients` sources feed a pipeline. Then each backup is restored into a new node.
///
/// # Errors
/// If the harness itself fails, or a request of the load does.
pub async fn backup_cut(options: DrillOptions, cluster: ClusterOptions) -> anyhow::Result<Outcome> {
    say(format_args!("backup-cut: seed {}", options.seed));
    let target = ClusterOptions {
        nodes: 1,
        founders: 1,
        shards: 2,
        ..cluster.clone()
    };
    let mut cluster = Cluster::start(cluster.with_shards(options.shards).with_front_ends()).await?;
    let (mut figures, mut verdict) = (Figures::new("backup-cut"), Verdict::default());
    figures.set("options", format_args!("{options:?}"));
    let files = tempfile::tempdir()?;
    let saved = async {
        let backups = save_under_load(&cluster, &options, files.path(), &mut figures).await?;
        measure_reads(&cluster, options.seed, files.path(), &mut figures).await?;
        anyhow::Ok(backups)
    };
    let backups = Box::pin(saved)
        .await
        .map_err(|error| cluster.explain(error))?;
    super::compare_replicas(&mut cluster, &mut verdict).await;
    // A process has one cluster at a time.
    let kept = super::end_cluster(cluster, &mut verdict);

    let mut inconsistent = 0_u32;
    for (cycle, backup) in (1..).zip(&backups) {
        let checked = with_cluster(target.clone(), RESTORE_LIMIT, async |target| {
            target
                .lockstepctl(&["backup", "restore", &backup.file])
                .await?;
            let client = Client::connect(client_config(target.endpoints())).await?;
            Box::pin(check::faults(&client, &backup.confirmed)).await
        });
        let faults = Box::pin(checked).await?;
        inconsistent += u32::from(!faults.is_empty());
        say(format_args!(
            "restore {cycle}/{}: {} faults",
            backups.len(),
            faults.len()
        ));
        for fault in faults {
            let what = format!("backup {cycle} is a consistent cut: {fault}");
            verdict.report(Violation::Unmet { what });
        }
    }
    figures.note("backups", backups.len() as f64, "count");
    figures.judge(
        "inconsistent",
        inconsistent.into(),
        "count",
        Goal::exactly(0.0),
    );
    Ok(Outcome {
        kept,
        ..Outcome::new(figures, verdict)
    })
}

async fn save_under_load(
    cluster: &Cluster,
    options: &DrillOptions,
    dir: &Path,
    figures: &mut Figures,
) -> anyhow::Result<Vec<Saved>> {
    let mut load = Load::start(cluster, options.clients, options.seed).await?;
    let (mut backups, mut durations) = (Vec::new(), Vec::new());
    for cycle in 1..=options.cycles {
        let confirmed = load.progress().await?;
        let file = dir.join(format!("{cycle}.backup")).display().to_string();
        let began = Instant::now();
        cluster.lockstepctl(&["backup", "save", &file]).await?;
        durations.push(began.elapsed().as_secs_f64());
        backups.push(Saved { file, confirmed });
    }
    load.finish(figures).await?;
    let (mut longest_pause, mut retries) = (0.0_f64, 0);
    for at in 0..cluster.size() {
        let samples = cluster.metrics(at).await?;
        longest_pause = longest_pause.max(samples.sum("lockstep_backup_longest_pause_seconds"));
        retries += cluster.said(at, "no consistent cut yet")?;
    }
    // A node that gets no CPU ends its pause late.
    let goal = Goal::at_most(MAX_PAUSE).with_limit(5.0 * MAX_PAUSE);
    figures.judge("longest_pause", longest_pause, "s", goal);
    figures.note("freezes_retried", retries as f64, "count");
    figures.note("save_p50", quantile(&durations, 0.5), "s");
    figures.note("save_max", quantile(&durations, 1.0), "s");
    Ok(backups)
}

/// Compares what all nodes read from files during a backup with what the backup holds.
async fn measure_reads(
    cluster: &Cluster,
    seed: u64,
    dir: &Path,
    figures: &mut Figures,
) -> anyhow::Result<()> {
    let client = Client::connect(client_config(cluster.endpoints())).await?;
    let options = NamespaceOptions::new().spread(true);
    client.namespaces().create_with("bulk", &options).await?;
    let mut rng = StdRng::seed_from_u64(seed);
    for _ in 0..BATCHES {
        let entry = |_| {
            let mut value = vec![0; VALUE_BYTES];
            rng.fill_bytes(&mut value);
            (format!("{:016x}", rng.random::<u64>()), value)
        };
        let entries: Vec<_> = (0..BATCH_VALUES).map(entry).collect();
        client.cache("bulk").put_many(entries).await?;
    }
    sleep(COOL_DOWN).await;
    let file = dir.join("bulk.backup").display().to_string();
    let before = bytes_read(cluster)?;
    let said = cluster
        .lockstepctl(&["backup", "save", &file, "-o", "json"])
        .await?;
    let read = bytes_read(cluster)? - before;
    let said: Value = serde_json::from_str(&said)?;
    let data = said.get("state_bytes").and_then(Value::as_f64);
    let data = data.context("the backup's size")?;
    figures.note("data", data, "bytes");
    figures.note("read", read, "bytes");
    figures.judge("read_per_data", read / data, "x", Goal::never_above(2.0));
    Ok(())
}

/// From files, by all nodes, whether the page cache had them or not.
fn bytes_read(cluster: &Cluster) -> anyhow::Result<f64> {
    let mut sum = 0.0;
    for at in 0..cluster.size() {
        let io = cluster.process_file(at, "io")?;
        let read = io.lines().find_map(|line| line.strip_prefix("rchar: "));
        sum += read.context("rchar")?.parse::<f64>()?;
    }
    Ok(sum)
}
