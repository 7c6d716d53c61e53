//! The same calls through Lockstep's client and through the usual library of a language.
//!
//! Each library has a program of its own, which gets `LIBRARY ADDRESS[,ADDRESS] KEYS` and then takes orders. Programs and
//! servers stay up between the windows, so that JIT compilers have to warm up only once.
//!
//! Invariant: one library works at a time, once all servers are quiet, and every other round reverses their order.

use std::{net::SocketAddr, ops::Range, time::Duration};

use anyhow::Context as _;
use lockstep_harness::cluster::ClusterOptions;

use super::{
    languages::{Comparison, Language, MANY},
    program::{Program, Window},
    system::System,
};
use crate::{
    load::Span,
    program::tolerate,
    table::{Options, options::in_order, port::until_quiet, samples::Samples},
};

pub(in crate::table) async fn measure(
    language: &Language,
    options: &Options,
    samples: &mut Samples,
) -> anyhow::Result<()> {
    let rounds_per_start = if language.restarts { 1 } else { options.rounds };
    for comparison in language.comparisons {
        if comparison.wanted(options).next().is_none() {
            continue;
        }
        // The harness runs one cluster at a time, so a baseline gets runs of its own.
        let turns = options.own_turns().into_iter();
        for turn in turns.filter(|turn| turn.round % rounds_per_start == 0) {
            samples.prefix = turn.prefix;
            let rounds = turn.round..turn.round + rounds_per_start;
            let mut run = Run {
                language,
                comparison,
                options,
                sides: Vec::new(),
                systems: Vec::new(),
            };
            let ran = Box::pin(run.measure(turn.cluster, rounds, samples)).await;
            ran.map_err(|error| run.explain(error))?;
        }
    }
    Ok(())
}

/// One comparison's programs and servers.
struct Run<'a> {
    language: &'a Language,
    comparison: &'a Comparison,
    options: &'a Options,
    sides: Vec<Side>,
    systems: Vec<System>,
}

/// One library on one system.
struct Side {
    library: &'static str,
    program: Program,
}

impl Run<'_> {
    async fn measure(
        &mut self,
        nodes: ClusterOptions,
        rounds: Range<u32>,
        samples: &mut Samples,
    ) -> anyhow::Result<()> {
        Box::pin(self.start(nodes, samples)).await?;
        let mut loads = Vec::new();
        for (name, _) in self.comparison.wanted(self.options) {
            let (call, callers) = name.split_once('_').context("a load has no callers")?;
            loads.push((call, callers.parse::<u16>()?));
        }
        self.warm_up(loads.iter().map(|(call, _)| *call).collect())
            .await?;
        let Span { warmup, measured } = self.options.span();
        let [warmup, measured] = [warmup, measured].map(|it| it.mul_f64(self.language.window));
        let systems = self.systems.iter();
        let servers: Vec<_> = systems.flat_map(|it| &it.processes).copied().collect();
        for round in rounds {
            for (call, callers) in &loads {
                for side in in_order(round, self.sides.iter_mut().collect()) {
                    until_quiet(&servers).await?;
                    let span = Span { warmup, measured };
                    let window = side.order(call, *callers, span).await?;
                    let name = format!("{}_{call}_{callers}_{}", self.language.name, side.library);
                    window.record(&name, samples)?;
                }
            }
        }
        for side in &mut self.sides {
            side.program.end().await.context(side.library)?;
        }
        Ok(())
    }

    async fn start(&mut self, nodes: ClusterOptions, samples: &mut Samples) -> anyhow::Result<()> {
        let Comparison { library, peer, .. } = *self.comparison;
        let has_peers = !self.options.no_peers;
        let (system, nodes) = System::lockstep(nodes).await?;
        self.systems.push(system);
        let own: Vec<_> = nodes.iter().map(|node| node.client).collect();
        self.add_side("lockstep", &own).await?;
        if has_peers && peer.is_none() {
            let port: Vec<_> = nodes.iter().map(|node| node.redis).collect();
            self.add_side(library, &port).await?;
        }
        if let Some(peer) = peer.filter(|_| has_peers) {
            let started = Box::pin(System::peer(peer, samples)).await;
            if let Some((system, leader)) = tolerate(&format!("{peer:?}"), started) {
                self.systems.push(system);
                self.add_side(library, &[leader]).await?;
            }
        }
        Ok(())
    }

    /// Starts a library's program on the system that was started last.
    async fn add_side(
        &mut self,
        library: &'static str,
        addresses: &[SocketAddr],
    ) -> anyhow::Result<()> {
        let system = self.systems.last().context("no servers run")?;
        let addresses: Vec<_> = addresses.iter().map(ToString::to_string).collect();
        let keys = self.options.keys(self.language.keys).to_string();
        let mut command = (self.language.command)();
        command.args([library, &addresses.join(","), &keys]);
        let mut program = Program::start(command, &system.processes)?;
        program.ready().await.context(library)?;
        self.sides.push(Side { library, program });
        Ok(())
    }

    async fn warm_up(&mut self, mut calls: Vec<&str>) -> anyhow::Result<()> {
        let time = self.options.span().measured.mul_f64(self.comparison.warmup);
        if time.is_zero() {
            return Ok(());
        }
        let span = Span {
            warmup: Duration::ZERO,
            measured: time,
        };
        calls.dedup();
        for call in calls {
            for side in &mut self.sides {
                side.order(call, MANY, span).await?;
            }
        }
        Ok(())
    }

    fn explain(&mut self, error: anyhow::Error) -> anyhow::Error {
        let systems = self.systems.iter_mut();
        systems.fold(error, |error, system| (system.explain)(error))
    }
}

impl Side {
    async fn order(&mut self, call: &str, callers: u16, span: Span) -> anyhow::Result<Window> {
        let window = self.program.order(call, callers, span).await;
        window.with_context(|| format!("{call}_{callers} with {}", self.library))
    }
}
