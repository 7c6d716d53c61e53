//! One seed: founding, faults under load, a healthy majority, a healthy cluster, the checks, and lasting faults.
//!
//! The drills' clients send as fast as they are answered, and a run's real time goes into their requests. So their
//! links are slow, except around each fault, where the races are.

use std::{sync::atomic::Ordering, time::Duration};

use anyhow::{bail, ensure};
use futures::future::join_all;
use tokio::time::{Instant, sleep, timeout};

use crate::{
    admin::{self, Admin, eventually},
    cluster::hosts,
    faults::Injector,
    loads::{self, Load, Probes},
    os::{self, HostId, Stalls},
    plan::{Fault, Plan},
    random::{MILLISECOND, SECOND, log_uniform},
    report,
};

/// How long the last fault gets to take effect before clients must be served.
const LAST_FAULT: Duration = Duration::from_secs(3);
/// The longest time between two lasting faults: a little more than nodes take to report a slow disk.
const LASTING_INTERVAL: Duration = Duration::from_secs(7);
/// How often faults are healed.
const TICK: Duration = Duration::from_millis(50);
/// How long clients are fast after a fault has begun.
const BURST: Duration = Duration::from_millis(80);
const FAST_CLIENTS: Duration = Duration::from_millis(4);
/// How long before a fault tasks become slow. Most periodic ones run within this time.
const SLOW_TASK_LEAD: Duration = Duration::from_millis(200);
/// How much more often threads stall meanwhile.
const STALL_BOOST: f64 = 4.0;

/// Runs the plan in the current directory, and ends the process.
pub fn run(plan: &Plan) -> ! {
    if let Some(size) = plan.key_window {
        lockstep_node::process::crash::set_key_window(size);
    }
    os::boot(plan.seed, HostId::SPARE.0 + 1, plan.tcp_window);
    // A new thread, because this one's hash maps have real random keys.
    let simulate = || {
        let runtime = tokio::runtime::Builder::new_current_thread()
            .enable_all()
            .build();
        let runtime = runtime.expect("a runtime starts");
        let mut findings = Vec::new();
        if let Err(error) = runtime.block_on(Box::pin(phases(plan, &mut findings))) {
            findings.push(format!("{error:#}"));
        }
        report::finish(findings)
    };
    std::thread::scope(|scope| drop(scope.spawn::<_, ()>(simulate)));
    unreachable!("the run ends the process")
}

async fn phases(plan: &Plan, findings: &mut Vec<String>) -> anyhow::Result<()> {
    tracing::info!("{plan:?}");
    let mut injector = Injector::new(plan);
    os::set_stalls(plan.stalls);
    for _ in 0..plan.founders {
        injector.add_node()?;
        sleep(rand::random_range(Duration::ZERO..SECOND / 2)).await;
    }
    admin::wait_until_ready(hosts(plan.founders)).await?;
    // The drills create their queues and namespaces without retries.
    os::set_stalls(Stalls::default());
    let mut loads = Vec::new();
    for kind in &plan.loads {
        loads.push(loads::start(*kind, plan).await?);
    }
    os::set_stalls(plan.stalls);
    inject_faults(plan, &mut injector).await?;
    if let Err(error) = serve_with_majority(plan, &mut injector, &loads).await {
        findings.push(format!("{error:#}"));
    }
    tracing::info!("healing all nodes");
    injector.end_all();
    let is_healed = async || {
        injector.heal_due()?;
        ensure!(
            injector.is_healed(),
            "a node does not stop, or cannot be removed"
        );
        Ok(())
    };
    eventually("all nodes run", is_healed).await?;
    let nodes = injector.node_count();
    admin::wait_until_ready(hosts(nodes)).await?;
    tracing::info!("checking");
    injector.set_client_latency(2 * FAST_CLIENTS);
    let results = join_all(loads.into_iter().map(|load| load.finish(nodes))).await;
    for (kind, result) in plan.loads.iter().zip(results) {
        let violations = result.unwrap_or_else(|error| vec![format!("{error:#}")]);
        findings.extend(violations.iter().map(|what| format!("{kind:?}: {what}")));
    }
    let mut admin = Admin::at(HostId(1));
    eventually("all replicas are equal", async || {
        admin.compare_replicas().await
    })
    .await?;
    if findings.is_empty() && !plan.lasting.is_empty() {
        serve_with_lasting_faults(plan, &mut injector).await?;
    }
    Ok(())
}

async fn inject_faults(plan: &Plan, injector: &mut Injector<'_>) -> anyhow::Result<()> {
    let slow = plan
        .loads
        .iter()
        .copied()
        .map(loads::client_latency)
        .fold(FAST_CLIENTS, Duration::max);
    let end = Instant::now() + plan.fault_phase;
    injector.set_client_latency(slow);
    while Instant::now() < end {
        pass(
            rand::random_range(MILLISECOND..plan.fault_interval),
            injector,
        )
        .await?;
        let host = injector.random_node();
        if plan.has_any(&[Fault::SlowTask]) {
            let time = SLOW_TASK_LEAD + log_uniform(&mut rand::rng(), 2 * BURST, 2 * SECOND);
            tracing::info!(%host, ?time, "slowing down tasks");
            os::slow_down_tasks(host, time);
            pass(SLOW_TASK_LEAD, injector).await?;
        }
        injector.set_client_latency(FAST_CLIENTS);
        // Until the slow packets have arrived.
        sleep(slow / 2).await;
        os::set_stalls(Stalls {
            chance: (STALL_BOOST * plan.stalls.chance).min(0.5),
            ..plan.stalls
        });
        injector.inject_random(host)?;
        loads::FAULT_INJECTED.notify_waiters();
        sleep(BURST).await;
        os::set_stalls(plan.stalls);
        injector.set_client_latency(slow);
    }
    Ok(())
}

/// Lets time pass, and faults heal.
async fn pass(time: Duration, injector: &mut Injector<'_>) -> anyhow::Result<()> {
    let end = Instant::now() + time;
    while Instant::now() < end {
        sleep(TICK.min(end - Instant::now())).await;
        injector.heal_due()?;
    }
    Ok(())
}

async fn serve_with_majority(
    plan: &Plan,
    injector: &mut Injector<'_>,
    loads: &[Box<dyn Load>],
) -> anyhow::Result<()> {
    tracing::info!("healing a majority");
    let broken = injector.heal_majority()?;
    loads::MAJORITY_HEALED.store(true, Ordering::Relaxed);
    pass(LAST_FAULT, injector).await?;
    let before: Vec<_> = loads.iter().map(|load| load.progress()).collect();
    let is_served = async || {
        injector.heal_due()?;
        for ((kind, load), before) in plan.loads.iter().zip(loads).zip(&before) {
            let now = load.progress();
            ensure!(
                now.iter().zip(before).all(|(now, before)| now > before),
                "{kind:?} went from {before:?} to {now:?}"
            );
        }
        Ok(())
    };
    let what = format!("clients are served while only {broken} is broken");
    let served = eventually(&what, is_served).await;
    explain(served, injector).await
}

/// Demands progress of a majority that can commit, but is slow or has lost two nodes. The loads have ended by now: their
/// clients give up sooner than such a cluster answers, and send more than its links may carry.
async fn serve_with_lasting_faults(plan: &Plan, injector: &mut Injector<'_>) -> anyhow::Result<()> {
    tracing::info!("injecting lasting faults");
    let probes = Probes::prepare(plan, injector.node_count()).await?;
    for (nth, fault) in plan.lasting.iter().enumerate() {
        if nth > 0 {
            // Only so that this fault may meet requests under way.
            let pause = rand::random_range(Duration::ZERO..LASTING_INTERVAL);
            let (_, passed) = tokio::join!(timeout(pause, probes.run()), pass(pause, injector));
            passed?;
        }
        injector.inject_lasting(*fault)?;
    }
    let injected = injector.describe();
    pass(LAST_FAULT, injector).await?;
    let served = tokio::select! {
        biased;
        served = probes.run() => served,
        error = keep_healing(injector) => return Err(error),
    };
    let served = served.map_err(|error| error.context(format!("after {injected}")));
    explain(served, injector).await
}

async fn keep_healing(injector: &mut Injector<'_>) -> anyhow::Error {
    loop {
        if let Err(error) = pass(TICK, injector).await {
            return error;
        }
    }
}

/// Adds the faults and the nodes' own views to a lack of progress.
async fn explain(served: anyhow::Result<()>, injector: &Injector<'_>) -> anyhow::Result<()> {
    let Err(error) = served else {
        return Ok(());
    };
    let (time, faults) = (os::position().time, injector.describe());
    let nodes = admin::describe(injector.node_count()).await;
    bail!("{error:#}\n  faults at {time:.3?}: {faults}\n{nodes}")
}
