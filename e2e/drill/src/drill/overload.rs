//! One caller sends ten times what its limit allows, whatever the answers, while another works. No node may
//! mistake the load for a fault of its own.

use std::{collections::BTreeSet, time::Duration};

use anyhow::{Context as _, ensure};
use futures::StreamExt as _;
use lockstep_harness::{
    cluster::{Cluster, ClusterOptions, Protection},
    console::say,
    figure::{Figures, Goal, quantile},
};
use lockstep_proto::cache::v1::{PutRequest, cache_service_client::CacheServiceClient};
use tokio::time::{Instant, interval, sleep};
use tokio_stream::wrappers::IntervalStream;
use tonic::{Code, metadata::AsciiMetadataValue};

use super::{
    DrillOptions, Outcome,
    observer::Observer,
    steady::{NAME, Steady},
};

/// Requests a second that a caller may make.
const LIMIT: u32 = 400;
/// So many are sent.
const OFFERED: u32 = 10 * LIMIT;
/// One for each kind of problem that a node has.
const HEALTH_PROBLEM: &str = "lockstep_node_health_problem";
const SCRAPE_PERIOD: Duration = Duration::from_secs(1);

/// Each cycle is a second of it.
///
/// # Errors
/// If the harness itself fails.
pub async fn overload(options: DrillOptions, cluster: ClusterOptions) -> anyhow::Result<Outcome> {
    let cluster = cluster
        .with_shards(options.shards)
        .with_protection(Protection::Tls)
        .with_env("LOCKSTEP_LIMIT_REQUESTS_PER_SECOND", LIMIT);
    let cluster = Cluster::start(cluster).await?;
    // A new cluster still hands leaders over, which would count as changes.
    cluster
        .wait_settled("the leaders are placed", cluster.size())
        .await?;
    let mut steady = Steady::start(&cluster).await?;
    let (before, mut figures) = (terms(&cluster).await?, Figures::new("overload"));
    let (observer, mut unhealthy) = (Observer::start(&cluster)?, BTreeSet::new());
    let pressing = async {
        tokio::select! {
            pressed = press(&cluster, options.cycles, &mut figures) => pressed,
            () = scrape_health(&cluster, &mut unhealthy) => Ok(()),
        }
    };
    let times = steady.during(pressing).await?;
    add_reported(&observer, cluster.size(), &mut unhealthy)?;
    let none = Goal::exactly(0.0);
    figures.judge("unhealthy_nodes", unhealthy.len() as f64, "count", none);
    figures.note("other_caller_p99", quantile(&times, 0.99), "ms");
    figures.judge(
        "leader_changes",
        terms(&cluster).await?.saturating_sub(before) as f64,
        "count",
        Goal::exactly(0.0),
    );
    figures.judge(
        "memory",
        peak_mib(&cluster)?,
        "MiB",
        Goal::at_most(1_024.0).with_limit(2_048.0),
    );
    Ok(steady.finish(cluster, figures).await)
}

/// Collects the nodes whose metrics show a health problem, for as long as it is polled.
async fn scrape_health(cluster: &Cluster, unhealthy: &mut BTreeSet<usize>) {
    loop {
        for at in 0..cluster.size() {
            let samples = cluster.metrics(at).await.unwrap_or_default();
            if samples.sum(HEALTH_PROBLEM) > 0.0 && unhealthy.insert(at) {
                say(format_args!("node-{} exports {HEALTH_PROBLEM}", at + 1));
            }
        }
        sleep(SCRAPE_PERIOD).await;
    }
}

/// Adds the nodes whose status has shown a health problem.
fn add_reported(
    observer: &Observer,
    nodes: usize,
    unhealthy: &mut BTreeSet<usize>,
) -> anyhow::Result<()> {
    let observed = observer.observed();
    ensure!(
        observed.current.len() == nodes,
        "not every node reports its health"
    );
    for ((at, kind), (when, message)) in &observed.problems {
        let (node, ago) = (at + 1, when.elapsed());
        say(format_args!(
            "{ago:.0?} ago, node-{node} reported {kind:?}: {message}"
        ));
        unhealthy.insert(*at);
    }
    Ok(())
}

/// The most memory that any node has had resident.
fn peak_mib(cluster: &Cluster) -> anyhow::Result<f64> {
    (0..cluster.size()).try_fold(0.0_f64, |most, at| {
        let status = cluster.process_file(at, "status")?;
        let mut words = status
            .split_whitespace()
            .skip_while(|word| *word != "VmHWM:");
        let kib: f64 = words.nth(1).context("no peak of memory")?.parse()?;
        Ok(most.max(kib / 1_024.0))
    })
}

async fn terms(cluster: &Cluster) -> anyhow::Result<u64> {
    Ok(cluster
        .status(1)
        .await?
        .shards
        .iter()
        .map(|shard| shard.term)
        .sum())
}

async fn press(cluster: &Cluster, seconds: u32, figures: &mut Figures) -> anyhow::Result<()> {
    cluster
        .lockstepctl(&["user", "add", "greedy", "--allow", "cache use *"])
        .await?;
    let token = cluster.lockstepctl(&["token", "new", "greedy"]).await?;
    let token: AsciiMetadataValue = format!("Bearer {}", token.trim()).parse()?;
    let node = CacheServiceClient::new(cluster.channel(0, Duration::from_secs(10))?);
    let (begin, count) = (
        Instant::now(),
        OFFERED.checked_mul(seconds).context("too many cycles")?,
    );
    let due = IntervalStream::new(interval(Duration::from_secs(1) / OFFERED)).take(count as usize);
    let calls = due.enumerate().map(move |(number, _)| {
        let mut put = tonic::Request::new(PutRequest {
            namespace: NAME.to_owned(),
            key: (number % 1_000).to_string().into(),
            value: vec![0; 1 << 10].into(),
            ..PutRequest::default()
        });
        put.metadata_mut().insert("authorization", token.clone());
        let mut node = node.clone();
        async move {
            node.put(put)
                .await
                .map_or_else(|status| status.code(), |_| Code::Ok)
        }
    });
    let (done, limited) = tokio::spawn(calls.buffer_unordered(OFFERED as usize).fold(
        (0, 0),
        |(done, limited), code| async move {
            (
                done + u32::from(code == Code::Ok),
                limited + u32::from(code == Code::ResourceExhausted),
            )
        },
    ))
    .await?;
    let allowed = f64::from(LIMIT) * begin.elapsed().as_secs_f64();
    figures.judge(
        "unexplained_failures",
        (count - done - limited).into(),
        "count",
        Goal::exactly(0.0),
    );
    figures.note("offered_over_limit", f64::from(count) / allowed, "ratio");
    figures.judge(
        "goodput_over_limit",
        f64::from(done) / allowed,
        "ratio",
        Goal::at_least(0.8).with_limit(0.4),
    );
    Ok(())
}
