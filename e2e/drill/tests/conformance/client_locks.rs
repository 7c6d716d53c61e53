//! The operations on locks and jobs that need no session.

use std::{sync::Arc, time::Duration};

use anyhow::{Context, Result, bail};
use lockstep_client::{AcquireError, Job, LockRequest};
use serde_json::Value;
use tokio::{sync::Barrier, task::JoinSet};

use crate::{
    case::{Case, Made},
    step::Step,
};

pub(crate) const OPERATIONS: &[&str] = &[
    "client_lock",
    "opposite_order",
    "resize",
    "due",
    "next_run",
    "periods_apart",
];

pub(crate) async fn carry_out(case: &Case, step: &Step) -> Result<Value> {
    let (client, name) = (&case.client, case.lock_name(&step.name));
    match (step.operation.as_str(), step.names.as_slice()) {
        ("client_lock", []) => {
            case.keep(&step.label, lock(client.lock(name).owner(""), step).await?);
        }
        ("resize", []) => client.resize_semaphore(&name, step.size).await?,
        ("due" | "next_run", []) => return begin_run(case, step).await,
        ("opposite_order", [one, other]) => {
            return opposite_order(case, one, other, step.every_ms).await;
        }
        ("periods_apart", [early, late]) => {
            let start = |label: &str| case.periods.lock().get(label).copied().context("no run");
            let apart = start(late)?.duration_since(start(early)?)?;
            return Ok((u64::try_from(apart.as_millis())? / step.every_ms).into());
        }
        (other, names) => bail!("a client cannot {other} with {names:?}"),
    }
    Ok(Value::Null)
}

pub(crate) async fn lock(mut request: LockRequest, step: &Step) -> Result<Made> {
    if let Some(limit) = step.max_hold_ms {
        request = request.max_hold(Duration::from_millis(limit));
    }
    Ok(Made::Lock(request.wait(step.wait()).acquire().await?))
}

async fn begin_run(case: &Case, step: &Step) -> Result<Value> {
    let name = case.lock_name(&step.name);
    let mut job = match &step.cron {
        Some(cron) => case.client.cron_job(name, cron),
        None => case.client.job(name, Duration::from_millis(step.every_ms)),
    };
    if let Some(zone) = &step.time_zone {
        job = job.time_zone(zone);
    }
    job = job
        .start_with_next(step.start_with_next)
        .catch_up(step.catch_up.unwrap_or(Job::DEFAULT_CATCH_UP));
    if let Some(limit) = step.max_hold_ms {
        job = job.max_hold(Duration::from_millis(limit));
    }
    let (run, result) = if step.operation == "due" {
        (job.due().await?, true.into())
    } else {
        (Some(job.next().await?), Value::Null)
    };
    let Some(run) = run else {
        return Ok(false.into());
    };
    case.periods
        .lock()
        .insert(step.label.clone(), run.period().start);
    case.keep(&step.label, Made::Run(run));
    Ok(result)
}

/// The number of victims.
async fn opposite_order(case: &Case, one: &str, other: &str, every_ms: u64) -> Result<Value> {
    let (both_hold, mut tasks) = (Arc::new(Barrier::new(2)), JoinSet::new());
    for names in [[one, other], [other, one]] {
        let [outer, inner] = names.map(|name| case.lock_name(name));
        let client = case.client.clone();
        let both_hold = Arc::clone(&both_hold);
        tasks.spawn(async move {
            let _outer = match every_ms {
                0 => Made::Lock(client.lock(outer).acquire().await?),
                _ => Made::Run(
                    client
                        .job(outer, Duration::from_millis(every_ms))
                        .next()
                        .await?,
                ),
            };
            both_hold.wait().await;
            client.lock(inner).acquire().await.map(drop)
        });
    }
    let mut victims = 0;
    for outcome in tasks.join_all().await {
        match outcome {
            Err(AcquireError::Deadlock { .. }) => victims += 1,
            other => other?,
        }
    }
    Ok(victims.into())
}
