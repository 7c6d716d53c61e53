//! A cluster with default settings whose nodes are all slow: alone, with a restart, and with a kill.
//!
//! Invariant: the slowness stays on through all three, until every client has been served or has given up.

use std::time::Duration;

use anyhow::{Context as _, ensure};
use futures::future::join_all;
use lockstep_client::{Client, Session, SessionOptions, SessionState};
use lockstep_harness::{
    balancer::Balancer,
    cluster::{Cluster, ClusterOptions, CpuGroups, LEADER_LIMIT},
    console::say,
    credentials::client_config,
    figure::Goal,
    poll::until,
};
use tokio::time::{Instant, sleep, sleep_until};

use super::{
    TICK, WAIT_LIMIT,
    loads::Loads,
    report::Report,
    slowness::Slowness,
    wait_placed,
    waits::{Clients, GIVE_UP},
};
use crate::{
    checker::{Expectations, Violation},
    drill::{DrillOptions, Exercise, Outcome, observer::Observer},
};

/// How long each event lasts at least: longer than the default TTL of a session.
const HOLD: Duration = Duration::from_secs(15);
/// By when every shard must have a leader after a restart or a kill, in seconds.
const ELECTION_LIMIT: f64 = 15.0;
/// The TTL of sessions that must survive those.
const LONG_TTL: Duration = Duration::from_secs(30);
/// Sessions of each TTL.
const SESSIONS: usize = 3;
/// Clients of each load, at most: the load must be light for a tenth of a core.
const LOAD_CLIENTS: usize = 2;
/// Between two requests for a node's status, for the same reason.
const STATUS_PERIOD: Duration = Duration::from_secs(1);
/// It keeps the locks and sessions. Its leader is the node that stops.
const LOCK_SHARD: u32 = 1;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Event {
    Alone,
    Restart,
    Kill,
}

struct SlowCluster {
    exercise: Exercise,
    groups: Option<CpuGroups>,
    observer: Observer,
    loads: Loads,
    clients: Clients,
    report: Report,
    _balancer: Balancer,
}

pub(super) async fn run(
    mut options: DrillOptions,
    mut cluster: ClusterOptions,
    faults: &[Slowness],
) -> anyhow::Result<Outcome> {
    let needs_groups = faults.iter().any(|it| matches!(it, Slowness::Cpu(_)));
    let groups = needs_groups.then(|| CpuGroups::create(cluster.nodes));
    let groups = match groups.transpose() {
        Ok(groups) => groups,
        Err(error) => {
            let obstacle = format!("no control group can limit the CPU: {error:#}");
            return Ok(Outcome::skipped_for(&cluster, obstacle));
        }
    };
    cluster.lock_shards.get_or_insert(0);
    options.clients = options.clients.min(LOAD_CLIENTS);
    let (cycles, cluster) = (options.cycles, cluster.with_links().with_shim());
    // The load's sessions have the default TTL, which a slow failover may outlast.
    let expectations = Expectations {
        sessions_survive: false,
    };
    let cluster = cluster.with_front_ends();
    let mut exercise = Exercise::start("gray", options, cluster, expectations).await?;
    let (nodes, rng) = (&exercise.cluster, &mut exercise.rng);
    let balancer = Balancer::start(nodes).await?;
    let observer = Observer::with_period(nodes, STATUS_PERIOD)?;
    let clients = Box::pin(Clients::create(nodes, &balancer, 1, LONG_TTL)).await?;
    let loads = Box::pin(Loads::start(nodes, LOAD_CLIENTS, rng)).await?;
    let mut slow = SlowCluster {
        exercise,
        groups,
        observer,
        loads,
        clients,
        report: Report::default(),
        _balancer: balancer,
    };
    for slowness in (0..cycles).flat_map(|_| faults) {
        if let Err(error) = Box::pin(slow.endure(*slowness)).await {
            let error = error.context(format!("with {slowness}"));
            return Err(slow.exercise.cluster.explain(error));
        }
    }
    slow.report.add_to(slow.exercise.figures());
    drop((slow.clients, slow.observer));
    if let Err(error) = Box::pin(slow.loads.finish(&mut slow.exercise)).await {
        slow.exercise.report(Violation::Unmet {
            what: format!("every client can go on: {error:#}"),
        });
    }
    Box::pin(slow.exercise.finish()).await
}

impl SlowCluster {
    /// Goes through all events, and leaves a healthy cluster.
    async fn endure(&mut self, slowness: Slowness) -> anyhow::Result<()> {
        let cluster = &self.exercise.cluster;
        wait_placed(cluster, &self.observer).await?;
        self.clients.reconnect().await?;
        let client = Client::connect(client_config(cluster.endpoints())).await?;
        let default_ttl = SessionOptions::default().ttl;
        let short = open_sessions(&client, default_ttl).await?;
        let long = open_sessions(&client, LONG_TTL).await?;
        let before = self.counters(slowness)?;
        slowness.switch(cluster, self.groups.as_ref(), true)?;
        Box::pin(self.undergo(slowness, Event::Alone, &short, default_ttl)).await?;
        let after = self.counters(slowness)?;
        let is_on = before.iter().zip(&after).all(|(old, new)| old < new);
        ensure!(is_on, "no effect: {before:?}, then {after:?}");
        drop(short);
        for event in [Event::Restart, Event::Kill] {
            Box::pin(self.undergo(slowness, event, &long, LONG_TTL)).await?;
        }
        let cluster = &mut self.exercise.cluster;
        cluster.spawn_all()?;
        slowness.switch(cluster, self.groups.as_ref(), false)?;
        cluster.wait_all_ready().await?;
        // Judges the history of the locks so far.
        self.exercise.pause_load().await?;
        self.exercise.resume_load();
        Ok(())
    }

    fn counters(&self, slowness: Slowness) -> anyhow::Result<Vec<u64>> {
        let (cluster, groups) = (&self.exercise.cluster, self.groups.as_ref());
        let counters = (0..cluster.size()).map(|at| slowness.counter(cluster, groups, at));
        counters.collect()
    }

    /// Measures what an event costs the clients, and these sessions.
    async fn undergo(
        &mut self,
        slowness: Slowness,
        event: Event,
        sessions: &[Session],
        ttl: Duration,
    ) -> anyhow::Result<()> {
        let label = format!("{event:?}").to_lowercase();
        say(format_args!("{slowness}: {label}"));
        let (cluster, groups) = (&mut self.exercise.cluster, self.groups.as_ref());
        let (loads, observer, begin) = (&self.loads, &self.observer, Instant::now());
        let happening = async {
            let elected = Box::pin(cause(event, cluster, groups, observer)).await?;
            sleep_until(begin + HOLD).await;
            let survived = join_all(sessions.iter().map(|it| survives(it, ttl, begin))).await;
            let lost = survived.into_iter().filter(|survived| !survived).count();
            anyhow::Ok((elected, lost))
        };
        let rotating = Box::pin(async {
            let mut happening = Box::pin(happening);
            loop {
                tokio::select! {
                    done = &mut happening => break done,
                    () = sleep(TICK) => loads.rotate_keys(),
                }
            }
        });
        let (done, waits) = self.clients.during(rotating).await;
        let ((elected, lost), name) = (done?, format!("{}_{label}", slowness.name()));
        let none = Some(Goal::exactly(0.0));
        self.report
            .add(&name, "lost_sessions", lost as f64, "count", none);
        // A client that has waited for as long has given up.
        let unserved = GIVE_UP.as_secs_f64() - 1.0;
        let mut wait_goal = Goal::at_most(WAIT_LIMIT).with_limit(unserved);
        if event != Event::Alone {
            let seconds = elected.map_or(f64::INFINITY, |time| time.as_secs_f64());
            let goal = Some(Goal::never_above(ELECTION_LIMIT));
            self.report.add(&name, "leaders", seconds, "s", goal);
            wait_goal = Goal::at_most(ELECTION_LIMIT).with_limit(unserved);
        }
        for (kind, wait) in waits {
            let (figure, seconds) = (format!("wait_{kind}"), wait.as_secs_f64());
            self.report
                .add(&name, &figure, seconds, "s", Some(wait_goal));
        }
        Ok(())
    }
}

async fn open_sessions(client: &Client, ttl: Duration) -> anyhow::Result<Vec<Session>> {
    let mut sessions = Vec::new();
    for _ in 0..SESSIONS {
        let options = SessionOptions {
            ttl,
            ..SessionOptions::default()
        };
        sessions.push(client.open_session(options).await?);
    }
    Ok(sessions)
}

/// Makes an event happen. Returns how long it took until other nodes led all shards of the node that stopped, if they did.
async fn cause(
    event: Event,
    cluster: &mut Cluster,
    groups: Option<&CpuGroups>,
    observer: &Observer,
) -> anyhow::Result<Option<Duration>> {
    if event == Event::Alone {
        return Ok(None);
    }
    let leads = |at: &usize| observer.observed().led_by(*at).contains(&LOCK_SHARD);
    let victim = (0..cluster.size()).find(leads);
    let (victim, begin) = (victim.context("no node leads the locks")?, Instant::now());
    let elected = until("every shard has a leader", LEADER_LIMIT, || async {
        let led = observer.observed().led_by(victim);
        match led.is_empty() {
            true => Ok(begin.elapsed()),
            false => Err(format!("shards {led:?} have no new one")),
        }
    });
    let stopped = async {
        match event == Event::Kill {
            true => cluster.kill(victim).await,
            false => cluster.terminate(victim).await,
        }
    };
    let (stopped, elected) = tokio::join!(stopped, elected);
    stopped?;
    if event == Event::Restart {
        cluster.spawn(victim)?;
        if let Some(groups) = groups {
            groups.add(cluster, victim)?;
        }
        cluster.wait_ready(victim).await?;
    }
    Ok(elected
        .inspect_err(|late| say(format_args!("  {late}")))
        .ok())
}

/// True once the cluster has confirmed a keep-alive that was sent after `begin`; false if the session is lost first.
async fn survives(session: &Session, ttl: Duration, begin: Instant) -> bool {
    let settled = until("a keep-alive is confirmed", 2 * ttl, || async {
        match session.state() {
            SessionState::Alive { remaining } if begin.elapsed() + remaining > ttl => Ok(true),
            SessionState::Alive { remaining } => Err(format!("{remaining:?} are left")),
            SessionState::Lost(_) => Ok(false),
        }
    });
    settled.await.unwrap_or(false)
}
