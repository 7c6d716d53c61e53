//! The commands of each cluster version stay readable, and a released version gets no more.

use std::ops::RangeInclusive;

use lockstep_model::{
    ClusterVersion, Command, DecodeError, MetaCommand, VersionRange, codec::FORMAT_VERSION,
};

const META: u8 = 3;

/// The tags of each service's commands, by the cluster version that brought them. Rows are added, never changed.
const TAGS: &[(ClusterVersion, u8, RangeInclusive<u8>)] = &[
    (ClusterVersion::V2, 1, 1..=10),
    (ClusterVersion::V2, 2, 1..=10),
    (ClusterVersion::V4, 2, 11..=16),
    (ClusterVersion::V2, META, 1..=15),
    (ClusterVersion::V2, 5, 1..=14),
    (ClusterVersion::V2, 6, 1..=10),
    (ClusterVersion::V3, 6, 18..=18),
    (ClusterVersion::V3, 6, 90..=90),
    (ClusterVersion::V4, 6, 91..=91),
    (ClusterVersion::V3, META, 16..=17),
    (ClusterVersion::V3, META, 100..=100),
    (ClusterVersion::V3, 5, 18..=22),
    (ClusterVersion::V3, 7, 1..=2),
    (ClusterVersion::V3, 5, 25..=26),
    (ClusterVersion::V3, 5, 80..=81),
    (ClusterVersion::V4, 5, 82..=83),
    (ClusterVersion::V3, 8, 1..=3),
    (ClusterVersion::V4, META, 110..=110),
    (ClusterVersion::V4, META, 120..=120),
    (ClusterVersion::V4, 5, 90..=90),
    (ClusterVersion::V5, 5, 100..=101),
    (ClusterVersion::V5, META, 130..=130),
    (ClusterVersion::V5, META, 140..=141),
    (ClusterVersion::V5, META, 165..=165),
    (ClusterVersion::V5, 8, 4..=7),
    (ClusterVersion::V5, 6, 100..=101),
    (ClusterVersion::V6, 5, 102..=103),
    (ClusterVersion::V6, 6, 102..=103),
    (ClusterVersion::V6, 2, 17..=18),
    (ClusterVersion::V6, META, 170..=172),
    (ClusterVersion::V6, META, 175..=175),
    (ClusterVersion::V6, META, 180..=180),
    (ClusterVersion::V6, 5, 150..=150),
    (ClusterVersion::V6, 6, 104..=105),
    (ClusterVersion::V6, 5, 104..=109),
    (ClusterVersion::V6, 8, 8..=8),
    (ClusterVersion::V6, 6, 106..=106),
    (ClusterVersion::V6, 5, 110..=110),
];

fn version_of(service: u8, tag: u8) -> Option<ClusterVersion> {
    let mut rows = TAGS.iter();
    let row = rows.find(|(_, of, tags)| *of == service && tags.contains(&tag));
    row.map(|(version, ..)| *version)
}

#[test]
fn every_command_belongs_to_a_cluster_version() {
    let all = (0..=u8::MAX).flat_map(|service| (0..=u8::MAX).map(move |tag| (service, tag)));
    let wrong: Vec<_> = all
        .filter(|(service, tag)| {
            let is_known = !matches!(
                Command::decode(&[FORMAT_VERSION, *service, *tag]),
                Err(DecodeError::UnknownTag { .. } | DecodeError::TrailingBytes { .. })
            );
            is_known != version_of(*service, *tag).is_some()
        })
        .collect();
    assert!(
        wrong.is_empty(),
        "(service, tag) {wrong:?}: a command keeps its tag for ever, and a new one needs a cluster version that no \
         release has had. If this build serves in an older one too, see `needed_by` in the node"
    );
}

#[test]
fn a_released_cluster_version_gets_no_new_command() {
    for (version, released) in [
        (ClusterVersion::V2, 59),
        (ClusterVersion::V3, 19),
        (ClusterVersion::V4, 12),
        (ClusterVersion::V5, 12),
    ] {
        let rows = TAGS.iter().filter(|(of, ..)| *of == version);
        let commands: usize = rows.map(|(.., tags)| tags.len()).sum();
        assert_eq!(
            commands, released,
            "nodes of a release cannot read a command that is added to version {version}: add a cluster version"
        );
    }
}

#[test]
fn releases_serve_together_in_the_newest_version_that_they_share() {
    let range = |min, max| VersionRange {
        min: ClusterVersion(min),
        max: ClusterVersion(max),
    };
    let shared = |ranges: &[VersionRange]| {
        VersionRange::newest_shared(ranges.iter().copied()).map(|version| version.0)
    };
    assert_eq!(shared(&[range(2, 3), range(2, 3)]), Some(3));
    assert_eq!(shared(&[range(2, 3), range(2, 2)]), Some(2));
    assert_eq!(shared(&[range(3, 5), range(2, 4)]), Some(4));
    assert_eq!(shared(&[range(3, 4), range(2, 2)]), None);
    assert_eq!(shared(&[]), None);
}

#[test]
fn a_namespace_that_evicts_survives_its_encoding() {
    use lockstep_model::{
        CacheCommand,
        cache::{
            id::{NamespaceId, NamespaceName},
            store::{Definition, Eviction},
        },
    };

    let definition = Definition {
        eviction: Eviction::Lru,
        ..Definition::default()
    };
    let define = MetaCommand::DefineNamespace {
        name: NamespaceName::new("n").unwrap(),
        manager: String::new(),
        definition: definition.clone(),
        expected: None,
    };
    let set = CacheCommand::Set {
        namespace: NamespaceId(1),
        revision: 1,
        definition,
    };
    for command in [Command::from(define), set.into()] {
        assert_eq!(Command::decode(&command.encode()), Ok(command));
    }
}

#[test]
fn a_namespace_in_one_shard_survives_its_encoding() {
    use lockstep_model::{
        CacheCommand,
        cache::{id::NamespaceId, store::Definition},
    };

    let set = Command::from(CacheCommand::Set {
        namespace: NamespaceId(1),
        revision: 1,
        definition: Definition {
            one_shard: true,
            ..Definition::default()
        },
    });
    assert_eq!(Command::decode(&set.encode()), Ok(set));
}

#[test]
fn a_ttl_with_a_fixed_end_survives_its_encoding() {
    use lockstep_model::{
        CacheCommand, ShardTime,
        cache::{
            content::Answers,
            id::{CacheKey, NamespaceId, Version},
            operation::Ttl,
            store::command::{RowWrite, ValueWrite},
        },
    };

    let write = Command::from(CacheCommand::Write {
        key: CacheKey::new(NamespaceId(1), b"key").unwrap(),
        write: RowWrite {
            base: Version::NONE,
            version: Version::NONE,
            value: ValueWrite::Keep,
            ttl: Ttl::Until(ShardTime(7)),
            answers: Answers::default(),
        },
    });
    assert_eq!(Command::decode(&write.encode()), Ok(write));
}
