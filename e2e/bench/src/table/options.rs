//! How much is measured, of which programs, and in which order.
//!
//! Invariant: every other round reverses the order, so that a drift in the machine's speed favours nobody. Each turn
//! starts its own servers and ends them, so that no system pays for another's idle or background work.

use std::{path::PathBuf, time::Duration};

use clap::value_parser;
use lockstep_harness::cluster::{ClusterOptions, Protection};

use super::Setup;
use crate::load::Span;

/// What the names of the figures of `--baseline` begin with.
pub(super) const BASELINE: &str = "baseline_";
/// The same for `--release`.
pub(super) const RELEASE: &str = "release_";

/// How much is measured.
#[derive(Clone, Debug, clap::Args)]
pub struct Options {
    /// One round of a second, on few keys: to try a row, and not to publish it.
    #[arg(long)]
    pub quick: bool,
    /// How often each measurement is made; the median counts.
    #[arg(long, default_value = "5", default_value_if("quick", "true", "1"))]
    #[arg(value_parser = value_parser!(u32).range(1..))]
    pub rounds: u32,
    /// How long each is measured, in milliseconds. The rows `large` and `idle` take a multiple of it, and `java`, `node` and `go` a quarter.
    #[arg(
        long,
        default_value = "5000",
        default_value_if("quick", "true", "1000")
    )]
    #[arg(value_parser = value_parser!(u32).range(100..))]
    pub millis: u32,
    /// Only these loads of the rows that have several, such as hgetall, bull or put_16.
    #[arg(long, value_delimiter = ',')]
    pub loads: Vec<String>,
    /// Another node program that takes turns in every row, such as the one before an optimization.
    #[arg(long)]
    pub baseline: Option<PathBuf>,
    /// The node program of release 7f1a9c18, for the goals of the rows idle, locks, cache and queue.
    #[arg(long)]
    pub release: Option<PathBuf>,
    /// Leaves out other systems.
    #[arg(long)]
    pub no_peers: bool,
    /// Mutual TLS for clients and between servers, in the rows reads, mixed, writes and scripts.
    #[arg(long)]
    pub tls: bool,
    /// How long each system runs in the row soak, in seconds.
    #[arg(long, default_value = "1800", default_value_if("quick", "true", "3"))]
    #[arg(value_parser = value_parser!(u32).range(1..))]
    pub soak_seconds: u32,
    /// The clusters of the scale rows, as NODES:SHARDS.
    #[arg(long, value_delimiter = ',', default_value = "3:1,3:3,3:8,6:6,9:9")]
    #[arg(default_value_if("quick", "true", "3:1"))]
    pub setups: Vec<Setup>,
    /// Callers for each node in the scale rows.
    #[arg(long, default_value_t = 170, value_parser = value_parser!(u16).range(16..))]
    pub callers: u16,
}

/// One system's part of a round.
pub(super) struct Turn<P> {
    pub(super) round: u32,
    /// What the names of its figures begin with.
    pub(super) prefix: &'static str,
    /// None: it is Lockstep's turn.
    pub(super) peer: Option<P>,
    /// Three nodes with the users' defaults, and with the program of this turn.
    pub(super) cluster: ClusterOptions,
}

impl Options {
    /// Connections open during the warm-up, and the load becomes steady.
    pub(super) fn span(&self) -> Span {
        Span {
            warmup: Duration::from_millis(if self.quick { 300 } else { 1_000 }),
            measured: Duration::from_millis(self.millis.into()),
        }
    }

    /// So many keys, or a twentieth of them for a quick run.
    pub(super) const fn keys(&self, keys: u32) -> u32 {
        if self.quick { keys / 20 } else { keys }
    }

    /// Whether the load of this name is measured.
    #[must_use]
    pub fn wants(&self, load: &str) -> bool {
        self.loads.is_empty() || self.loads.iter().any(|wanted| wanted == load)
    }

    /// The turns of all rounds. The first round begins with the node under test.
    pub(super) fn turns<P: Copy>(&self, peers: &[P]) -> Vec<Turn<P>> {
        let mut systems = vec![("", None, None)];
        for (prefix, program) in [(BASELINE, &self.baseline), (RELEASE, &self.release)] {
            if program.is_some() {
                systems.push((prefix, program.clone(), None));
            }
        }
        if !self.no_peers {
            systems.extend(peers.iter().map(|peer| ("", None, Some(*peer))));
        }
        let protection = match self.tls {
            true => Protection::Tls,
            false => Protection::Off,
        };
        let mut turns = Vec::new();
        for round in 0..self.rounds {
            for (prefix, program, peer) in in_order(round, systems.clone()) {
                let cluster = ClusterOptions {
                    program,
                    protection,
                    own_group: true,
                    ..ClusterOptions::new("bench").with_lock_shards(0)
                };
                turns.push(Turn {
                    round,
                    prefix,
                    peer,
                    cluster,
                });
            }
        }
        turns
    }

    /// The turns of a row without a peer.
    pub(super) fn own_turns(&self) -> Vec<Turn<()>> {
        self.turns(&[])
    }
}

/// What a round compares, in that round's order.
pub(super) fn in_order<T>(round: u32, mut items: Vec<T>) -> Vec<T> {
    if round % 2 == 1 {
        items.reverse();
    }
    items
}

#[cfg(test)]
pub(super) mod tests {
    use clap::Parser;

    use super::*;

    #[derive(Parser)]
    struct Cli {
        #[command(flatten)]
        options: Options,
    }

    pub(in crate::table) fn parse(line: &str) -> Options {
        let words = ["bench-table"].into_iter().chain(line.split_whitespace());
        Cli::try_parse_from(words).unwrap().options
    }

    #[test]
    fn a_quick_run_changes_only_the_defaults() {
        let sizes = |line: &str| {
            let options = parse(line);
            (options.rounds, options.millis, options.setups.len())
        };
        assert_eq!(sizes(""), (5, 5_000, 5));
        assert_eq!(sizes("--quick"), (1, 1_000, 1));
        assert_eq!(sizes("--quick --rounds 3"), (3, 1_000, 1));
    }

    #[test]
    fn programs_and_peers_alternate() {
        let order = |line: &str| -> Vec<String> {
            let turns = parse(line).turns(&["etcd"]).into_iter();
            let name = |turn: Turn<&str>| {
                let program = turn.cluster.program.unwrap_or_else(|| "new".into());
                let program = program.to_str().unwrap();
                format!("{}{}", turn.prefix, turn.peer.unwrap_or(program))
            };
            turns.map(name).collect()
        };
        assert_eq!(
            order("--rounds 2 --baseline old"),
            ["new", "baseline_old", "etcd", "etcd", "baseline_old", "new"]
        );
        assert_eq!(order("--rounds 1 --no-peers"), ["new"]);
    }
}
