//! The check within small bounds, and what it finds where something was planted.

use std::{collections::BTreeSet, process::Command};

use lockstep_check::locks::scenario::Scenario;

/// `--quick` explores the small scenarios of locks, membership, queues and both caches, and looks for every planted
/// mistake. It is the longest test by far, so no other test explores them again.
#[test]
fn the_quick_run_finds_no_violation_and_every_planted_mistake() {
    let program = env!("CARGO_BIN_EXE_lockstep-check");
    let run = Command::new(program).arg("--quick").output().unwrap();
    let report = String::from_utf8_lossy(&run.stdout);
    println!("{report}{}", String::from_utf8_lossy(&run.stderr));
    assert!(run.status.success(), "{}", run.status);
    for name in ["properties_held", "events_seen", "bugs_found"] {
        let start = format!("figure check_{name} ");
        let figure = report.lines().find_map(|line| line.strip_prefix(&start));
        let is_met = |figure: &str| figure.ends_with(" met") && !figure.starts_with("0 ");
        assert!(figure.is_some_and(is_met), "{name}: {figure:?}");
    }
}

#[test]
fn planted_bugs_break_many_different_properties() {
    let scenarios = Scenario::planted().into_iter();
    let bugs = scenarios.map(|scenario| scenario.bug.expect("a planted bug"));
    let properties: BTreeSet<_> = bugs.map(|bug| bug.breaks()).collect();
    assert!(properties.len() > 5, "few properties are broken by any bug");
}
