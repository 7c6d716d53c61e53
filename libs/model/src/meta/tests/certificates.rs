//! The certificates of removed nodes.

use std::collections::BTreeSet;

use super::*;
use crate::meta::certificates::{Fingerprint, MAX_CERTIFICATES};

fn fingerprint(number: usize) -> Fingerprint {
    let mut bytes = [0; 32];
    bytes[..size_of::<usize>()].copy_from_slice(&number.to_be_bytes());
    Fingerprint(bytes)
}

fn report(meta: &mut Meta, node: u64, certificate: usize, may_rejoin: bool) -> Reply {
    let report = CertificateReport {
        node: NodeId(node),
        fingerprint: fingerprint(certificate),
        may_rejoin,
    };
    run(meta, MetaCommand::ReportCertificate(report))
}

fn is_refused(meta: &Meta, certificate: usize) -> bool {
    let fingerprint = fingerprint(certificate);
    meta.answer(&MetaQuery::RemovedNode { fingerprint }) != MetaAnswer::RemovedNode(None)
}

/// With a fourth node.
fn grown() -> Meta {
    let mut meta = quotas::at_version_5();
    assert_eq!(join(&mut meta, "new", 5), joined(4));
    meta
}

fn remove_fourth(meta: &mut Meta) {
    set(meta, 4, Lifecycle::Draining);
    remove(meta, 4);
}

#[test]
fn a_removal_refuses_the_node_s_certificates_unless_they_may_rejoin_or_have_a_new_holder() {
    let mut meta = grown();
    for certificate in 1..=4 {
        assert_eq!(report(&mut meta, 4, certificate, false), Reply::Done);
    }
    report(&mut meta, 4, 3, true);
    report(&mut meta, 1, 4, false);
    let refused = |meta: &Meta| [1, 2, 3, 4, 5].map(|it| is_refused(meta, it));
    assert_eq!(refused(&meta), [false; 5]);
    remove_fourth(&mut meta);
    assert!(matches!(report(&mut meta, 4, 1, true), Reply::Refused(_)));
    let meta: Meta = decode_versioned(&encode_versioned(&meta)).unwrap();
    assert_eq!(refused(&meta), [true, true, false, false, false]);
}

#[test]
fn the_nodes_that_a_recovery_gives_up_may_join_and_those_removed_before_may_not() {
    let mut meta = grown();
    report(&mut meta, 2, 2, false);
    report(&mut meta, 4, 4, false);
    remove_fourth(&mut meta);
    let view = meta.cluster().unwrap();
    let voters = view.placement.shards.keys();
    let voters = voters.map(|shard| (*shard, vec![NodeId(1)])).collect();
    let survivors = BTreeSet::from([NodeId(1)]);
    let recovered = meta.recovered(view.cluster, &survivors, voters, view.version);
    let recovered = recovered.unwrap();
    assert_eq!([2, 4].map(|it| is_refused(&recovered, it)), [false, true]);
}

#[test]
fn the_oldest_certificate_makes_room() {
    let mut meta = grown();
    for certificate in 0..=MAX_CERTIFICATES {
        report(&mut meta, 4, certificate, false);
    }
    remove_fourth(&mut meta);
    assert_eq!([0, 1].map(|it| is_refused(&meta, it)), [false, true]);
}
