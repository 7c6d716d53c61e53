//! Judges that exchange reports as nodes do, on a simulated clock.

use std::sync::Arc;

use super::*;

const TIMEOUT: Duration = Duration::from_secs(2);

struct Node {
    judge: Judge,
    sample: Sample,
    verdict: Verdict,
    /// Its unfinished write gets older.
    is_stalled: bool,
    /// True if it ever had a problem or a penalty.
    was_blamed: bool,
}

/// Nodes are numbered from 0, and all vote in the only shard.
struct Cluster {
    nodes: Vec<Node>,
    /// The first cannot call the second.
    blocked: BTreeSet<(usize, usize)>,
}

fn ids(nodes: &[usize]) -> BTreeSet<NodeId> {
    nodes.iter().map(|at| NodeId(*at as u64)).collect()
}

impl Cluster {
    fn new(size: u64) -> Self {
        let node = |id| Node {
            judge: Judge::new(NodeId(id), TIMEOUT, Duration::from_millis(200)),
            sample: Sample {
                elapsed: TICK,
                sync_latency: Duration::from_millis(2),
                voters: vec![(0..size).map(NodeId).collect()],
                fellow_voters: [(0..size).map(NodeId).collect()].into(),
                ..Sample::default()
            },
            verdict: Verdict::default(),
            is_stalled: false,
            was_blamed: false,
        };
        Self {
            nodes: (0..size).map(node).collect(),
            blocked: BTreeSet::new(),
        }
    }

    fn cut(&mut self, one: usize, others: &[usize]) {
        for other in others {
            self.blocked.extend([(one, *other), (*other, one)]);
        }
    }

    fn slow_down(&mut self, one: usize, other: usize, ms: u64) {
        for (at, peer) in [(one, other), (other, one)] {
            let peers = &mut self.nodes[at].sample.peers;
            peers.entry(NodeId(peer as u64)).or_default().round_trip = Duration::from_millis(ms);
        }
    }

    fn run(&mut self, seconds: u64) {
        for _ in 0..seconds * 4 {
            let reports = self.nodes.iter().map(|node| node.verdict.report.clone());
            let reports: Vec<_> = reports.map(Arc::new).collect();
            for (at, node) in self.nodes.iter_mut().enumerate() {
                let sample = &mut node.sample;
                for (other, report) in reports.iter().enumerate().filter(|(it, _)| *it != at) {
                    let peer = sample.peers.entry(NodeId(other as u64)).or_default();
                    peer.silence += sample.elapsed;
                    if !self.blocked.contains(&(at, other)) {
                        (peer.silence, peer.report) = (TICK, Some(Arc::clone(report)));
                    }
                }
                sample.oldest_write = match node.is_stalled {
                    true => sample.oldest_write + sample.elapsed,
                    false => Duration::ZERO,
                };
                node.verdict = node.judge.judge(sample);
                node.was_blamed |= !node.verdict.problems.is_empty()
                    || node.verdict.report.penalty > Penalty::NONE;
            }
        }
    }

    fn those(&self, test: impl Fn(&Node) -> bool) -> Vec<usize> {
        let nodes = self.nodes.iter().enumerate();
        let chosen = nodes.filter(|(_, node)| test(node));
        chosen.map(|(at, _)| at).collect()
    }

    fn handing_over(&self) -> Vec<usize> {
        self.those(|node| node.verdict.acute > Penalty::NONE)
    }

    fn refusing(&self) -> Vec<usize> {
        self.those(|node| node.verdict.refusal.is_some())
    }

    fn blamed(&self) -> Vec<usize> {
        self.those(|node| node.was_blamed)
    }
}

const NOBODY: [usize; 0] = [];

#[test]
fn a_stalled_disk_is_noticed_in_four_seconds_and_leads_again_only_after_probation() {
    let mut cluster = Cluster::new(3);
    cluster.nodes[1].is_stalled = true;
    cluster.run(3);
    assert_eq!(cluster.blamed(), NOBODY);
    cluster.run(1);
    assert_eq!(cluster.nodes[1].verdict.problems, [Problem::DiskStalled]);
    assert_eq!(cluster.handing_over(), [1]);
    assert_eq!(cluster.refusing(), [1]);

    cluster.nodes[1].is_stalled = false;
    cluster.run(1);
    assert_eq!(cluster.refusing(), [1]);
    assert_eq!(cluster.handing_over(), NOBODY, "it is about to clear");
    cluster.run(9);
    assert_eq!(cluster.refusing(), NOBODY);
    assert_eq!(cluster.nodes[1].verdict.report.penalty, Penalty::RECOVERING);
    cluster.run(3);
    assert_eq!(cluster.nodes[1].verdict.report.penalty, Penalty::NONE);
}

#[test]
fn a_slow_disk_costs_leadership_only_beside_faster_ones_and_keeps_its_clients() {
    let mut cluster = Cluster::new(3);
    for node in &mut cluster.nodes {
        node.sample.sync_latency = Duration::from_secs(1);
    }
    cluster.run(60);
    for node in &cluster.nodes {
        assert_eq!(node.verdict.problems, [Problem::DiskSlow]);
        assert_eq!(node.verdict.report.penalty, Penalty::NONE);
    }
    for node in &mut cluster.nodes[1..] {
        node.sample.sync_latency = Duration::from_millis(50);
    }
    cluster.run(6);
    assert_eq!(cluster.nodes[0].verdict.problems, [Problem::DiskSlow]);
    assert_eq!(cluster.handing_over(), [0]);
    assert_eq!(cluster.refusing(), NOBODY);
}

#[test]
fn disks_that_stall_together_are_reported_late_and_alike() {
    let mut cluster = Cluster::new(3);
    for node in &mut cluster.nodes {
        node.is_stalled = true;
    }
    cluster.run(14);
    assert_eq!(cluster.refusing(), NOBODY);
    assert_eq!(cluster.handing_over(), NOBODY);
    cluster.run(3);
    let stalled = |node: &Node| node.verdict.acute == Penalty(STALLED_PENALTY);
    assert_eq!(cluster.those(stalled), [0, 1, 2]);
}

fn with_disk(used: u64) -> FreeCapacity {
    FreeCapacity {
        disk: Headroom::new(used, 80, 90),
        ..FreeCapacity::default()
    }
}

#[test]
fn a_shortage_moves_leadership_only_while_most_nodes_have_room() {
    let mut cluster = Cluster::new(3);
    // Each notices up to a second after the others.
    cluster.nodes[0].sample.room = with_disk(85);
    cluster.run(1);
    for node in &mut cluster.nodes {
        node.sample.room = with_disk(85);
    }
    cluster.run(30);
    for node in &cluster.nodes {
        assert_eq!(node.verdict.problems, [Problem::DiskLow]);
        assert_eq!(node.judge.probation, Duration::ZERO, "it had a penalty");
    }
    cluster.nodes[0].sample.room = with_disk(10);
    cluster.run(30);
    assert_eq!(cluster.handing_over(), NOBODY);
    cluster.nodes[1].sample.room = with_disk(10);
    cluster.run(3);
    assert_eq!(cluster.handing_over(), [2]);
    assert_eq!(cluster.refusing(), NOBODY);
}

#[test]
fn a_node_that_reaches_its_limit_just_before_the_others_keeps_its_shards() {
    let mut cluster = Cluster::new(3);
    let mut handing_over = |used: [u64; 3]| {
        for (node, used) in cluster.nodes.iter_mut().zip(used) {
            node.sample.room = with_disk(used);
        }
        cluster.run(30);
        cluster.handing_over()
    };
    assert_eq!(handing_over([80, 79, 76]), NOBODY);
    assert_eq!(handing_over([80, 70, 70]), [0]);
}

#[test]
fn a_starved_or_paused_process_blames_neither_its_disk_nor_its_peers() {
    let mut cluster = Cluster::new(3);
    let starved = &mut cluster.nodes[0].sample;
    starved.elapsed = Duration::from_millis(900);
    starved.sync_latency = Duration::from_millis(800);
    cluster.run(60);
    // Paused again and again, in the middle of a write, and before its probes were answered.
    cluster.nodes[0].sample.elapsed = Duration::from_secs(10);
    cluster.nodes[0].is_stalled = true;
    cluster.blocked.extend([(0, 1), (0, 2)]);
    cluster.run(5);
    assert_eq!(cluster.blamed(), NOBODY);
}

/// With three replicas of each shard, that one peer can keep it the leader of a shard that the others cannot use.
#[test]
fn an_isolated_node_hands_over_to_a_peer_that_the_others_reach() {
    let mut cluster = Cluster::new(5);
    cluster.cut(4, &[0, 1, 2]);
    cluster.run(30);
    assert_eq!(cluster.refusing(), [4]);
    assert_eq!(cluster.handing_over(), [4]);
    cluster.cut(3, &[0, 1, 2]);
    cluster.run(30);
    assert_eq!(cluster.handing_over(), NOBODY);
}

#[test]
fn a_node_that_dies_and_comes_back_is_nobody_elses_problem() {
    let mut cluster = Cluster::new(3);
    cluster.cut(2, &[0, 1]);
    cluster.run(4);
    let isolated = Problem::Isolated(ids(&[0, 1]));
    assert_eq!(cluster.nodes[2].verdict.problems, [isolated]);
    assert_eq!(cluster.refusing(), [2]);
    // One peer reconnects a second after the other.
    cluster.blocked = [(0, 2), (2, 0)].into();
    cluster.run(1);
    cluster.blocked.clear();
    cluster.run(10);
    assert_eq!(cluster.blamed(), [2]);
    assert_eq!(cluster.refusing(), NOBODY);
}

#[test]
fn both_ends_of_a_cut_link_hand_over_also_if_only_one_cannot_call() {
    for blocked in [vec![(0, 1), (1, 0)], vec![(0, 1)]] {
        let mut cluster = Cluster::new(3);
        cluster.blocked.extend(blocked);
        cluster.run(4);
        assert_eq!(cluster.nodes[0].verdict.problems, [Problem::Cut(ids(&[1]))]);
        assert_eq!(cluster.nodes[1].verdict.problems, [Problem::Cut(ids(&[0]))]);
        assert_eq!(cluster.handing_over(), [0, 1]);
        cluster.run(60);
        assert_eq!(cluster.refusing(), NOBODY);
    }
}

#[test]
fn among_five_the_node_with_most_cuts_is_worst_and_an_isolated_one_blames_nobody() {
    let mut cluster = Cluster::new(5);
    cluster.cut(0, &[1, 2]);
    cluster.run(4);
    let penalties = cluster.nodes.iter().map(|node| node.verdict.acute.0);
    assert_eq!(penalties.collect::<Vec<_>>(), [102, 101, 101, 0, 0]);

    let mut cluster = Cluster::new(5);
    cluster.cut(0, &[1, 2, 3]);
    cluster.run(30);
    assert_eq!(cluster.blamed(), [0]);
    assert_eq!(cluster.refusing(), [0]);
}

#[test]
fn a_node_that_misses_a_leader_sends_clients_away_unless_all_do() {
    let mut cluster = Cluster::new(5);
    for node in &mut cluster.nodes {
        node.sample.leaders = ids(&[1, 3, 4]);
    }
    cluster.cut(0, &[1]);
    cluster.run(7);
    assert_eq!(cluster.refusing(), [0]);
    cluster.cut(3, &[2, 4]);
    cluster.cut(1, &[4]);
    cluster.run(10);
    assert_eq!(cluster.refusing(), NOBODY);
}

#[test]
fn damage_first_costs_its_own_shard_and_later_all() {
    let mut cluster = Cluster::new(3);
    cluster.nodes[0].sample.damaged.insert(ShardId(3));
    cluster.run(2);
    assert_eq!(cluster.nodes[0].verdict.report.damaged, [ShardId(3)].into());
    assert_eq!(cluster.handing_over(), NOBODY);
    cluster.run(4);
    assert_eq!(cluster.handing_over(), [0]);
    assert_eq!(cluster.refusing(), NOBODY);
}

#[test]
fn a_node_hands_over_when_two_of_its_links_are_slow_unless_it_is_overloaded() {
    let mut cluster = Cluster::new(3);
    cluster.slow_down(1, 0, 300);
    cluster.run(10);
    cluster.slow_down(1, 2, 300);
    cluster.nodes[1].sample.elapsed = TICK + Duration::from_millis(50);
    cluster.run(10);
    assert_eq!(cluster.blamed(), NOBODY);
    cluster.nodes[1].sample.elapsed = TICK;
    cluster.run(4);
    assert_eq!(
        (cluster.handing_over(), cluster.blamed()),
        (vec![1], vec![1])
    );
    assert_eq!(
        cluster.nodes[1].verdict.problems,
        [Problem::SlowLinks(ids(&[0, 2]))]
    );
}

#[test]
fn a_node_that_no_peer_can_call_hands_over() {
    let mut cluster = Cluster::new(3);
    cluster.blocked = [(0, 1), (2, 1)].into();
    cluster.run(5);
    assert_eq!(cluster.handing_over(), [1]);
    assert_eq!(cluster.blamed(), [1]);
    cluster.blocked.clear();
    cluster.run(2);
    assert_eq!(cluster.nodes[1].verdict.problems, []);
}

#[test]
fn links_that_are_about_equally_slow_count_against_nobody() {
    let mut cluster = Cluster::new(3);
    for (one, other, ms) in [(0, 1, 215), (0, 2, 225), (1, 2, 190)] {
        cluster.slow_down(one, other, ms);
    }
    cluster.run(30);
    cluster.cut(2, &[0, 1]);
    cluster.run(30);
    assert_eq!(cluster.blamed(), [2]);
}

#[test]
fn only_a_distant_minority_hands_over_until_its_links_are_clearly_quicker() {
    let mut cluster = Cluster::new(5);
    for (ms, handing_over) in [(190, &[][..]), (215, &[3, 4]), (190, &[3, 4]), (100, &[])] {
        for near in 0..3 {
            cluster.slow_down(near, 3, ms);
            cluster.slow_down(near, 4, ms);
        }
        cluster.run(10);
        assert_eq!(cluster.handing_over(), handing_over, "at {ms} ms");
    }
    assert_eq!(cluster.blamed(), [3, 4]);
}

#[test]
fn a_slow_disk_keeps_its_shards_while_the_majority_needs_it() {
    let mut cluster = Cluster::new(3);
    cluster.nodes[0].sample.sync_latency = Duration::from_millis(400);
    cluster.run(6);
    assert_eq!(cluster.handing_over(), [0]);
    cluster.cut(2, &[0, 1]);
    cluster.run(3);
    assert_eq!(cluster.handing_over(), NOBODY);
    cluster.run(20);
    assert_eq!(cluster.nodes[0].verdict.problems, [Problem::DiskSlow]);
    assert_eq!(cluster.nodes[0].verdict.report.penalty, Penalty::NONE);
}

#[test]
fn a_leader_without_a_lease_says_so_without_a_penalty_unless_the_cause_is_known() {
    let mut cluster = Cluster::new(3);
    cluster.nodes[0].sample.lacks_lease = true;
    cluster.run(4);
    assert_eq!(cluster.blamed(), NOBODY);
    cluster.run(2);
    let verdict = &cluster.nodes[0].verdict;
    assert_eq!(verdict.problems, [Problem::Unconfirmed]);
    assert_eq!(verdict.report.penalty, Penalty::NONE);
    assert_eq!(cluster.refusing(), NOBODY);
    cluster.cut(0, &[1, 2]);
    cluster.run(4);
    let isolated = Problem::Isolated(ids(&[1, 2]));
    assert_eq!(cluster.nodes[0].verdict.problems, [isolated]);
}

#[test]
fn a_starved_leader_without_a_lease_says_so_but_not_after_one_pause() {
    let mut judge = Judge::new(NodeId(1), Duration::from_secs(2), TICK);
    let sample = Sample {
        elapsed: Duration::from_secs(60),
        lacks_lease: true,
        ..Sample::default()
    };
    let problems: Vec<_> = (0..10).map(|_| judge.judge(&sample).problems).collect();
    assert!(problems[8].is_empty(), "{problems:?}");
    assert_eq!(problems[9], [Problem::Unconfirmed]);
}

#[test]
fn half_of_the_nodes_keep_their_clients_if_they_have_the_meta_shard() {
    let voters = |nodes: &[usize]| Vec::from_iter(ids(nodes));
    let refusing = |size, meta: &[usize]| {
        let mut cluster = Cluster::new(size);
        for node in &mut cluster.nodes {
            node.sample.voters = [[0, 2, 3], [1, 2, 3], [0, 1, 2]]
                .map(|it| voters(&it))
                .into();
            node.sample.meta_voters = voters(meta);
        }
        for other in 2..cluster.nodes.len() {
            cluster.cut(other, &[0, 1]);
        }
        cluster.run(10);
        cluster.refusing()
    };
    assert_eq!(refusing(4, &[0, 1, 2]), NOBODY);
    assert_eq!(refusing(4, &[0, 2, 3]), [0, 1]);
    assert_eq!(refusing(5, &[0, 1, 2]), [0, 1], "most nodes may do better");
}
