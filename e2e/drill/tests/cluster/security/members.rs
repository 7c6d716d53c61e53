//! A node's certificate opens the peer port only while the node is a member.

use anyhow::ensure;
use lockstep_harness::{
    cluster::{Cluster, ClusterOptions, Protection, READY_LIMIT, with_cluster},
    credentials::channel_as,
    poll::until,
};
use lockstep_proto::raft::v2::{self as pb, peer_service_client::PeerServiceClient};
use tonic::{
    Code,
    transport::{Channel, Endpoint},
};

use super::{STEP, shell};
use crate::restart::says;

/// Calls a node's peer port with the certificate of the fourth.
fn fourth(cluster: &Cluster, at: usize) -> anyhow::Result<PeerServiceClient<Channel>> {
    let endpoint = Endpoint::from_shared(format!("http://{}", cluster.peer_endpoint(at)?))?;
    let stem = cluster.dir().join("pki/nodes/node-4");
    Ok(PeerServiceClient::new(channel_as(&endpoint, &stem)))
}

/// Waits until reading a shard and asking for a vote end so. Neither names an addressee, so `InvalidArgument` means
/// that the call was let in.
async fn answers(cluster: &Cluster, at: usize, read: Code, vote: Code) -> anyhow::Result<()> {
    let peer = fourth(cluster, at)?;
    until(format!("{read:?} and {vote:?}"), STEP, || async {
        let found = [
            peer.clone()
                .read_shard(pb::ReadShardRequest::default())
                .await
                .err(),
            peer.clone().vote(pb::VoteRequest::default()).await.err(),
        ];
        let codes = found
            .each_ref()
            .map(|status| status.as_ref().map(tonic::Status::code));
        let is_so = codes == [Some(read), Some(vote)];
        is_so.then_some(()).ok_or_else(|| format!("{found:?}"))
    })
    .await?;
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn a_certificate_counts_from_joining_to_removal() -> anyhow::Result<()> {
    const AUDITED: &str = r#"
        eventually grep -q '"denied".*node/node-4.*"ReadShard"' node-1.log
        eventually grep -q '"administered".*node/node-4.*"Join"' node-?.log"#;
    let options = ClusterOptions {
        nodes: 4,
        ..ClusterOptions::new("test-members")
    };
    let options = options.with_shards(1).with_protection(Protection::Tls);
    with_cluster(options, READY_LIMIT * 5, async |cluster| {
        answers(cluster, 0, Code::PermissionDenied, Code::PermissionDenied).await?;

        // The first node misses the joining, and then has nobody to ask.
        cluster.kill(0).await?;
        cluster.restart(3).await?;
        cluster.kill_all().await?;
        cluster.spawn(0)?;
        answers(cluster, 0, Code::Unavailable, Code::InvalidArgument).await?;
        for at in 1..4 {
            cluster.spawn(at)?;
        }
        cluster.wait_all_ready().await?;
        answers(cluster, 0, Code::InvalidArgument, Code::InvalidArgument).await?;

        let following = fourth(cluster, 0)?
            .follow(pb::FollowRequest::default())
            .await?;
        let mut stream = following.into_inner();
        cluster.drain(3).await?;
        cluster.wait_empty(3).await?;
        cluster.remove(3).await?;
        let ended = async { while let Ok(Some(_)) = stream.message().await {} };
        ensure!(
            tokio::time::timeout(STEP, ended).await.is_ok(),
            "a stream outlives the removal"
        );
        answers(cluster, 0, Code::PermissionDenied, Code::PermissionDenied).await?;
        shell(cluster, AUDITED).await?;

        // A member that comes back under another name is still one. It must know the meta shard's leader, to tell it.
        cluster.kill(3).await?;
        cluster.make_leader(0, 0).await?;
        cluster.wait_converged().await?;
        cluster.kill(1).await?;
        shell(cluster, "lockstepctl certs issue pki --node renamed").await?;
        let dir = cluster.dir().join("pki/renamed").display().to_string();
        cluster.spawn_with(
            1,
            &[("LOCKSTEP_NAME", "renamed"), ("LOCKSTEP_TLS_DIR", &dir)],
        )?;
        shell(
            cluster,
            "eventually sh -c 'lockstepctl node ls | grep renamed'",
        )
        .await?;
        cluster.wait_ready(1).await
    })
    .await
}

#[tokio::test(flavor = "multi_thread")]
async fn a_removed_node_joins_only_with_a_new_certificate() -> anyhow::Result<()> {
    const REFUSAL: &str = "which was removed from the cluster";
    const ISSUE: &str = "
        lockstepctl certs issue pki --node node-4
        cp pki/node-4/tls.crt pki/nodes/node-4.crt
        cp pki/node-4/tls.key pki/nodes/node-4.key";
    async fn remove_fourth(cluster: &mut Cluster) -> anyhow::Result<()> {
        cluster.wait_converged().await?;
        cluster.drain(3).await?;
        cluster.wait_empty(3).await?;
        cluster.terminate(3).await?;
        cluster.remove(3).await?;
        // It empties its directory only if the node that it asks at its start has heard of the removal.
        for at in 0..3 {
            answers(cluster, at, Code::PermissionDenied, Code::PermissionDenied).await?;
        }
        Ok(())
    }
    let options = ClusterOptions {
        nodes: 4,
        ..ClusterOptions::new("test-removed")
    };
    let options = options.with_shards(1).with_protection(Protection::Tls);
    with_cluster(options, READY_LIMIT * 5, async |cluster| {
        cluster.restart(3).await?;
        // A node that has lost its disk keeps its certificate.
        cluster.kill(3).await?;
        cluster.wipe(3)?;
        cluster.restart(3).await?;
        // The name is a member's for as long as the lost node is one.
        until("the lost node is removed", STEP, || async {
            match cluster.status(0).await.map(|status| status.nodes.len()) {
                Ok(4) => Ok(()),
                other => Err(format!("{other:?}")),
            }
        })
        .await?;

        remove_fourth(cluster).await?;
        cluster.spawn(3)?;
        says(cluster, 3, REFUSAL).await?;
        cluster.kill(3).await?;
        cluster.wipe(3)?;
        cluster.set_env(3, "LOCKSTEP_MAY_REJOIN", "true")?;
        cluster.spawn(3)?;
        says(cluster, 3, REFUSAL).await?;
        shell(cluster, ISSUE).await?;
        cluster.wait_ready(3).await?;

        // It has reported the new certificate with that setting.
        remove_fourth(cluster).await?;
        cluster.restart(3).await
    })
    .await
}
