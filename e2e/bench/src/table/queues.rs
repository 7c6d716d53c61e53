//! One queue beside JetStream's and RabbitMQ's.
//!
//! Invariant: all three sync before they confirm, and each run has new queues.

use anyhow::{Context as _, ensure};

use super::{Options, samples::Samples};
use crate::{
    peer::Lockstep,
    program::tolerate,
    queues::{
        jetstream::{self, JetStream},
        peer::Peer,
        rabbitmq::{self, RabbitMq},
        scenario::{Load, Scenario},
        workload,
    },
};

pub(super) const SCENARIO: Scenario = Scenario {
    load: Load::Producers(512),
    bytes: 1_024,
    queues: 1,
};

#[derive(Clone, Copy)]
enum Other {
    JetStream,
    RabbitMq,
}

pub(super) async fn measure(options: &Options, samples: &mut Samples) -> anyhow::Result<()> {
    for turn in options.turns(&[Other::JetStream, Other::RabbitMq]) {
        samples.prefix = turn.prefix;
        match turn.peer {
            None => {
                let nodes = Box::pin(Lockstep::with_options(0, turn.cluster)).await?;
                run_once(nodes, options, samples).await?;
            }
            Some(Other::JetStream) => {
                let started = Box::pin(start_jetstream(samples)).await;
                if let Some(peer) = tolerate("JetStream", started) {
                    run_once(peer, options, samples).await?;
                }
            }
            Some(Other::RabbitMq) => {
                let started = Box::pin(start_rabbitmq(samples)).await;
                if let Some(peer) = tolerate("RabbitMQ", started) {
                    run_once(peer, options, samples).await?;
                }
            }
        }
    }
    Ok(())
}

async fn run_once(
    mut peer: impl Peer,
    options: &Options,
    samples: &mut Samples,
) -> anyhow::Result<()> {
    let name = format!("queue_{}", peer.name());
    run(&mut peer, &name, SCENARIO, 0, options, samples).await
}

pub(super) async fn start_rabbitmq(samples: &mut Samples) -> anyhow::Result<RabbitMq> {
    let program = rabbitmq::program().context("name its server in LOCKSTEP_RABBITMQ")?;
    samples
        .versions
        .insert("rabbitmq", rabbitmq::version(&program));
    RabbitMq::start(&program).await
}

async fn start_jetstream(samples: &mut Samples) -> anyhow::Result<JetStream> {
    let program = jetstream::program().context("name its server in LOCKSTEP_NATS")?;
    let version = jetstream::version(&program).await?;
    ensure!(
        jetstream::knows_sync_interval(&version),
        "{version} cannot sync before it confirms: put nats-server 2.10 or later in the PATH"
    );
    samples.versions.insert("jetstream", version);
    JetStream::start(&program, jetstream::Sync::Always).await
}

pub(super) async fn run(
    peer: &mut impl Peer,
    name: &str,
    scenario: Scenario,
    round: u32,
    options: &Options,
    samples: &mut Samples,
) -> anyhow::Result<()> {
    let queue = format!("bench-{round}");
    let run = Box::pin(workload::run(&*peer, &queue, scenario, options.span())).await;
    let run = run.map_err(|error| peer.explain(error))?;
    samples.record_timed(name, &run.confirmed, run.seconds, run.usage);
    let consumed = run.received.len() as f64 / run.seconds;
    samples.record(format!("{name}_consumed"), consumed, "ops/s");
    if let Some(counters) = run.counters {
        let entries = counters.batches / run.confirmed.len() as f64;
        samples.record(format!("{name}_entries_per_message"), entries, "entries");
    }
    Ok(())
}
