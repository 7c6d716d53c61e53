//! What the picture shows of locks.
//!
//! Invariant: the medians of the table.

use super::{Panel, Point};
use crate::{
    quantity::{HANDOVERS, PAIR_P50, PAIR_P99, PAIRS, Quantity, WAIT_P50, WAIT_P99},
    report::{Book, Runs},
    scenario::Scenario,
};

/// Distinct locks, and one that all want.
#[must_use]
pub fn panels(book: &Book<Scenario>, peers: &[&str]) -> [Panel; 2] {
    let curves = |quantities: [Quantity; 3], shows: fn(Scenario) -> bool| {
        let curve = |peer: &&str| points(book, peer, &quantities, shows);
        peers.iter().map(curve).collect()
    };
    [
        Panel {
            title: "Distinct locks: lock and unlock",
            across_label: "pairs a second",
            curves: curves([PAIRS, PAIR_P50, PAIR_P99], |scenario| {
                matches!(scenario, Scenario::Distinct(_))
            }),
        },
        Panel {
            title: "One hot lock: wait until granted",
            across_label: "hand-overs a second",
            curves: curves([HANDOVERS, WAIT_P50, WAIT_P99], |scenario| {
                matches!(scenario, Scenario::Hot(_))
            }),
        },
    ]
}

fn points(
    book: &Book<Scenario>,
    peer: &str,
    [across, p50, p99]: &[Quantity; 3],
    shows: fn(Scenario) -> bool,
) -> Vec<Point> {
    let shown = |runs: &&Runs<Scenario>| runs.peer == peer && shows(runs.scenario);
    let points = book.all().iter().filter(shown).map(|runs| Point {
        across: runs.median(across.of),
        p50: runs.median(p50.of),
        p99: runs.median(p99.of),
        clients: runs.scenario.clients(),
    });
    let mut points: Vec<Point> = points.collect();
    points.sort_by_key(|point| point.clients);
    points
}
