//! How many double failures stop a shard, and what it takes to keep them few.

use super::*;

/// One node for each letter, which names its zone; `-` names none.
fn zones_of(letters: &str) -> Vec<String> {
    let zone = |letter: char| letter.to_string().replace('-', "");
    letters.chars().map(zone).collect()
}

fn founded(letters: &str, shards: u32) -> World {
    let settings = Settings {
        lock_shards: 3,
        ..settings(shards, 3)
    };
    let mut world = World::new(1, settings, &zones_of(letters));
    world.limit = 4;
    world.stores_layouts = true;
    world
}

/// Returns how many replicas were copied.
fn settle(world: &mut World) -> usize {
    world.settle(1_000, check_plan).unwrap();
    check_settled(world);
    std::mem::take(&mut world.copies)
}

/// The pairs of nodes whose loss leaves some shard, the meta shard included, without a majority.
fn fatal_pairs(world: &World) -> usize {
    let nodes: BTreeSet<NodeId> = world.loads().into_keys().collect();
    let pairs = nodes.iter().flat_map(|one| {
        nodes
            .range(..*one)
            .map(|other| BTreeSet::from([*one, *other]))
    });
    let is_fatal = |pair: &BTreeSet<NodeId>| {
        let mut voters = world.shards.values().map(|shard| &shard.voters);
        voters.any(|voters| voters.difference(pair).count() <= voters.len() / 2)
    };
    pairs.filter(is_fatal).count()
}

const NINE: [&str; 4] = ["---------", "abcabcabc", "abcdabcda", "ababababa"];

#[test]
fn a_quarter_of_double_failures_stop_a_shard_of_nine_nodes_however_they_came_to_be_nine() {
    for letters in NINE {
        for shards in [8, 9, 18] {
            let mut world = founded(letters, shards);
            assert_eq!(
                (settle(&mut world), fatal_pairs(&world)),
                (0, 9),
                "{letters} {shards}"
            );
        }
        for at_once in [1, 3, 6] {
            let mut world = founded(&letters[..3], 18);
            for zones in zones_of(&letters[3..]).chunks(at_once) {
                for zone in zones {
                    world.join(zone);
                }
                settle(&mut world);
            }
            assert_eq!(fatal_pairs(&world), 9, "{letters} by {at_once}");
        }
        let mut world = founded(&format!("{}{letters}", &letters[1..3]), 18);
        for node in [1, 2] {
            world.set_lifecycle(NodeId(node), Lifecycle::Draining);
            settle(&mut world);
        }
        assert_eq!(fatal_pairs(&world), 9, "{letters} after two drains");
    }
}

#[test]
fn fatal_pairs_grow_with_the_nodes_and_not_with_their_square() {
    for pattern in ["-", "abc", "abcd", "aabac", "ab"] {
        let letters = pattern.repeat(16);
        let mut grown = founded(&letters[..5], 32);
        for nodes in 6..=16 {
            grown.join(&zones_of(&letters)[nodes - 1]);
            let moved = settle(&mut grown);
            let pairs = [
                fatal_pairs(&founded(&letters[..nodes], 32)),
                fatal_pairs(&grown),
            ];
            let case = format!("{pattern}, {nodes} nodes: {pairs:?} pairs, {moved} of 101 moved");
            println!("{case}");
            assert!(pairs.iter().all(|pairs| *pairs <= 2 * nodes), "{case}");
            assert!(moved <= 40, "{case}");
        }
    }
}

#[test]
fn a_replacement_gets_the_replicas_of_the_lost_node_and_nothing_else_moves() {
    for letters in ["---------", "abcabcabc", "abcabcabca"] {
        let mut world = founded(letters, 18);
        let pairs = fatal_pairs(&world);
        for (node, zone) in (1..).map(NodeId).zip(zones_of(letters)) {
            let own = world.loads()[&node];
            world.stop(node, Fate::Doomed(0));
            world.set_lifecycle(node, Lifecycle::Lost);
            world.join(&zone);
            assert_eq!(
                (settle(&mut world), fatal_pairs(&world)),
                (own, pairs),
                "{letters}: {node}"
            );
        }
    }
}

#[test]
fn neither_an_upgrade_nor_a_silent_node_moves_a_replica() {
    let mut world = founded("---", 18);
    world.stores_layouts = false;
    for _ in 3..10 {
        world.join("");
        settle(&mut world);
    }
    assert!(fatal_pairs(&world) > 20);
    let restart_each = |world: &mut World| {
        for node in 1..=9 {
            world.stop(NodeId(node), Fate::Silent(3));
            assert_eq!(settle(world), 0);
        }
    };
    world.stores_layouts = true;
    restart_each(&mut world);
    world.set_lifecycle(NodeId(10), Lifecycle::Draining);
    settle(&mut world);
    assert_eq!(fatal_pairs(&world), 9);
    restart_each(&mut world);
}

#[test]
fn a_node_with_a_fault_gets_its_part_of_a_layout_only_once_it_is_healthy() {
    let mut world = founded("--------", 18);
    let node = world.join("");
    world.nodes.get_mut(&node).unwrap().penalty = Penalty(20);
    world.settle(1_000, check_plan).unwrap();
    assert_eq!(world.loads()[&node], 0);
    world.nodes.get_mut(&node).unwrap().penalty = Penalty::NONE;
    settle(&mut world);
    assert_eq!(fatal_pairs(&world), 9);
}

#[test]
fn three_lock_shards_share_none_of_nine_nodes() {
    for letters in NINE {
        for founders in [3, 9] {
            let mut world = founded(&letters[..founders], 18);
            for zone in zones_of(&letters[founders..]) {
                world.join(&zone);
                settle(&mut world);
            }
            let voters = (1..=3).flat_map(|shard| &world.shards[&ShardId(shard)].voters);
            assert_eq!(voters.collect::<BTreeSet<_>>().len(), 9, "{letters}");
        }
    }
}

#[test]
fn leading_the_meta_shard_is_no_share_of_the_work() {
    let mut world = founded("---", 3);
    for (shard, node) in world.shards.values_mut().zip([1, 2, 2, 3]) {
        shard.leader = Some(NodeId(node));
    }
    settle(&mut world);
    let leaders: BTreeSet<_> = world.shards.values().skip(1).map(|it| it.leader).collect();
    assert_eq!(leaders.len(), 3);
}
