//! The report of a benchmark of caches: a table for people, figures for comparison.
//!
//! Invariant: both show medians over the rounds of the same runs, and a ratio divides such medians.

use lockstep_harness::figure::{Figures, quantile};

use super::{load::Measured, scenario::Scenario, store::Store};
use crate::{
    load::Times,
    report::{Agreed, add, aligned},
};

/// All runs of one scenario on one store.
#[derive(Clone, Debug)]
struct Runs {
    store: &'static str,
    guarantees: &'static str,
    scenario: Scenario,
    runs: Vec<Measured>,
}

/// The runs, in the order in which they were first made.
#[derive(Clone, Debug, Default)]
pub struct Book {
    all: Vec<Runs>,
}

/// Something that is reported of a run.
struct Quantity {
    column: &'static str,
    figure: &'static str,
    unit: &'static str,
    decimals: usize,
    /// Not a number where there is none.
    of: fn(&Measured) -> f64,
}

const QUANTITIES: [Quantity; 8] = [
    quantity("ops/s", "ops", "ops/s", 0, |run| run.count() / run.seconds),
    quantity("read p50 us", "read_p50", "us", 0, |run| {
        us(&run.reads, 0.5)
    }),
    quantity("p99 us", "read_p99", "us", 0, |run| us(&run.reads, 0.99)),
    quantity("write p50 us", "write_p50", "us", 0, |run| {
        us(&run.writes, 0.5)
    }),
    quantity("p99 us", "write_p99", "us", 0, |run| us(&run.writes, 0.99)),
    quantity(
        "entries/write",
        "entries_per_write",
        "entries",
        3,
        |run| match run.writes.len() {
            0 => f64::NAN,
            writes => run.entries / writes as f64,
        },
    ),
    quantity("server CPU us", "server_cpu", "us", 1, |run| {
        run.usage.servers * 1e6 / run.count()
    }),
    quantity("load CPU us", "load_cpu", "us", 1, |run| {
        run.usage.load * 1e6 / run.count()
    }),
];

const fn quantity(
    column: &'static str,
    figure: &'static str,
    unit: &'static str,
    decimals: usize,
    of: fn(&Measured) -> f64,
) -> Quantity {
    Quantity {
        column,
        figure,
        unit,
        decimals,
        of,
    }
}

/// A quantile in microseconds; not a number if there are none.
fn us(times: &Times, q: f64) -> f64 {
    if times.is_empty() {
        return f64::NAN;
    }
    times.value_at_quantile(q) as f64 / 1e3
}

impl Measured {
    fn count(&self) -> f64 {
        (self.reads.len() + self.writes.len()) as f64
    }
}

impl Runs {
    fn median(&self, quantity: &Quantity) -> f64 {
        let each: Vec<f64> = self.runs.iter().map(quantity.of).collect();
        quantile(&each, 0.5)
    }
}

impl Book {
    /// Adds a run.
    pub fn record(&mut self, store: &impl Store, scenario: Scenario, run: Measured) {
        let name = store.name();
        let mut all = self.all.iter_mut();
        match all.find(|runs| runs.store == name && runs.scenario == scenario) {
            Some(runs) => runs.runs.push(run),
            None => self.all.push(Runs {
                store: name,
                guarantees: store.guarantees(),
                scenario,
                runs: vec![run],
            }),
        }
    }

    /// The scenarios, in the order of their first runs.
    fn scenarios(&self) -> Vec<Scenario> {
        let mut once = Vec::new();
        for runs in &self.all {
            if !once.contains(&runs.scenario) {
                once.push(runs.scenario);
            }
        }
        once
    }

    fn median(&self, store: &str, scenario: Scenario, figure: &str) -> f64 {
        let mut all = self.all.iter();
        let runs = all.find(|runs| runs.store == store && runs.scenario == scenario);
        let quantity = QUANTITIES.iter().find(|quantity| quantity.figure == figure);
        match (runs, quantity) {
            (Some(runs), Some(quantity)) => runs.median(quantity),
            (None, _) | (_, None) => f64::NAN,
        }
    }

    /// A part for each scenario, with a line for each store.
    #[must_use]
    pub fn table(&self) -> String {
        let parts = self.scenarios().into_iter().map(|scenario| {
            let columns = QUANTITIES.iter().map(|quantity| quantity.column.to_owned());
            let mut header = vec![scenario.to_string()];
            header.extend(columns);
            let mut rows = vec![header];
            let of_scenario = self.all.iter().filter(|runs| runs.scenario == scenario);
            rows.extend(of_scenario.map(|runs| {
                let cells = QUANTITIES.iter().map(|quantity| {
                    let value = runs.median(quantity);
                    if value.is_nan() {
                        "-".to_owned()
                    } else {
                        format!("{value:.*}", quantity.decimals)
                    }
                });
                [runs.store.to_owned()].into_iter().chain(cells).collect()
            }));
            format!("{}\n{}", scenario.mix.title(), aligned(&rows))
        });
        let parts: Vec<String> = parts.collect();
        let mut stores: Vec<Vec<String>> = Vec::new();
        for runs in &self.all {
            let store = vec![format!("{}: {}", runs.store, runs.guarantees)];
            if !stores.contains(&store) {
                stores.push(store);
            }
        }
        format!("{}\n{}", parts.join("\n"), aligned(&stores))
    }

    /// Adds the figures of all runs, `STORE_SCENARIO_QUANTITY`, and then ratios between stores and between
    /// numbers of nodes. What was not measured has no figure.
    pub fn add_figures(&self, figures: &mut Figures, agreed: &[Agreed]) {
        for runs in &self.all {
            for quantity in &QUANTITIES {
                let name = format!(
                    "{}_{}_{}",
                    runs.store,
                    runs.scenario.figure(),
                    quantity.figure
                );
                add(figures, &name, runs.median(quantity), quantity.unit, agreed);
            }
        }
        for scenario in self.scenarios() {
            for (store, over) in [("back", "through"), ("local", "through"), ("back", "redis")] {
                let ratio =
                    self.median(store, scenario, "ops") / self.median(over, scenario, "ops");
                let name = format!("{store}_{}_ops_over_{over}", scenario.figure());
                add(figures, &name, ratio, "ratio", agreed);
            }
            let alone = Scenario {
                nodes: 1,
                ..scenario
            };
            if scenario.nodes > 1 {
                let ratio = self.median("back", scenario, "server_cpu")
                    / self.median("back", alone, "server_cpu");
                let name = format!("back_{}_server_cpu_over_one_node", scenario.figure());
                add(figures, &name, ratio, "ratio", agreed);
            }
        }
    }
}

/// One run in one line, for those who wait for the others.
#[must_use]
pub fn progress(round: usize, store: &str, scenario: Scenario, run: &Measured) -> String {
    format!(
        "round {round}: {store:<12} {:<16} {:>7.0} ops/s, read p50 {:.0} us, write p50 {:.0} us; other \
         programs kept {:.2} processors busy",
        scenario.to_string(),
        run.count() / run.seconds,
        us(&run.reads, 0.5),
        us(&run.writes, 0.5),
        run.usage.others() / run.seconds,
    )
}
