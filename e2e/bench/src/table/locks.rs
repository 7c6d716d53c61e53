//! Locks beside etcd's and ZooKeeper's.
//!
//! Invariant: ZooKeeper is measured only after its JVMs have compiled the code under load.

use anyhow::Context as _;

use super::{Options, samples::Samples};
use crate::{
    load::Span,
    peer::{Etcd, Lockstep, Peer, ZooKeeper, etcd, zookeeper},
    program::tolerate,
    scenario::Scenario,
    workload,
};

const MOST_CLIENTS: usize = 256;
const SCENARIOS: [&str; 3] = ["distinct:1", "paced:256:2000", "distinct:256"];
/// The JVMs warm up for so many times the length of a measurement.
const JIT_SPANS: u32 = 6;

#[derive(Clone, Copy)]
enum Other {
    Etcd,
    ZooKeeper,
}

pub(super) async fn measure(options: &Options, samples: &mut Samples) -> anyhow::Result<()> {
    for turn in options.turns(&[Other::Etcd, Other::ZooKeeper]) {
        samples.prefix = turn.prefix;
        match turn.peer {
            None => {
                let nodes = Box::pin(Lockstep::with_options(MOST_CLIENTS, turn.cluster)).await?;
                Box::pin(run(nodes, options, samples)).await?;
            }
            Some(Other::Etcd) => {
                let started = Box::pin(start_etcd(samples)).await;
                if let Some(peer) = tolerate("etcd", started) {
                    Box::pin(run(peer, options, samples)).await?;
                }
            }
            Some(Other::ZooKeeper) => {
                let started = Box::pin(warm_zookeeper(options, samples)).await;
                if let Some(peer) = tolerate("ZooKeeper", started) {
                    Box::pin(run(peer, options, samples)).await?;
                }
            }
        }
    }
    Ok(())
}

pub(super) async fn start_etcd(samples: &mut Samples) -> anyhow::Result<Etcd> {
    let program = etcd::program().context("name its program in LOCKSTEP_ETCD")?;
    let version = etcd::version(&program).await?;
    samples.versions.insert("etcd", version);
    Etcd::start(&program, MOST_CLIENTS).await
}

pub(super) async fn start_zookeeper(samples: &mut Samples) -> anyhow::Result<ZooKeeper> {
    let program = zookeeper::program().context("name its program in LOCKSTEP_ZOOKEEPER")?;
    let peer = ZooKeeper::start(&program).await?;
    samples.versions.insert("zookeeper", peer.version.clone());
    Ok(peer)
}

async fn warm_zookeeper(options: &Options, samples: &mut Samples) -> anyhow::Result<ZooKeeper> {
    let mut peer = start_zookeeper(samples).await?;
    let span = Span {
        measured: options.span().measured * JIT_SPANS,
        ..options.span()
    };
    let warmed = workload::run(&peer, Scenario::Distinct(MOST_CLIENTS), span).await;
    warmed.map_err(|error| peer.explain(error))?;
    Ok(peer)
}

async fn run(mut peer: impl Peer, options: &Options, samples: &mut Samples) -> anyhow::Result<()> {
    for scenario in SCENARIOS {
        let scenario = scenario.parse::<Scenario>().map_err(anyhow::Error::msg)?;
        let run = workload::run(&peer, scenario, options.span()).await;
        let run = run.map_err(|error| peer.explain(error))?;
        let name = format!("locks_{}_{}", scenario.figure_prefix(), peer.name());
        samples.record_timed(&name, &run.pairs, run.seconds, run.usage);
        if run.sync_ms().is_finite() {
            samples.record(format!("{name}_sync"), run.sync_ms(), "ms");
        }
    }
    Ok(())
}
