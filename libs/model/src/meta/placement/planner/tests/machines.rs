//! Three to six nodes on three machines: the loss of a machine stops no shard.

use super::*;

/// The zones of the three machines: none, one each, the same, and two.
const ZONES: [[&str; 3]; 4] = [
    ["", "", ""],
    ["a", "b", "c"],
    ["a", "a", "a"],
    ["a", "a", "b"],
];

struct Cluster {
    world: World,
    zones: [&'static str; 3],
}

impl Cluster {
    /// Founded by three nodes, as on Kubernetes. The others take turns among the machines.
    fn new(zones: [&'static str; 3], nodes: usize) -> Self {
        let mut world = World::new(1, settings(8, 3), &zones.map(str::to_owned));
        world.limit = 4;
        world.stores_layouts = true;
        for (machine, node) in world.nodes.values_mut().enumerate() {
            node.machine = machine.to_string();
        }
        let mut cluster = Self { world, zones };
        for node in 3..nodes {
            cluster.join(node % 3);
        }
        cluster.settle();
        cluster
    }

    fn join(&mut self, machine: usize) -> NodeId {
        let node = self.world.join(self.zones[machine]);
        self.world.nodes.get_mut(&node).unwrap().machine = machine.to_string();
        node
    }

    fn settle(&mut self) {
        let rounds = self.world.settle(1_000, check_plan);
        assert!(rounds.is_some(), "{:?}", plan(&self.world.observe()));
    }

    /// Drains a node and removes it.
    fn remove(&mut self, node: NodeId) {
        self.world.set_lifecycle(node, Lifecycle::Draining);
        self.settle();
        self.world.nodes.remove(&node);
    }

    fn on(&self, machine: usize) -> Vec<NodeId> {
        let nodes = self.world.nodes.iter();
        let there = nodes.filter(|(_, node)| node.machine == machine.to_string());
        there.map(|(id, _)| *id).collect()
    }

    /// For each machine, how many shards its loss would stop. The meta shard counts.
    fn stopped(&self) -> [usize; 3] {
        [0, 1, 2].map(|machine| {
            let gone: BTreeSet<NodeId> = self.on(machine).into_iter().collect();
            let voters = self.world.shards.values().map(|shard| &shard.voters);
            voters
                .filter(|voters| voters.difference(&gone).count() <= voters.len() / 2)
                .count()
        })
    }

    #[track_caller]
    fn assert_tolerant(&self) {
        let World { nodes, shards, .. } = &self.world;
        assert_eq!(self.stopped(), [0; 3], "{nodes:?}\n{shards:?}");
    }
}

fn clusters() -> impl Iterator<Item = Cluster> {
    let of_zones = |zones| (3..=6).map(move |nodes| Cluster::new(zones, nodes));
    ZONES.into_iter().flat_map(of_zones)
}

#[test]
fn no_machine_holds_a_majority_and_nodes_of_one_machine_share_its_load() {
    for cluster in clusters() {
        cluster.assert_tolerant();
        let loads = cluster.world.loads();
        for machine in 0..3 {
            let there = cluster.on(machine).into_iter();
            let there = there.map(|node| (node, loads[&node])).collect();
            assert!(difference(&there) <= 1, "{:?}: {loads:?}", cluster.zones);
        }
    }
}

#[test]
fn no_machine_holds_a_majority_after_a_change_of_storage_class() {
    for mut cluster in clusters() {
        let old = [0, 1, 2].map(|machine| cluster.on(machine));
        let extra = cluster.join(cluster.world.nodes.len() % 3);
        for (machine, nodes) in old.into_iter().enumerate().rev() {
            for node in nodes {
                cluster.remove(node);
                cluster.join(machine);
            }
        }
        cluster.remove(extra);
        cluster.assert_tolerant();
    }
}

/// The operator gives up one node at a time, so the first is replaced while its neighbour is only silent.
#[test]
fn no_machine_holds_a_majority_after_one_has_gone_and_returned() {
    for mut cluster in clusters() {
        let gone = cluster.on(0);
        for node in &gone {
            cluster.world.stop(*node, Fate::Silent(u64::MAX));
        }
        let mut rebuilt = Vec::new();
        for (node, machine) in gone.into_iter().zip([2, 1]) {
            cluster.world.set_lifecycle(node, Lifecycle::Lost);
            rebuilt.push(cluster.join(machine));
            let holds = |world: &World| world.shards.values().any(|it| it.voters.contains(&node));
            for _ in 0..1_000 {
                if !holds(&cluster.world) {
                    break;
                }
                cluster.world.settle(1, check_plan);
            }
            assert!(!holds(&cluster.world), "{:?}", cluster.world.observe());
            cluster.world.nodes.remove(&node);
        }
        cluster.settle();
        assert_ne!(cluster.stopped(), [0; 3]);

        // One node moves back, by way of an extra one.
        let extra = cluster.join(0);
        cluster.remove(rebuilt.pop().unwrap());
        cluster.join(0);
        cluster.remove(extra);
        cluster.assert_tolerant();
    }
}

#[test]
fn a_layout_is_renewed_when_nodes_turn_out_to_share_machines() {
    let mut cluster = Cluster::new(ZONES[0], 3);
    for _ in 0..3 {
        cluster.world.join("");
    }
    cluster.settle();
    let mut name = |machine_of: &dyn Fn(NodeId) -> usize| {
        for (id, node) in &mut cluster.world.nodes {
            node.machine = machine_of(*id).to_string();
        }
        cluster.world.copies = 0;
        cluster.settle();
        (cluster.world.copies, cluster.stopped())
    };
    assert_eq!(
        name(&|node: NodeId| node.0 as usize + 10).0,
        0,
        "none is shared"
    );
    assert_eq!(name(&|node: NodeId| (node.0 as usize - 1) / 2).1, [0; 3]);
    assert_eq!(name(&|node: NodeId| node.0 as usize % 3).1, [0; 3]);
}

#[test]
fn nodes_on_a_single_machine_settle_with_equal_loads() {
    let mut cluster = Cluster::new(ZONES[0], 5);
    for node in cluster.world.nodes.values_mut() {
        node.machine = 0.to_string();
    }
    cluster.settle();
    assert_eq!(cluster.stopped(), [9, 0, 0]);
    assert!(difference(&cluster.world.loads()) <= 1);
}
