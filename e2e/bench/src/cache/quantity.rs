//! The quantities that are reported of a run of a cache.

use lockstep_harness::figure::Figures;

use super::{scenario::Scenario, workload::Measured};
use crate::{
    load::Times,
    report::{Agreed, Book, Comparison, Quantity, Reported, add, compared, detail},
};

/// Which stores are compared by their rates.
pub const COMPARISONS: [Comparison; 6] = [
    ("one_shard", "redis_synced"),
    ("one_shard", "redis_replicated"),
    ("lockstep", "redis_synced"),
    ("lockstep", "redis_replicated"),
    ("back", "redis_synced"),
    ("local", "through"),
];

const QUANTITIES: [Quantity<Measured>; 11] = [
    compared("ops/s", "ops", "ops/s", 0, |run| run.count() / run.seconds),
    compared("read p50 us", "read_p50", "us", 0, |run| {
        us(&run.reads, 0.5)
    }),
    detail("p99 us", "read_p99", "us", 0, |run| us(&run.reads, 0.99)),
    detail("write p50 us", "write_p50", "us", 0, |run| {
        us(&run.writes, 0.5)
    }),
    detail("p99 us", "write_p99", "us", 0, |run| us(&run.writes, 0.99)),
    detail(
        "messages/write",
        "messages_per_write",
        "messages",
        1,
        |run| run.per_write(run.counts.messages),
    ),
    detail("entries/write", "entries_per_write", "entries", 3, |run| {
        run.per_write(run.counts.entries)
    }),
    detail("fsyncs/write", "fsyncs_per_write", "fsyncs", 3, |run| {
        run.per_write(run.counts.syncs)
    }),
    detail("server CPU us", "server_cpu", "us", 1, Measured::server_us),
    compared("busiest node us", "busiest_cpu", "us", 1, |run| {
        run.usage.busiest() * 1e6 / run.count()
    }),
    detail("load CPU us", "load_cpu", "us", 1, |run| {
        run.usage.load * 1e6 / run.count()
    }),
];

/// A quantile in microseconds; not a number if there are none.
fn us(times: &Times, q: f64) -> f64 {
    if times.is_empty() {
        return f64::NAN;
    }
    times.value_at_quantile(q) as f64 / 1e3
}

impl Measured {
    fn server_us(&self) -> f64 {
        self.usage.servers * 1e6 / self.count()
    }

    fn per_write(&self, count: f64) -> f64 {
        match self.writes.len() {
            0 => f64::NAN,
            writes => count / writes as f64,
        }
    }

    fn count(&self) -> f64 {
        (self.reads.len() + self.writes.len()) as f64
    }
}

impl Reported for Scenario {
    type Measured = Measured;

    fn figure(self) -> String {
        self.figure_prefix()
    }

    fn heading(self) -> [String; 2] {
        [self.to_string(), self.mix.title().to_owned()]
    }

    fn quantities(self) -> Vec<Quantity<Measured>> {
        QUANTITIES.into()
    }
}

/// Adds the figures of all runs, the ratios between stores, and those between numbers of nodes.
pub fn add_figures(book: &Book<Scenario>, figures: &mut Figures, agreed: &[Agreed]) {
    book.add_figures(figures, &COMPARISONS, agreed);
    for runs in book
        .all()
        .iter()
        .filter(|runs| runs.peer == "back" && runs.scenario.nodes > 1)
    {
        if let Some(alone) = book.of(
            "back",
            Scenario {
                nodes: 1,
                ..runs.scenario
            },
        ) {
            let ratio = runs.median(Measured::server_us) / alone.median(Measured::server_us);
            let name = format!("back_{}_server_cpu_over_one_node", runs.scenario.figure());
            add(figures, &name, ratio, "ratio", agreed);
        }
    }
}

/// One run in one line, for those who wait for the others.
#[must_use]
pub fn progress(round: usize, store: &str, scenario: Scenario, run: &Measured) -> String {
    format!(
        "round {round}: {store:<16} {:<16} {:>7.0} ops/s, read p50 {:.0} us, write p50 {:.0} us; other \
         programs kept {:.2} processors busy",
        scenario.to_string(),
        run.count() / run.seconds,
        us(&run.reads, 0.5),
        us(&run.writes, 0.5),
        run.usage.others() / run.seconds,
    )
}
