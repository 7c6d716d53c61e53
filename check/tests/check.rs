//! The check within small bounds, and what it finds where something was planted.

use std::collections::BTreeSet;

use lockstep_check::{
    cache::Coherence,
    group::Group,
    locks::scenario::Scenario,
    near::NearCache,
    queue::Queueing,
    run::{Subject, check, counterexample},
};

#[test]
fn all_properties_hold_within_small_bounds() {
    for scenario in Scenario::small() {
        let report = check(&scenario);
        let broken: Vec<_> = report.broken().collect();
        assert!(broken.is_empty(), "{}: {broken:#?}", scenario.name);
        println!(
            "{}: {} states, {} unique, {:.1?}",
            scenario.name, report.states, report.unique, report.time
        );
    }
}

#[test]
fn a_removed_voter_that_comes_back_costs_nothing() {
    let report = check(&Group::sound());
    let broken: Vec<_> = report.broken().collect();
    assert!(broken.is_empty(), "{broken:#?}");
    println!("{} states, {} unique", report.states, report.unique);
    for group in Group::planted() {
        let (mistake, breaks) = group.planted().unwrap();
        let path = counterexample(&group, breaks);
        let path = path.unwrap_or_else(|| panic!("{mistake}: not found"));
        println!("{mistake}: {path:#?}");
    }
}

#[test]
fn every_planted_bug_is_found_by_the_property_that_it_breaks() {
    let mut properties = BTreeSet::new();
    for scenario in Scenario::planted() {
        let bug = scenario.bug.expect("a planted bug");
        let path = counterexample(&scenario, bug.breaks());
        let path = path.unwrap_or_else(|| panic!("{bug:?} in {}: not found", scenario.name));
        println!("{bug:?} in {}: {} steps", scenario.name, path.len());
        properties.insert(bug.breaks());
    }
    assert!(properties.len() > 5, "few properties are broken by any bug");
}

#[test]
fn the_cache_is_coherent_and_mistakes_around_it_are_found() {
    hold_unless_planted(Coherence::small());
    hold_unless_planted(NearCache::small());
}

#[test]
fn queues_lose_nothing_and_mistakes_around_them_are_found() {
    hold_unless_planted(Queueing::small());
}

#[cfg(test)]
fn hold_unless_planted(subjects: Vec<impl Subject>) {
    for subject in subjects {
        let name = subject.name();
        if let Some((mistake, breaks)) = subject.planted() {
            let path = counterexample(&subject, breaks);
            let path = path.unwrap_or_else(|| panic!("{mistake} in {name}: not found"));
            println!("{mistake} in {name}: {} steps", path.len());
            continue;
        }
        let report = check(&subject);
        let broken: Vec<_> = report.broken().collect();
        assert!(broken.is_empty(), "{name}: {broken:#?}");
        println!(
            "{name}: {} states, {} unique, {:.1?}",
            report.states, report.unique, report.time
        );
    }
}
