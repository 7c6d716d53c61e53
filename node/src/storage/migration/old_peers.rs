//! Recognizes running nodes of 7544b96, which must never serve together with this release.
//!
//! They can exchange no log entries with it, but they do answer its vote requests, and misread the ids of
//! [`first_entries`]: they would vote for a replica that lacks what they have acknowledged.
//!
//! Invariant: a replica that stands with its migrated state asks only nodes that are known not to be old.

use lockstep_proto::raft::v2::{self as pb, peer_service_client::PeerServiceClient};
use tonic::{Code, Response, Status, transport::Channel};

use super::first_entries;
use crate::{raft::types::LogId, telemetry::throttle::Throttle};

/// What to do about such a peer.
pub const ADVICE: &str = "runs release 7544b96, which cannot serve together with this one: stop all nodes of that \
                          release, then start them with this one";

/// The answer to a probe.
pub type Probed = Result<Response<pb::ProbeResponse>, Status>;

/// True if this is the answer of a node of 7544b96.
#[must_use]
pub fn is_old(answer: &Probed) -> bool {
    match answer {
        // Every later release reports its setting, which is at least 1.
        Ok(answer) => answer.get_ref().shards == 0,
        // A ready one sends a flag under the number of this field, which is a text now.
        Err(status) => {
            status.code() == Code::Internal && status.message().contains("ProbeResponse.not_ready")
        }
    }
}

/// The answer, unless it is an old node's; then `wait_for` is told what this node has to wait for.
pub fn unless_old(answer: Probed, wait_for: impl FnOnce(String)) -> Option<Probed> {
    if !is_old(&answer) {
        return Some(answer);
    }
    report();
    wait_for(format!("the upgrade of a peer that {ADVICE}"));
    None
}

/// Logs that a peer is old, now and then.
fn report() {
    static MET: Throttle = Throttle::new();
    if MET.happened().is_some() {
        tracing::error!("a peer {ADVICE}");
    }
}

/// Reports a peer that lacks the call by which entries are replicated.
pub fn report_if_unimplemented(status: &Status) {
    if status.code() == Code::Unimplemented {
        report();
    }
}

/// Checks that a candidate whose log ends at `last` may ask this peer for its vote.
///
/// # Errors
/// If the log ends with a migrated state, and the peer is old or does not answer.
pub async fn check_voter(
    peer: &mut PeerServiceClient<Channel>,
    last: Option<LogId>,
) -> Result<(), Status> {
    if !last.as_ref().is_some_and(first_entries::is_one) {
        return Ok(());
    }
    let answer = peer.probe(pb::ProbeRequest::default()).await;
    if is_old(&answer) {
        report();
        return Err(Status::failed_precondition(format!("it {ADVICE}")));
    }
    answer.map(drop)
}
