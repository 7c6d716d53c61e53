//! Decides from the digests of a shard's replicas which of them are wrong.
//!
//! Invariant: a replica has diverged only if a majority of the voters agrees on another digest. Learners and
//! [copies](super::copied) do not count, because they have their state from the leader.

use std::collections::BTreeSet;

use lockstep_proto::cluster::v1::{ReplicaComparison, ReplicaVerdict};

/// Gives a verdict to each replica that has a digest. False if that proves nothing: those that answered agree, but their
/// witnesses are no majority, and a voter that is missing might contradict them.
pub(super) fn decide(
    replicas: &mut [ReplicaComparison],
    voters: &BTreeSet<u64>,
    copies: &BTreeSet<u64>,
) -> bool {
    let is_witness = |node: &u64| voters.contains(node) && !copies.contains(node);
    let answered = || replicas.iter().filter(|it| !it.digest.is_empty());
    let digests: BTreeSet<&String> = answered().map(|it| &it.digest).collect();
    let has_majority = |digest: &&String| {
        let same = answered().filter(|it| it.digest == **digest && is_witness(&it.node_id));
        same.count() > voters.len() / 2
    };
    let majority = digests.iter().copied().find(has_majority).cloned();
    let differ = digests.len() > 1;
    let is_complete = (voters.iter()).all(|voter| answered().any(|it| it.node_id == *voter));
    for replica in replicas.iter_mut().filter(|it| !it.digest.is_empty()) {
        replica.set_verdict(match &majority {
            Some(majority) if *majority != replica.digest => ReplicaVerdict::Diverged,
            None if differ => ReplicaVerdict::Undecided,
            Some(_) | None => ReplicaVerdict::Agrees,
        });
    }
    majority.is_some() || differ || is_complete
}

#[cfg(test)]
mod tests {
    use ReplicaVerdict::{Agrees, Diverged, Undecided, Unspecified};

    use super::*;

    /// Nodes 1 to 3 vote.
    fn verdicts(digests: &[&str], copies: &[u64]) -> (bool, Vec<ReplicaVerdict>) {
        let replica = |(node_id, digest): (u64, &&str)| ReplicaComparison {
            node_id,
            digest: (*digest).to_owned(),
            ..ReplicaComparison::default()
        };
        let mut replicas: Vec<_> = (1..).zip(digests).map(replica).collect();
        let copies = copies.iter().copied().collect();
        let is_proof = decide(&mut replicas, &BTreeSet::from([1, 2, 3]), &copies);
        let verdicts = replicas.iter().map(ReplicaComparison::verdict);
        (is_proof, verdicts.collect())
    }

    #[test]
    fn only_a_majority_of_the_voters_names_a_minority() {
        for (digests, is_proof, expected) in [
            (&["a", "a", "a"][..], true, &[Agrees, Agrees, Agrees][..]),
            (&["b", "a", "a"], true, &[Diverged, Agrees, Agrees]),
            (&["a", "", "a"], true, &[Agrees, Unspecified, Agrees]),
            (&["a", "b", ""], true, &[Undecided, Undecided, Unspecified]),
            (&["a", "b", "c"], true, &[Undecided, Undecided, Undecided]),
            (&["a", "", ""], false, &[Agrees, Unspecified, Unspecified]),
            (
                &["b", "a", "a", "b", "b"],
                true,
                &[Diverged, Agrees, Agrees, Diverged, Diverged],
            ),
        ] {
            let expected = (is_proof, expected.to_vec());
            assert_eq!(verdicts(digests, &[]), expected, "{digests:?}");
        }
    }

    #[test]
    fn a_copy_of_the_leader_outvotes_nobody() {
        for (digests, copies, is_proof, expected) in [
            (["b", "b", "a"], &[2][..], true, [Undecided; 3]),
            (["a", "b", "a"], &[2], true, [Agrees, Diverged, Agrees]),
            (["b", "b", ""], &[2], false, [Agrees, Agrees, Unspecified]),
            (["a", "a", "a"], &[2, 3], true, [Agrees; 3]),
        ] {
            let expected = (is_proof, expected.to_vec());
            assert_eq!(verdicts(&digests, copies), expected, "{digests:?}");
        }
    }
}
