//! The ratios of the table, and their goals.
//!
//! Invariant: a ratio divides two medians of the same row.

use lockstep_harness::figure::{Figures, Goal};

use super::{Row, Setup, samples::Samples};

pub(super) const FIRST_READ_US: Goal = Goal::at_most(35.0 / 3.0);
pub(super) const SCAN_US: Goal = Goal::at_most(5.0);
pub(super) const KEY_BYTES: Goal = Goal::at_most(300.0);

pub(super) fn add_figures(row: Row, samples: &Samples, setups: &[Setup], figures: &mut Figures) {
    let mut ratios = Ratios { samples, figures };
    match row {
        Row::Get => {
            for node in ["home", "other"] {
                ratios.rate("get_p1", node, "redis", 0.8);
                ratios.rate("get_p16", node, "redis", 0.6);
            }
        }
        Row::Set => {
            for load in ["set_p1", "set_p16", "incr_p1", "incr_p16"] {
                ratios.rate(load, "home", "redis_replicated", 1.0);
                ratios.rate(load, "other", "redis_replicated", 1.0);
            }
        }
        Row::Keys => {}
        Row::Locks => {
            ratios.rate("locks_256", "lockstep", "etcd", 5.5);
            ratios.p50(
                "locks_paced_256_2000_lockstep",
                "idle",
                "locks_1_lockstep",
                1.5,
            );
            ratios.p50("locks_1_lockstep", "etcd", "locks_1_etcd", 0.7);
        }
        Row::Cache => {
            ratios.rate("cache_mix95", "one_shard", "redis_replicated", 1.0);
            ratios.rate("cache_mix50", "one_shard", "redis_replicated", 1.0);
            ratios.rate("cache_mix95", "lockstep", "redis_replicated", 0.6);
            ratios.rate("cache_mix50", "lockstep", "redis_replicated", 0.55);
        }
        Row::Queue => {
            ratios.rate("queue", "lockstep", "jetstream_synced", 3.5);
            ratios.rate("queue", "lockstep", "rabbitmq", 5.0);
        }
        Row::ScaleQueues => ratios.scale("scale_queues", setups),
        Row::ScaleCache => ratios.scale("scale_cache", setups),
    }
}

struct Ratios<'a> {
    samples: &'a Samples,
    figures: &'a mut Figures,
}

impl Ratios<'_> {
    /// Also compares their capacities: the inverses of the busiest nodes' CPU times.
    fn rate(&mut self, load: &str, ours: &str, peer: &str, least: f64) {
        let of = |system: &str, what: &str| self.samples.median(&format!("{load}_{system}_{what}"));
        let rate = of(ours, "rate") / of(peer, "rate");
        let capacity = of(peer, "busiest_cpu") / of(ours, "busiest_cpu");
        let name = |what: &str| format!("{load}_{ours}_{what}_over_{peer}");
        self.figures
            .judge(&name("rate"), rate, "x", Goal::at_least(least));
        self.figures.note(&name("capacity"), capacity, "x");
    }

    fn p50(&mut self, run: &str, label: &str, base: &str, most: f64) {
        let [p50, base] = [run, base].map(|run| self.samples.median(&format!("{run}_p50")));
        let name = format!("{run}_p50_over_{label}");
        self.figures
            .judge(&name, p50 / base, "x", Goal::at_most(most));
    }

    fn scale(&mut self, load: &str, setups: &[Setup]) {
        let [three, six, nine] = [3, 6, 9].map(|nodes| {
            let setups = setups.iter().filter(|setup| setup.nodes == nodes);
            let costs = setups.map(|it| self.samples.median(&format!("{load}_{it}_busiest_cpu")));
            costs.fold(f64::NAN, f64::min)
        });
        let name = |nodes: u8| format!("{load}_{nodes}_nodes_capacity_over_best_of_3");
        self.figures.note(&name(6), three / six, "x");
        self.figures
            .judge(&name(9), three / nine, "x", Goal::at_least(2.4));
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn judged(row: Row, values: &[(&str, f64)]) -> Vec<String> {
        let (mut samples, mut figures) = (Samples::default(), Figures::new("table"));
        for (name, value) in values {
            samples.record((*name).to_owned(), *value, "");
        }
        let setups = ["3:1", "3:8", "9:9"].map(|text| text.parse().unwrap());
        add_figures(row, &samples, &setups, &mut figures);
        let judged = figures.all().iter().filter(|figure| figure.goal.is_some());
        judged.map(ToString::to_string).collect()
    }

    #[test]
    fn nine_nodes_are_compared_with_the_best_three() {
        let values = [
            ("scale_cache_3_nodes_1_shards_busiest_cpu", 12.0),
            ("scale_cache_3_nodes_8_shards_busiest_cpu", 8.0),
            ("scale_cache_9_nodes_9_shards_busiest_cpu", 4.0),
        ];
        assert_eq!(
            judged(Row::ScaleCache, &values),
            ["figure scale_cache_9_nodes_capacity_over_best_of_3 2 x goal >= 2.4 short"]
        );
    }

    #[test]
    fn a_missing_peer_meets_no_goal() {
        let values = [
            ("queue_lockstep_rate", 8.0),
            ("queue_jetstream_synced_rate", 2.0),
        ];
        assert_eq!(
            judged(Row::Queue, &values),
            [
                "figure queue_lockstep_rate_over_jetstream_synced 4 x goal >= 3.5 met",
                "figure queue_lockstep_rate_over_rabbitmq NaN x goal >= 5 short"
            ]
        );
    }
}
