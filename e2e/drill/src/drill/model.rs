//! Runs the [model-based test](crate::model_based): many programs, each on a cluster of its own.

use std::{
    collections::BTreeSet,
    fmt::Write as _,
    time::{Duration, Instant},
};

use futures::{StreamExt as _, future::ready, stream};
use lockstep_harness::{
    cluster::ClusterOptions,
    console::say,
    figure::{Figures, Goal},
};

use super::Outcome;
use crate::{
    checker::{Verdict, Violation},
    model_based::{Ending, Finding, Step, Stop, generate, run, shrink},
};

/// How often an inconclusive program is run. A busy machine can make a step too slow to be judged, but not each time.
const ATTEMPTS: usize = 4;

/// What the model-based test is asked to do.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ModelOptions {
    /// How many programs run.
    pub programs: u64,
    /// No program begins after this.
    pub limit: Option<Duration>,
    /// Steps of each program.
    pub steps: usize,
    /// How many run at a time.
    pub jobs: usize,
    /// Most runs that are spent on shrinking each kind of finding.
    pub shrink_runs: usize,
    /// Of the first program. Each of the others has the next number.
    pub seed: u64,
}

impl ModelOptions {
    fn program(&self, seed: u64) -> Vec<Step> {
        generate(seed, self.steps)
    }
}

/// Runs programs, and reports each one that finds something. The first finding of each kind is shrunk.
///
/// # Errors
/// If the harness itself fails, no step could be judged, or a node panics in an inconclusive run.
pub async fn model(options: ModelOptions, cluster: ClusterOptions) -> anyhow::Result<Outcome> {
    say(format_args!("model: seed {}", options.seed));
    let began = Instant::now();
    let seeds = stream::iter(0..options.programs).map(|nth| options.seed.wrapping_add(nth));
    let seeds =
        seeds.take_while(|_| ready(options.limit.is_none_or(|limit| began.elapsed() < limit)));
    let one = async |seed| (seed, run_to_verdict(seed, &options, &cluster).await);
    let mut endings = std::pin::pin!(seeds.map(one).buffer_unordered(options.jobs.max(1)));
    let (mut programs, mut steps, mut inconclusive) = (0_u32, 0, 0_u32);
    let (mut found, mut kept, mut verdict) = (Vec::new(), None, Verdict::default());
    while let Some((seed, ending)) = endings.next().await {
        let Ending {
            checked,
            stop,
            mut cluster,
        } = ending?;
        if stop.is_none() {
            super::compare_replicas(&mut cluster, &mut verdict).await;
        }
        for panic in cluster.end() {
            verdict.report(Violation::Panic(format!("seed {seed}: {panic}")));
        }
        programs += 1;
        steps += checked;
        match stop {
            None => say(format_args!("seed {seed}: {checked} steps agree")),
            Some(Stop::Inconclusive(why)) => {
                inconclusive += 1;
                say(format_args!(
                    "seed {seed}: inconclusive after {checked} steps: {why}"
                ));
            }
            Some(Stop::Finding(finding)) => {
                let step = options.program(seed).into_iter().nth(checked);
                say(format_args!(
                    "seed {seed}: after {checked} steps, at {step:?}: {finding}"
                ));
                if kept.is_none() {
                    cluster.keep();
                    kept = Some(cluster.dir().to_owned());
                }
                found.push((seed, checked, finding));
            }
        }
    }
    let mut figures = Figures::new("model");
    figures.set("seed", options.seed);
    figures.note("seconds", began.elapsed().as_secs_f64(), "s");
    figures.note("programs", programs.into(), "count");
    let none = Goal::exactly(0.0);
    figures.judge("programs_inconclusive", inconclusive.into(), "count", none);
    figures.note("steps_checked", steps as f64, "count");
    figures.judge("findings", found.len() as f64, "count", none);
    let has_found = !found.is_empty() || !verdict.is_clean();
    anyhow::ensure!(steps > 0 || has_found, "no step could be judged");

    report(found, &options, &cluster, &mut verdict).await?;
    Ok(Outcome {
        kept,
        ..Outcome::new(figures, verdict)
    })
}

/// Runs a program again while it is inconclusive, up to [`ATTEMPTS`] times.
async fn run_to_verdict(
    seed: u64,
    options: &ModelOptions,
    cluster: &ClusterOptions,
) -> anyhow::Result<Ending> {
    let program = options.program(seed);
    for _ in 1..ATTEMPTS {
        let mut ending = run(&program, cluster).await?;
        let Some(Stop::Inconclusive(why)) = &ending.stop else {
            return Ok(ending);
        };
        say(format_args!("seed {seed}: inconclusive, retrying: {why}"));
        let panics = ending.cluster.end();
        anyhow::ensure!(panics.is_empty(), "seed {seed}: {panics:?}");
    }
    run(&program, cluster).await
}

/// Adds findings, each with its seed and the steps before it, to the verdict. The first of each rule is shrunk.
async fn report(
    found: Vec<(u64, usize, Finding)>,
    options: &ModelOptions,
    cluster: &ClusterOptions,
    verdict: &mut Verdict,
) -> anyhow::Result<()> {
    let mut rules = BTreeSet::new();
    for (seed, checked, finding) in found {
        let mut what = format!(
            "{finding} (--seed {seed} --cycles 1 --steps {})",
            options.steps
        );
        if options.shrink_runs > 0 && rules.insert(finding.rule) {
            let mut program = options.program(seed);
            program.truncate(checked + 1);
            for step in shortest(program, &finding, options, cluster).await {
                write!(what, "\n    {step:?}")?;
            }
        }
        verdict.report(Violation::Unmet { what });
    }
    Ok(())
}

async fn shortest(
    program: Vec<Step>,
    finding: &Finding,
    options: &ModelOptions,
    cluster: &ClusterOptions,
) -> Vec<Step> {
    say(format_args!(
        "shrinking {} steps: {}",
        program.len(),
        finding.rule
    ));
    let fails = async |shorter: &[Step]| {
        let mut ending = run(shorter, cluster).await.ok()?;
        // The drill has failed already, and the finding is still to be shown.
        ending.cluster.end().into_iter().for_each(say);
        let is_same =
            matches!(ending.stop, Some(Stop::Finding(again)) if again.rule == finding.rule);
        is_same.then_some(ending.checked + 1)
    };
    shrink(program, options.shrink_runs, fails).await
}
