//! Judges a node's health from samples. It is pure: time comes in with each sample.
//!
//! Invariants: a slow or full disk, or a slow link, earns a penalty only in comparison with the peers', and a peer is unreachable
//! only if another node reaches it. Time in which this process did not run earns nobody a penalty. So neither overload nor a dead
//! peer makes a node unhealthy, as long as it keeps its leases.

use std::{
    collections::{BTreeMap, BTreeSet},
    time::Duration,
};

use lockstep_model::{NodeId, ShardId, placement::planner::Penalty};

use super::{
    PeerHealth,
    debounce::Debounce,
    latency::{RoundTrips, slow_voters},
    report::Report,
    verdict::{ISOLATED, MISSES_LEADER, Problem, STALLED, Verdict},
};
use crate::{process::headroom::Headroom, replica::capacity::FreeCapacity};

/// The time between two samples, and between two probes of a peer.
pub const TICK: Duration = Duration::from_millis(250);
/// A sample that comes later than this shows that the process was paused or starved, and nothing else.
const MAX_TICK: Duration = Duration::from_secs(1);
/// If a sample is later than this, slow answers may come from the load on this node.
const MAX_LATENESS: Duration = Duration::from_millis(10);

/// A write is slow from here on: far above a busy cloud volume's tens of milliseconds.
const SLOW_WRITE: Duration = Duration::from_millis(250);
/// A write has stalled from here on. With the debounce, clients are sent away after less than four seconds.
const STALLED_WRITE: Duration = Duration::from_millis(2_500);
/// Either earns a penalty only if it also takes this many times as long as on most peers.
const PEER_FACTOR: u32 = 4;
/// A write has stalled from here on, whatever the peers' disks do.
const HOPELESS_WRITE: Duration = Duration::from_secs(15);
/// How long a node stays [`Penalty::RECOVERING`] after its last fault has cleared.
const PROBATION: Duration = Duration::from_secs(10);

// For how many milliseconds each condition must hold to be raised, and be gone to be cleared.
const SLOW: (u64, u64) = (5_000, 5_000);
const STALL: (u64, u64) = (1_000, 2_000);
/// Nodes check their free space once a second, so of volumes that fill up together none is alone for this long.
const SHORTAGE: (u64, u64) = (2_000, 1_000);
/// Most damage is repaired sooner, and needs no handover.
const DAMAGE: (u64, u64) = (1_000, 0);
const LASTING_DAMAGE: (u64, u64) = (5_000, 0);
/// Longer than peers differ in noticing that a node has died or come back.
const CUT: (u64, u64) = (1_500, 1_000);
const SLOW_LINKS: (u64, u64) = (3_000, 2_000);
/// Longer than an election, and than the other problems of the network take to be raised.
const NO_LEASE: (u64, u64) = (5_000, 2_000);
/// Longer than peers take to reconnect to a node that has come back.
const NO_INBOUND: (u64, u64) = (3_500, 1_000);
const ISOLATION: (u64, u64) = (1_500, 500);
/// Counted from the cut: the leader has had time to hand over.
const MISSED_LEADER: (u64, u64) = (2_500, 500);

// The penalties of faults, by what they cost the clients of a leader. Peers compare them, so they never change.
const DAMAGED_PENALTY: u32 = 10;
const SLOW_PENALTY: u32 = 20;
/// Plus one for each peer.
const CUT_PENALTY: u32 = 100;
const SHORT_PENALTY: u32 = 10_000;
const SLOW_LINKS_PENALTY: u32 = 15_000;
const ISOLATED_PENALTY: u32 = 18_000;
const STALLED_PENALTY: u32 = 20_000;

/// What was measured at one moment.
#[derive(Clone, Debug, Default)]
pub struct Sample {
    /// The time since the last sample.
    pub elapsed: Duration,
    /// How long the latest syncs took.
    pub sync_latency: Duration,
    /// How long the unfinished write has waited; zero if there is none.
    pub oldest_write: Duration,
    /// True once a write has failed.
    pub storage_failed: bool,
    /// What is left of disk space and memory.
    pub room: FreeCapacity,
    /// True if memory has just been short, and may be again at once.
    pub was_short_of_memory: bool,
    /// The shards whose replicas are damaged or have stopped.
    pub damaged: BTreeSet<ShardId>,
    /// True if a file is damaged that belongs to no single shard.
    pub has_damaged_file: bool,
    /// The nodes that lead a shard.
    pub leaders: BTreeSet<NodeId>,
    /// The voters of each data shard.
    pub voters: Vec<Vec<NodeId>>,
    /// Those of the meta shard.
    pub meta_voters: Vec<NodeId>,
    /// True if it leads a shard without a lease.
    pub lacks_lease: bool,
    /// The voters of each shard with a replica here, by Raft; during a change, both sets.
    pub fellow_voters: BTreeSet<Vec<NodeId>>,
    /// All other nodes.
    pub peers: BTreeMap<NodeId, PeerHealth>,
}

/// What a node remembers between samples.
#[derive(Debug)]
pub struct Judge {
    me: NodeId,
    /// A peer that is silent for this long does not answer.
    timeout: Duration,
    /// A longer round trip is slow.
    slow_answer: Duration,
    slow: Debounce,
    slower_than_peers: Debounce,
    stalled: Debounce,
    short: Debounce,
    damaged: Debounce,
    long_damaged: Debounce,
    slow_links: Debounce,
    /// The peers that were slow when that last held.
    slow_peers: BTreeSet<NodeId>,
    unconfirmed: Debounce,
    no_inbound: Debounce,
    isolated: Debounce,
    misses_leader: Debounce,
    cuts: BTreeMap<NodeId, Debounce>,
    /// What is left of it.
    probation: Duration,
}

impl Judge {
    /// The judge of a healthy node, whose peers count as unreachable after `timeout` without an answer.
    #[must_use]
    pub const fn new(me: NodeId, timeout: Duration, slow_answer: Duration) -> Self {
        Self {
            me,
            timeout,
            slow_answer,
            slow: Debounce::new(SLOW),
            slower_than_peers: Debounce::new(SLOW),
            stalled: Debounce::new(STALL),
            short: Debounce::new(SHORTAGE),
            damaged: Debounce::new(DAMAGE),
            long_damaged: Debounce::new(LASTING_DAMAGE),
            slow_links: Debounce::new(SLOW_LINKS),
            slow_peers: BTreeSet::new(),
            unconfirmed: Debounce::new(NO_LEASE),
            no_inbound: Debounce::new(NO_INBOUND),
            isolated: Debounce::new(ISOLATION),
            misses_leader: Debounce::new(MISSED_LEADER),
            cuts: BTreeMap::new(),
            probation: Duration::ZERO,
        }
    }

    /// Takes in the next sample.
    pub fn judge(&mut self, sample: &Sample) -> Verdict {
        let elapsed = match sample.elapsed > MAX_TICK {
            true => Duration::ZERO,
            false => sample.elapsed.min(2 * TICK),
        };
        let answering = sample.peers.iter();
        let answering = answering.filter(|(_, peer)| peer.silence < self.timeout);
        let mut verdict = Verdict {
            reachable: answering.map(|(node, _)| *node).collect(),
            ..Verdict::default()
        };
        self.judge_disk(sample, elapsed, &mut verdict);
        self.judge_room(sample, elapsed, &mut verdict);
        self.judge_damage(sample, elapsed, &mut verdict);
        self.judge_network(sample, elapsed, &mut verdict);
        self.judge_latency(sample, elapsed, &mut verdict);
        self.judge_leases(sample, &mut verdict);
        if verdict.report.penalty > Penalty::NONE {
            self.probation = PROBATION;
        } else if !self.probation.is_zero() {
            self.probation = self.probation.saturating_sub(elapsed);
            verdict.report.penalty = Penalty::RECOVERING;
        }
        verdict
    }

    fn judge_disk(&mut self, sample: &Sample, elapsed: Duration, verdict: &mut Verdict) {
        let latency = sample.sync_latency.max(sample.oldest_write);
        verdict.report.write_latency = latency;
        let mut others: Vec<_> = reports(sample, self.timeout)
            .map(|(_, report)| report.write_latency)
            .collect();
        others.sort_unstable();
        let usual = others.get(others.len() / 2).copied().unwrap_or_default();
        let unusual = usual.saturating_mul(PEER_FACTOR);
        // What has delayed this sample has delayed the writer's thread too.
        let starved = sample.elapsed.saturating_sub(TICK);
        let waited = sample.oldest_write.saturating_sub(starved);
        let is_stalled =
            sample.storage_failed || waited >= unusual.clamp(STALLED_WRITE, HOPELESS_WRITE);
        let is_stalled = self.stalled.update(is_stalled, elapsed);
        let latency = latency.saturating_sub(starved);
        let is_slow = !is_stalled && latency >= SLOW_WRITE;
        // While every commit waits for this disk anyway, a handover would only cost an election.
        let is_spare = sample.fellow_voters.is_empty()
            || (sample.fellow_voters.iter())
                .any(|voters| has_majority(voters, |node| verdict.reachable.contains(node)));
        self.slower_than_peers
            .update(is_slow && latency >= unusual && is_spare, elapsed);
        let is_slow = self.slow.update(is_slow, elapsed);
        if is_stalled {
            verdict.problems.push(Problem::DiskStalled);
            verdict.refusal = Some(STALLED);
        } else if is_slow {
            verdict.problems.push(Problem::DiskSlow);
        }
        penalize(verdict, &self.stalled, STALLED_PENALTY);
        penalize(verdict, &self.slower_than_peers, SLOW_PENALTY);
    }

    fn judge_room(&mut self, sample: &Sample, elapsed: Duration, verdict: &mut Verdict) {
        verdict.report.room = sample.room;
        if sample.room.disk.is_short() {
            verdict.problems.push(Problem::DiskLow);
        }
        if sample.room.memory.is_short() || sample.was_short_of_memory {
            verdict.problems.push(Problem::MemoryLow);
        }
        // Replicas of one size reach their soft limit within a moment, and a handover would gain nothing then.
        let has_more =
            |own: Headroom, other: Headroom| !own.is_short() || !other.looking_ahead().is_short();
        let better = reports(sample, self.timeout).filter(|(_, report)| {
            has_more(sample.room.memory, report.room.memory)
                && has_more(sample.room.disk, report.room.disk)
        });
        let nodes = verdict.reachable.len() + 1;
        let is_outlier = sample.room.shortage().is_some() && 2 * better.count() > nodes;
        self.short.update(is_outlier, elapsed);
        penalize(verdict, &self.short, SHORT_PENALTY);
    }

    fn judge_damage(&mut self, sample: &Sample, elapsed: Duration, verdict: &mut Verdict) {
        let is_damaged = sample.has_damaged_file || !sample.damaged.is_empty();
        if is_damaged {
            let shards = sample.damaged.clone();
            verdict.problems.push(Problem::Damage(shards));
        }
        if self.damaged.update(is_damaged, elapsed) {
            verdict.report.damaged.clone_from(&sample.damaged);
        }
        self.long_damaged.update(is_damaged, elapsed);
        penalize(verdict, &self.long_damaged, DAMAGED_PENALTY);
    }

    /// It earns no penalty: if another voter could do better, the node has slow links. Late samples count too, or a
    /// node that is too short of CPU to lead would never say so.
    fn judge_leases(&mut self, sample: &Sample, verdict: &mut Verdict) {
        let elapsed = sample.elapsed.min(2 * TICK);
        let is_of_network = |problem: &Problem| problem.kind() == Problem::Unconfirmed.kind();
        let is_explained = verdict.refusal.is_some() || verdict.problems.iter().any(is_of_network);
        let holds = sample.lacks_lease && !is_explained;
        if self.unconfirmed.update(holds, elapsed) && !is_explained {
            verdict.problems.push(Problem::Unconfirmed);
        }
    }

    /// Followers that hear a leader elect no other, even if their answers come too late to give it a lease.
    fn judge_latency(&mut self, sample: &Sample, elapsed: Duration, verdict: &mut Verdict) {
        let answering = sample
            .peers
            .iter()
            .filter(|(node, _)| verdict.reachable.contains(node));
        verdict.report.round_trips = answering
            .map(|(node, peer)| (*node, peer.round_trip))
            .collect();
        let all = reports(sample, self.timeout).chain([(self.me, &verdict.report)]);
        let all: RoundTrips<'_> = all.map(|(node, it)| (node, &it.round_trips)).collect();
        // Lower for clearing, so that links near the limit do not move leaders back and forth.
        let limit = match self.slow_links.is_raised() {
            true => self.slow_answer * 3 / 4,
            false => self.slow_answer,
        };
        let shards = sample.fellow_voters.iter();
        let slow: BTreeSet<_> = shards
            .flat_map(|voters| slow_voters(self.me, voters, &all, limit))
            .collect();
        let holds = !slow.is_empty() && sample.elapsed <= TICK + MAX_LATENESS;
        if holds {
            self.slow_peers = slow;
        }
        if self.slow_links.update(holds, elapsed) {
            penalize(verdict, &self.slow_links, SLOW_LINKS_PENALTY);
            verdict
                .problems
                .push(Problem::SlowLinks(self.slow_peers.clone()));
        }
    }

    fn judge_network(&mut self, sample: &Sample, elapsed: Duration, verdict: &mut Verdict) {
        // Short enough that a witness has stopped vouching for a dead node before this one misses it.
        let recent = self.timeout * 3 / 8;
        let reached = sample.peers.iter().filter(|(_, peer)| {
            let is_isolated = peer.report.as_ref().is_some_and(|report| report.isolated);
            peer.silence < recent && !is_isolated
        });
        verdict.report.reaches = reached.map(|(node, _)| *node).collect();
        let silent = sample.peers.keys().copied();
        let silent: BTreeSet<_> = silent
            .filter(|node| !verdict.reachable.contains(node))
            .collect();
        let is_isolated = is_isolated(sample, &silent);
        verdict.report.isolated = is_isolated;

        self.cuts.retain(|node, _| sample.peers.contains_key(node));
        let (mut cut, mut is_acute) = (BTreeSet::new(), false);
        for node in sample.peers.keys() {
            let is_cut = !is_isolated
                && silent.contains(node)
                && reports(sample, recent).any(|(_, report)| report.reaches.contains(node));
            let state = self.cuts.entry(*node).or_insert(Debounce::new(CUT));
            cut.extend(state.update(is_cut, elapsed).then_some(*node));
            is_acute |= state.is_acute();
        }
        let misses_leader = !cut.is_disjoint(&sample.leaders);
        verdict.report.misses_leader = misses_leader;
        verdict.report.cut_from.clone_from(&cut);
        // A firewall may block only the connections that the peer opens.
        for (node, report) in reports(sample, self.timeout) {
            if report.cut_from.contains(&self.me) {
                cut.insert(node);
                is_acute = true;
            }
        }
        // If it blocks those of all peers, they take this node for dead, and report no cut.
        let is_reached = |(_, report): (_, &Report)| report.reaches.contains(&self.me);
        let witnesses = reports(sample, recent).count();
        let no_inbound = witnesses > 1 && !reports(sample, recent).any(is_reached);
        if self.no_inbound.update(no_inbound, elapsed) {
            cut.extend(&verdict.reachable);
            is_acute |= no_inbound;
        }

        // If every node misses some leader, each still serves the other shards.
        let others_serve = reports(sample, self.timeout).any(|(_, report)| !report.misses_leader);
        if self
            .misses_leader
            .update(misses_leader && others_serve, elapsed)
        {
            verdict.refusal.get_or_insert(MISSES_LEADER);
        }
        if self.isolated.update(is_isolated, elapsed) {
            // Raft takes the leadership away, as from a dead node, unless the remaining peers make some shard's majority.
            if is_isolated && !verdict.report.reaches.is_empty() {
                penalize(verdict, &self.isolated, ISOLATED_PENALTY);
            }
            verdict.problems.push(Problem::Isolated(silent));
            verdict.refusal.get_or_insert(ISOLATED);
        } else if !cut.is_empty() {
            let peers = u32::try_from(cut.len()).unwrap_or_default();
            add_penalty(verdict, Penalty(CUT_PENALTY + peers), is_acute);
            verdict.problems.push(Problem::Cut(cut));
        }
    }
}

/// The reports of the peers that have answered within this time.
fn reports(sample: &Sample, within: Duration) -> impl Iterator<Item = (NodeId, &Report)> {
    let peers = sample.peers.iter();
    peers
        .filter(move |(_, peer)| peer.silence < within)
        .filter_map(|(node, peer)| Some((*node, peer.report.as_deref()?)))
}

fn has_majority(voters: &[NodeId], answers: impl Fn(&NodeId) -> bool) -> bool {
    voters.iter().filter(|node| answers(node)).count() > voters.len() / 2
}

/// True if most data shards have no majority without the silent nodes. But half of the nodes with the meta shard's
/// majority keep serving what they can, because clients may have no better node to go to.
fn is_isolated(sample: &Sample, silent: &BTreeSet<NodeId>) -> bool {
    let is_served = |voters: &[NodeId]| has_majority(voters, |node| !silent.contains(node));
    let lost = sample.voters.iter().filter(|voters| !is_served(voters));
    let is_half = 2 * silent.len() <= sample.peers.len() + 1;
    2 * lost.count() > sample.voters.len() && !(is_half && is_served(&sample.meta_voters))
}

fn penalize(verdict: &mut Verdict, fault: &Debounce, penalty: u32) {
    if fault.is_raised() {
        add_penalty(verdict, Penalty(penalty), fault.is_acute());
    }
}

fn add_penalty(verdict: &mut Verdict, penalty: Penalty, is_acute: bool) {
    verdict.report.penalty = verdict.report.penalty.max(penalty);
    if is_acute {
        verdict.acute = verdict.acute.max(penalty);
    }
}

#[cfg(test)]
mod tests;
