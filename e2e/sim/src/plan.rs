//! What a seed chooses before its run begins.
//!
//! Each run has only a few kinds of load and fault, so these occur often enough to meet (Groce et al., "Swarm Testing",
//! ISSTA 2012).

use std::{fmt, time::Duration};

use clap::ValueEnum;
use rand::{RngExt as _, SeedableRng as _, rngs::StdRng, seq::IndexedRandom as _};

use crate::{
    os::{HostId, MAX_SLOW_TASKS, Stalls},
    random::{MICROSECOND, MILLISECOND, log_uniform, pick},
};

/// How long faults come and go.
const FAULT_PHASE: Duration = Duration::from_secs(30);
/// The same in a run that ends with lasting faults, so that it takes about as long as the others.
const SHORT_FAULT_PHASE: Duration = Duration::from_secs(15);
/// Each node's memory limit.
pub const MEMORY_BYTES: u64 = 2 << 30;
/// The same where [`LoadKind::Filling`] has to reach it. Real nodes need more, for what the simulation does not count.
pub const SMALL_MEMORY_BYTES: u64 = 32 << 20;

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
    Jobs,
    HoldLimits,
    Resizing,
    Backup,
    LateDeletions,
    AbandonedWrites,
    BlockedClients,
    Filling,
}

impl LoadKind {
    /// These publish messages with keys.
    const KEYED: &[Self] = &[Self::Queue, Self::Sqs, Self::Topic, Self::Backlog];
    /// These are drawn by [`add_rare`].
    const RARE: &[Self] = &[
        Self::Jobs,
        Self::HoldLimits,
        Self::Resizing,
        Self::Backup,
        Self::LateDeletions,
        Self::AbandonedWrites,
        Self::BlockedClients,
        Self::Filling,
    ];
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
    AllLinksSlow,
    AllDisksSlow,
    Damage,
    LostDisk,
    OldDisk,
    LateRequests,
}

impl Fault {
    /// These may cost neither a session nor a `back-local` write.
    pub const ROUTINE: &[Self] = &[Self::Handover, Self::Restart, Self::Scale, Self::WrongClock];
    /// These are drawn by [`add_rare`].
    const RARE: &[Self] = &[
        Self::AllLinksSlow,
        Self::AllDisksSlow,
        Self::Damage,
        Self::LostDisk,
        Self::OldDisk,
        Self::LateRequests,
    ];
    /// These slow down every node.
    pub const ALL_SLOW: &[Self] = &[Self::AllLinksSlow, Self::AllDisksSlow];
    /// These cost a node what it has stored.
    pub const DESTRUCTIVE: &[Self] = &[Self::Damage, Self::LostDisk, Self::OldDisk];
    /// These end a node's process, which may start again.
    pub const STOPPING: &[Self] = &[Self::Restart, Self::Crash, Self::PowerLoss];
    /// With one of these, a node may not count towards a majority.
    const DISABLING: &[Self] = &[
        Self::Restart,
        Self::Crash,
        Self::PowerLoss,
        Self::Freeze,
        Self::Cut,
        Self::StalledDisk,
        Self::LowSpace,
        Self::LowMemory,
    ];
}

/// Which data shards keep locks and sessions.
#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
pub enum LockShards {
    Default,
    All,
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
    /// Keep locks in these shards [default: the seed chooses]
    #[arg(long)]
    lock_shards: Option<LockShards>,
    /// Let faults come and go for so many simulated seconds [default: 30, or 15 before lasting faults]
    #[arg(long, value_name = "SECONDS")]
    fault_seconds: Option<u32>,
}

impl Selection {
    pub fn flags(&self) -> Vec<String> {
        let seconds = self.fault_seconds.map(|seconds| seconds.to_string());
        let lists = [
            ("loads", names(&self.loads)),
            ("faults", names(&self.faults)),
            ("lock-shards", names(self.lock_shards.as_slice())),
            ("fault-seconds", seconds.unwrap_or_default()),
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

/// All values but the rare ones.
fn common<T: ValueEnum + Copy + PartialEq>(rare: &[T]) -> Vec<T> {
    let all = T::value_variants().iter().copied();
    all.filter(|value| !rare.contains(value)).collect()
}

fn draw_common(rng: &mut StdRng) -> (Vec<LoadKind>, Vec<Fault>) {
    let count = pick(rng, [1, 1, 1, 2]);
    let possible = common(LoadKind::RARE);
    let loads = possible.sample(rng, count).copied().collect();
    let is_routine = rng.random_ratio(1, 5);
    let (possible, deposing) = if is_routine {
        (Fault::ROUTINE.to_vec(), Fault::Handover)
    } else {
        (common(Fault::RARE), Fault::Cut)
    };
    let count = rng.random_range(1..=4);
    let mut faults: Vec<_> = possible.sample(rng, count).copied().collect();
    // Most races need a change of leader.
    faults.push(pick(rng, [Fault::Handover, deposing]));
    if !is_routine && rng.random() {
        faults.push(Fault::SlowTask);
    }
    (loads, faults)
}

/// Gives a run at most one rare load, and one rare fault.
fn add_rare(rng: &mut StdRng, loads: &mut [LoadKind], faults: &mut Vec<Fault>) {
    if rng.random_ratio(1, 4) {
        loads[0] = LoadKind::RARE[rng.random_range(0..LoadKind::RARE.len())];
    }
    // Other loads are not made for its small nodes.
    if loads[0] == LoadKind::Filling {
        loads.fill(LoadKind::Filling);
    }
    let is_routine = faults.iter().all(|fault| Fault::ROUTINE.contains(fault));
    if is_routine || rng.random() {
        return;
    }
    let fault = Fault::RARE[rng.random_range(0..Fault::RARE.len())];
    faults.push(fault);
    if Fault::ALL_SLOW.contains(&fault) {
        faults.extend(pick(rng, [Some(Fault::Restart), Some(Fault::Crash), None]));
    }
}

/// Those of a run's faults that can last together, on different nodes, and leave each shard a majority that can commit.
fn draw_lasting(rng: &mut StdRng, faults: &[Fault], replication_factor: u32) -> Vec<Fault> {
    let mut one_of = |kinds: &[Fault]| {
        let mut found = faults.to_vec();
        found.retain(|fault| kinds.contains(fault));
        found.choose(rng).copied()
    };
    if let Some(slow) = one_of(Fault::ALL_SLOW) {
        return [slow].into_iter().chain(one_of(Fault::STOPPING)).collect();
    }
    let first = match one_of(&[Fault::SlowLink, Fault::SlowDisk]) {
        // Not a cut: after two of them, there may be no node that reaches all leaders.
        None if replication_factor == 5 => one_of(&[
            Fault::Crash,
            Fault::PowerLoss,
            Fault::Freeze,
            Fault::StalledDisk,
        ]),
        slow => slow,
    };
    match first {
        Some(first) => vec![first, one_of(Fault::DISABLING).unwrap_or(first)],
        None => Vec::new(),
    }
}

#[derive(Clone, Debug)]
pub struct Plan {
    pub seed: u64,
    pub loads: Vec<LoadKind>,
    pub faults: Vec<Fault>,
    /// At most two faults, with which every service must still be served in the end.
    pub lasting: Vec<Fault>,
    /// The only node that [`Fault::DESTRUCTIVE`] faults hit, so that the others always have a majority. It is a founder,
    /// because those are never removed.
    pub victim: HostId,
    /// How long faults come and go.
    pub fault_phase: Duration,
    /// The longest time between two faults.
    pub fault_interval: Duration,
    pub founders: usize,
    /// With those that may join.
    pub nodes: usize,
    pub shards: u32,
    pub lock_shards: LockShards,
    pub replication_factor: u32,
    pub snapshot_entries: u64,
    /// The size of each queue's key window; none for the default, which no load reaches.
    pub key_window: Option<u32>,
    pub worker_threads: usize,
    pub peer_latency: Duration,
    pub sync_time: Duration,
    pub tcp_window: usize,
    pub stalls: Stalls,
}

impl Plan {
    pub fn of(seed: u64, selection: &Selection) -> Self {
        let rng = &mut StdRng::seed_from_u64(seed);
        // Tests name seeds for what `rng` draws, so further choices belong to this one.
        let extra = &mut StdRng::seed_from_u64(!seed);
        let (mut loads, mut faults) = draw_common(rng);
        add_rare(extra, &mut loads, &mut faults);
        let faults = selected_or(&selection.faults, &faults);
        let spare_threads = MAX_SLOW_TASKS * usize::from(faults.contains(&Fault::SlowTask));
        let (founders, most_nodes) = pick(
            rng,
            [(3, 4), (3, 4), (3, 4), (3, 4), (3, 5), (4, 5), (5, 5)],
        );
        let longest_stall = pick(rng, [2, 20, 200]);
        let lock_shards = pick(extra, [LockShards::Default, LockShards::All]);
        let mut plan = Self {
            seed,
            lasting: Vec::new(),
            victim: HostId(extra.random_range(1..=founders)),
            fault_phase: FAULT_PHASE,
            lock_shards: selection.lock_shards.unwrap_or(lock_shards),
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
            key_window: None,
            worker_threads: rng.random_range(2..=3) + spare_threads,
            peer_latency: log_uniform(rng, 100 * MICROSECOND, 8 * MILLISECOND),
            sync_time: log_uniform(rng, 200 * MICROSECOND, 16 * MILLISECOND),
            tcp_window: pick(rng, [16 << 10, 64 << 10, 1 << 20]),
            stalls: Stalls {
                chance: pick(rng, [0.2, 1.0]) / f64::from(longest_stall),
                longest: longest_stall * MILLISECOND,
            },
            replication_factor: if founders == 5 { pick(rng, [3, 5]) } else { 3 },
        };
        plan.lasting = draw_lasting(extra, &plan.faults, plan.replication_factor);
        if plan.loads.iter().any(|it| LoadKind::KEYED.contains(it)) {
            plan.key_window = pick(extra, [None, Some(4), Some(16)]);
        }
        if let Some(seconds) = selection.fault_seconds {
            plan.fault_phase = Duration::from_secs(seconds.into());
        } else if !plan.lasting.is_empty() {
            plan.fault_phase = SHORT_FAULT_PHASE;
        }
        plan
    }

    pub fn memory_bytes(&self) -> u64 {
        match self.loads.contains(&LoadKind::Filling) {
            true => SMALL_MEMORY_BYTES,
            false => MEMORY_BYTES,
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
        )?;
        if !self.lasting.is_empty() {
            write!(f, "; lasting {}", names(&self.lasting))?;
        }
        Ok(())
    }
}
