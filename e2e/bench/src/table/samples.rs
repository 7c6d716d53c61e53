//! The values of all rounds, by the names of their figures.
//!
//! Invariant: a figure is the median of its rounds.

use std::collections::BTreeMap;

use lockstep_harness::{
    console::say,
    figure::{Figures, Goal, quantile},
};

use crate::{bench::ms, load::Times, usage::Usage};

#[derive(Default)]
pub(super) struct Samples {
    series: BTreeMap<String, Series>,
    /// Of the peers, by their names.
    pub(super) versions: BTreeMap<&'static str, String>,
}

#[derive(Default)]
struct Series {
    unit: &'static str,
    goal: Option<Goal>,
    values: Vec<f64>,
}

impl Samples {
    pub(super) fn record(&mut self, name: String, value: f64, unit: &'static str) {
        let series = self.series.entry(name).or_default();
        series.unit = unit;
        series.values.push(value);
    }

    pub(super) fn set_goal(&mut self, name: &str, unit: &'static str, goal: Goal) {
        let series = self.series.entry(name.to_owned()).or_default();
        (series.unit, series.goal) = (unit, Some(goal));
    }

    /// The rate of a run, and the CPU time of one of its requests.
    pub(super) fn record_run(&mut self, name: &str, requests: f64, seconds: f64, usage: Usage) {
        let rate = requests / seconds;
        let [all, busiest] = [usage.servers, usage.busiest()].map(|cpu| cpu * 1e6 / requests);
        let each = usage.each.into_iter().filter(|cpu| *cpu > 0.0);
        let each: Vec<_> = each.map(|cpu| cpu * 1e6 / requests).collect();
        say(format_args!(
            "{name:<36} {rate:>8.0} a second; CPU {all:.1} us, by node {each:.1?}; other programs {:.2} cores",
            usage.others() / seconds
        ));
        self.record(format!("{name}_rate"), rate, "ops/s");
        self.record(format!("{name}_cpu"), all, "us");
        self.record(format!("{name}_busiest_cpu"), busiest, "us");
    }

    /// The same, and its latencies.
    pub(super) fn record_timed(&mut self, name: &str, times: &Times, seconds: f64, usage: Usage) {
        self.record_run(name, times.len() as f64, seconds, usage);
        self.record(format!("{name}_p50"), ms(times, 0.5), "ms");
        self.record(format!("{name}_p99"), ms(times, 0.99), "ms");
    }

    /// Not a number if it was not measured.
    pub(super) fn median(&self, name: &str) -> f64 {
        let series = self.series.get(name);
        series.map_or(f64::NAN, |series| quantile(&series.values, 0.5))
    }

    pub(super) fn add_figures(&self, figures: &mut Figures) {
        for (peer, version) in &self.versions {
            figures.set(peer, version);
        }
        for (name, series) in &self.series {
            figures.push(name, self.median(name), series.unit, series.goal);
        }
    }
}
