//! The values of all rounds, by the names of their figures.
//!
//! Invariant: a figure is the median of its rounds.

use std::collections::BTreeMap;

use lockstep_harness::{
    console::say,
    figure::{Figures, Goal, quantile},
};

use super::options::BASELINE;
use crate::{bench::ms, load::Times, usage::Usage};

#[derive(Default)]
pub(super) struct Samples {
    series: BTreeMap<String, Series>,
    /// Goes before the names of what is recorded, and tells the node programs apart.
    pub(super) prefix: &'static str,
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
        let name = self.prefix.to_owned() + &name;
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
            "{:<44} {rate:>8.0} a second; CPU {all:.1} us, by node {each:.1?}; other programs {:.2} cores",
            self.prefix.to_owned() + name,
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
        self.compare_with_baseline(figures);
    }

    /// Divides each figure by the baseline's. The ratios of the single rounds show whether a difference is only noise.
    fn compare_with_baseline(&self, figures: &mut Figures) {
        for (base_name, base) in &self.series {
            let name = base_name.strip_prefix(BASELINE);
            let Some((name, ours)) = name.and_then(|name| self.series.get_key_value(name)) else {
                continue;
            };
            let ratio = self.median(name) / self.median(base_name);
            figures.note(&format!("{name}_over_baseline"), ratio, "x");
            let rounds = ours.values.iter().zip(&base.values);
            let rounds: Vec<f64> = rounds.map(|(ours, base)| ours / base).collect();
            say(format_args!(
                "{name:<44} {ratio:.3} times the baseline's; by round {rounds:.2?}"
            ));
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn medians_are_divided_by_the_baselines() {
        let (mut samples, mut figures) = (Samples::default(), Figures::new("table"));
        for (prefix, rates) in [("", [9.0, 30.0, 12.0]), (BASELINE, [8.0, 1.0, 10.0])] {
            samples.prefix = prefix;
            for rate in rates {
                samples.record("get_rate".to_owned(), rate, "ops/s");
            }
        }
        samples.add_figures(&mut figures);
        let lines: Vec<_> = figures.all().iter().map(ToString::to_string).collect();
        assert_eq!(
            lines,
            [
                "figure baseline_get_rate 8 ops/s",
                "figure get_rate 12 ops/s",
                "figure get_rate_over_baseline 1.5 x"
            ]
        );
    }
}
