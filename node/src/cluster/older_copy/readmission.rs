//! Lets a replica that was held back open again, bound by all that it may have forgotten. Nothing of it is deleted.
//!
//! Normally its leader *vouches*, as for a [rebuild](crate::cluster::repair): it commits an entry without the replica, and the
//! replica then votes as if its log were as long as the leader's.
//!
//! If the suspects leave no majority that could vouch, all voters have to answer. Each suspect then votes as if its log were
//! the best of theirs, and lets its [term jump](crate::raft::term_jump).
//!
//! Invariant: a term jumps only where every majority has a replica that was suspect. So no earlier leader commits again.

use std::time::Duration;

use futures::future::try_join_all;
use lockstep_model::{NodeId, ShardId};
use lockstep_proto::raft::v2 as pb;
use tokio::time::timeout;
use tonic::Status;

use crate::{
    cluster::{repair, router::Router},
    process::blocking::spawn_blocking,
    raft::{
        term_jump,
        types::{LogId, Vote},
        wire,
    },
    replica::copy_check::Doubt,
    storage::Storage,
};

/// How long a voter may take to describe its replica.
const DESCRIBE_TIMEOUT: Duration = Duration::from_secs(3);

/// Tries once. It does nothing while the replica is still open.
pub(super) async fn attempt(router: &Router, storage: &Storage, shard: ShardId) {
    let Ok(held) = storage.hold_closed(shard) else {
        return;
    };
    let (reach, vote) = if let Some(reach) = repair::vouched_reach(router, shard).await {
        (reach, None)
    } else {
        let voters = match describe_voters(router, storage, shard).await {
            Ok(voters) => voters,
            Err(status) => return tracing::debug!(%shard, %status, "not all voters answer"),
        };
        let Some((reach, term)) = resume_from(&voters) else {
            return;
        };
        tracing::warn!(
            %shard, %reach,
            "a majority of the shard's replicas may be older copies, so it goes on from the best one: later writes are lost, \
             sessions end, and tokens and versions jump ahead"
        );
        (reach, Some(Vote::new(term, router.directory().me.0)))
    };
    match storage.bind(held, reach, vote).await {
        Ok(()) => router.copy_check.clear(shard),
        Err(error) => tracing::warn!(%shard, %error, "cannot readmit the replica; retrying"),
    }
}

/// The end of the best log and the term to go on with, if these voters cannot go on without a suspect.
fn resume_from(voters: &[pb::DescribeReplicaResponse]) -> Option<(LogId, u64)> {
    let ends = voters.iter().filter_map(|voter| voter.end);
    let best = ends.map(wire::to_log_id).max()?;
    let voted = voters.iter().map(|voter| voter.term).max()?;
    // Others have begun, and no longer count as suspect. They may be waiting for this replica's log.
    if term_jump::seconds(best.leader_id.term, voted).is_some() {
        return Some((best, voted + 1));
    }
    let ages = voters.iter().filter_map(|voter| voter.copy_age_seconds);
    let is_blocked = 2 * ages.clone().count() >= voters.len();
    let age = ages.max().filter(|_| is_blocked)?;
    Some((best, term_jump::after(best.leader_id.term, age)))
}

async fn describe_voters(
    router: &Router,
    storage: &Storage,
    shard: ShardId,
) -> Result<Vec<pb::DescribeReplicaResponse>, Status> {
    let directory = router.directory();
    let voters = directory.view().placement.shards.remove(&shard);
    let voters = voters.filter(|voters| voters.contains(&directory.me));
    let voters = voters.ok_or_else(|| Status::unavailable("a learner waits for a leader"))?;
    let asked = voters.into_iter().map(async |node| {
        if node == directory.me {
            describe(router, storage, shard).await
        } else {
            ask(router, node, shard).await
        }
    });
    try_join_all(asked).await
}

async fn ask(
    router: &Router,
    node: NodeId,
    shard: ShardId,
) -> Result<pb::DescribeReplicaResponse, Status> {
    let to = Some(router.peers().addressee(node, shard));
    let mut client = repair::client(router, node)?;
    let asked = client.describe_replica(pb::DescribeReplicaRequest { to });
    let answer = timeout(router.health.allow(DESCRIBE_TIMEOUT, 3), asked).await;
    let answer = answer.map_err(|_| Status::deadline_exceeded("it does not answer"))??;
    Ok(answer.into_inner())
}

/// What this node has of a shard on disk, whether its replica is open or not.
///
/// # Errors
/// If that cannot be read, or the node does not know yet whether it is suspect.
pub async fn describe(
    router: &Router,
    storage: &Storage,
    shard: ShardId,
) -> Result<pb::DescribeReplicaResponse, Status> {
    let unknown = || Status::unavailable("the node has not checked its data directory yet");
    let age = router.copy_check.age_seconds().ok_or_else(unknown)?;
    // Before the disk is read: a replica that is readmitted meanwhile must show as one or the other.
    let copy_age_seconds = match router.copy_check.doubt(shard) {
        None => None,
        Some(Doubt::Suspect) => Some(age),
        Some(Doubt::Unconfirmed) => return Err(unknown()),
    };
    let unread = |error: &dyn std::fmt::Display| Status::unavailable(error.to_string());
    storage.settle().await.map_err(|error| unread(&error))?;
    let reading = storage.clone();
    let ends = spawn_blocking(move || reading.ends(shard)).await;
    let ends = ends.map_err(|error| unread(&error))?;
    let ends = ends.map_err(|error| unread(&error))?;
    Ok(pb::DescribeReplicaResponse {
        end: ends.end.as_ref().map(wire::log_id),
        term: ends.vote.map_or(0, |vote| vote.leader_id.term),
        copy_age_seconds,
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    /// A voter whose log ends in term 4 at this index.
    fn voter(index: u64, term: u64, copy_age_seconds: Option<u64>) -> pb::DescribeReplicaResponse {
        let end = Some(pb::LogId {
            term: 4,
            node_id: 1,
            index,
        });
        pb::DescribeReplicaResponse {
            end,
            term,
            copy_age_seconds,
        }
    }

    #[test]
    fn a_term_jumps_only_if_the_others_are_no_majority_or_have_begun() {
        let resumed = |voters: &[_]| resume_from(voters).map(|(end, term)| (end.index, term));
        let (whole, old, older) = (
            voter(9, 4, None),
            voter(7, 4, Some(60)),
            voter(5, 4, Some(90)),
        );
        let jumped = term_jump::after(4, 90);
        assert_eq!(resumed(&[whole, whole, old]), None);
        assert_eq!(resumed(&[whole, whole, whole, old, older]), None);
        assert_eq!(resumed(&[whole, old, older]), Some((9, jumped)));
        assert_eq!(resumed(&[whole, older]), Some((9, jumped)));
        assert_eq!(resumed(&[older]), Some((5, jumped)));
        let begun = voter(5, jumped, None);
        assert_eq!(resumed(&[begun, begun, old]), Some((7, jumped + 1)));
    }
}
