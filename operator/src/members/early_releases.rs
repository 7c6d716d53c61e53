//! Recognizes nodes of the first two releases, which do not report their cluster version.
//!
//! Invariant: no other module tells one earlier release from another by its answers.

use lockstep_proto::cluster::v1::GetStatusResponse;

use crate::controllers::cluster::observed::ClusterVersion;

/// Release 0.1a.
pub(crate) const FIRST: ClusterVersion = ClusterVersion(1);
/// Release 0.1b.
pub(crate) const SECOND: ClusterVersion = ClusterVersion(2);

/// The version of a node that reports none. Only the second release says how the nodes that it reaches are protected. A
/// node that was removed may reach none.
pub(super) fn of_answer(answer: &GetStatusResponse) -> Option<ClusterVersion> {
    let reached = answer.nodes.iter().filter(|node| node.reachable);
    let versions = reached.map(|node| match node.security {
        Some(_) => SECOND,
        None => FIRST,
    });
    versions.max()
}
