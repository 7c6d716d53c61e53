//! Faults under clients of the cache: what they see stays linearizable, and nothing that was acknowledged is lost.

use std::{net::SocketAddr, time::Duration};

use anyhow::{Context as _, bail};
use lockstep_harness::{
    cluster::{Cluster, ClusterOptions},
    console::say,
    figure::{Figures, Goal, quantile},
    poll::until,
};
use lockstep_proto::cache::v1 as pb;
use rand::{RngExt as _, SeedableRng as _, rngs::StdRng, seq::IndexedRandom as _};
use tokio::time::sleep;

use super::{
    DISK, DrillOptions, Outcome,
    scale::{FOUNDERS, NODES, grow_and_shrink},
};
use crate::{
    caches::{CacheLoad, HOT, Summary, Whereabouts, collections::CollectionLoad, redis},
    checker::{Verdict, Violation},
};

/// How long a pause or a cut lasts: longer than any lease.
const LASTS: Duration = Duration::from_secs(5);
/// How long clients work before each fault, so that the keys have owners.
const CALM: Duration = Duration::from_secs(1);
/// How often the owner of a key is looked for: it changes all the time.
const LOOKS: u32 = 200;
/// Pause between them: owners change as clients go on.
const LOOK_PAUSE: Duration = Duration::from_millis(20);
/// Longest silence of a key whose owner or home is lost: an agent's lease of 2 s and its margin, in seconds.
pub(super) const FAILOVER_GOAL: f64 = 2.5;
/// The same if the home is still heard: it sends heartbeats until its followers have been silent for 0.7 s.
const ONE_WAY_GOAL: f64 = FAILOVER_GOAL + 0.7;
/// The same if a majority has to start again first: an election of up to 1.5 s, then 1.05 x (an agent's lease of 2 s and a
/// leader's of 0.75 s), and 0.3 s.
pub(super) const LONG_GOAL: f64 = 4.7;
/// Longest silence of a key in a roll: a node that stops in order makes nobody wait for a lease.
const ROLL_GOAL: f64 = 0.2;
/// Its hard limit: on a busy machine a roll may cost as much as the loss of two homes.
const ROLL_LIMIT: f64 = 2.0 * FAILOVER_GOAL;

/// Most clients of the Redis port: each fault leaves writes of theirs unknown, and judging takes exponential time in those.
const MAX_REDIS_CLIENTS: usize = 12;
/// How long it may take until they write again.
const REDIS_LIMIT: Duration = Duration::from_secs(30);

/// What happens to the cluster.
#[derive(Clone, Copy, Debug, PartialEq, Eq, clap::ValueEnum)]
pub enum CacheFault {
    /// The node that owns a key is killed with -9.
    KillOwner,
    /// The key's home is.
    KillHome,
    /// Both are, at once.
    KillBoth,
    /// The owner is stopped without noticing, and goes on.
    PauseOwner,
    /// The home is.
    PauseHome,
    /// A node is cut off from the others.
    Cut,
    /// It is heard, and hears nobody.
    CutOneWay,
    /// Each node is restarted in order.
    Roll,
    /// A key's home is handed to another node.
    Handover,
    /// The cluster grows to five nodes, and shrinks again.
    Scale,
    /// All nodes lose power, and with it whatever they had not synced.
    PowerLoss,
    /// One of these at random, except the last two.
    Any,
}

const EACH: [CacheFault; 9] = [
    CacheFault::KillOwner,
    CacheFault::KillHome,
    CacheFault::KillBoth,
    CacheFault::PauseOwner,
    CacheFault::PauseHome,
    CacheFault::Cut,
    CacheFault::CutOneWay,
    CacheFault::Roll,
    CacheFault::Handover,
];

/// Who writes, and when that is acknowledged.
#[derive(Clone, Copy, Debug, PartialEq, Eq, clap::ValueEnum)]
pub enum CachePolicy {
    /// The owner, when it is committed.
    Back,
    /// The owner, at once: writes that a crash, a pause or a cut loses are counted, and are no violation.
    BackLocal,
    /// The home's node, when it is committed.
    Through,
}

impl From<CachePolicy> for pb::WritePolicy {
    fn from(policy: CachePolicy) -> Self {
        match policy {
            CachePolicy::Back => Self::Back,
            CachePolicy::BackLocal => Self::BackLocal,
            CachePolicy::Through => Self::Through,
        }
    }
}

/// What is lost.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Part {
    Owner,
    Home,
    Both,
}

/// Each cycle does something to the cluster while clients read and write, and waits until every key is written again.
/// In the end, all that was seen is judged. If the cluster has front ends, up to half of the clients use the Redis port,
/// and further ones use collections.
///
/// # Errors
/// If the harness itself fails.
pub async fn cache(
    options: DrillOptions,
    cluster: ClusterOptions,
    fault: CacheFault,
    policy: CachePolicy,
) -> anyhow::Result<Outcome> {
    say(format_args!("cache drill, seed {}", options.seed));
    let mut rng = StdRng::seed_from_u64(options.seed);
    let cluster = ClusterOptions {
        nodes: if fault == CacheFault::Scale {
            NODES
        } else {
            FOUNDERS
        },
        volumes: (fault == CacheFault::PowerLoss).then_some(DISK),
        ..cluster.with_links().with_shards(options.shards)
    };
    if let Some(skipped) = Outcome::skipped(&cluster) {
        return Ok(skipped);
    }
    let mut cluster = Cluster::start(cluster).await?;
    let has_redis = cluster.options().front_ends;
    let load = start_load(&cluster, options.clients, policy, &mut rng).await?;
    let ports = redis_ports(&cluster)?;
    let collections = has_redis.then(|| CollectionLoad::start(ports, load.ledger(), &mut rng));
    load.serving().await?;
    let mut silences = Vec::new();
    for cycle in 1..=options.cycles {
        let fault = if fault == CacheFault::Any {
            *EACH.choose(&mut rng).context("there are faults")?
        } else {
            fault
        };
        begin_cycle(&load, fault, policy).await;
        let silence = inflict(&mut cluster, &load, fault, &mut rng).await?;
        silences.push((fault, silence.as_secs_f64()));
        cluster.wait_all_ready().await?;
        load.serving().await?;
        if let Some(collections) = &collections {
            redis_serving(&load).await?;
            collections.serving().await?;
        }
        say(format_args!(
            "cycle {cycle}/{}: {fault:?}; {:.2} s without an answer",
            options.cycles,
            silence.as_secs_f64()
        ));
    }
    let mut figures = figures_of(&load, has_redis);
    let mut summary = load.finish(rng).await?;
    if let Some(collections) = collections {
        collections.finish(&mut summary, &mut figures).await?;
    }
    figures.set("seed", options.seed);
    figures.set("fault", format!("{fault:?}"));
    figures.set("policy", format!("{policy:?}"));
    if policy == CachePolicy::BackLocal {
        figures.note("lost_in_faults", summary.lost_in_faults as f64, "count");
    }
    let verdict = judge(&mut figures, summary);
    figure_silences(&mut figures, &silences);
    Ok(Outcome::of_cluster(cluster, figures, verdict).await)
}

/// Lets the load run undisturbed on new keys.
async fn begin_cycle(load: &CacheLoad, fault: CacheFault, policy: CachePolicy) {
    load.ledger().next_cycle();
    sleep(CALM).await;
    let is_orderly = matches!(
        fault,
        CacheFault::Roll | CacheFault::Scale | CacheFault::Handover
    );
    if policy == CachePolicy::BackLocal && !is_orderly {
        load.ledger().allow_loss();
    }
}

fn figures_of(load: &CacheLoad, has_redis: bool) -> Figures {
    let mut figures = Figures::new(if has_redis {
        "drill-cache-redis"
    } else {
        "drill-cache"
    });
    if has_redis {
        figures.note("redis_writes", load.ledger().redis_writes() as f64, "count");
    }
    figures.note("near_hits", load.near_hits() as f64, "count");
    figures
}

async fn start_load(
    cluster: &Cluster,
    clients: usize,
    policy: CachePolicy,
    rng: &mut StdRng,
) -> anyhow::Result<CacheLoad> {
    let endpoints: Vec<String> = cluster.endpoints().into_iter().take(FOUNDERS).collect();
    let (namespace, redis_clients) = match cluster.options().front_ends {
        true => (redis::NAMESPACE, (clients / 2).clamp(1, MAX_REDIS_CLIENTS)),
        false => ("drill", 0),
    };
    let native = clients.saturating_sub(redis_clients);
    let mut load =
        CacheLoad::start(&endpoints, namespace, native, policy.into(), rng.random()).await?;
    load.add_redis_clients(&redis_ports(cluster)?, redis_clients, rng);
    Ok(load)
}

fn redis_ports(cluster: &Cluster) -> anyhow::Result<Vec<SocketAddr>> {
    (0..FOUNDERS)
        .map(|at| Ok(cluster.addresses(at)?.redis))
        .collect()
}

/// Waits until a write through the Redis port is answered after now.
async fn redis_serving(load: &CacheLoad) -> anyhow::Result<()> {
    let before = load.ledger().redis_writes();
    let again = until("Redis clients write", REDIS_LIMIT, || async {
        let has_grown = load.ledger().redis_writes() > before;
        has_grown.then_some(()).ok_or_else(|| "none has".to_owned())
    });
    Ok(again.await?)
}

/// What the histories show, in figures and words.
pub(super) fn judge(figures: &mut Figures, summary: Summary) -> Verdict {
    figures.judge("lost", summary.lost as f64, "count", Goal::exactly(0.0));
    let undecided = summary.undecided as f64;
    figures.judge("undecided", undecided, "histories", Goal::exactly(0.0));
    figures.note("answered", summary.answered as f64, "count");
    figures.note("unknown_outcomes", summary.unknown as f64, "count");
    let violations = summary.violations.into_iter();
    Verdict {
        violations: violations.map(|what| Violation::Unmet { what }).collect(),
        violation_count: summary.violation_count,
        ..Verdict::default()
    }
}

/// The longest time without an answer, for each fault that happened.
fn figure_silences(figures: &mut Figures, silences: &[(CacheFault, f64)]) {
    for fault in EACH
        .into_iter()
        .chain([CacheFault::Scale, CacheFault::PowerLoss])
    {
        let of_fault = silences.iter().filter(|(other, _)| *other == fault);
        let of_fault: Vec<f64> = of_fault.map(|(_, silence)| *silence).collect();
        if of_fault.is_empty() {
            continue;
        }
        let name = format!("{fault:?}").to_lowercase();
        let goal = match fault {
            CacheFault::KillOwner
            | CacheFault::PauseOwner
            | CacheFault::KillHome
            | CacheFault::PauseHome
            | CacheFault::Cut
            | CacheFault::Scale
            | CacheFault::Any => Goal::seconds(FAILOVER_GOAL),
            CacheFault::CutOneWay => Goal::seconds(ONE_WAY_GOAL),
            CacheFault::KillBoth | CacheFault::PowerLoss => Goal::seconds(LONG_GOAL),
            CacheFault::Roll | CacheFault::Handover => {
                Goal::at_most(ROLL_GOAL).with_limit(ROLL_LIMIT)
            }
        };
        figures.note(
            &format!("silence_{name}_p50"),
            quantile(&of_fault, 0.5),
            "s",
        );
        let p99 = quantile(&of_fault, 0.99);
        figures.judge(&format!("silence_{name}_p99"), p99, "s", goal);
    }
}

/// A hot key with an owner on another node than its home's.
async fn draw(load: &CacheLoad, rng: &mut StdRng) -> anyhow::Result<(Whereabouts, usize)> {
    for _ in 0..LOOKS {
        let found = load.whereabouts(rng.random_range(0..HOT)).await?;
        if let Some(owner) = found.owner.filter(|owner| *owner != found.home) {
            return Ok((found, owner));
        }
        sleep(LOOK_PAUSE).await;
    }
    bail!("no key has an owner on another node than its home's, in {LOOKS} looks")
}

/// Does something to the cluster. How long the key that it meant, or any, was without an answer.
async fn inflict(
    cluster: &mut Cluster,
    load: &CacheLoad,
    fault: CacheFault,
    rng: &mut StdRng,
) -> anyhow::Result<Duration> {
    match fault {
        CacheFault::KillOwner | CacheFault::Any => kill(cluster, load, Part::Owner, rng).await,
        CacheFault::KillHome => kill(cluster, load, Part::Home, rng).await,
        CacheFault::KillBoth => kill(cluster, load, Part::Both, rng).await,
        CacheFault::PauseOwner => pause(cluster, load, Part::Owner, rng).await,
        CacheFault::PauseHome => pause(cluster, load, Part::Home, rng).await,
        CacheFault::Cut | CacheFault::CutOneWay => {
            let victim = rng.random_range(0..cluster.size());
            load.ledger().watch();
            if fault == CacheFault::Cut {
                cluster.links()?.isolate(victim);
            } else {
                cluster.links()?.deafen(victim);
            }
            sleep(LASTS).await;
            cluster.links()?.heal();
            load.serving().await?;
            Ok(longest(load))
        }
        CacheFault::Roll => {
            load.ledger().watch();
            for node in 0..cluster.size() {
                cluster.terminate(node).await?;
                cluster.restart(node).await?;
                cluster.wait_all_ready().await?;
            }
            Ok(longest(load))
        }
        CacheFault::Handover => {
            let (found, owner) = draw(load, rng).await?;
            load.ledger().watch();
            for shard in cluster.leadership().await.led_by(found.home) {
                cluster.make_leader(shard, owner).await?;
            }
            load.serving().await?;
            Ok(longest(load))
        }
        CacheFault::Scale => {
            load.ledger().watch();
            grow_and_shrink(cluster).await?;
            Ok(longest(load))
        }
        CacheFault::PowerLoss => {
            load.ledger().watch();
            cluster.cut_power().await?;
            cluster.spawn_all()?;
            cluster.wait_all_ready().await?;
            load.serving().await?;
            Ok(longest(load))
        }
    }
}

/// Of all hot keys.
pub(super) fn longest(load: &CacheLoad) -> Duration {
    let silences = (0..HOT).map(|key| load.ledger().longest_silence(key));
    silences.max().unwrap_or_default()
}

async fn kill(
    cluster: &mut Cluster,
    load: &CacheLoad,
    part: Part,
    rng: &mut StdRng,
) -> anyhow::Result<Duration> {
    let (found, owner) = draw(load, rng).await?;
    let victims = match part {
        Part::Owner => vec![owner],
        Part::Home => vec![found.home],
        Part::Both => vec![owner, found.home],
    };
    load.ledger().watch();
    for victim in &victims {
        cluster.kill(*victim).await?;
    }
    // Two of three are too many to lose: they come back at once.
    if part != Part::Both {
        load.serving().await?;
    }
    for victim in victims {
        cluster.spawn(victim)?;
    }
    load.serving().await?;
    Ok(load.ledger().longest_silence(found.key))
}

async fn pause(
    cluster: &Cluster,
    load: &CacheLoad,
    part: Part,
    rng: &mut StdRng,
) -> anyhow::Result<Duration> {
    let (found, owner) = draw(load, rng).await?;
    let victim = if part == Part::Home {
        found.home
    } else {
        owner
    };
    load.ledger().watch();
    cluster.pause(victim)?;
    sleep(LASTS).await;
    cluster.resume(victim)?;
    load.serving().await?;
    Ok(load.ledger().longest_silence(found.key))
}
