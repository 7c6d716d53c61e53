//! What an administrator asks of the cluster, through its public API.

use std::time::Duration;

use anyhow::{Context as _, ensure};
use futures::future::join_all;
use lockstep_proto::cluster::v1::{self as pb, cluster_service_client::ClusterServiceClient};
use rand::seq::IndexedRandom as _;
use tokio::time::{Instant, sleep, timeout_at};
use tonic::transport::{Channel, Endpoint};

use crate::{
    cluster::{CLIENT_PORT, hosts},
    os::HostId,
    random::{MILLISECOND, SECOND, log_uniform},
};

/// How long a cluster with a healthy majority may take for anything: several of the clients' longest timeouts.
const RECOVERY_TIMEOUT: Duration = Duration::from_secs(90);

/// A new connection, because an old one may lead to a process that has lost power.
pub fn connect(host: HostId) -> Channel {
    let endpoint = Endpoint::from_shared(format!("http://{}:{CLIENT_PORT}", host.ip()));
    endpoint
        .expect("it is a URI")
        .connect_timeout(SECOND)
        .timeout(5 * SECOND)
        .connect_lazy()
}

/// Tries until it succeeds. The harness's `until` polls so often that it would take most of a run's CPU time.
pub async fn eventually<T>(
    what: &str,
    mut attempt: impl AsyncFnMut() -> anyhow::Result<T>,
) -> anyhow::Result<T> {
    let deadline = Instant::now() + RECOVERY_TIMEOUT;
    let mut last = anyhow::anyhow!("no answer");
    while Instant::now() < deadline
        && let Ok(result) = timeout_at(deadline, attempt()).await
    {
        match result {
            Ok(value) => return Ok(value),
            Err(error) => last = error,
        }
        sleep(200 * MILLISECOND).await;
    }
    Err(last.context(format!("waited {RECOVERY_TIMEOUT:?} in vain until {what}")))
}

/// The cluster API of one node.
pub struct Admin(ClusterServiceClient<Channel>);

impl Admin {
    pub fn at(host: HostId) -> Self {
        Self(ClusterServiceClient::new(connect(host)))
    }

    pub async fn status(&mut self) -> anyhow::Result<pb::GetStatusResponse> {
        Ok(self
            .0
            .get_status(pb::GetStatusRequest {})
            .await?
            .into_inner())
    }

    async fn transfer(&mut self, shard: u32, from: u64, to: u64) -> anyhow::Result<()> {
        let request = pb::TransferLeadersRequest {
            node_id: from,
            shard: Some(shard),
            to_node_id: Some(to),
        };
        self.0.transfer_leaders(request).await?;
        Ok(())
    }

    /// Hands a shard to another voter, and perhaps back soon. It prefers the data shards that this node leads.
    pub async fn hand_over(mut self) -> anyhow::Result<()> {
        let status = self.status().await?;
        let shard = status.shards.choose_weighted(&mut rand::rng(), |it| {
            4_u32.pow(u32::from(it.shard != 0) + u32::from(it.leader == status.answered_by))
        })?;
        let followers = shard
            .replicas
            .iter()
            .filter(|it| it.voter && it.node_id != shard.leader);
        let to = followers
            .collect::<Vec<_>>()
            .choose(&mut rand::rng())
            .context("no follower")?
            .node_id;
        self.transfer(shard.shard, shard.leader, to).await?;
        if rand::random_ratio(2, 3) {
            let pause = log_uniform(&mut rand::rng(), 10 * MILLISECOND, SECOND);
            sleep(pause).await;
            self.transfer(shard.shard, to, shard.leader).await?;
        }
        Ok(())
    }

    /// Hands this node every data shard in which it votes.
    pub async fn take_leadership(&mut self) -> anyhow::Result<()> {
        let status = self.status().await?;
        let me = status.answered_by;
        for shard in status
            .shards
            .iter()
            .filter(|it| it.shard != 0 && it.leader != me)
        {
            if shard.replicas.iter().any(|it| it.voter && it.node_id == me) {
                self.transfer(shard.shard, shard.leader, me).await?;
            }
        }
        Ok(())
    }

    /// Activates a node that is draining, or else drains this one.
    pub async fn drain_or_activate(mut self) -> anyhow::Result<()> {
        let status = self.status().await?;
        let expected_revision = None;
        if let Some(node) = status
            .nodes
            .iter()
            .find(|it| it.lifecycle() != pb::NodeLifecycle::Active)
        {
            self.0
                .activate_node(pb::ActivateNodeRequest {
                    node_id: node.node_id,
                    expected_revision,
                })
                .await?;
        } else {
            self.0
                .drain_node(pb::DrainNodeRequest {
                    node_id: status.answered_by,
                    expected_revision,
                })
                .await?;
        }
        Ok(())
    }

    /// Takes the next step towards a node's removal. Fails until that is done.
    async fn try_to_remove(&mut self, node_id: u64) -> anyhow::Result<()> {
        let expected_revision = None;
        let nodes = self.status().await?.nodes;
        for node in nodes {
            let is_leaving = node.node_id == node_id;
            match (node.node_id, node.lifecycle() == pb::NodeLifecycle::Active) {
                (_, true) if is_leaving => drop(
                    self.0
                        .drain_node(pb::DrainNodeRequest {
                            node_id,
                            expected_revision,
                        })
                        .await,
                ),
                (node_id, false) if !is_leaving => drop(
                    self.0
                        .activate_node(pb::ActivateNodeRequest {
                            node_id,
                            expected_revision,
                        })
                        .await,
                ),
                _ => {}
            }
        }
        match self
            .0
            .remove_node(pb::RemoveNodeRequest {
                node_id,
                expected_revision,
            })
            .await
        {
            // An earlier answer may have been lost.
            Err(status) if status.code() != tonic::Code::NotFound => Err(status.into()),
            _ => Ok(()),
        }
    }

    /// Fails unless the placement has settled, and all replicas have the same snapshot bytes at the same index.
    pub async fn compare_replicas(&mut self) -> anyhow::Result<()> {
        let status = self.status().await?;
        ensure!(
            status.settled,
            "the placement has not settled: {:?}",
            status.obstacles
        );
        for shard in self
            .0
            .compare_replicas(pb::CompareReplicasRequest {})
            .await?
            .into_inner()
            .shards
        {
            let agree = shard
                .replicas
                .iter()
                .all(|it| it.verdict() == pb::ReplicaVerdict::Agrees);
            ensure!(
                agree && shard.replicas.len() >= status.replication_factor as usize,
                "{shard:?}"
            );
        }
        Ok(())
    }
}

/// Drains and removes a node that is no founder, however long faults delay that.
pub async fn remove(host: HostId) {
    let node_id = loop {
        match Admin::at(host).status().await {
            Ok(status) if status.answered_by != 0 => break status.answered_by,
            _ => sleep(SECOND).await,
        }
    };
    while let Err(error) = Admin::at(HostId(rand::random_range(1..=3)))
        .try_to_remove(node_id)
        .await
    {
        tracing::debug!(%host, "not removed yet: {error:#}");
        sleep(SECOND / 2).await;
    }
}

/// Waits until each of these nodes is ready, and knows a leader of every shard.
pub async fn wait_until_ready(nodes: impl IntoIterator<Item = HostId>) -> anyhow::Result<()> {
    for host in nodes {
        let mut admin = Admin::at(host);
        let is_ready = async || {
            let status = admin.status().await?;
            let me = status
                .nodes
                .iter()
                .find(|it| it.node_id == status.answered_by)
                .context("it has not joined")?;
            ensure!(me.ready, "{}", me.not_ready);
            ensure!(
                status.shards.iter().all(|it| it.leader != 0),
                "{:?}",
                status.shards
            );
            Ok(())
        };
        eventually(&format!("{host} is ready"), is_ready).await?;
    }
    Ok(())
}

/// What each of the first so many nodes says about the shards and itself, one line each.
pub async fn describe(nodes: usize) -> String {
    let lines = hosts(nodes).map(|host| async move {
        let status = Admin::at(host).status().await;
        match status {
            Ok(status) => format!("  {host}: {}", summarize(&status)),
            Err(error) => format!("  {host} gives no status: {error:#}"),
        }
    });
    join_all(lines).await.join("\n")
}

fn summarize(status: &pb::GetStatusResponse) -> String {
    let mut facts = vec![format!("id {}", status.answered_by)];
    for shard in &status.shards {
        let voters = shard.replicas.iter().filter(|it| it.voter);
        let voters: Vec<_> = voters.map(|it| it.node_id).collect();
        facts.push(format!(
            "shard {} on {voters:?} has leader {} in term {}, committed {} of {}",
            shard.shard, shard.leader, shard.term, shard.committed_index, shard.last_index
        ));
    }
    let mut nodes = status.nodes.iter();
    if let Some(me) = nodes.find(|it| it.node_id == status.answered_by) {
        facts.extend((!me.ready).then(|| format!("not ready: {}", me.not_ready)));
        let problems = me.health.iter().flat_map(|health| &health.problems);
        facts.extend(problems.map(|problem| problem.message.clone()));
    }
    facts.join("; ")
}
