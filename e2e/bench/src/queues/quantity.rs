//! The quantities that are reported of a run of queues, and their picture.

use super::{
    scenario::{Load, Scenario},
    workload::Measured,
};
use crate::{
    bench::ms,
    counters::Counters,
    picture::{Panel, Point},
    report::{Book, Comparison, Quantity, Reported, compared, detail},
};

/// Lockstep is compared with each of the others.
pub const COMPARISONS: [Comparison; 3] = [
    ("lockstep", "jetstream"),
    ("lockstep", "jetstream_synced"),
    ("lockstep", "rabbitmq"),
];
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

const QUANTITIES: [Quantity<Measured>; 12] = [
    compared("confirmed/s", "confirmed", "messages/s", 0, |run| {
        run.confirmed.len() as f64 / run.seconds
    }),
    compared("p50 ms", "confirm_p50", "ms", 2, |run| {
        ms(&run.confirmed, 0.5)
    }),
    compared("p99 ms", "confirm_p99", "ms", 2, |run| {
        ms(&run.confirmed, 0.99)
    }),
    compared("consumed/s", "consumed", "messages/s", 0, |run| {
        run.received.len() as f64 / run.seconds
    }),
    compared("end to end p50 ms", "end_to_end_p50", "ms", 2, |run| {
        ms(&run.received, 0.5)
    }),
    compared("p99 ms", "end_to_end_p99", "ms", 2, |run| {
        ms(&run.received, 0.99)
    }),
    compared("server CPU s", "server_cpu_per_1000", "s", 3, |run| {
        run.usage.servers * 1e3 / run.confirmed.len() as f64
    }),
    compared("busiest node us", "busiest_cpu", "us", 1, |run| {
        run.usage.busiest() * 1e6 / run.confirmed.len() as f64
    }),
    compared(
        "disk bytes/byte",
        "disk_bytes_per_byte",
        "ratio",
        2,
        |run| run.written / REPLICAS / (run.confirmed.len() * run.bytes as u64) as f64,
    ),
    detail("entries", "entries_per_message", "entries", 3, |run| {
        per_message(run, |counters| counters.batches)
    }),
    detail("fsyncs", "fsyncs_per_message", "fsyncs", 3, |run| {
        per_message(run, |counters| counters.syncs)
    }),
    compared(
        "other CPUs",
        "other_programs_cpus",
        "processors",
        2,
        |run| run.usage.others() / run.seconds,
    ),
];

fn per_message(run: &Measured, count: fn(Counters) -> f64) -> f64 {
    run.counters.map_or(f64::NAN, count) / run.confirmed.len() as f64
}

impl Reported for Scenario {
    type Measured = Measured;

    fn figure(self) -> String {
        self.figure_prefix()
    }

    fn heading(self) -> [String; 2] {
        [self.title(), "fsync".to_owned()]
    }

    fn quantities(self) -> Vec<Quantity<Measured>> {
        QUANTITIES.into()
    }
}

/// The table, with a part for each scenario.
#[must_use]
pub fn table(book: &Book<Scenario>, services: &[Service]) -> String {
    book.table(&COMPARISONS, |runs| {
        let service = services.iter().find(|service| service.name == runs.peer);
        service
            .map(|it| [it.title.clone(), it.fsync.to_owned()])
            .unwrap_or_default()
    })
}

/// Times against throughput, where producers publish as fast as they can, of the first size of messages.
#[must_use]
pub fn panels(book: &Book<Scenario>, services: &[Service]) -> [Panel; 2] {
    let bytes = book.all().first().map(|runs| runs.scenario.bytes);
    let panel = |title, [across, p50, p99]: [Quantity<Measured>; 3]| {
        let curve = |service: &Service| {
            let points = book.all().iter().filter_map(|runs| {
                let Load::Producers(clients) = runs.scenario.load else {
                    return None;
                };
                let is_shown = runs.peer == service.name && Some(runs.scenario.bytes) == bytes;
                is_shown.then(|| Point {
                    across: runs.median(across.of),
                    p50: runs.median(p50.of),
                    p99: runs.median(p99.of),
                    clients,
                })
            });
            points.collect()
        };
        Panel {
            title,
            across_label: "messages a second",
            curves: services.iter().map(curve).collect(),
        }
    };
    let [confirmed, p50, p99, consumed, whole_p50, whole_p99, ..] = QUANTITIES;
    [
        panel("Published until confirmed", [confirmed, p50, p99]),
        panel("Published until consumed", [consumed, whole_p50, whole_p99]),
    ]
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
    use lockstep_harness::figure::{Figures, Goal};

    use super::*;
    use crate::{load::Times, report::Agreed, usage::Usage};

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
            counters: None,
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
        book.add_figures(&mut figures, &COMPARISONS, &agreed);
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
