//! Decides whether a node may mark its directory, by the releases that the other members run.
//!
//! Invariant: while a member answers with an earlier release, the answer is no, unless the cluster is upgraded already.
//! Until then the owner can go back. Silent members are passed only if they lack the majority of every shard, so they
//! can elect no leader if they return with an earlier release.

use std::{
    collections::{BTreeMap, BTreeSet},
    time::Duration,
};

use futures::future::join_all;
use lockstep_model::{
    NodeId, VersionRange,
    meta::{Lifecycle, NodeRecord},
};
use tokio::time::{Instant, timeout};
use tonic::transport::Channel;

use super::probe::{self, ProbeAnswer};
use crate::{
    net::transport::{DialError, Dialer},
    process::{config::Config, version},
    storage::identity::{Founding, Identity},
};

/// How long a member may take to answer.
const PROBE_TIMEOUT: Duration = Duration::from_secs(2);
/// How long a silent member is waited for once the others are enough: longer than a node of an earlier release takes to
/// restart, which is no reason to give up the way back.
const ABSENT_AFTER: Duration = Duration::from_secs(30);

/// The other nodes that a directory and the settings name.
pub(in crate::server) struct Members {
    /// None in a directory that has not taken part in a cluster.
    identity: Option<Identity>,
    channels: BTreeMap<String, Channel>,
    /// Since when only silent members are waited for, whom the cluster can do without.
    sufficient_since: Option<Instant>,
}

/// What the members' answers amount to.
#[derive(Debug, PartialEq, Eq)]
enum Verdict {
    Proceed,
    /// These addresses answer with an earlier release.
    Outdated(String),
    /// These members are silent, and a shard has no majority without them.
    Needed(String),
    /// These members are silent, and the cluster can do without them.
    Absent(String),
}

impl Members {
    pub(in crate::server) fn new(
        config: &Config,
        identity: Option<Identity>,
        dialer: &Dialer,
    ) -> Result<Self, DialError> {
        let identity = identity.filter(|identity| identity.state == Founding::Active);
        let stored = identity.iter().flat_map(|identity| {
            let others = identity.plan.nodes.iter();
            others.filter(|member| member.node != identity.node)
        });
        // The stored addresses may be outdated, and the initial nodes lack those that joined later.
        let addresses = stored.map(|member| &member.peer_address);
        let addresses = addresses.chain(&config.initial_nodes);
        let mut channels = BTreeMap::new();
        for address in addresses.filter(|address| **address != config.peer_advertise) {
            let channel = dialer.channel(address, std::sync::Arc::new(|| None))?;
            channels.insert(address.clone(), channel);
        }
        Ok(Self {
            identity,
            channels,
            sufficient_since: None,
        })
    }

    /// Asks them all once.
    ///
    /// # Errors
    /// With what the node waits for, and what its owner can do.
    pub(in crate::server) async fn check(&mut self) -> Result<(), String> {
        let asked = self.channels.iter().map(async |(address, channel)| {
            let answer = timeout(PROBE_TIMEOUT, probe::ask(channel.clone())).await;
            Some((address.clone(), answer.ok()??))
        });
        let answers = join_all(asked).await.into_iter().flatten().collect();
        let since = self.sufficient_since.take().unwrap_or_else(Instant::now);
        let release = env!("CARGO_PKG_VERSION");
        let why = match judge(self.identity.as_ref(), &answers) {
            Verdict::Proceed => return Ok(()),
            Verdict::Absent(nodes) if since.elapsed() >= ABSENT_AFTER => {
                tracing::warn!(
                    "upgrading without {nodes}: start each with {release} later, or replace it"
                );
                return Ok(());
            }
            Verdict::Absent(nodes) => {
                self.sufficient_since = Some(since);
                format!(
                    "no answer from {nodes}. Start each with {release}; after {} s the others go on without it",
                    ABSENT_AFTER.as_secs()
                )
            }
            Verdict::Outdated(nodes) => format!(
                "an earlier release still runs at {nodes}. Stop all nodes, then start them all with {release}"
            ),
            Verdict::Needed(nodes) => format!(
                "no answer from {nodes}, and a shard has no majority without them. Start them with {release}; if they \
                 are gone for good, stop the others and run `lockstepctl recover`"
            ),
        };
        Err(format!(
            "waiting to upgrade: {why}. The data directory is unchanged, so the earlier release can still be put back"
        ))
    }
}

/// `answers` are by address.
fn judge(identity: Option<&Identity>, answers: &BTreeMap<String, ProbeAnswer>) -> Verdict {
    let least = VersionRange::SUPPORTED.min;
    let is_member = |answer: &&ProbeAnswer| {
        identity.is_none_or(|identity| answer.cluster_id.as_ref() == identity.cluster.0)
    };
    let members = || answers.values().filter(is_member);
    if members().any(|answer| answer.cluster_version >= least.0) {
        return Verdict::Proceed;
    }
    let outdated = answers
        .iter()
        .filter(|(_, answer)| version::reported(answer.cluster_versions).max < least);
    let outdated: Vec<_> = outdated
        .map(|(address, answer)| format!("{address} ({})", answer.version.escape_debug()))
        .collect();
    if !outdated.is_empty() {
        return Verdict::Outdated(outdated.join(", "));
    }
    let Some(Identity { node, plan, .. }) = identity else {
        return Verdict::Proceed;
    };
    let present = members().map(|answer| NodeId(answer.node_id));
    let present: BTreeSet<_> = present.chain([*node]).collect();
    let has_majorities =
        plan.placement.shards.values().all(|voters| {
            2 * voters.iter().filter(|it| present.contains(it)).count() > voters.len()
        });
    // Nobody would start a member that the cluster has replaced, or whose address another node has taken.
    let may_return = |member: &NodeRecord| {
        let is_replaced = plan.lifecycle(member.node) == Lifecycle::Lost
            && plan.placement.replicas_on(member.node) == 0;
        !is_replaced && !answers.contains_key(&member.peer_address)
    };
    let missing = plan.nodes.iter().filter(|it| !present.contains(&it.node));
    let missing: Vec<_> = missing
        .filter(|member| !has_majorities || may_return(member))
        .map(|member| format!("{:?} at {}", member.name, member.peer_address))
        .collect();
    match (has_majorities, missing.is_empty()) {
        (false, _) => Verdict::Needed(missing.join(", ")),
        (true, false) => Verdict::Absent(missing.join(", ")),
        (true, true) => Verdict::Proceed,
    }
}

#[cfg(test)]
mod tests {
    use lockstep_model::{
        ClusterId, ClusterVersion, ShardId,
        meta::{ClusterView, Placement, Settings},
    };

    use super::*;

    const CLUSTER: ClusterId = ClusterId([7; 16]);
    const EARLIER: ClusterVersion = ClusterVersion(VersionRange::SUPPORTED.min.0 - 1);

    /// Node 1 of five. The meta shard is on nodes 1 to 3, and the other shard on `voters`.
    fn identity(voters: [u64; 3]) -> Identity {
        let nodes = (1..=5).map(|id| NodeRecord {
            node: NodeId(id),
            name: format!("n{id}"),
            client_address: String::new(),
            peer_address: format!("a{id}"),
            zone: String::new(),
            version: String::new(),
        });
        let shards = [(ShardId::META, [1, 2, 3]), (ShardId(1), voters)];
        let plan = ClusterView {
            cluster: CLUSTER,
            settings: Settings {
                shards: 1,
                lock_shards: 1,
                replication_factor: 3,
                ring_version: 1,
            },
            nodes: nodes.collect(),
            placement: Placement {
                shards: shards.map(|(id, on)| (id, on.map(NodeId).into())).into(),
                ..Placement::default()
            },
            last_node: NodeId(5),
            revision: 1,
            lifecycles: BTreeMap::new(),
            version: EARLIER,
        };
        Identity {
            cluster: CLUSTER,
            node: NodeId(1),
            state: Founding::Active,
            plan,
        }
    }

    /// These nodes run this release, and wait.
    fn waiting(nodes: &[u64]) -> BTreeMap<String, ProbeAnswer> {
        let answer = |node_id| ProbeAnswer {
            version: "new".to_owned(),
            cluster_id: CLUSTER.0.to_vec().into(),
            node_id,
            cluster_versions: Some(version::to_wire(VersionRange::SUPPORTED)),
            cluster_version: 0,
        };
        let answers = nodes.iter().map(|id| (format!("a{id}"), answer(*id)));
        answers.collect()
    }

    fn change(answers: &mut BTreeMap<String, ProbeAnswer>, at: &str, how: fn(&mut ProbeAnswer)) {
        how(answers.get_mut(at).unwrap());
    }

    #[test]
    fn one_earlier_release_holds_the_upgrade_up_unless_it_is_done() {
        let (own, mut answers) = (identity([3, 4, 5]), waiting(&[2, 3, 4, 5]));
        assert_eq!(judge(Some(&own), &answers), Verdict::Proceed);
        change(&mut answers, "a5", |answer| {
            (answer.version, answer.cluster_versions) = ("old".to_owned(), None);
        });
        for own in [Some(&own), None] {
            let expected = Verdict::Outdated("a5 (old)".to_owned());
            assert_eq!(judge(own, &answers), expected);
        }
        change(&mut answers, "a2", |answer| {
            answer.cluster_version = VersionRange::SUPPORTED.min.0;
        });
        assert_eq!(judge(Some(&own), &answers), Verdict::Proceed);
        change(&mut answers, "a2", |answer| answer.cluster_id.truncate(1));
        assert_ne!(judge(Some(&own), &answers), Verdict::Proceed);
    }

    #[test]
    fn silent_members_are_passed_only_if_every_shard_has_a_majority() {
        let silent = r#""n4" at a4, "n5" at a5"#.to_owned();
        let verdict = |voters| judge(Some(&identity(voters)), &waiting(&[2, 3]));
        assert_eq!(verdict([2, 3, 4]), Verdict::Absent(silent.clone()));
        assert_eq!(verdict([3, 4, 5]), Verdict::Needed(silent));
        assert_eq!(judge(None, &waiting(&[])), Verdict::Proceed);
    }

    #[test]
    fn a_member_that_was_replaced_is_not_waited_for_and_has_no_vote() {
        let mut answers = waiting(&[2, 3, 4]);
        // It has lost its disk.
        change(&mut answers, "a4", |answer| {
            *answer = ProbeAnswer {
                cluster_versions: answer.cluster_versions,
                ..ProbeAnswer::default()
            }
        });
        let mut own = identity([2, 3, 4]);
        own.plan.lifecycles.insert(NodeId(5), Lifecycle::Lost);
        assert_eq!(judge(Some(&own), &answers), Verdict::Proceed);
        let needed = Verdict::Needed(r#""n4" at a4, "n5" at a5"#.to_owned());
        assert_eq!(judge(Some(&identity([3, 4, 5])), &answers), needed);
    }
}
