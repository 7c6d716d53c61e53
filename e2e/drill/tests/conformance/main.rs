//! The Rust SDK passes the cases that every client passes; `clients/conformance/README.md` explains them.
//!
//! Invariant: every file of the suite is run, and a step that is not understood fails.

mod case;
mod client_locks;
mod operations;
mod queues;
mod reason;
mod schedules;
mod step;
mod topics;

use std::{
    collections::{BTreeMap, BTreeSet},
    fs,
    sync::Arc,
    time::Duration,
};

use anyhow::{Context, ensure};
use lockstep_client::{Client, ClientConfig};
use lockstep_harness::{
    cluster::{Cluster, ClusterOptions, with_cluster},
    poll::until,
};
use serde_json::Value;
use tokio::{task::JoinHandle, time::timeout};

use self::{case::Case, step::Step};

/// For all cases together, which take about a minute.
const LIMIT: Duration = Duration::from_secs(600);
/// Several elections on a busy machine.
const REQUEST_LIMIT: Duration = Duration::from_secs(20);
const STEP_LIMIT: Duration = Duration::from_secs(45);

#[tokio::test]
async fn the_sdk_passes_every_case() -> anyhow::Result<()> {
    let cases = cases()?;
    ensure!(!cases.is_empty(), "no cases were found");
    let options = ClusterOptions::new("test-conformance");
    with_cluster(options, LIMIT, async |cluster| {
        for (number, (name, steps)) in cases.iter().enumerate() {
            let mut config = ClientConfig::new(cluster.endpoints());
            config.request_timeout = REQUEST_LIMIT;
            let client = Client::connect(config).await?;
            let run = Run {
                cluster,
                case: Arc::new(Case::new(client, format!("case-{number}"))),
                tasks: BTreeMap::new(),
                broken: BTreeSet::new(),
            };
            run.steps(steps).await.with_context(|| name.clone())?;
        }
        Ok(())
    })
    .await?;
    println!("{} cases passed", cases.len());
    Ok(())
}

fn cases() -> anyhow::Result<BTreeMap<String, Vec<Step>>> {
    let mut cases = BTreeMap::new();
    for file in fs::read_dir(std::path::absolute("../../clients/conformance")?)? {
        let file = file?;
        if let Some(stem) = file.file_name().to_string_lossy().strip_suffix(".json") {
            let read: BTreeMap<String, _> = serde_json::from_slice(&fs::read(file.path())?)?;
            for (name, steps) in read {
                cases.insert(format!("{stem}: {name}"), steps);
            }
        }
    }
    Ok(cases)
}

/// A case that is under way.
struct Run<'a> {
    cluster: &'a mut Cluster,
    case: Arc<Case>,
    tasks: BTreeMap<String, JoinHandle<anyhow::Result<Value>>>,
    /// Nodes that are dead or paused.
    broken: BTreeSet<usize>,
}

impl Run<'_> {
    async fn steps(mut self, steps: &[Step]) -> anyhow::Result<()> {
        let nodes = self.cluster.size();
        for (at, step) in steps
            .iter()
            .flat_map(|step| step.unrolled(nodes))
            .enumerate()
        {
            let place = || format!("step {}, {} {}", at + 1, step.operation, step.on);
            let done = timeout(STEP_LIMIT, self.step(&step)).await;
            done.with_context(place)?.with_context(place)?;
        }
        ensure!(self.tasks.is_empty(), "a task was not joined");
        Ok(())
    }

    async fn step(&mut self, step: &Step) -> anyhow::Result<()> {
        match step.operation.as_str() {
            "kill" => self.cluster.kill(step.node).await?,
            "start" => self.cluster.spawn(step.node)?,
            "pause" => self.cluster.pause(step.node)?,
            "resume" => self.cluster.resume(step.node)?,
            _ => return self.check(step).await,
        }
        if !self.broken.remove(&step.node) {
            self.broken.insert(step.node);
        } else if self.broken.is_empty() {
            self.cluster.wait_all_ready().await?;
        }
        Ok(())
    }

    async fn check(&mut self, step: &Step) -> anyhow::Result<()> {
        let outcome = || Box::pin(outcome(Arc::clone(&self.case), step.clone()));
        if let Some(task) = &step.task {
            self.tasks.insert(task.clone(), tokio::spawn(outcome()));
        } else if let Some(wanted) = &step.until {
            let look = || async {
                match outcome().await {
                    Ok(found) if found == *wanted => Ok(()),
                    other => Err(format!("{other:?}")),
                }
            };
            until(wanted.to_string(), REQUEST_LIMIT, look).await?;
        } else if step.operation == "cancel" {
            let task = self.tasks.remove(&step.on).context("no such task")?;
            task.abort();
            ensure!(task.await.is_err(), "it had ended");
        } else {
            let found = if step.operation == "join" {
                self.tasks.remove(&step.on).context("no such task")?.await?
            } else {
                outcome().await
            };
            let (found, expected) = (found?, step.expected());
            ensure!(found == expected, "{found} instead of {expected}");
        }
        Ok(())
    }
}

/// The result of a step, or its refusal.
async fn outcome(case: Arc<Case>, step: Step) -> anyhow::Result<Value> {
    let mut result = Value::Null;
    for _ in 0..step.times.unwrap_or(1) {
        match operations::carry_out(&case, &step).await {
            Ok(value) => result = value,
            Err(error) => return reason::of(&error).map(step::refusal).ok_or(error),
        }
    }
    Ok(result)
}
