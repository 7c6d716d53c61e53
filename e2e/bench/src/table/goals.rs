//! The ratios of the table, and their goals.
//!
//! Invariant: a ratio divides two medians of the same row.

use lockstep_harness::figure::{Figures, Goal};

use super::{
    Options, Row, Setup, commands,
    libraries::{
        jobs,
        languages::{GO, JAVA, Language, NODE, PYTHON},
    },
    options::RELEASE,
    samples::Samples,
};

pub(super) const FIRST_READ_US: Goal = Goal::at_most(35.0 / 3.0);
pub(super) const SCAN_US: Goal = Goal::at_most(5.0);
pub(super) const KEY_BYTES: Goal = Goal::at_most(300.0);
/// For the rates of locks, queues and the cache, against the release's.
const NO_SLOWER: Goal = Goal::at_least(0.95);
const REPLICATED: &str = "redis_replicated";

pub(super) fn add_figures(row: Row, samples: &Samples, options: &Options, figures: &mut Figures) {
    let mut ratios = Ratios {
        samples,
        figures,
        has_peers: !options.no_peers,
    };
    match row {
        Row::Reads | Row::Mixed | Row::Writes | Row::Scripts | Row::Large => {
            let peer = commands::peer_of(row).name();
            for load in commands::of(row).filter(|load| options.wants(load.name)) {
                ratios.rate(load.name, "lockstep", peer, Some(load.goal));
            }
        }
        Row::Jobs => {
            for library in jobs::LIBRARIES.into_iter().filter(|it| options.wants(it)) {
                for step in ["add", "finish"] {
                    let load = format!("{library}_{step}");
                    ratios.rate(&load, "lockstep", REPLICATED, Some(0.8));
                }
            }
        }
        Row::Python => ratios.language(&PYTHON, options),
        Row::Java => ratios.language(&JAVA, options),
        Row::Node => ratios.language(&NODE, options),
        Row::Go => ratios.language(&GO, options),
        Row::Watches => {
            let goal = Goal::at_least(0.9);
            ratios.judge("watches_1000_rate", "none", "watches_0_rate", goal);
        }
        Row::Polls => ratios.judge("polls_300_cpu", "6", "polls_6_cpu", Goal::at_most(1.2)),
        Row::Idle => ratios.release("idle_cpu", Goal::at_most(0.3)),
        Row::Locks => ratios.locks(),
        Row::Cache => ratios.cache(),
        Row::Queue => {
            ratios.rate("queue", "lockstep", "jetstream_synced", Some(3.5));
            ratios.rate("queue", "lockstep", "rabbitmq", Some(5.0));
            ratios.release("queue_lockstep_rate", NO_SLOWER);
        }
        Row::Keys | Row::Soak => {}
        Row::ScaleQueues => ratios.scale("scale_queues", &options.setups),
        Row::ScaleCache => ratios.scale("scale_cache", &options.setups),
    }
}

struct Ratios<'a> {
    samples: &'a Samples,
    figures: &'a mut Figures,
    has_peers: bool,
}

impl Ratios<'_> {
    fn language(&mut self, language: &Language, options: &Options) {
        for comparison in language.comparisons {
            for (load, least) in comparison.wanted(options) {
                let load = format!("{}_{load}", language.name);
                self.rate(&load, "lockstep", comparison.library, least);
            }
        }
    }

    fn locks(&mut self) {
        self.rate("locks_256", "lockstep", "etcd", Some(5.5));
        self.rate("locks_256", "lockstep", "zookeeper", None);
        self.rate("locks_1", "lockstep", "zookeeper", None);
        let (alone, paced) = ("locks_1_lockstep_p50", "locks_paced_256_2000_lockstep_p50");
        self.judge(paced, "idle", alone, Goal::at_most(1.5));
        if self.has_peers {
            self.judge(alone, "etcd", "locks_1_etcd_p50", Goal::at_most(0.7));
        }
        self.release("locks_256_lockstep_rate", NO_SLOWER);
        self.release("locks_1_lockstep_rate", NO_SLOWER);
    }

    fn cache(&mut self) {
        for (load, namespace, least) in [
            ("cache_mix95", "one_shard", 1.0),
            ("cache_mix50", "one_shard", 1.0),
            ("cache_mix95", "lockstep", 1.5),
            ("cache_mix50", "lockstep", 1.5),
        ] {
            self.rate(load, namespace, REPLICATED, Some(least));
            self.release(&format!("{load}_{namespace}_rate"), NO_SLOWER);
        }
    }

    /// Also compares their capacities: the inverses of the busiest nodes' CPU times.
    fn rate(&mut self, load: &str, ours: &str, peer: &str, least: Option<f64>) {
        if !self.has_peers {
            return;
        }
        let of = |system: &str, what: &str| self.samples.median(&format!("{load}_{system}_{what}"));
        let rate = of(ours, "rate") / of(peer, "rate");
        let capacity = of(peer, "busiest_cpu") / of(ours, "busiest_cpu");
        let name = |what: &str| format!("{load}_{ours}_{what}_over_{peer}");
        self.figures
            .push(&name("rate"), rate, "x", least.map(Goal::at_least));
        self.figures.note(&name("capacity"), capacity, "x");
    }

    fn release(&mut self, figure: &str, goal: Goal) {
        self.judge(figure, "release", &format!("{RELEASE}{figure}"), goal);
    }

    fn judge(&mut self, figure: &str, label: &str, base: &str, goal: Goal) {
        let ratio = self.samples.median(figure) / self.samples.median(base);
        let name = format!("{figure}_over_{label}");
        self.figures.judge(&name, ratio, "x", goal);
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
    use crate::table::options::tests::parse;

    fn judged(row: Row, arguments: &str, values: &[(&str, f64)]) -> Vec<String> {
        let (mut samples, mut figures) = (Samples::default(), Figures::new("table"));
        for (name, value) in values {
            samples.record((*name).to_owned(), *value, "");
        }
        add_figures(row, &samples, &parse(arguments), &mut figures);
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
            judged(Row::ScaleCache, "--setups 3:1,3:8,9:9", &values),
            ["figure scale_cache_9_nodes_capacity_over_best_of_3 2 x goal >= 2.4 short"]
        );
    }

    #[test]
    fn a_missing_peer_meets_no_goal() {
        let values = [
            ("queue_lockstep_rate", 8.0),
            ("queue_jetstream_synced_rate", 2.0),
            ("release_queue_lockstep_rate", 10.0),
        ];
        assert_eq!(
            judged(Row::Queue, "", &values),
            [
                "figure queue_lockstep_rate_over_jetstream_synced 4 x goal >= 3.5 met",
                "figure queue_lockstep_rate_over_rabbitmq NaN x goal >= 5 short",
                "figure queue_lockstep_rate_over_release 0.8 x goal >= 0.95 short"
            ]
        );
    }

    #[test]
    fn only_chosen_loads_are_judged() {
        let values = [
            ("hgetall_lockstep_rate", 3.0),
            ("hgetall_redis_synced_rate", 4.0),
        ];
        assert_eq!(
            judged(Row::Reads, "--loads hgetall", &values),
            ["figure hgetall_lockstep_rate_over_redis_synced 0.75 x goal >= 0.8 short"]
        );
    }
}
