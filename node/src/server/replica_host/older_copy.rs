//! Whether this node's directory is an older copy of the one that it had: restored from a snapshot of its volume, say.
//! Its replicas have forgotten votes that they gave and entries that they acknowledged, and might help to elect a second
//! leader, or one that lacks what was acknowledged.
//!
//! Leaders know how far each follower's log reached when it last answered. A node that starts asks them, and compares.
//! Who leads nothing, or has restarted since, knows nothing: so this finds a copy while the rest of the cluster goes on,
//! and not after all nodes were down. A node that was found out once remembers it.
//!
//! Invariant: a directory that has all that was acknowledged from it is never taken for a copy.

use std::{sync::Arc, time::Duration};

use futures::future::join_all;
use lockstep_model::{ShardId, meta::NodeRecord};
use lockstep_proto::raft::v1 as pb;
use tokio::{task::spawn_blocking, time::timeout};

use crate::{
    cluster::router::Router,
    storage::{Ends, Storage},
};

/// How long another node may take to say what it knows: who is not there holds the start up for so long.
const ANSWER: Duration = Duration::from_secs(1);

/// What a leader has heard from this node's replica.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
struct Acknowledged {
    shard: ShardId,
    /// In which the leader leads.
    term: u64,
    /// The last entry that the replica had on disk.
    index: u64,
}

impl Acknowledged {
    /// True if the replica lacks it. What a leader knows whose successor the replica has followed is worth nothing: the
    /// successor may have replaced the entries.
    fn is_forgotten(self, ends: Ends) -> bool {
        let term = ends.vote.map_or(0, |vote| vote.leader_id.term);
        term < self.term || (term == self.term && ends.reach < Some(self.index))
    }
}

/// Says what is wrong with the directory and what to do, if it is an older copy.
pub(super) async fn find(router: &Router, storage: &Arc<Storage>) -> Option<String> {
    // The verdict is of one member: it binds neither a node that joins anew nor a recovered cluster.
    let directory = router.directory();
    let record = format!("older-copy.{}.{}", directory.cluster, directory.me);
    match storage.get_meta(&record) {
        Ok(None) => {}
        Ok(Some(why)) => return Some(String::from_utf8_lossy(&why).into_owned()),
        Err(error) => return Some(error.to_string()),
    }
    let why = compare(router, storage).await?;
    if let Err(error) = storage.put_meta(&record, why.as_bytes()).await {
        tracing::error!(%error, "cannot record that the data directory is an older copy");
    }
    Some(why)
}

/// The same, by what the other nodes know now.
async fn compare(router: &Router, storage: &Arc<Storage>) -> Option<String> {
    let directory = router.directory();
    let others = directory.nodes().into_iter();
    let others = others.filter(|record| record.node != directory.me);
    let asked = others.map(|record| async move {
        let heard = ask(router, &record).await.unwrap_or_default();
        (record, heard)
    });
    for (leader, heard) in join_all(asked).await {
        for acknowledged in heard {
            let (storage, shard) = (Arc::clone(storage), acknowledged.shard);
            let ends = spawn_blocking(move || storage.ends(shard)).await;
            // A replica that cannot be read stays closed by itself.
            if let Ok(Ok(ends)) = ends
                && acknowledged.is_forgotten(ends)
            {
                return Some(format!(
                    "this node's data directory is an older copy: it lacks entry {} of shard {shard}, which it has \
                     acknowledged to {}. A node that has forgotten its votes must not vote again: put the latest \
                     directory back, or have the node removed from the cluster, empty the directory, and start it \
                     again: it then joins as a new node and fetches everything from its peers",
                    acknowledged.index, leader.name
                ));
            }
        }
    }
    None
}

/// What a node has heard from this one, where it leads; none if it does not answer, or is another than it should be.
async fn ask(router: &Router, record: &NodeRecord) -> Option<Vec<Acknowledged>> {
    let peer = router.peers().get(record.node, &record.peer_address).ok()?;
    let (mut for_replicas, mut for_probe) = (peer.client(), peer.client());
    let asked = async {
        tokio::try_join!(
            for_replicas.replica_status(pb::ReplicaStatusRequest {}),
            for_probe.probe(pb::ProbeRequest::default()),
        )
    };
    let (status, probe) = timeout(ANSWER, asked).await.ok()?.ok()?;
    let (status, probe) = (status.into_inner(), probe.into_inner());
    let directory = router.directory();
    let is_it = status.node_id == record.node.0 && probe.cluster_id.as_ref() == directory.cluster.0;
    is_it.then(|| heard(&status.replicas, record.node.0, directory.me.0))
}

/// What a leader's replicas say of another node's.
fn heard(replicas: &[pb::Replica], leader: u64, of: u64) -> Vec<Acknowledged> {
    let led = replicas.iter().filter(|replica| replica.leader == leader);
    let heard = led.flat_map(|replica| {
        let progress = replica.progress.iter();
        // 0 stands for nothing too.
        let progress = progress.filter(move |it| it.node_id == of && it.matched_index > 0);
        progress.map(move |it| Acknowledged {
            shard: ShardId(replica.shard),
            term: replica.term,
            index: it.matched_index,
        })
    });
    heard.collect()
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::raft::types::Vote;

    #[test]
    fn a_replica_that_lacks_what_it_acknowledged_is_found_and_no_other() {
        let acknowledged = Acknowledged {
            shard: ShardId(1),
            term: 4,
            index: 10,
        };
        let ends = |term, reach| Ends {
            vote: Some(Vote::new_committed(term, 2)),
            reach,
        };
        for older in [
            Ends::default(),
            ends(3, Some(99)),
            ends(4, None),
            ends(4, Some(9)),
        ] {
            assert!(acknowledged.is_forgotten(older), "{older:?}");
        }
        for right in [ends(4, Some(10)), ends(4, Some(11)), ends(5, Some(9))] {
            assert!(!acknowledged.is_forgotten(right), "{right:?}");
        }
    }

    #[test]
    fn only_what_a_leader_has_heard_counts() {
        let replica = |shard, leader| pb::Replica {
            shard,
            term: 4,
            leader,
            progress: [(2, 10), (3, 0)]
                .map(|(node_id, matched_index)| pb::Progress {
                    node_id,
                    matched_index,
                })
                .to_vec(),
            ..pb::Replica::default()
        };
        let replicas = [replica(1, 1), replica(2, 3)];
        let expected = Acknowledged {
            shard: ShardId(1),
            term: 4,
            index: 10,
        };
        assert_eq!(heard(&replicas, 1, 2), [expected]);
        assert_eq!(heard(&replicas, 1, 3), []);
    }
}
