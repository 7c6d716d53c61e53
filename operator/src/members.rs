//! What the members say, and what they are asked to change.
//!
//! Invariants: nothing here waits longer than [`DEADLINE`]; nobody is believed, or asked for a change, who is
//! not of this very cluster, which every request for a change names; what the members say is taken from the one with the youngest tables that
//! reaches most others; and every change is asked for under the revision that it was decided by, so that
//! none is made by an old picture.

mod address;
pub(crate) mod early_releases;
mod health;

use std::{
    collections::{BTreeMap, BTreeSet},
    time::Duration,
};

use futures::future::join_all;
use lockstep_proto::cluster::v1::{
    ActivateNodeRequest, DrainNodeRequest, GetStatusRequest, GetStatusResponse, NodeLifecycle,
    NodeStatus, RaiseClusterVersionRequest, RemoveNodeRequest, ReplaceNodeRequest, ReplicaStatus,
    ShardStatus, TransferLeadersRequest, cluster_service_client::ClusterServiceClient,
};
use tonic::transport::Channel;

pub use self::address::{Address, Credentials};
use crate::controllers::cluster::{
    identity::{self, ClusterId, Electorate, Identity, Stranger},
    observed::{
        CAUGHT_UP_LAG, ClusterVersion, Lifecycle, Member, Members, Ordinal, Replica, Shard,
    },
};

/// Metadata that names the cluster which a call is meant for: others refuse it.
const CLUSTER_ID: &str = "lockstep-cluster-id";
/// How long an answer may take: a node that asks its peers waits for them no longer than this either.
pub(crate) const DEADLINE: Duration = Duration::from_secs(5);
/// How long leads may take to be handed over.
const TRANSFER_DEADLINE: Duration = Duration::from_secs(20);
/// Largest answer: a status of 99 nodes and 1,024 shards has less than a tenth of this.
const MAX_MESSAGE: usize = 16 << 20;
/// Members asked for the status of a known cluster, if one of them answers. More would not be known better; only
/// who is at the address of a pod that they do not reach.
pub(crate) const ASKED: usize = 5;

/// Why a change was not made.
#[derive(Debug, thiserror::Error)]
pub enum ChangeError {
    /// Nobody could be asked.
    #[error("no member of the cluster can be reached to {0}")]
    NobodyReached(&'static str),
    /// The members refuse, or do not know whether it was done.
    #[error("the members did not {what}: {}", status.message())]
    Refused {
        /// What was asked for.
        what: &'static str,
        /// Their answer.
        status: Box<tonic::Status>,
    },
    /// Leads were not taken over in time.
    #[error("shards {0:?} are still led by the node, because nobody took them over in time")]
    LeadsKept(Vec<u32>),
}

/// A change that members are asked for.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Change {
    /// Have it emptied.
    Drain(u64),
    /// Have it hold its share again.
    Activate(u64),
    /// Declare it lost.
    Replace(u64),
    /// Take it out of the registry.
    Remove(u64),
    /// Raise the cluster version. The nodes check this themselves, so it needs no revision.
    RaiseVersion(ClusterVersion),
}

impl Change {
    pub(crate) const fn what(self) -> &'static str {
        match self {
            Self::Drain(_) => "drain a node",
            Self::Activate(_) => "activate a node",
            Self::Replace(_) => "declare a node lost",
            Self::Remove(_) => "remove a node",
            Self::RaiseVersion(_) => "raise the cluster version",
        }
    }
}

fn client(address: &Address) -> Option<ClusterServiceClient<Channel>> {
    let channel = address.channel(TRANSFER_DEADLINE)?;
    Some(ClusterServiceClient::new(channel).max_decoding_message_size(MAX_MESSAGE))
}

async fn status_of(address: &Address) -> Option<GetStatusResponse> {
    let mut client = client(address)?;
    let asked = tokio::time::timeout(DEADLINE, client.get_status(GetStatusRequest {}));
    Some(asked.await.ok()?.ok()?.into_inner())
}

/// Where a pod may be asked.
#[derive(Clone, Debug)]
pub struct Door {
    /// Whose node should answer there.
    pub ordinal: Ordinal,
    /// Its address.
    pub address: Address,
}

/// What was heard at a pod's address.
#[derive(Clone, Debug)]
pub struct Answer {
    door: Door,
    cluster: ClusterId,
    status: GetStatusResponse,
}

/// What was heard of a cluster.
#[derive(Clone, Debug, Default)]
pub struct Heard {
    /// Which cluster it is.
    pub identity: Identity,
    /// Who answered as another one.
    pub strangers: Vec<Stranger>,
    /// What its members say; none if none of them answers.
    pub members: Option<Members>,
    /// Where its members have answered: nobody else is asked for changes.
    pub addresses: Vec<Address>,
}

/// Asks the nodes at these doors; of a known cluster, which has this name, only as many as it takes to hear of it, and
/// those whom none of these reaches: another cluster's may be among them.
pub async fn ask(doors: &[Door], name: &str, pinned: Option<&ClusterId>) -> Vec<Answer> {
    let some = doors
        .len()
        .min(if pinned.is_some() { ASKED } else { doors.len() });
    let (first, rest) = doors.split_at(some);
    let mut answers = ask_all(first).await;
    let ours = answers
        .iter()
        .filter(|answer| Some(&answer.cluster) == pinned);
    let nodes = ours.flat_map(|answer| &answer.status.nodes);
    let reached = nodes.filter(|node| node.reachable);
    let reached: BTreeSet<Ordinal> = reached
        .filter_map(|node| ordinal(&node.name, name))
        .collect();
    let unheard = rest.iter().filter(|door| !reached.contains(&door.ordinal));
    let unheard: Vec<Door> = unheard.cloned().collect();
    answers.extend(ask_all(&unheard).await);
    answers
}

async fn ask_all(doors: &[Door]) -> Vec<Answer> {
    let answers = join_all(doors.iter().map(|door| async move {
        let status = status_of(&door.address).await?;
        // One that is part of no cluster yet knows nothing.
        let cluster = ClusterId::parse(&status.cluster_id)?;
        (!status.nodes.is_empty()).then(|| Answer {
            door: door.clone(),
            cluster,
            status,
        })
    }));
    answers.await.into_iter().flatten().collect()
}

/// What follows from answers for the cluster of this name, by its pinned id, or by what its pods agree on.
#[must_use]
pub fn hear(
    answers: Vec<Answer>,
    name: &str,
    pinned: Option<&ClusterId>,
    electorate: Electorate,
) -> Heard {
    let identity = match pinned {
        Some(id) => Identity::Pinned(id.clone()),
        None => {
            let named = answers.iter().filter(|answer| answer.is_of_its_pod(name));
            let named = named.map(|answer| (answer.door.ordinal, answer.cluster.clone()));
            identity::agreed(electorate, &named.collect())
                .map_or(Identity::Unknown, Identity::Agreed)
        }
    };
    let (ours, others): (Vec<_>, Vec<_>) = answers
        .into_iter()
        .partition(|answer| Some(&answer.cluster) == identity.id());
    Heard {
        members: members_of(&ours, name),
        addresses: ours.into_iter().map(|answer| answer.door.address).collect(),
        strangers: others
            .into_iter()
            .map(|answer| Stranger {
                ordinal: answer.door.ordinal,
                cluster: answer.cluster,
            })
            .collect(),
        identity,
    }
}

impl Answer {
    /// Is it the pod's own node that has answered? Its address may have become another's.
    fn is_of_its_pod(&self, cluster: &str) -> bool {
        let mut nodes = self.status.nodes.iter();
        nodes.any(|node| {
            node.node_id == self.status.answered_by
                && ordinal(&node.name, cluster) == Some(self.door.ordinal)
        })
    }
}

/// What members of one cluster say.
fn members_of(answers: &[Answer], cluster: &str) -> Option<Members> {
    let statuses: Vec<&GetStatusResponse> = answers.iter().map(|answer| &answer.status).collect();
    let best = statuses.iter().max_by_key(|answer| {
        let reached = answer.nodes.iter().filter(|node| node.reachable).count();
        (answer.revision, reached, answer.settled)
    })?;
    Some(convert(
        best,
        &statuses,
        cluster,
        agreed_version(&statuses)?,
    ))
}

/// The highest version that anybody reports, because a follower may not have applied the last raise.
fn agreed_version(answers: &[&GetStatusResponse]) -> Option<ClusterVersion> {
    let versions = answers
        .iter()
        .filter_map(|answer| match answer.cluster_version {
            0 => early_releases::of_answer(answer),
            version => Some(ClusterVersion(version)),
        });
    versions.max()
}

/// The members that may be asked for changes.
#[derive(Clone, Copy, Debug)]
pub struct Addressees<'a> {
    /// Where they have answered. Another cluster's may be there by now, and refuses.
    pub addresses: &'a [Address],
    /// Which cluster they are of.
    pub cluster: &'a ClusterId,
}

impl Addressees<'_> {
    fn request<T>(&self, message: T) -> tonic::Request<T> {
        request(self.cluster, message)
    }
}

/// A request that only members of this cluster carry out.
pub(crate) fn request<T>(cluster: &ClusterId, message: T) -> tonic::Request<T> {
    let mut request = tonic::Request::new(message);
    if let Ok(id) = cluster.to_string().parse() {
        request.metadata_mut().insert(CLUSTER_ID, id);
    }
    request
}

/// Asks members for a change, one after another until one could be asked.
///
/// # Errors
/// If nobody could be asked, or the members refuse.
pub async fn change(to: Addressees<'_>, change: Change, revision: u64) -> Result<(), ChangeError> {
    let what = change.what();
    for address in to.addresses {
        let Some(mut client) = client(address) else {
            continue;
        };
        let expected_revision = Some(revision);
        let answer = tokio::time::timeout(DEADLINE, async {
            match change {
                Change::Drain(node_id) => client
                    .drain_node(to.request(DrainNodeRequest {
                        node_id,
                        expected_revision,
                    }))
                    .await
                    .map(drop),
                Change::Activate(node_id) => client
                    .activate_node(to.request(ActivateNodeRequest {
                        node_id,
                        expected_revision,
                    }))
                    .await
                    .map(drop),
                Change::Replace(node_id) => client
                    .replace_node(to.request(ReplaceNodeRequest {
                        node_id,
                        expected_revision,
                    }))
                    .await
                    .map(drop),
                Change::Remove(node_id) => client
                    .remove_node(to.request(RemoveNodeRequest {
                        node_id,
                        expected_revision,
                    }))
                    .await
                    .map(drop),
                Change::RaiseVersion(ClusterVersion(version)) => client
                    .raise_cluster_version(to.request(RaiseClusterVersionRequest { version }))
                    .await
                    .map(drop),
            }
        });
        match answer.await {
            Ok(Ok(())) => return Ok(()),
            Ok(Err(status)) if status.code() == tonic::Code::Unavailable => {}
            Ok(Err(status)) => {
                return Err(ChangeError::Refused {
                    what,
                    status: Box::new(status),
                });
            }
            Err(_) => {}
        }
    }
    Err(ChangeError::NobodyReached(what))
}

/// Has a member hand all its leads over.
///
/// # Errors
/// If nobody could be asked, the members refuse, or leads stay where they are.
pub async fn transfer_leaders(to: Addressees<'_>, node_id: u64) -> Result<(), ChangeError> {
    let what = "hand leads over";
    for address in to.addresses {
        let Some(mut client) = client(address) else {
            continue;
        };
        let request = to.request(TransferLeadersRequest {
            node_id,
            shard: None,
            to_node_id: None,
        });
        match tokio::time::timeout(TRANSFER_DEADLINE, client.transfer_leaders(request)).await {
            Ok(Ok(answer)) => {
                let kept = answer.into_inner().kept;
                return if kept.is_empty() {
                    Ok(())
                } else {
                    Err(ChangeError::LeadsKept(kept))
                };
            }
            Ok(Err(status)) if status.code() == tonic::Code::Unavailable => {}
            Ok(Err(status)) => {
                return Err(ChangeError::Refused {
                    what,
                    status: Box::new(status),
                });
            }
            Err(_) => {}
        }
    }
    Err(ChangeError::NobodyReached(what))
}

/// A pod's number: what follows the cluster's name and a dash.
#[must_use]
pub fn ordinal(pod: &str, cluster: &str) -> Option<Ordinal> {
    let number = pod.strip_prefix(cluster)?.strip_prefix('-')?;
    let ordinal: Ordinal = number.parse().ok()?;
    (ordinal.to_string() == number).then_some(ordinal)
}

/// The members by the best of `all` answers.
fn convert(
    answer: &GetStatusResponse,
    all: &[&GetStatusResponse],
    cluster: &str,
    version: ClusterVersion,
) -> Members {
    let nodes: BTreeMap<u64, Member> = answer
        .nodes
        .iter()
        .map(|node| (node.node_id, member(node, all, cluster)))
        .collect();
    let available = answer.available_cluster_version;
    Members {
        version,
        available_version: (available != 0).then_some(ClusterVersion(available)),
        revision: answer.revision,
        nodes,
        shards: answer.shards.iter().map(shard).collect(),
        is_settled: answer.settled,
        obstacles: answer.obstacles.clone(),
        unheard: health::unheard(all, answer),
    }
}

fn member(node: &NodeStatus, answers: &[&GetStatusResponse], cluster: &str) -> Member {
    let lifecycle = match node.lifecycle() {
        NodeLifecycle::Draining => Lifecycle::Draining,
        NodeLifecycle::Lost => Lifecycle::Lost,
        NodeLifecycle::Active | NodeLifecycle::Unspecified => Lifecycle::Active,
    };
    Member {
        name: node.name.clone(),
        ordinal: ordinal(&node.name, cluster),
        lifecycle,
        is_reachable: node.reachable,
        is_ready: node.ready,
        is_disk_low: is_disk_low(node),
        problems: health::problems(node, answers),
        version: node.version.clone(),
        zone: node.zone.clone(),
        led: node.shards_led,
        held: node.shards_held,
        placed: node.shards_placed,
        epoch: node.epoch,
    }
}

/// Whether less than a fifth of a node's volume is free. The node refuses writes only below a tenth, which leaves the
/// volume time to grow. One that reports no size counts once it refuses them.
fn is_disk_low(node: &NodeStatus) -> bool {
    node.disk_free_bytes < node.disk_total_bytes / 5 || !node.disk_low.is_empty()
}

fn shard(shard: &ShardStatus) -> Shard {
    Shard {
        id: shard.shard,
        leader: (shard.leader != 0).then_some(shard.leader),
        replicas: shard
            .replicas
            .iter()
            .map(|replica| Replica {
                node: replica.node_id,
                is_voter: replica.voter,
                lag: lag(replica),
            })
            .collect(),
    }
}

/// A voter that is being rebuilt has no entry yet, and its node is ready. It is not caught up, however short the log is.
fn lag(replica: &ReplicaStatus) -> u64 {
    if replica.voter && replica.matched_index == 0 && replica.lag > 0 {
        replica.lag.max(CAUGHT_UP_LAG + 1)
    } else {
        replica.lag
    }
}

#[cfg(test)]
mod tests {
    use lockstep_proto::cluster::v1::{GetStatusResponse, NodeSecurity, NodeStatus, ReplicaStatus};

    use super::{CAUGHT_UP_LAG, agreed_version, is_disk_low, lag, ordinal};

    #[test]
    fn an_empty_voter_is_not_caught_up_with_a_short_log() {
        let voter = |matched_index| ReplicaStatus {
            voter: true,
            matched_index,
            lag: 50,
            ..ReplicaStatus::default()
        };
        assert!(lag(&voter(0)) > CAUGHT_UP_LAG);
        assert_eq!(lag(&voter(1)), 50);
    }

    #[test]
    fn the_version_is_known_although_old_nodes_report_none() {
        let answer = |cluster_version, reachable, is_protected: bool| GetStatusResponse {
            cluster_version,
            nodes: vec![NodeStatus {
                reachable,
                security: is_protected.then(NodeSecurity::default),
                ..NodeStatus::default()
            }],
            ..GetStatusResponse::default()
        };
        let (first, second) = (answer(0, true, false), answer(0, true, true));
        let (raised, alone) = (answer(3, true, true), answer(0, false, false));
        for (answers, expected) in [
            ([&first, &alone], Some(1)),
            ([&second, &alone], Some(2)),
            ([&second, &raised], Some(3)),
            ([&alone, &alone], None),
        ] {
            assert_eq!(agreed_version(&answers).map(|found| found.0), expected);
        }
    }

    #[test]
    fn a_disk_is_low_before_its_node_refuses_writes() {
        for (free, total, refusal, expected) in [
            (20, 100, "", false),
            (19, 100, "", true),
            (0, 0, "", false),
            (0, 0, "nearly full", true),
        ] {
            let node = NodeStatus {
                disk_free_bytes: free,
                disk_total_bytes: total,
                disk_low: refusal.to_owned(),
                ..NodeStatus::default()
            };
            assert_eq!(is_disk_low(&node), expected, "{free} of {total}");
        }
    }

    #[test]
    fn only_pods_of_the_cluster_have_a_number() {
        assert_eq!(ordinal("demo-12", "demo"), Some(12));
        for other in [
            "demo", "demo-", "demo-x", "demo-01", "demo-2-0", "other-1", "demo-+1",
        ] {
            assert_eq!(ordinal(other, "demo"), None, "{other}");
        }
    }
}
