//! The quantities that are reported of a run of locks, and how each is computed.
//!
//! Invariant: table, figures and picture take their numbers from here, so they agree.

use crate::{
    bench::ms,
    report::{self, Book, Comparison, Reported, compared, detail},
    scenario::Scenario,
    workload::Measured,
};

/// A quantity of a run of locks.
pub type Quantity = report::Quantity<Measured>;

/// Who is compared with whom.
pub const COMPARISON: Comparison = ("lockstep", "etcd");

/// How fast.
pub const PAIRS: Quantity = compared("pairs/s", "pairs", "pairs/s", 0, Measured::pairs_per_second);
/// The same of a lock that goes from hand to hand.
pub const HANDOVERS: Quantity = compared(
    "hand-overs/s",
    "handovers",
    "handovers/s",
    0,
    Measured::pairs_per_second,
);
/// Half of the pairs take at most so long.
pub const PAIR_P50: Quantity = compared("p50 ms", "pair_p50", "ms", 2, |run| ms(&run.pairs, 0.5));
/// 99 of 100 do.
pub const PAIR_P99: Quantity = compared("p99 ms", "pair_p99", "ms", 2, |run| ms(&run.pairs, 0.99));
/// 999 of 1,000 do.
pub const PAIR_P999: Quantity = compared("p99.9 ms", "pair_p999", "ms", 2, |run| {
    ms(&run.pairs, 0.999)
});
/// Half of the locks are waited for at most so long.
pub const WAIT_P50: Quantity = compared("wait p50 ms", "wait_p50", "ms", 2, |run| {
    ms(&run.waits, 0.5)
});
/// 99 of 100 are.
pub const WAIT_P99: Quantity = compared("wait p99 ms", "wait_p99", "ms", 2, |run| {
    ms(&run.waits, 0.99)
});
/// How unevenly clients wait.
const UNFAIRNESS: Quantity = compared(
    "max/median",
    "wait_max_over_median",
    "ratio",
    2,
    Measured::unfairness,
);

/// Of distinct locks.
const DISTINCT: [Quantity; 4] = [PAIRS, PAIR_P50, PAIR_P99, PAIR_P999];
/// Of one lock that all want.
const HOT: [Quantity; 4] = [HANDOVERS, WAIT_P50, WAIT_P99, UNFAIRNESS];
/// Of one lock that some only read.
const READERS_WRITERS: [Quantity; 4] = [PAIRS, WAIT_P50, WAIT_P99, UNFAIRNESS];

/// At what cost: of all.
const COST: [Quantity; 9] = [
    compared(
        "node CPU",
        "server_cpu_per_1000_pairs",
        "s",
        3,
        Measured::server_seconds,
    ),
    compared("busiest node us", "busiest_cpu", "us", 1, |run| {
        run.usage.busiest() * 1e6 / run.pairs.len() as f64
    }),
    compared(
        "load CPU",
        "load_cpu_per_1000_pairs",
        "s",
        3,
        Measured::load_seconds,
    ),
    detail(
        "fsyncs/pair",
        "fsyncs_per_pair",
        "fsyncs",
        3,
        Measured::syncs_per_pair,
    ),
    detail("ms/fsync", "fsync_mean", "ms", 2, Measured::sync_ms),
    detail(
        "cmds/batch",
        "commands_per_batch",
        "commands",
        1,
        Measured::commands_per_batch,
    ),
    detail(
        "ms CPU/entry",
        "server_cpu_per_entry",
        "ms",
        2,
        Measured::ms_per_entry,
    ),
    detail(
        "entries/fsync",
        "entries_per_fsync",
        "entries",
        1,
        Measured::entries_per_sync,
    ),
    detail(
        "other CPUs",
        "other_programs_cpus",
        "processors",
        2,
        Measured::disturbance,
    ),
];

impl Reported for Scenario {
    type Measured = Measured;

    fn figure(self) -> String {
        self.figure_prefix()
    }

    fn heading(self) -> [String; 2] {
        [self.title(), "clients"].map(str::to_owned)
    }

    fn quantities(self) -> Vec<Quantity> {
        let speed = match self {
            Self::Distinct(_) | Self::Paced(..) | Self::HalfOfPeak(_) => DISTINCT,
            Self::Hot(_) => HOT,
            Self::ReadersWriters(_) => READERS_WRITERS,
        };
        speed.into_iter().chain(COST).collect()
    }
}

/// The table, with a part for each kind of scenario.
#[must_use]
pub fn table(book: &Book<Scenario>) -> String {
    book.table(&[COMPARISON], |runs| {
        [runs.peer.to_owned(), runs.scenario.clients().to_string()]
    })
}

/// One run in one line, for those who wait for the others.
#[must_use]
pub fn progress(round: usize, peer: &str, scenario: Scenario, run: &Measured) -> String {
    format!(
        "round {round}: {peer:<8} {:<13} {:>6.0} pairs/s, p50 {:.2} ms, p99 {:.2} ms, CPU {:.3} + {:.3} s \
         for 1,000; other programs kept {:.2} processors busy",
        scenario.to_string(),
        run.pairs_per_second(),
        ms(&run.pairs, 0.5),
        ms(&run.pairs, 0.99),
        run.server_seconds(),
        run.load_seconds(),
        run.disturbance(),
    )
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use lockstep_harness::figure::{Figures, Goal};

    use super::*;
    use crate::{counters::Counters, load::Times, report::Agreed, usage::Usage};

    fn run(pairs: u64, each: Duration, batches: f64) -> Measured {
        let mut times = Times::new_with_bounds(1_000, 60_000_000_000, 3).unwrap();
        times.record_n(each.as_nanos() as u64, pairs).unwrap();
        Measured {
            seconds: 2.0,
            pairs: times.clone(),
            waits: times,
            usage: Usage {
                servers: 1.0,
                load: 0.5,
                machine: 2.5,
                ..Usage::default()
            },
            counters: Counters {
                syncs: 100.0,
                sync_seconds: 0.2,
                entries: 400.0,
                batches,
                commands: 200.0,
                snapshots: 0.0,
            },
        }
    }

    fn book() -> Book<Scenario> {
        let mut book = Book::default();
        let one = Scenario::Distinct(1);
        for (pairs, each) in [(500, 4), (200, 5), (1, 3)] {
            let each = Duration::from_millis(each);
            book.record("etcd", one, run(pairs, each, f64::NAN));
        }
        for (pairs, each) in [(4_000, 1), (100, 8), (1_000, 2)] {
            let each = Duration::from_millis(each);
            book.record("lockstep", one, run(pairs, each, 50.0));
        }
        book
    }

    fn lines(agreed: &[Agreed]) -> Vec<String> {
        let mut figures = Figures::new("locks");
        book().add_figures(&mut figures, &[COMPARISON], agreed);
        figures.all().iter().map(ToString::to_string).collect()
    }

    #[test]
    fn figures_are_medians_over_the_rounds() {
        let lines = lines(&[Agreed {
            name: "lockstep_1_pair_p50",
            goal: Goal::at_most(1.5),
        }]);
        let first = lines.iter().position(|line| line.contains("lockstep"));
        let first = first.unwrap();
        assert_eq!(lines[first], "figure lockstep_1_pairs 500 pairs/s");
        let p50 = &lines[first + 1];
        assert!(
            p50.starts_with("figure lockstep_1_pair_p50 2") && p50.ends_with("goal <= 1.5 short"),
            "{p50}"
        );
        assert!(lines.contains(&"figure lockstep_1_fsyncs_per_pair 0.1 fsyncs".to_owned()));
        assert!(lines.contains(&"figure lockstep_1_commands_per_batch 4 commands".to_owned()));
        assert!(lines.contains(&"figure lockstep_1_other_programs_cpus 0.5 processors".to_owned()));
    }

    #[test]
    fn ratios_are_those_of_the_medians_and_can_have_goals() {
        let lines = lines(&[Agreed {
            name: "lockstep_1_pairs_over_etcd",
            goal: Goal::at_least(8.0),
        }]);
        let ratio = "figure lockstep_1_pairs_over_etcd 5 ratio goal >= 8 short".to_owned();
        assert!(lines.contains(&ratio), "{lines:?}");
    }

    #[test]
    fn what_a_peer_does_not_count_has_no_figure() {
        let uncounted = lines(&[])
            .into_iter()
            .find(|line| line.contains("etcd_1_commands_per_batch"));
        assert_eq!(uncounted, None);
    }

    #[test]
    fn the_table_sets_peers_side_by_side() {
        let table = table(&book());
        let lines: Vec<&str> = table.lines().collect();
        let starts = [
            "distinct locks     clients  pairs/s",
            "etcd                     1      100",
            "lockstep                 1      500",
            "  lockstep / etcd              5.00",
        ];
        assert_eq!(lines.len(), starts.len(), "{table}");
        for (line, start) in lines.iter().zip(starts) {
            assert!(line.starts_with(start), "{table}");
        }
        let etcd = lines[1].split_whitespace().collect::<Vec<_>>();
        assert_eq!(etcd[11], "-", "{table}");
    }
}
