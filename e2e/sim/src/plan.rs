//! What a seed chooses before its run begins.
//!
//! Each run has only a few kinds of load and fault, so these occur often enough to meet (Groce et al., "Swarm Testing",
//! ISSTA 2012).

use std::{fmt, time::Duration};

use clap::ValueEnum;
use rand::{Rng as _, SeedableRng as _, rngs::StdRng, seq::IndexedRandom as _};

use crate::{
    os::{MAX_SLOW_TASKS, Stalls},
    random::{MICROSECOND, MILLISECOND, log_uniform, pick},
};

#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
pub enum LoadKind {
    Locks,
    Sessions,
    Queue,
    Sqs,
    Topic,
    Backlog,
    Recreation,
    Cache,
    Redis,
    Counters,
    Expiry,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
pub enum Fault {
    Handover,
    Restart,
    Scale,
    WrongClock,
    Crash,
    PowerLoss,
    Freeze,
    SlowTask,
    Cut,
    SlowLink,
    Reset,
    SlowDisk,
    StalledDisk,
    LowSpace,
    LowMemory,
}

impl Fault {
    /// These may cost neither a session nor a `back-local` write.
    pub const ROUTINE: &[Self] = &[Self::Handover, Self::Restart, Self::Scale, Self::WrongClock];
}

/// What the user chooses in place of the seed.
#[derive(clap::Args)]
pub struct Selection {
    /// Run these loads, not those that the seed chooses
    #[arg(long, value_delimiter = ',')]
    loads: Vec<LoadKind>,
    /// Inject these faults, not those that the seed chooses
    #[arg(long, value_delimiter = ',')]
    faults: Vec<Fault>,
}

impl Selection {
    pub fn flags(&self) -> Vec<String> {
        let lists = [
            ("loads", names(&self.loads)),
            ("faults", names(&self.faults)),
        ];
        let given = lists.into_iter().filter(|(_, names)| !names.is_empty());
        given
            .map(|(flag, names)| format!("--{flag}={names}"))
            .collect()
    }
}

fn names(values: &[impl ValueEnum]) -> String {
    let values = values.iter().filter_map(ValueEnum::to_possible_value);
    values
        .map(|value| value.get_name().to_owned())
        .collect::<Vec<_>>()
        .join(",")
}

/// The selected values, each once; or else the drawn ones.
fn selected_or<T: ValueEnum + Copy + PartialEq>(selected: &[T], drawn: &[T]) -> Vec<T> {
    let wanted = if selected.is_empty() { drawn } else { selected };
    T::value_variants()
        .iter()
        .copied()
        .filter(|value| wanted.contains(value))
        .collect()
}

#[derive(Clone, Debug)]
pub struct Plan {
    pub seed: u64,
    pub loads: Vec<LoadKind>,
    pub faults: Vec<Fault>,
    /// The longest time between two faults.
    pub fault_interval: Duration,
    pub founders: usize,
    /// With those that may join.
    pub nodes: usize,
    pub shards: u32,
    pub replication_factor: u32,
    pub snapshot_entries: u64,
    pub worker_threads: usize,
    pub peer_latency: Duration,
    pub sync_time: Duration,
    pub tcp_window: usize,
    pub stalls: Stalls,
}

impl Plan {
    pub fn of(seed: u64, selection: &Selection) -> Self {
        let rng = &mut StdRng::seed_from_u64(seed);
        let count = pick(rng, [1, 1, 1, 2]);
        let loads: Vec<_> = LoadKind::value_variants()
            .choose_multiple(rng, count)
            .copied()
            .collect();
        let possible = if rng.random_ratio(1, 5) {
            Fault::ROUTINE
        } else {
            Fault::value_variants()
        };
        let count = rng.random_range(1..=4);
        let mut faults: Vec<_> = possible.choose_multiple(rng, count).copied().collect();
        // Most races need a change of leader.
        faults.push(pick(
            rng,
            [
                Fault::Handover,
                if possible == Fault::ROUTINE {
                    Fault::Handover
                } else {
                    Fault::Cut
                },
            ],
        ));
        if possible != Fault::ROUTINE && rng.random() {
            faults.push(Fault::SlowTask);
        }
        let faults = selected_or(&selection.faults, &faults);
        let spare_threads = MAX_SLOW_TASKS * usize::from(faults.contains(&Fault::SlowTask));
        let (founders, most_nodes) = pick(
            rng,
            [(3, 4), (3, 4), (3, 4), (3, 4), (3, 5), (4, 5), (5, 5)],
        );
        let longest_stall = pick(rng, [2, 20, 200]);
        Self {
            seed,
            loads: selected_or(&selection.loads, &loads),
            fault_interval: pick(rng, [1_000, 2_000, 4_000]) * MILLISECOND,
            founders,
            nodes: if faults.contains(&Fault::Scale) {
                most_nodes
            } else {
                founders
            },
            faults,
            shards: pick(rng, [1, 1, 2, 3]),
            snapshot_entries: pick(rng, [10, 40, 200, 20_000]),
            worker_threads: rng.random_range(2..=3) + spare_threads,
            peer_latency: log_uniform(rng, 100 * MICROSECOND, 8 * MILLISECOND),
            sync_time: log_uniform(rng, 200 * MICROSECOND, 16 * MILLISECOND),
            tcp_window: pick(rng, [16 << 10, 64 << 10, 1 << 20]),
            stalls: Stalls {
                chance: pick(rng, [0.2, 1.0]) / f64::from(longest_stall),
                longest: longest_stall * MILLISECOND,
            },
            replication_factor: if founders == 5 { pick(rng, [3, 5]) } else { 3 },
        }
    }

    pub fn has_any(&self, faults: &[Fault]) -> bool {
        self.faults.iter().any(|fault| faults.contains(fault))
    }

    pub fn is_routine(&self) -> bool {
        self.faults
            .iter()
            .all(|fault| Fault::ROUTINE.contains(fault))
    }
}

impl fmt::Display for Plan {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(
            f,
            "{} on {} nodes with {}",
            names(&self.loads),
            self.nodes,
            names(&self.faults)
        )
    }
}
