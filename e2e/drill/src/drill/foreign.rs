//! A load on a cluster that somebody else runs, and may break meanwhile: in containers, or far
//! away.
//!
//! Invariant: the verdict covers everything that the clients saw, and the cluster must serve
//! again before the load ends.

use std::{pin::pin, sync::Arc, time::Duration};

use anyhow::Context;
use lockstep_harness::{
    console::say,
    credentials,
    figure::Figures,
    poll::{TimedOut, until},
};
use lockstep_proto::cache::v1::WritePolicy;
use lockstep_proto::cluster::v1::{GetStatusRequest, cluster_service_client::ClusterServiceClient};
use rand::{SeedableRng as _, rngs::StdRng};
use tokio::{
    signal::unix::{Signal, SignalKind, signal},
    time::{sleep, timeout},
};
use tonic::transport::{Channel, Endpoint};

use super::{
    Outcome, cache,
    exercise::{LOCKS_PER_SHARD, SERVE_LIMIT},
    queue,
};
use crate::{
    caches::CacheLoad,
    checker::{Expectations, Judge, Verdict, Violation},
    gaps::Probes,
    history::Moment,
    load::{Arena, Door, Load, LoadOptions},
    queues::QueueLoad,
};

/// How long a node may take to answer a question that needs a quorum: an election and a little.
const CALL_LIMIT: Duration = Duration::from_secs(10);
/// How long the same keys of the cache are hot: longer histories take too long to judge.
const KEYS_LAST: Duration = Duration::from_secs(5);
/// Producers pause like the clients of locks, or they would take all the cores that several clusters share.
const THINK: Duration = Duration::from_millis(40);
/// Whoever breaks the cluster waits for this line.
const SERVING: &str = "every shard grants";

/// What the clients of a load use.
#[derive(Clone, Copy, Debug, PartialEq, Eq, clap::ValueEnum)]
pub enum Service {
    /// They lock and unlock.
    Locks,
    /// They publish and consume.
    Queue,
    /// They read and write a few hot keys.
    Cache,
    /// One light client of each service measures the longest time in which a shard did not serve it.
    Gaps,
}

/// What is asked of a load.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ForeignOptions {
    /// Nodes to start from, `host:port`; all others are learnt from them.
    pub endpoints: Vec<String>,
    /// What the clients use.
    pub service: Service,
    /// The queue, or the namespace of the cache.
    pub name: String,
    /// How many clients there are.
    pub clients: usize,
    /// For how long, unless SIGTERM ends it before.
    pub limit: Duration,
    /// Whether a lost session is a violation.
    pub sessions_survive: bool,
    /// From which all that is random is drawn.
    pub seed: u64,
}

/// Lets clients work until the time is over or SIGTERM comes; waits until the cluster serves; and judges.
///
/// # Errors
/// If there is no cluster that serves to begin with.
pub async fn load(options: ForeignOptions) -> anyhow::Result<Outcome> {
    say(format_args!("load: {options:?}"));
    let terminate = signal(SignalKind::terminate())?;
    match options.service {
        Service::Locks => load_locks(options, terminate).await,
        Service::Queue => load_queue(options, terminate).await,
        Service::Cache => load_cache(options, terminate).await,
        Service::Gaps => measure_gaps(options, terminate).await,
    }
}

/// Says that the load runs, and waits until it is to end.
async fn last(limit: Duration, mut terminate: Signal) {
    say(SERVING);
    tokio::select! {
        () = sleep(limit) => {}
        _ = terminate.recv() => {}
    }
}

async fn measure_gaps(options: ForeignOptions, terminate: Signal) -> anyhow::Result<Outcome> {
    let probes = Probes::start(&options.endpoints, &options.name).await?;
    last(options.limit, terminate).await;
    let (mut figures, mut verdict) = (Figures::new("load"), Verdict::default());
    for (service, gap) in probes.finish().await? {
        match gap {
            Ok(gap) => figures.note(&format!("{service}_gap"), gap.as_secs_f64(), "s"),
            Err(error) => verdict.report(Violation::Unmet {
                what: format!("no request of {service} fails: {error:#}"),
            }),
        }
    }
    Ok(Outcome::new(figures, verdict))
}

async fn load_queue(options: ForeignOptions, terminate: Signal) -> anyhow::Result<Outcome> {
    let (endpoints, name, seed) = (&options.endpoints, &options.name, options.seed);
    let load = QueueLoad::start_paced(endpoints, name, options.clients, seed, THINK).await?;
    load.serving().await?;
    last(options.limit, terminate).await;
    load.serving().await?;
    let mut figures = Figures::new("load");
    let verdict = queue::judge(&mut figures, load.finish().await?, None);
    Ok(Outcome::new(figures, verdict))
}

async fn load_cache(options: ForeignOptions, terminate: Signal) -> anyhow::Result<Outcome> {
    let (endpoints, name, seed) = (&options.endpoints, &options.name, options.seed);
    let load = CacheLoad::start(endpoints, name, options.clients, WritePolicy::Back, seed).await?;
    load.serving().await?;
    load.ledger().watch();
    let mut end = pin!(last(options.limit, terminate));
    while timeout(KEYS_LAST, &mut end).await.is_err() {
        load.ledger().next_cycle();
    }
    load.serving().await?;
    let mut figures = Figures::new("load");
    figures.note("longest_gap", cache::longest(&load).as_secs_f64(), "s");
    let summary = load.finish(StdRng::seed_from_u64(!seed)).await?;
    let verdict = cache::judge(&mut figures, summary);
    Ok(Outcome::new(figures, verdict))
}

async fn load_locks(options: ForeignOptions, terminate: Signal) -> anyhow::Result<Outcome> {
    let connect = || -> anyhow::Result<Vec<Channel>> {
        options.endpoints.iter().map(|one| channel(one)).collect()
    };
    let channels = connect()?;
    let shards = lock_shards(&channels).await?;
    let first = Door::new(channels.first().context("no endpoint is given")?.clone());
    let arena = Arc::new(Arena::spread_behind(first, shards, LOCKS_PER_SHARD).await?);
    let how = LoadOptions::new(options.clients, options.seed);
    let load = Load::start(&arena, &options.endpoints, &how);
    serving(&arena, "at first", Moment(0)).await?;
    let begin = arena.recorder.now();
    last(options.limit, terminate).await;
    let end = arena.recorder.now();
    let served = serving(&arena, "in the end", end).await;
    let gaps = (1..=shards).map(|shard| arena.grants.longest_gap(shard, begin, end));
    let longest_gap = gaps.max().unwrap_or_default();
    let finished = load.finish().await;
    let mut judge = Judge::new(Expectations {
        sessions_survive: options.sessions_survive,
    });
    let mut verdict = judge.judge(&finished.history);
    let failure = finished
        .failure
        .map(|failure| format!("every client can go on: {failure:#}"));
    let unserved = served.err().map(|timed_out| timed_out.to_string());
    for what in failure.into_iter().chain(unserved) {
        verdict.report(Violation::Unmet { what });
    }
    // Behind a load balancer, an old connection may lead to a node that has been cut off since.
    let doors: Vec<Door> = connect()?.into_iter().map(Door::new).collect();
    if let Some(left_over) = arena.wait_empty_behind(&doors).await? {
        verdict.report(left_over);
    }

    let figures = figures(&verdict, end.since(begin), longest_gap);
    Ok(Outcome::new(figures, verdict))
}

fn figures(verdict: &Verdict, lasted: Duration, longest_gap: Duration) -> Figures {
    let mut figures = Figures::new("load");
    let counts = verdict.counts;
    figures.note("longest_gap", longest_gap.as_secs_f64(), "s");
    figures.note("lasted", lasted.as_secs_f64(), "s");
    figures.note("operations", counts.operations as f64, "count");
    figures.note("grants", counts.grants as f64, "count");
    figures.note("unknown_outcomes", counts.unknown as f64, "count");
    figures.note("refused", counts.refused as f64, "count");
    figures.note("lost_sessions", counts.lost_sessions as f64, "count");
    figures
}

fn channel(endpoint: &str) -> anyhow::Result<Channel> {
    let endpoint = Endpoint::from_shared(format!("http://{endpoint}"))
        .with_context(|| format!("{endpoint} is not HOST:PORT"))?;
    let endpoint = endpoint.connect_timeout(CALL_LIMIT / 5);
    Ok(credentials::channel(&endpoint.timeout(CALL_LIMIT)))
}

/// How many shards keep locks, as the first node that knows says.
async fn lock_shards(channels: &[Channel]) -> Result<u32, TimedOut> {
    until("a node says what the shards are", SERVE_LIMIT, || async {
        let mut last = "no endpoint is given".to_owned();
        for channel in channels {
            let mut client = ClusterServiceClient::new(channel.clone());
            match client.get_status(GetStatusRequest {}).await {
                Ok(status) => return Ok(status.get_ref().lock_shards),
                Err(status) => last = status.to_string(),
            }
        }
        Err(last)
    })
    .await
}

/// Waits until every shard has granted something that was asked for after `since`.
async fn serving(arena: &Arena, when: &str, since: Moment) -> Result<(), TimedOut> {
    let what = format!("every shard grants {when}");
    until(what, SERVE_LIMIT, || async {
        match arena.grants.silent_since(since) {
            silent if silent.is_empty() => Ok(()),
            silent => Err(format!("shards {silent:?} have granted nothing")),
        }
    })
    .await
}
