//! The cluster version.

use super::*;

fn raise(version: u32, prepared: &[u64]) -> MetaCommand {
    MetaCommand::RaiseVersion {
        version: ClusterVersion(version),
        prepared: prepared.iter().copied().map(NodeId).collect(),
    }
}

fn version(meta: &Meta) -> ClusterVersion {
    meta.cluster().unwrap().version
}

#[test]
fn it_is_raised_only_when_every_node_is_prepared_even_a_lost_one() {
    let mut meta = founded();
    let lose = MetaCommand::SetLifecycle {
        node: NodeId(3),
        lifecycle: Lifecycle::Lost,
        expected: None,
    };
    run(&mut meta, lose);
    let before = meta.clone();
    let missing = MetaRefusal::NodeNotPrepared { node: NodeId(3) };
    assert_eq!(
        run(&mut meta, raise(3, &[1, 2])),
        Reply::Refused(Refusal::Meta(missing))
    );
    assert_eq!(meta, before);

    let revision = meta.cluster().unwrap().revision;
    assert_eq!(run(&mut meta, raise(3, &[1, 2, 3])), Reply::Done);
    assert_eq!(version(&meta), ClusterVersion::V3);
    // Nodes take only tables of a newer revision.
    assert_eq!(meta.cluster().unwrap().revision, revision + 1);
}

#[test]
fn it_never_goes_down() {
    let mut meta = founded();
    assert_eq!(run(&mut meta, raise(4, &[1, 2, 3])), Reply::Done);
    let raised = meta.clone();
    for command in [raise(4, &[]), raise(3, &[1, 2, 3]), founding(CLUSTER)] {
        assert_eq!(run(&mut meta, command), Reply::Done);
        assert_eq!(meta, raised);
    }
    assert_eq!(decode_versioned(&encode_versioned(&meta)), Ok(raised));
}

#[test]
fn a_recovered_cluster_has_the_newest_version_that_any_survivor_knew() {
    let recover = |meta: &Meta, known| {
        let voters = (0..=4).map(|shard| (ShardId(shard), vec![NodeId(1)]));
        let survivors = BTreeSet::from([NodeId(1)]);
        let recovered = meta.recovered(ClusterId([8; 16]), &survivors, voters.collect(), known);
        version(&recovered.unwrap())
    };
    let mut meta = founded();
    assert_eq!(recover(&meta, ClusterVersion::V2), ClusterVersion::V2);
    assert_eq!(recover(&meta, ClusterVersion::V3), ClusterVersion::V3);
    run(&mut meta, raise(3, &[1, 2, 3]));
    assert_eq!(recover(&meta, ClusterVersion::V2), ClusterVersion::V3);
}

#[test]
fn a_layout_is_kept_from_version_4_on() {
    let mut layout = Layout {
        nodes: [(NodeId(1), "a".to_owned())].into(),
        shards: [(ShardId(1), [NodeId(1)].into())].into(),
    };
    let (mut meta, set) = (founded(), MetaCommand::SetLayout(layout.clone()));
    assert_eq!(decode_versioned(&encode_versioned(&set)), Ok(set.clone()));
    run(&mut meta, set.clone());
    assert_eq!(meta, founded());
    run(&mut meta, raise(4, &[1, 2, 3]));
    run(&mut meta, set);
    assert_eq!(meta.layout(), Some(&layout));
    assert_eq!(decode_versioned(&encode_versioned(&meta)), Ok(meta));

    layout.nodes.clear();
    assert!(decode_versioned::<Layout>(&encode_versioned(&layout)).is_err());
}

#[test]
fn machines_are_kept_from_version_5_on() {
    let set = |node: u64, machine: &str| MetaCommand::SetMachine {
        node: NodeId(node),
        machine: machine.to_owned(),
    };
    assert_eq!(
        decode_versioned(&encode_versioned(&set(1, "a"))),
        Ok(set(1, "a"))
    );
    assert!(decode_versioned::<MetaCommand>(&encode_versioned(&set(1, ""))).is_err());
    let mut meta = founded();
    run(&mut meta, raise(4, &[1, 2, 3]));
    let before = meta.clone();
    run(&mut meta, set(1, "a"));
    assert_eq!(meta, before);
    run(&mut meta, raise(5, &[1, 2, 3]));
    for command in [set(1, "a"), set(1, "b"), set(2, ""), set(9, "a")] {
        run(&mut meta, command);
    }
    let expected = [(NodeId(1), "b".to_owned())].into();
    assert_eq!(meta.machines(), Some(&expected));
    assert_eq!(decode_versioned(&encode_versioned(&meta)), Ok(meta));
}
