//! Why this node does not reach the others, in words.
//!
//! Invariant: what is said was just seen; a node that answers as who it should be is never named.

use std::time::Duration;

use futures::future::join_all;
use lockstep_model::meta::NodeRecord;
use lockstep_proto::raft::v2 as pb;
use tokio::time::timeout;

use crate::cluster::router::Router;

/// How long a node may take to say who it is.
const ANSWER: Duration = Duration::from_secs(1);

/// Asks all others who they are. None if all are who and where they should be.
pub async fn look(router: &Router) -> Option<String> {
    let directory = router.directory();
    let others = directory.nodes().into_iter();
    let others = others.filter(|record| record.node != directory.me);
    let asked = others.map(async |record| {
        let answer = ask(router, &record).await;
        (record, answer)
    });
    let own = directory.cluster.0;
    let mut silent = Vec::new();
    for (
        NodeRecord {
            node, peer_address, ..
        },
        answer,
    ) in join_all(asked).await
    {
        match answer {
            None => silent.push(format!("node {node} at {peer_address}")),
            Some(answer) if answer.cluster_id.as_ref() != own => {
                return Some(format!(
                    "node {node} is not at {peer_address}: a node answers there that is not of this cluster; give each node its own address and directory"
                ));
            }
            Some(answer) if answer.node_id != node.0 => {
                return Some(format!(
                    "node {node} is not at {peer_address}: node {} answers there; if directories or addresses were swapped, put them back, or say in `dial` where each node is now",
                    answer.node_id
                ));
            }
            Some(_) => {}
        }
    }
    (!silent.is_empty()).then(|| {
        format!(
            "no answer from {}: start them; if they run under other addresses now, all at once, say in `dial` where each is",
            silent.join(" and ")
        )
    })
}

/// What answers at a node's address, if anything does.
pub async fn ask(router: &Router, record: &NodeRecord) -> Option<pb::ProbeResponse> {
    let peer = router.peers().get(record.node, &record.peer_address).ok()?;
    let mut client = peer.client();
    let asked = client.probe(pb::ProbeRequest::default());
    let answer = timeout(peer.liveness.allow(ANSWER), asked).await.ok()?;
    answer.ok().map(tonic::Response::into_inner)
}
