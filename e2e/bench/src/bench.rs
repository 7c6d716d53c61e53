//! The order of the runs: every scenario of every peer once per round, for several rounds.
//!
//! Invariant: rounds interleave scenarios and peers, and every other round reverses the peers, so
//! that whatever else the machine does affects all of them alike. Only one peer's servers run at a
//! time, and they are new in each round. A figure is the median over the rounds.

use std::num::NonZeroUsize;

use anyhow::Context as _;

use crate::{
    load::{Span, Times},
    peer::Peer,
    report::Book,
    scenario::Scenario,
    workload::{self, Measured},
};

/// What to run.
#[derive(Clone, Debug)]
pub struct Plan {
    /// In this order in each round.
    pub scenarios: Vec<Scenario>,
    /// How long each.
    pub span: Span,
    /// How often each.
    pub rounds: usize,
}

impl Plan {
    /// The most clients that any scenario has.
    #[must_use]
    pub fn most_clients(&self) -> usize {
        let clients = self.scenarios.iter().map(|scenario| scenario.clients());
        clients.max().unwrap_or_default()
    }
}

impl Book<Scenario> {
    /// The scenario to run: with its rate, if that follows from the peer's last run.
    fn with_rate(&self, peer: &str, scenario: Scenario) -> anyhow::Result<Scenario> {
        let Scenario::HalfOfPeak(clients) = scenario else {
            return Ok(scenario);
        };
        let peak = Scenario::Distinct(clients);
        let last = self.of(peer, peak).and_then(|runs| runs.runs.last());
        let last = last.with_context(|| format!("{scenario} needs {peak} before it"))?;
        let rate = NonZeroUsize::new((last.pairs_per_second() / 2.0) as usize);
        Ok(Scenario::Paced(clients, rate.unwrap_or(NonZeroUsize::MIN)))
    }
}

/// Runs every scenario once against one peer, and ends the peer. `done` hears of each run as it
/// ends.
///
/// # Errors
/// As [`workload::run`]; the first error ends all.
pub async fn round<P: Peer>(
    mut peer: P,
    plan: &Plan,
    book: &mut Book<Scenario>,
    mut done: impl FnMut(&'static str, Scenario, &Measured),
) -> anyhow::Result<()> {
    let name = peer.name();
    for scenario in &plan.scenarios {
        match workload::run(&peer, book.with_rate(name, *scenario)?, plan.span).await {
            Ok(measured) => {
                done(name, *scenario, &measured);
                book.record(name, *scenario, measured);
            }
            Err(error) => {
                let error = error.context(format!("{name}, {scenario}"));
                return Err(peer.explain(error));
            }
        }
    }
    Ok(())
}

impl Measured {
    /// Locks taken and given back, a second.
    #[must_use]
    pub fn pairs_per_second(&self) -> f64 {
        self.count() / self.seconds
    }

    /// Synced writes of all servers, for each pair.
    #[must_use]
    pub fn syncs_per_pair(&self) -> f64 {
        self.counters.syncs / self.count()
    }

    /// How long a synced write takes, in milliseconds.
    #[must_use]
    pub fn sync_ms(&self) -> f64 {
        self.counters.sync_seconds * 1e3 / self.counters.syncs
    }

    /// Commands in a batch: one entry of one shard's log.
    #[must_use]
    pub fn commands_per_batch(&self) -> f64 {
        self.counters.commands / self.counters.batches
    }

    /// Processor time of all servers for each entry of a shard's log, in milliseconds.
    #[must_use]
    pub fn ms_per_entry(&self) -> f64 {
        self.usage.servers * 1e3 / self.counters.batches
    }

    /// Log entries of all shards in one synced write.
    #[must_use]
    pub fn entries_per_sync(&self) -> f64 {
        self.counters.entries / self.counters.syncs
    }

    /// Processor seconds of all servers for 1,000 pairs.
    #[must_use]
    pub fn server_seconds(&self) -> f64 {
        self.usage.servers * 1e3 / self.count()
    }

    /// Processor seconds of the load for 1,000 pairs.
    #[must_use]
    pub fn load_seconds(&self) -> f64 {
        self.usage.load * 1e3 / self.count()
    }

    /// How many processors other programs kept busy meanwhile: what disturbed the measurement.
    #[must_use]
    pub fn disturbance(&self) -> f64 {
        self.usage.others() / self.seconds
    }

    /// The longest wait over the median one: 1 if all wait alike.
    #[must_use]
    pub fn unfairness(&self) -> f64 {
        ms(&self.waits, 1.0) / ms(&self.waits, 0.5)
    }

    fn count(&self) -> f64 {
        self.pairs.len() as f64
    }
}

/// A quantile in milliseconds.
#[must_use]
pub fn ms(times: &Times, q: f64) -> f64 {
    times.value_at_quantile(q) as f64 / 1e6
}
