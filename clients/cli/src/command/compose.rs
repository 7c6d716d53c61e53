//! The check that ends each `docker compose up`. Compose forgets `--scale`, and removes the extra containers before any
//! service runs, so nothing can stop it. This says how to get them back.
//!
//! Invariant: it fails only if a shard's majority is on nodes that Docker's DNS does not know. Nodes that are still
//! starting, and a cluster that does not answer, pass.

use std::{collections::BTreeMap, time::Duration};

use lockstep_client::{Client, ClientConfig, ClusterStatus, NodeId};
use tokio::{net::lookup_host, task::JoinSet, time::timeout};

use crate::{
    exit::{self, Failure},
    output::Output,
};

/// How long nodes that have just started get to answer. The proxy waits meanwhile.
const PATIENCE: Duration = Duration::from_secs(15);
/// Between two attempts.
const PAUSE: Duration = Duration::from_millis(200);
/// Docker answers at once for its own containers, and passes other names on to a resolver that may be silent.
const LOOKUP: Duration = Duration::from_secs(5);

/// Fails with the remedy if shards have stopped for lack of containers.
pub(crate) async fn check(config: ClientConfig, output: &Output) -> Result<u8, Failure> {
    let Ok(status) = timeout(PATIENCE, first_status(config)).await else {
        output.hint("the cluster does not answer yet: nothing was checked");
        return Ok(exit::OK);
    };
    let shards = status.shards.iter().map(|shard| {
        let voters = shard.replicas.iter().filter(|replica| replica.voter);
        voters.map(|replica| replica.node).collect()
    });
    let shards: Vec<Vec<NodeId>> = shards.collect();
    match remedy(&shards, &missing(&status).await) {
        Some(words) => Err(Failure::Other(words)),
        None => Ok(exit::OK),
    }
}

async fn first_status(config: ClientConfig) -> ClusterStatus {
    loop {
        if let Ok(client) = Client::connect(config.clone()).await
            && let Ok(status) = client.status().await
        {
            return status;
        }
        tokio::time::sleep(PAUSE).await;
    }
}

/// The names of the nodes that have no running container.
async fn missing(status: &ClusterStatus) -> BTreeMap<NodeId, String> {
    let mut lookups = JoinSet::new();
    for node in &status.nodes {
        let (id, name) = (node.id, node.name.clone());
        let address = node.client_address.clone();
        lookups.spawn(async move {
            let is_known = matches!(timeout(LOOKUP, lookup_host(address)).await, Ok(Ok(_)));
            (!is_known).then_some((id, name))
        });
    }
    lookups.join_all().await.into_iter().flatten().collect()
}

/// `shards` has the voters of each.
fn remedy(shards: &[Vec<NodeId>], missing: &BTreeMap<NodeId, String>) -> Option<String> {
    let stopped = shards.iter().filter(|voters| {
        let away = voters.iter().filter(|id| missing.contains_key(*id)).count();
        away > 0 && 2 * away >= voters.len()
    });
    let stopped = Some(stopped.count()).filter(|count| *count > 0)?;
    let names: Vec<&str> = missing.values().map(String::as_str).collect();
    // Compose numbers its containers from 1.
    let numbers = names
        .iter()
        .filter_map(|name| name.rsplit(['-', '_']).next()?.parse::<u32>().ok());
    let nodes = numbers.max()?;
    Some(format!(
        "{stopped} of {} shards have no majority, because these containers are gone: {}. Their data is still there. Repeat your `docker compose up` with `--scale node={nodes}`, and put LOCKSTEP_NODES={nodes} into docker/.env to keep that number. To remove nodes safely, use `make compose-scale`",
        shards.len(),
        names.join(", ")
    ))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_lost_majority_asks_for_the_highest_missing_number() {
        let shards = [[1, 2, 3], [1, 4, 5]].map(|voters| voters.map(NodeId).to_vec());
        let mut missing = BTreeMap::from([(NodeId(4), "lockstep_node_10".to_owned())]);
        assert_eq!(remedy(&shards, &missing), None);
        missing.insert(NodeId(5), "lockstep-node-9".to_owned());
        let words = remedy(&shards, &missing).unwrap();
        assert!(words.starts_with("1 of 2 shards"), "{words}");
        assert!(words.contains("`--scale node=10`"), "{words}");
    }
}
