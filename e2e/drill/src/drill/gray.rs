//! Half-broken nodes: a fault stays on while clients of all five kinds must be served on every shard.
//!
//! Invariant: a fault ends only after every client has been served under it or has given up, so its end rescues nobody.

mod backlog;
mod dead_client;
mod fault;
mod front_ends;
mod injection;
mod loads;
mod report;
mod slow;
mod slowness;
mod waits;

use std::time::Duration;

use anyhow::{Context as _, ensure};
use lockstep_client::SessionOptions;
use lockstep_harness::{
    balancer::Balancer,
    cluster::{Cluster, ClusterOptions, SETTLE_LIMIT},
    console::say,
    poll::until,
};
use rand::RngExt as _;
use tokio::time::{Instant, sleep};

pub use self::fault::GrayFault;
use self::{
    backlog::Backlog,
    dead_client::DeadClient,
    fault::Fault,
    injection::{Injection, MEMORY_MIB},
    loads::Loads,
    report::Report,
    slowness::Slowness,
    waits::Clients,
};
use super::{DrillOptions, Exercise, Going, Outcome, SMALL_VOLUME, observer::Observer};
use crate::checker::{Expectations, Violation};

/// The longest that a client may wait, in seconds: a failover, and the time to notice the fault.
const WAIT_LIMIT: f64 = 10.0;
/// How long a fault stays on at least: longer than the limit, and than a placement takes to hand leadership back.
const HOLD: Duration = Duration::from_secs(18);
/// How often a fault is renewed meanwhile.
const TICK: Duration = Duration::from_millis(200);
/// So that the scrub finds flipped bits while the fault is on.
const SCRUB_MIB_PER_SECOND: u64 = 16;
/// Clients of each load: few, because five loads share the machine with the nodes.
const LOAD_CLIENTS: usize = 4;

struct Gray {
    exercise: Exercise,
    observer: Observer,
    loads: Loads,
    clients: Clients,
    /// Only `clients` use it, so that it spreads their connections evenly.
    balancer: Balancer,
    report: Report,
}

/// Each cycle has every one of `faults` once, each time on a healthy cluster. From cycle to cycle the faulty node
/// rotates. The faults that slow the whole cluster down are `factor` times as severe.
///
/// # Errors
/// If the harness itself fails, or a fault did not take effect.
pub async fn gray(
    options: DrillOptions,
    cluster: ClusterOptions,
    faults: &[GrayFault],
    factor: f64,
) -> anyhow::Result<Outcome> {
    ensure!(
        (0.1..=10.0).contains(&factor),
        "--slowness must be 0.1 to 10"
    );
    let slow = faults.iter().filter_map(|it| Slowness::of(*it, factor));
    let slow: Vec<_> = slow.collect();
    if !slow.is_empty() {
        ensure!(
            slow.len() == faults.len(),
            "slow-links, slow-syncs and slow-cpu need default settings: run the other faults apart"
        );
        return Box::pin(slow::run(options, cluster, &slow)).await;
    }
    let mut cluster = cluster
        .with_links()
        .with_front_ends()
        .with_shim()
        .with_volumes(SMALL_VOLUME)
        .with_env("LOCKSTEP_MEMORY_MIB", MEMORY_MIB);
    if faults.contains(&GrayFault::FlippedBits) || faults.contains(&GrayFault::All) {
        cluster = cluster.with_env("LOCKSTEP_SCRUB_MIB_PER_SECOND", SCRUB_MIB_PER_SECOND);
    }
    if let Some(skipped) = Outcome::skipped(&cluster) {
        return Ok(skipped);
    }
    let cycles = options.cycles;
    let expectations = Expectations {
        sessions_survive: true,
    };
    let mut exercise = Exercise::start("gray", options, cluster, expectations).await?;
    let balancer = Balancer::start(&exercise.cluster).await?;
    let (nodes, ttl) = (exercise.cluster.size(), SessionOptions::default().ttl);
    let mut gray = Gray {
        observer: Observer::start(&exercise.cluster)?,
        clients: Box::pin(Clients::create(&exercise.cluster, &balancer, nodes, ttl)).await?,
        loads: Box::pin(Loads::start(
            &exercise.cluster,
            LOAD_CLIENTS,
            &mut exercise.rng,
        ))
        .await?,
        balancer,
        exercise,
        report: Report::default(),
    };
    if let Err(error) = Box::pin(gray.run(cycles, faults)).await {
        return Err(gray.exercise.cluster.explain(error));
    }
    gray.report.add_to(gray.exercise.figures());
    drop((gray.clients, gray.observer));
    if let Err(error) = Box::pin(gray.loads.finish(&mut gray.exercise)).await {
        gray.exercise.report(Violation::Unmet {
            what: format!("every client can go on: {error:#}"),
        });
    }
    Box::pin(gray.exercise.finish()).await
}

impl Gray {
    async fn run(&mut self, cycles: u32, faults: &[GrayFault]) -> anyhow::Result<()> {
        let nodes = self.exercise.cluster.size();
        let first = self.exercise.rng.random_range(0..nodes);
        for (cycle, victim) in (1..=cycles).zip((0..nodes).cycle().skip(first)) {
            for fault in faults.iter().flat_map(|fault| fault.expand(victim, nodes)) {
                let mut injection = self.prepare(fault).await?;
                say(format_args!("cycle {cycle}/{cycles}: {fault}"));
                let held = Box::pin(self.hold(&mut injection)).await;
                held.with_context(|| format!("during {fault}"))?;
                if Box::pin(self.recover(&injection)).await? == Going::Stuck {
                    return Ok(());
                }
                // Judges the history of the locks so far.
                self.exercise.pause_load().await?;
                self.exercise.resume_load();
            }
        }
        Ok(())
    }

    /// Waits until every node leads shards and has clients, so that a fault on any of them matters.
    async fn prepare(&mut self, fault: Fault) -> anyhow::Result<Injection> {
        let injection = Injection::prepare(fault, &mut self.exercise).await?;
        let cluster = &self.exercise.cluster;
        wait_placed(cluster, &self.observer).await?;
        until("the balancer uses all nodes", SETTLE_LIMIT, || async {
            match self.balancer.backends() {
                all if all.len() == cluster.size() => Ok(()),
                some => Err(format!("only {some:?}")),
            }
        })
        .await?;
        self.clients.reconnect().await?;
        Ok(injection)
    }

    /// Turns the fault on, and measures what it costs. It is still on afterwards.
    async fn hold(&mut self, injection: &mut Injection) -> anyhow::Result<()> {
        let (fault, cluster) = (injection.fault, &mut self.exercise.cluster);
        let backlog = match fault == Fault::AllFull {
            true => Some(Backlog::publish(cluster, self.balancer.sqs).await?),
            false => None,
        };
        let dead = DeadClient::create(cluster, &self.exercise.arena).await?;
        self.observer.observed().reset();
        let (begin, loads, observer) = (Instant::now(), &self.loads, &self.observer);
        let sustained = async {
            injection.inject(cluster).await?;
            while begin.elapsed() < HOLD {
                sleep(TICK).await;
                injection.sustain(cluster, begin.elapsed()).await?;
                loads.rotate_keys();
            }
            anyhow::Ok(())
        };
        let event = Box::pin(async {
            let (sustained, expired) = tokio::join!(sustained, dead.expiry());
            sustained.map(|()| expired)
        });
        let (expired, waits) = match backlog {
            // A cluster without room refuses writes, and rightly.
            Some(backlog) => tokio::join!(event, Box::pin(backlog.drain(observer))),
            None => self.clients.during(event).await,
        };
        let expired = expired?;
        injection.verify(&self.exercise.cluster).await?;
        let observed = self.observer.observed();
        let unmet = self.report.held(fault, begin, &waits, expired, &observed);
        for what in unmet {
            self.exercise.report(Violation::Unmet { what });
        }
        Ok(())
    }

    /// Ends the fault, and measures what the way back costs.
    async fn recover(&mut self, injection: &Injection) -> anyhow::Result<Going> {
        let fault = injection.fault;
        self.observer.observed().reset();
        let (begin, cluster) = (Instant::now(), &mut self.exercise.cluster);
        let (loads, observer) = (&self.loads, &self.observer);
        let event = Box::pin(async {
            injection.end(cluster).await?;
            let healthy = until("every node is healthy again", SETTLE_LIMIT, || async {
                loads.rotate_keys();
                let current = &observer.observed().current;
                match current.len() == cluster.size() && current.values().all(Vec::is_empty) {
                    true => Ok(()),
                    false => Err(format!("{current:?}")),
                }
            });
            healthy.await?;
            wait_placed(cluster, observer).await?;
            anyhow::Ok(begin.elapsed())
        });
        let (recovered, waits) = self.clients.during(event).await;
        let observed = self.observer.observed();
        let took = recovered.as_ref().ok().copied();
        self.report.recovered(fault, &waits, took, &observed);
        let Err(error) = recovered else {
            return Ok(Going::On);
        };
        self.exercise.report(Violation::Unmet {
            what: format!("the cluster recovers from {fault}: {error:#}"),
        });
        Ok(Going::Stuck)
    }
}

async fn wait_placed(cluster: &Cluster, observer: &Observer) -> anyhow::Result<()> {
    until("every node leads a data shard", SETTLE_LIMIT, || async {
        let observed = observer.observed();
        let is_idle = |at: &usize| observed.led_by(*at).iter().all(|shard| *shard == 0);
        let idle = (0..cluster.size()).find(is_idle);
        idle.map_or(Ok(()), |at| Err(format!("node-{} leads none", at + 1)))
    })
    .await?;
    let settled = cluster.wait_settled("the leaders are placed", cluster.size());
    Ok(settled.await?)
}
