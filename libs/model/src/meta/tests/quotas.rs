//! Tenants' quotas.

use super::*;
use crate::meta::{
    backup::{Begin, Phase, Piece},
    quotas::{MAX_QUOTAS, Quota, QuotaRefusal},
};

fn name(text: &str) -> Name {
    Name::new(text).unwrap()
}

fn set(tenant: &str, memory_bytes: Option<u64>, manager: &str) -> MetaCommand {
    MetaCommand::SetQuota(QuotaChange {
        tenant: name(tenant),
        memory_bytes,
        manager: manager.to_owned(),
    })
}

pub(super) fn at_version_5() -> Meta {
    let mut meta = founded();
    let raise = MetaCommand::RaiseVersion {
        version: ClusterVersion::V5,
        prepared: (1..=3).map(NodeId).collect(),
    };
    assert_eq!(run(&mut meta, raise), Reply::Done);
    meta
}

fn table(rows: &[(&str, u64, &str)]) -> Quotas {
    let rows = rows.iter().map(|&(tenant, memory_bytes, manager)| {
        let quota = Quota {
            memory_bytes,
            manager: manager.to_owned(),
        };
        (name(tenant), quota)
    });
    Quotas(rows.collect())
}

fn refused(refusal: QuotaRefusal) -> Reply {
    Reply::Refused(Refusal::Meta(MetaRefusal::Quotas(refusal)))
}

#[test]
fn a_quota_needs_version_5_and_survives_a_snapshot_and_a_recovery() {
    let command = set("shop", Some(7), "");
    let decoded = decode_versioned(&encode_versioned(&command));
    assert_eq!(decoded, Ok(command.clone()));
    refuses_as_malformed(&mut founded(), command.clone());

    let mut meta = at_version_5();
    let before = encode_versioned(&meta);
    assert_eq!(run(&mut meta, command), Reply::Done);
    assert_eq!(decode_versioned(&encode_versioned(&meta)), Ok(meta.clone()));
    let answer = meta.answer(&MetaQuery::Quotas);
    assert_eq!(answer, MetaAnswer::Quotas(table(&[("shop", 7, "")])));
    assert_eq!(decode_versioned(&encode_versioned(&answer)), Ok(answer));

    let voters = (0..=4).map(|shard| (ShardId(shard), vec![NodeId(1)]));
    let (survivors, version) = (BTreeSet::from([NodeId(1)]), ClusterVersion::V5);
    let recovered = meta.recovered(ClusterId([8; 16]), &survivors, voters.collect(), version);
    assert_eq!(recovered.unwrap().quotas(), meta.quotas());

    for _ in 0..2 {
        assert_eq!(run(&mut meta, set("shop", None, "")), Reply::Done);
        assert_eq!(encode_versioned(&meta), before);
    }
}

#[test]
fn a_manager_takes_a_quota_over_and_then_nobody_else_changes_it() {
    let mut meta = at_version_5();
    assert_eq!(run(&mut meta, set("shop", Some(1), "")), Reply::Done);
    assert_eq!(run(&mut meta, set("shop", Some(2), "a")), Reply::Done);
    let managed = refused(QuotaRefusal::Managed {
        tenant: name("shop"),
        by: "a".to_owned(),
    });
    for (bytes, manager) in [(Some(3), ""), (None, ""), (Some(3), "b")] {
        assert_eq!(run(&mut meta, set("shop", bytes, manager)), managed);
    }
    assert_eq!(meta.quotas(), table(&[("shop", 2, "a")]));
}

#[test]
fn a_full_table_takes_changes_and_no_new_quota() {
    let mut meta = at_version_5();
    for nth in 0..MAX_QUOTAS {
        let command = set(&format!("t{nth}"), Some(1), "");
        assert_eq!(run(&mut meta, command), Reply::Done);
    }
    let full = refused(QuotaRefusal::Full);
    assert_eq!(run(&mut meta, set("shop", Some(1), "")), full);
    assert_eq!(run(&mut meta, set("t0", Some(2), "")), Reply::Done);
}

#[test]
fn a_restore_adds_its_quotas_to_those_of_the_new_cluster() {
    let mut meta = at_version_5();
    assert_eq!(run(&mut meta, set("shop", Some(2), "a")), Reply::Done);
    let begin = Begin {
        backup: BackupId(1),
        phase: Phase::Importing,
        tokens_above: crate::FencingToken(0),
        terms_before: None,
        history: Millis(0),
    };
    let piece = Piece::Quotas(table(&[("bank", 5, ""), ("shop", 9, "")]));
    let import = RestoreCommand::Import {
        step: 1,
        piece,
        bodies: Vec::new(),
    };
    for command in [RestoreCommand::Begin(begin), import] {
        assert_eq!(Reply::from(meta.restore(command)), Reply::Done);
    }
    assert_eq!(meta.quotas(), table(&[("bank", 5, ""), ("shop", 2, "a")]));
}

#[test]
fn names_are_given_for_the_ids_that_exist() {
    let mut meta = at_version_5();
    let define = MetaCommand::DefineQueue {
        name: name("shop.orders"),
        manager: String::new(),
        definition: crate::queue::Definition::default(),
        expected: None,
    };
    run(&mut meta, define);
    let query = MetaQuery::Names {
        queues: vec![QueueId(1), QueueId(2)],
        namespaces: vec![NamespaceId(1)],
    };
    let answer = meta.answer(&query);
    let names = Names {
        queues: vec![(QueueId(1), name("shop.orders"))],
        namespaces: Vec::new(),
    };
    assert_eq!(answer, MetaAnswer::Names(names));
    assert_eq!(decode_versioned(&encode_versioned(&query)), Ok(query));
    assert_eq!(decode_versioned(&encode_versioned(&answer)), Ok(answer));
}
