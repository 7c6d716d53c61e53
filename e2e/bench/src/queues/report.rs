//! What is reported of queues: a table for people, figures for comparison, and a picture.
//!
//! Invariant: all show medians over the rounds of the same runs. A ratio divides such medians.

use lockstep_harness::figure::{Figures, quantile};

use super::{
    load::Measured,
    scenario::{Load, Scenario},
};
use crate::{
    bench::ms,
    picture::{Panel, Point},
    report::{Agreed, add, aligned},
};

/// The service that the others are compared with.
pub const MEASURED: &str = "lockstep";
/// Nodes of each service, each with a replica of every message.
const REPLICAS: f64 = 3.0;

/// A service, as the table names it.
#[derive(Clone, Debug)]
pub struct Service {
    /// As in figures.
    pub name: &'static str,
    /// With its version.
    pub title: String,
    /// When it syncs what it confirms.
    pub fsync: &'static str,
}

/// All runs of one scenario against one service.
struct Runs {
    service: &'static str,
    scenario: Scenario,
    runs: Vec<Measured>,
}

/// The runs of all services.
#[derive(Default)]
pub struct Book {
    all: Vec<Runs>,
}

/// A quantity of a run.
struct Quantity {
    column: &'static str,
    figure: &'static str,
    unit: &'static str,
    decimals: usize,
    of: fn(&Measured) -> f64,
}

const QUANTITIES: [Quantity; 9] = [
    Quantity {
        column: "confirmed/s",
        figure: "confirmed",
        unit: "messages/s",
        decimals: 0,
        of: |run| run.confirmed.len() as f64 / run.seconds,
    },
    Quantity {
        column: "p50 ms",
        figure: "confirm_p50",
        unit: "ms",
        decimals: 2,
        of: |run| ms(&run.confirmed, 0.5),
    },
    Quantity {
        column: "p99 ms",
        figure: "confirm_p99",
        unit: "ms",
        decimals: 2,
        of: |run| ms(&run.confirmed, 0.99),
    },
    Quantity {
        column: "consumed/s",
        figure: "consumed",
        unit: "messages/s",
        decimals: 0,
        of: |run| run.received.len() as f64 / run.seconds,
    },
    Quantity {
        column: "end to end p50 ms",
        figure: "end_to_end_p50",
        unit: "ms",
        decimals: 2,
        of: |run| ms(&run.received, 0.5),
    },
    Quantity {
        column: "p99 ms",
        figure: "end_to_end_p99",
        unit: "ms",
        decimals: 2,
        of: |run| ms(&run.received, 0.99),
    },
    Quantity {
        column: "server CPU s",
        figure: "server_cpu_per_1000",
        unit: "s",
        decimals: 3,
        of: |run| run.usage.servers * 1e3 / run.confirmed.len() as f64,
    },
    Quantity {
        column: "disk bytes/byte",
        figure: "disk_bytes_per_byte",
        unit: "ratio",
        decimals: 2,
        of: |run| run.written / REPLICAS / (run.confirmed.len() * run.bytes as u64) as f64,
    },
    Quantity {
        column: "other CPUs",
        figure: "other_programs_cpus",
        unit: "processors",
        decimals: 2,
        of: |run| run.usage.others() / run.seconds,
    },
];

impl Book {
    /// Adds a run.
    pub fn record(&mut self, service: &'static str, scenario: Scenario, measured: Measured) {
        let mut all = self.all.iter_mut();
        match all.find(|runs| runs.service == service && runs.scenario == scenario) {
            Some(runs) => runs.runs.push(measured),
            None => self.all.push(Runs {
                service,
                scenario,
                runs: vec![measured],
            }),
        }
    }

    fn median(&self, service: &str, scenario: Scenario, quantity: &Quantity) -> f64 {
        let mut all = self.all.iter();
        let runs = all.find(|runs| runs.service == service && runs.scenario == scenario);
        let each = runs.map(|runs| runs.runs.iter().map(quantity.of).collect::<Vec<_>>());
        quantile(&each.unwrap_or_default(), 0.5)
    }

    /// The table: a part for each scenario, a line for each service, and below how many times as much Lockstep
    /// has as each of the others.
    #[must_use]
    pub fn table(&self, scenarios: &[Scenario], services: &[Service]) -> String {
        let parts = scenarios.iter().map(|scenario| {
            let columns = QUANTITIES.iter().map(|quantity| quantity.column.to_owned());
            let header = [scenario.title(), "fsync".to_owned()].into_iter();
            let mut rows = vec![header.chain(columns).collect::<Vec<_>>()];
            for service in services {
                let cells = QUANTITIES.iter().map(|quantity| {
                    let value = self.median(service.name, *scenario, quantity);
                    cell(value, quantity.decimals)
                });
                let names = [service.title.clone(), service.fsync.to_owned()];
                rows.push(names.into_iter().chain(cells).collect());
            }
            for other in services.iter().filter(|other| other.name != MEASURED) {
                let cells = QUANTITIES.iter().map(|quantity| {
                    let ratio = self.ratio(other.name, *scenario, quantity);
                    cell(ratio, 2)
                });
                let names = [format!("  {MEASURED} / {}", other.name), String::new()];
                rows.push(names.into_iter().chain(cells).collect());
            }
            aligned(&rows)
        });
        parts.collect::<Vec<_>>().join("\n")
    }

    fn ratio(&self, other: &str, scenario: Scenario, quantity: &Quantity) -> f64 {
        self.median(MEASURED, scenario, quantity) / self.median(other, scenario, quantity)
    }

    /// Adds the figures of all runs, `SERVICE_SCENARIO_QUANTITY`, and after them Lockstep's over those of the
    /// others, `..._over_SERVICE`.
    pub fn add_figures(&self, figures: &mut Figures, agreed: &[Agreed]) {
        for runs in &self.all {
            for quantity in &QUANTITIES {
                let name = figure_name(runs.service, runs.scenario, quantity);
                let value = self.median(runs.service, runs.scenario, quantity);
                add(figures, &name, value, quantity.unit, agreed);
            }
        }
        for runs in self.all.iter().filter(|runs| runs.service != MEASURED) {
            for quantity in &QUANTITIES {
                let name = figure_name(MEASURED, runs.scenario, quantity);
                let name = format!("{name}_over_{}", runs.service);
                let ratio = self.ratio(runs.service, runs.scenario, quantity);
                add(figures, &name, ratio, "ratio", agreed);
            }
        }
    }

    /// Times against throughput, where producers publish as fast as they can, of the first size of messages.
    #[must_use]
    pub fn panels(&self, services: &[Service]) -> [Panel; 2] {
        let bytes = self.all.first().map(|runs| runs.scenario.bytes);
        let curves = |across: usize, p50: usize, p99: usize| {
            let curve = |service: &Service| {
                let points = self.all.iter().filter_map(|runs| {
                    let Load::Producers(clients) = runs.scenario.load else {
                        return None;
                    };
                    let is_shown =
                        runs.service == service.name && Some(runs.scenario.bytes) == bytes;
                    let median = |at: usize| {
                        let quantity = QUANTITIES.get(at);
                        quantity.map_or(f64::NAN, |quantity| {
                            self.median(runs.service, runs.scenario, quantity)
                        })
                    };
                    is_shown.then(|| Point {
                        across: median(across),
                        p50: median(p50),
                        p99: median(p99),
                        clients,
                    })
                });
                points.collect()
            };
            services.iter().map(curve).collect()
        };
        [
            Panel {
                title: "Published until confirmed",
                across_label: "messages a second",
                curves: curves(0, 1, 2),
            },
            Panel {
                title: "Published until consumed",
                across_label: "messages a second",
                curves: curves(3, 4, 5),
            },
        ]
    }
}

fn figure_name(service: &str, scenario: Scenario, quantity: &Quantity) -> String {
    format!("{service}_{}_{}", scenario.figure_prefix(), quantity.figure)
}

fn cell(value: f64, decimals: usize) -> String {
    if value.is_nan() {
        "-".to_owned()
    } else {
        format!("{value:.decimals$}")
    }
}

/// One run in one line, for those who wait for the others.
#[must_use]
pub fn progress(round: usize, service: &str, scenario: Scenario, run: &Measured) -> String {
    let [confirmed, p50, p99, consumed, ..] = &QUANTITIES;
    format!(
        "round {round}: {service:<16} {:<20} {:>6.0} confirmed/s, p50 {:.2} ms, p99 {:.2} ms, {:>6.0} consumed/s, \
         the last {:.1} s after the end; {} came twice",
        scenario.to_string(),
        (confirmed.of)(run),
        (p50.of)(run),
        (p99.of)(run),
        (consumed.of)(run),
        run.drained,
        run.duplicates,
    )
}

#[cfg(test)]
mod tests {
    use lockstep_harness::figure::Goal;

    use super::*;
    use crate::{load::Times, usage::Usage};

    fn run(messages: u64) -> Measured {
        let mut times = Times::new_with_bounds(1_000, 60_000_000_000, 3).unwrap();
        times.record_n(2_000_000, messages).unwrap();
        Measured {
            seconds: 2.0,
            bytes: 1_000,
            confirmed: times.clone(),
            received: times,
            drained: 0.0,
            duplicates: 0,
            usage: Usage::default(),
            written: messages as f64 * 3_300.0,
        }
    }

    #[test]
    fn lockstep_is_compared_with_each_of_the_others() {
        let scenario: Scenario = "producers:64".parse().unwrap();
        let mut book = Book::default();
        for (service, messages) in [("lockstep", 900), ("jetstream", 300), ("rabbitmq", 100)] {
            book.record(service, scenario, run(messages));
        }
        let mut figures = Figures::new("queues");
        let agreed = [Agreed {
            name: "lockstep_64_confirmed_over_jetstream",
            goal: Goal::at_least(4.0),
        }];
        book.add_figures(&mut figures, &agreed);
        let lines: Vec<String> = figures.all().iter().map(ToString::to_string).collect();
        for line in [
            "figure lockstep_64_confirmed 450 messages/s",
            "figure lockstep_64_disk_bytes_per_byte 1.1 ratio",
            "figure lockstep_64_confirmed_over_jetstream 3 ratio goal >= 4 short",
            "figure lockstep_64_confirmed_over_rabbitmq 9 ratio",
        ] {
            assert!(lines.iter().any(|one| one == line), "{line}: {lines:?}");
        }
    }
}
