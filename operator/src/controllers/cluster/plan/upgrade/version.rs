//! Works out the cluster version from what the nodes report and what was noted before.
//!
//! Invariant: in doubt it is the higher one, because refusing a rollback costs less than a pod that cannot read its
//! volume.

use crate::controllers::cluster::observed::{ClusterVersion, Observed, PodPhase};

/// None if there is no data, or nothing tells what wrote it.
pub(super) fn current(observed: &Observed) -> Option<ClusterVersion> {
    let record = observed.releases.record.as_ref();
    let recorded = record.map(|record| record.version);
    let Some(members) = &observed.members else {
        let known = recorded.or(observed.releases.presumed);
        return known.filter(|_| may_have_data(observed));
    };
    // The record is ahead if raising the version failed, and the nodes are behind while some of them catch up.
    let is_certain = members.shards.iter().all(|shard| members.is_whole(shard));
    Some(members.version).max(recorded.filter(|_| !is_certain))
}

fn may_have_data(observed: &Observed) -> bool {
    let (mut claims, mut pods) = (observed.claims.values(), observed.pods.values());
    claims.any(|claim| !claim.is_terminating)
        || pods.any(|pod| pod.phase != PodPhase::Terminating)
        || observed.set.as_ref().is_some_and(|set| set.replicas > 0)
}

/// The version that some volume may still have after a full stop.
pub(super) fn migrating_from(observed: &Observed) -> Option<ClusterVersion> {
    let from = observed.releases.record.as_ref()?.migrating_from?;
    let members = observed.members.as_ref();
    let is_done = members.is_some_and(|members| members.nodes.values().all(|one| one.is_reachable));
    (!is_done && may_have_data(observed)).then_some(from)
}

/// Whether the cluster may be yet to be founded. Then another image starts it at that image's highest version.
pub(super) fn is_unfounded(observed: &Observed) -> bool {
    observed.releases.record.is_some()
        && observed.identity.id().is_none()
        && observed
            .claims
            .values()
            .all(|claim| claim.cluster.is_none())
}
