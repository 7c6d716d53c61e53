//! Runs one program on a new cluster.
//!
//! Invariant: a step begins only when cluster and model have just agreed, and nothing ends within [`GUARD`].

use std::time::{Duration, Instant};

use lockstep_harness::{
    cluster::{Cluster, ClusterOptions},
    poll::POLL_EVERY,
};
use tokio::time::sleep_until;

use super::{
    cache::{self, Namespaces},
    deadline::Deadline,
    finding::{Stop, agree},
    nodes::Nodes,
    program::{SHARDS, Span, Step},
    queues::{self, Queues},
    space::{LOG_BUDGET_MIB, Usage, churn},
};

/// Time for one step. Longer than a `Receive` that finds nothing takes.
const GUARD: Duration = Duration::from_millis(900);
/// How long leases, delays, moves and eviction may lag. A queue that was full is tried again every 30 seconds.
const SETTLE_LIMIT: Duration = Duration::from_secs(45);
/// How much less exact a deadline may be after a failover, an outage or a restore.
const RESTART_SLACK: Duration = Duration::from_millis(500);

/// How a program ended.
pub struct Ending {
    /// How many of its steps were done and checked.
    pub checked: usize,
    /// Why it ended early; none if all agreed.
    pub stop: Option<Stop>,
    /// The cluster, still running.
    pub cluster: Cluster,
}

/// Runs a program on a new cluster.
///
/// # Errors
/// If the cluster does not start.
pub async fn run(program: &[Step], options: &ClusterOptions) -> anyhow::Result<Ending> {
    let options = options
        .clone()
        .with_env("LOCKSTEP_LOG_BUDGET_MIB", LOG_BUDGET_MIB);
    let cluster = Cluster::start(options.with_shards(SHARDS)).await?;
    let usage = Usage::of(&cluster).await?;
    let mut run = Run {
        nodes: Nodes::of(&cluster)?,
        cluster,
        queues: vec![Queues::default()],
        namespaces: Namespaces::default(),
        checked: 0,
    };
    let stop = run.all(program, usage).await.err();
    let Run {
        checked, cluster, ..
    } = run;
    Ok(Ending {
        checked,
        stop,
        cluster,
    })
}

struct Run {
    cluster: Cluster,
    nodes: Nodes,
    /// One model, or several while the manual allows any of them.
    queues: Vec<Queues>,
    namespaces: Namespaces,
    checked: usize,
}

impl Run {
    async fn all(&mut self, program: &[Step], usage: Usage) -> Result<(), Stop> {
        for step in program {
            let began = Instant::now();
            let before = self.next_end(began);
            let done = self.step(step).await;
            // Also what the step itself has set, and a lease that it took.
            let next = before.into_iter().chain(self.next_end(began)).min();
            let is_late = next.is_some_and(|next| next <= Instant::now());
            let is_timed = matches!(
                step,
                Step::Queue { .. } | Step::Topic { .. } | Step::Cache { .. }
            );
            let checked = match done {
                Ok(()) => self.settle().await,
                Err(stop) => Err(stop),
            };
            match checked {
                Err(Stop::Finding(finding)) if is_late && is_timed => {
                    return Err(Stop::Inconclusive(format!(
                        "the step took too long to judge that {finding}"
                    )));
                }
                other => other?,
            }
            self.checked += 1;
        }
        usage.check_return(&self.cluster, self.nodes.get(0)?).await
    }

    async fn step(&mut self, step: &Step) -> Result<(), Stop> {
        match step {
            Step::Queue { node, queue, call } => {
                let mut model = self.queues.pop().unwrap_or_default();
                let other = queues::call(&mut model, self.nodes.get(*node)?, *queue, call).await;
                self.queues.push(model);
                self.queues.extend(other?);
                return Ok(());
            }
            Step::Topic { node, topic, call } => {
                let mut model = self.queues.pop().unwrap_or_default();
                let done =
                    queues::topics::call(&mut model, self.nodes.get(*node)?, *topic, call).await;
                self.queues.push(model);
                return done;
            }
            Step::Cache {
                node,
                namespace,
                call,
            } => {
                return cache::call(
                    &mut self.namespaces,
                    self.nodes.get(*node)?,
                    *namespace,
                    call,
                )
                .await;
            }
            Step::Churn => return churn(self.nodes.get(self.checked)?).await,
            Step::RestoreIntoSource => return self.restore_into_source().await,
            Step::Kill(node) => {
                self.cluster.kill(*node).await?;
                self.cluster.restart(*node).await?;
            }
            Step::Restart(node) => {
                self.cluster.terminate(*node).await?;
                self.cluster.restart(*node).await?;
            }
            Step::Outage => {
                self.cluster.kill_all().await?;
                // The outage is the fault, not a wait for something.
                tokio::time::sleep(Span::Short.duration()).await;
                self.cluster.spawn_all()?;
            }
            Step::Restore => self.restore().await?,
        }
        self.cluster.wait_all_ready().await?;
        self.nodes = Nodes::of(&self.cluster)?;
        self.deadlines()
            .for_each(|deadline| deadline.widen(RESTART_SLACK));
        Ok(())
    }

    async fn save(&self) -> Result<String, Stop> {
        let file = self.cluster.dir().join(format!("{}.backup", self.checked));
        let file = file.display().to_string();
        let saved = self.cluster.lockstepctl(&["backup", "save", &file]).await;
        saved.map_err(|error| Stop::found("a backup can be saved", format!("{error:#}")))?;
        Ok(file)
    }

    async fn restore(&mut self) -> Result<(), Stop> {
        let file = self.save().await?;
        self.cluster.kill_all().await?;
        for node in 0..self.cluster.size() {
            self.cluster.wipe(node)?;
        }
        self.cluster.spawn_all()?;
        self.cluster.wait_all_ready().await?;
        for _ in 0..2 {
            let restored = self
                .cluster
                .lockstepctl(&["backup", "restore", &file])
                .await;
            restored.map_err(|error| {
                Stop::found("a restore works, and can be repeated", format!("{error:#}"))
            })?;
        }
        self.queues.iter_mut().for_each(Queues::restore);
        Ok(())
    }

    async fn restore_into_source(&mut self) -> Result<(), Stop> {
        if self.namespaces.is_empty() && self.queues.iter().all(Queues::is_empty) {
            return Ok(());
        }
        let file = self.save().await?;
        let restored = self
            .cluster
            .lockstepctl(&["backup", "restore", &file])
            .await;
        agree("a cluster in use refuses a restore", &None, &restored.ok())
    }

    fn deadlines(&mut self) -> impl Iterator<Item = &mut Deadline> {
        let of_queues = self.queues.iter_mut().flat_map(Queues::deadlines);
        of_queues.chain(self.namespaces.deadlines())
    }

    /// The earliest time at which something may end that was not over at `since`.
    fn next_end(&mut self, since: Instant) -> Option<Instant> {
        let open = self.deadlines().filter(|it| !it.is_over(since));
        open.map(|it| it.earliest).min()
    }

    /// Waits until cluster and model agree, with time left for a step.
    async fn settle(&mut self) -> Result<(), Stop> {
        let limit = Instant::now() + SETTLE_LIMIT;
        loop {
            let now = Instant::now();
            let near = self
                .deadlines()
                .filter(|it| !it.is_over(now) && it.earliest <= now + GUARD);
            if let Some(over) = near.map(|it| it.latest).max() {
                sleep_until(over.into()).await;
                continue;
            }
            self.queues.iter_mut().for_each(|model| model.advance(now));
            self.namespaces.advance(now);
            match self.compare(now).await? {
                Look::Agrees => return Ok(()),
                Look::Differs(stop) if now > limit => return Err(stop),
                Look::Differs(_) | Look::TooLate => tokio::time::sleep(POLL_EVERY).await,
            }
        }
    }

    /// Fails at once for what may not lag.
    async fn compare(&mut self, now: Instant) -> Result<Look, Stop> {
        let node = self.nodes.get(self.checked)?;
        let (of_queues, of_cache) =
            match tokio::try_join!(queues::observe(node), cache::observe(node)) {
                Ok(observed) => observed,
                Err(stop @ Stop::Inconclusive(_)) => return Ok(Look::Differs(stop)),
                Err(stop @ Stop::Finding(_)) => return Err(stop),
            };
        if self
            .next_end(now)
            .is_some_and(|next| next <= Instant::now() + GUARD)
        {
            return Ok(Look::TooLate);
        }
        cache::compare_values(&mut self.namespaces, &of_cache)?;
        if let Some(model) = self.queues.first() {
            of_queues.check_nothing_returns(model)?;
        }
        let mut look = Look::Agrees;
        for mut model in self.queues.clone().into_iter().rev() {
            match queues::compare(&mut model, &of_queues) {
                Ok(()) => {
                    self.queues = vec![model];
                    let counts = cache::compare_counts(&self.namespaces, &of_cache);
                    return Ok(counts.map_or_else(Look::Differs, |()| Look::Agrees));
                }
                Err(stop) => look = Look::Differs(stop),
            }
        }
        Ok(look)
    }
}

/// What one look at the cluster gave.
enum Look {
    Agrees,
    Differs(Stop),
    /// Something may have ended meanwhile, or is about to.
    TooLate,
}
