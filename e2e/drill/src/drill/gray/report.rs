//! Turns what was seen during a fault and after it into figures and violations.
//!
//! Invariant: where a kind of fault happens more than once, each figure is the worst of them.

use std::time::Duration;

use lockstep_harness::{
    console::say,
    figure::{Figures, Goal},
};
use tokio::time::Instant;

use super::{WAIT_LIMIT, dead_client, fault::Fault, waits::Waits};
use crate::drill::observer::Observed;

const WAIT: Goal = Goal::never_above(WAIT_LIMIT);
const LEADER_CHANGES: Goal = Goal::never_above(2.0);

#[derive(Default)]
pub(super) struct Report {
    /// Name, value, unit and goal, in the order of the faults.
    figures: Vec<(String, f64, &'static str, Option<Goal>)>,
}

impl Report {
    /// Judges the time under a fault that began at `begin`. Returns the expectations that it did not meet.
    pub(super) fn held(
        &mut self,
        fault: Fault,
        begin: Instant,
        waits: &Waits,
        expired: Option<Duration>,
        observed: &Observed,
    ) -> Vec<String> {
        for (kind, wait) in waits {
            self.seconds(fault, &format!("wait_{kind}"), Some(*wait), Some(WAIT));
        }
        let limit = Goal::never_above(dead_client::TTL.as_secs_f64() + WAIT_LIMIT);
        self.seconds(fault, "sessions_expired", expired, Some(limit));
        self.leader_changes(fault, "leader_changes", observed);
        let mut unmet = Vec::new();
        for (&(at, kind), (when, message)) in &observed.problems {
            let (node, after) = (at + 1, when.duration_since(begin));
            say(format_args!(
                "  after {after:.1?}, node-{node} reports {kind:?}: {message}"
            ));
        }
        let (faulty, kinds) = (fault.nodes(), fault.problems());
        for at in faulty.iter().copied() {
            let reported = kinds.iter().map(|kind| observed.problems.get(&(at, *kind)));
            let first = reported.flatten().map(|(when, _)| *when).min();
            match first {
                Some(first) => self.seconds(fault, "noticed", Some(first - begin), None),
                None if fault.lasts() => {
                    unmet.push(format!("node-{} reports one of {kinds:?}", at + 1));
                }
                None => {}
            }
            let led = observed.led_by(at);
            if fault.ends_leadership() && !led.is_empty() {
                unmet.push(format!("node-{} gives up shards {led:?}", at + 1));
            }
        }
        for (at, problems) in &observed.current {
            if !faulty.contains(at) && !problems.is_empty() {
                unmet.push(format!("node-{} is healthy: {problems:?}", at + 1));
            }
        }
        let unmet = unmet.into_iter();
        unmet.map(|what| format!("{what} ({fault})")).collect()
    }

    /// Judges the time from a fault's end until all nodes were healthy and led shards again, if they did.
    pub(super) fn recovered(
        &mut self,
        fault: Fault,
        waits: &Waits,
        took: Option<Duration>,
        observed: &Observed,
    ) {
        let longest = waits.values().max().copied();
        self.seconds(fault, "recovery", took, None);
        self.seconds(fault, "recovery_wait", longest, Some(WAIT));
        self.leader_changes(fault, "recovery_leader_changes", observed);
    }

    pub(super) fn add_to(&self, figures: &mut Figures) {
        for (name, value, unit, goal) in &self.figures {
            figures.push(name, *value, unit, *goal);
        }
    }

    /// A time that is missing never ended.
    fn seconds(&mut self, fault: Fault, name: &str, time: Option<Duration>, goal: Option<Goal>) {
        let seconds = time.map_or(f64::INFINITY, |time| time.as_secs_f64());
        self.add(fault.name(), name, seconds, "s", goal);
    }

    fn leader_changes(&mut self, fault: Fault, name: &str, observed: &Observed) {
        let changes = observed.most_leader_changes() as f64;
        self.add(fault.name(), name, changes, "count", Some(LEADER_CHANGES));
        if !LEADER_CHANGES.is_met_by(changes) {
            say(format_args!("  by shard and term: {:?}", observed.leaders));
        }
    }

    /// Adds a figure of the fault that has this name.
    pub(super) fn add(
        &mut self,
        fault: &str,
        name: &str,
        value: f64,
        unit: &'static str,
        goal: Option<Goal>,
    ) {
        say(format_args!("  {name}: {value:.1} {unit}"));
        let name = format!("{fault}_{name}");
        match self.figures.iter_mut().find(|(known, ..)| *known == name) {
            Some((_, worst, ..)) => *worst = worst.max(value),
            None => self.figures.push((name, value, unit, goal)),
        }
    }
}
