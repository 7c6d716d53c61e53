//! The steps of a plan, the conditions that it waits for, and its refusals.
//!
//! Invariant: reasons are stable names that users may rely on; messages are for people and say what
//! to do.

use std::fmt;

use super::super::{
    build::CLUSTER_ID_ANNOTATION,
    identity::{ClusterId, Stranger},
    observed::Ordinal,
};

/// What the set is to be, and the one thing to do besides.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Plan {
    /// Pods that the set is to keep.
    pub replicas: u32,
    /// The size of the volumes in the set's template, in bytes; it cannot be changed in place.
    pub storage_bytes: u64,
    /// To be noted at the set; see [`super::super::observed::Set::leaving`].
    pub leaving: Option<Ordinal>,
    /// What to do.
    pub step: Step,
}

/// What to do.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Step {
    /// This.
    Act(Action),
    /// Nothing, until this has come about by itself.
    Wait(Waiting),
    /// Nothing, for this reason.
    Refuse(Refusal),
    /// Nothing: all is as wanted.
    Done,
}

/// Something to do, that is done when it returns.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Action {
    /// Note at the SyncCluster which cluster it is, before anything is done by what that says.
    PinCluster(ClusterId),
    /// Change the number of pods: applying the set does it.
    Resize {
        /// From so many pods.
        from: u32,
        /// To so many.
        to: u32,
    },
    /// Give the set its pods back that somebody else took from it, or note those that somebody added, so
    /// that they leave in order: applying the set does it.
    UndoScale {
        /// How many it has.
        found: u32,
        /// How many it was given.
        recorded: u32,
    },
    /// Have a member emptied.
    Drain {
        /// The node.
        node: u64,
        /// Its pod.
        ordinal: Ordinal,
    },
    /// Have a member that is being emptied hold its share again.
    Activate {
        /// The node.
        node: u64,
        /// Its pod.
        ordinal: Ordinal,
    },
    /// Have a member that was declared lost, and has come back, hold its share again.
    Reinstate {
        /// The node.
        node: u64,
        /// Its name.
        name: String,
    },
    /// Declare a member lost.
    Replace {
        /// The node.
        node: u64,
        /// Its name.
        name: String,
        /// The volume with its data, if that still exists: to be marked as given up, beforehand.
        volume: Option<Ordinal>,
    },
    /// Take a member that holds nothing out of the cluster.
    Remove {
        /// The node.
        node: u64,
        /// Its name.
        name: String,
    },
    /// Delete a volume that holds nothing which the cluster needs, and the pod on it.
    DiscardVolume {
        /// Its pod's number.
        ordinal: Ordinal,
        /// The volume's.
        claim_uid: String,
        /// The pod's, if there is one.
        pod_uid: Option<String>,
    },
    /// Delete a pod that does not serve, so that it is made from the new template. If anything about
    /// it has changed it stays, and is looked at again: it may serve by now.
    ReleasePod {
        /// Its number.
        ordinal: Ordinal,
        /// It, and no other of its name.
        uid: String,
        /// It as it was seen.
        version: String,
    },
    /// Hand a serving node's leads over and evict its pod, so that it is made from the new template.
    RestartPod {
        /// Its number.
        ordinal: Ordinal,
        /// It, and no other of its name.
        uid: String,
        /// Which member it is.
        node: u64,
        /// All of the pod is ready: then the budget is asked whether it may go. One that is not is no
        /// loss to the budget, which would keep it for ever.
        is_ready: bool,
    },
    /// Ask for larger volumes.
    GrowVolumes {
        /// The pods' ordinals.
        ordinals: Vec<Ordinal>,
        /// How large, in bytes.
        bytes: u64,
    },
    /// Delete the set and leave its pods, so that it is made with the larger volumes in its template.
    RecreateSet,
}

/// Something that comes about by itself.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Waiting {
    /// Objects were just made.
    Creating,
    /// The set is on its way out, and will be made again.
    SetTerminating,
    /// Pods stop.
    Stopping,
    /// Nothing runs, as wanted.
    Stopped,
    /// Pods start.
    PodsStarting(Vec<Ordinal>),
    /// Pods are ready, and their nodes join and catch up.
    Joining(Vec<Ordinal>),
    /// A member is being emptied.
    Draining {
        /// Its pod.
        ordinal: Ordinal,
        /// Replicas that are still on it.
        replicas: u32,
        /// What is in the way, in the members' words.
        obstacles: Vec<String>,
    },
    /// A lost member's replicas are being made anew.
    Replacing {
        /// Its name.
        name: String,
        /// Replicas that are still counted on it.
        replicas: u32,
    },
    /// A pod that has to leave stops.
    PodLeaving(Ordinal),
    /// A shard's replicas catch up.
    CatchingUp(u32),
    /// Replicas and leads are being moved to where they should be.
    Balancing(Vec<String>),
    /// A member does not reach another one that others reach.
    Unheard {
        /// The one that does not reach.
        from: String,
        /// The one that is not reached.
        to: String,
    },
    /// The set's controller has not seen the latest template.
    TemplateUnseen,
    /// A restarted pod has not served for long enough.
    RolloutDelay,
    /// A backup is being restored.
    Restoring,
}

/// Why nothing is done although something is not as wanted.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Refusal {
    /// The backup that the cluster starts from is not restored; why, in words.
    NotRestored(String),
    /// The user said so.
    Paused,
    /// Pods are ready, and no member answers.
    MembersSilent,
    /// A pod's node is of another cluster.
    ForeignAnswer {
        /// Which, and of which.
        stranger: Stranger,
        /// The cluster that this is, if that is known.
        pinned: Option<ClusterId>,
    },
    /// Shards have no majority.
    QuorumLost {
        /// These shards.
        shards: Vec<u32>,
        /// The members that do not answer.
        nodes: Vec<String>,
        /// Those that do.
        left: Vec<String>,
    },
    /// A pod does not start.
    PodStuck {
        /// The pod's ordinal.
        ordinal: Ordinal,
        /// What Kubernetes says.
        why: String,
    },
    /// A pod is not made.
    PodNotCreated {
        /// The pod's ordinal.
        ordinal: Ordinal,
        /// What Kubernetes says, if anything.
        why: Option<String>,
    },
    /// A pod's volume is somebody else's.
    ForeignVolume {
        /// Which pod's.
        ordinal: Ordinal,
        /// Whose it is, in words.
        owner: String,
    },
    /// A pod's volume was last another cluster's, and its node is silent.
    VolumeLeftOut {
        /// Which pod's.
        ordinal: Ordinal,
        /// The name of its claim.
        claim: String,
        /// The cluster that it was of.
        noted: ClusterId,
        /// The cluster that this is.
        pinned: ClusterId,
    },
    /// A pod's volume would go with it, and nobody else has its data.
    VolumeTerminating {
        /// Which pod.
        ordinal: Ordinal,
    },
    /// Volumes cannot be enlarged.
    GrowthRefused {
        /// What Kubernetes says.
        why: String,
    },
    /// A shard would have no majority without this member.
    WouldLoseMajority {
        /// The member.
        name: String,
        /// The first such shard.
        shard: u32,
    },
}

impl Step {
    /// A stable name.
    #[must_use]
    pub const fn reason(&self) -> &'static str {
        match self {
            Self::Act(action) => action.reason(),
            Self::Wait(waiting) => waiting.reason(),
            Self::Refuse(refusal) => refusal.reason(),
            Self::Done => "Done",
        }
    }
}

impl Waiting {
    /// A stable name.
    #[must_use]
    pub const fn reason(&self) -> &'static str {
        match self {
            Self::Creating => "Creating",
            Self::SetTerminating => "RecreatingStatefulSet",
            Self::Stopping => "Stopping",
            Self::Stopped => "Stopped",
            Self::PodsStarting(_) => "PodsStarting",
            Self::Joining(_) => "NodesJoining",
            Self::Draining { .. } => "Draining",
            Self::Replacing { .. } => "Replacing",
            Self::PodLeaving(_) => "PodLeaving",
            Self::CatchingUp(_) => "CatchingUp",
            Self::Balancing(_) => "Balancing",
            Self::Unheard { .. } => "NodesConnecting",
            Self::TemplateUnseen => "TemplateUnseen",
            Self::RolloutDelay => "RolloutDelay",
            Self::Restoring => "Restoring",
        }
    }
}

impl Waiting {
    /// True for what will not change by itself, because it is as wanted.
    #[must_use]
    pub const fn is_final(&self) -> bool {
        matches!(self, Self::Stopped)
    }
}

impl Refusal {
    /// A stable name.
    #[must_use]
    pub const fn reason(&self) -> &'static str {
        match self {
            Self::Paused => "Paused",
            Self::NotRestored(_) => "NotRestored",
            Self::MembersSilent => "MembersSilent",
            Self::ForeignAnswer { .. } => "ForeignAnswer",
            Self::QuorumLost { .. } => "QuorumLost",
            Self::PodStuck { .. } => "PodStuck",
            Self::PodNotCreated { .. } => "PodNotCreated",
            Self::ForeignVolume { .. } | Self::VolumeLeftOut { .. } => "ForeignVolume",
            Self::VolumeTerminating { .. } => "VolumeTerminating",
            Self::GrowthRefused { .. } => "GrowthRefused",
            Self::WouldLoseMajority { .. } => "WouldLoseMajority",
        }
    }
}

impl Action {
    /// A stable name.
    #[must_use]
    pub const fn reason(&self) -> &'static str {
        match self {
            Self::PinCluster(_) => "ClusterPinned",
            Self::Resize { from, to } if *from < *to => "ScaledUp",
            Self::Resize { .. } => "ScaledDown",
            Self::UndoScale { .. } => "ScaleUndone",
            Self::Drain { .. } => "DrainStarted",
            Self::Activate { .. } => "DrainCancelled",
            Self::Replace { .. } => "NodeDeclaredLost",
            Self::Reinstate { .. } => "NodeReinstated",
            Self::Remove { .. } => "NodeRemoved",
            Self::DiscardVolume { .. } => "VolumeDiscarded",
            Self::ReleasePod { .. } => "PodReleased",
            Self::RestartPod { .. } => "PodRestarted",
            Self::GrowVolumes { .. } => "VolumesGrown",
            Self::RecreateSet => "StatefulSetRecreated",
        }
    }
}

impl Action {
    /// True for what a change of the StatefulSet does, or what has to be noted there beforehand; and where it is deleted,
    /// to be made anew.
    #[must_use]
    pub const fn needs_set(&self) -> bool {
        match self {
            Self::Resize { .. }
            | Self::UndoScale { .. }
            | Self::Drain { .. }
            | Self::RecreateSet => true,
            Self::PinCluster(_)
            | Self::Activate { .. }
            | Self::Replace { .. }
            | Self::Reinstate { .. }
            | Self::Remove { .. }
            | Self::DiscardVolume { .. }
            | Self::ReleasePod { .. }
            | Self::RestartPod { .. }
            | Self::GrowVolumes { .. } => false,
        }
    }
}

impl fmt::Display for Waiting {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Creating => write!(out, "the cluster's objects are being created"),
            Self::SetTerminating => {
                write!(out, "the StatefulSet is being recreated; its pods stay")
            }
            Self::Stopping => write!(out, "pods stop, because spec.state is Stopped"),
            Self::Stopped => write!(out, "there are no pods, because spec.state is Stopped"),
            Self::PodsStarting(pods) => write!(out, "pods {} are not ready yet", List(pods)),
            Self::Joining(pods) => write!(
                out,
                "the nodes of pods {} are not ready in the cluster yet",
                List(pods)
            ),
            Self::Draining {
                ordinal,
                replicas,
                obstacles,
            } => {
                write!(
                    out,
                    "pod {ordinal} is being emptied before it is removed: {replicas} replicas left"
                )?;
                obstacles
                    .first()
                    .map_or(Ok(()), |first| write!(out, "; {first}"))
            }
            Self::Replacing { name, replicas } => {
                write!(
                    out,
                    "{name} is lost: {replicas} of its replicas still have to be replaced"
                )
            }
            Self::PodLeaving(pod) => write!(out, "pod {pod} is empty and stops"),
            Self::CatchingUp(shard) => write!(out, "replicas of shard {shard} are catching up"),
            Self::Balancing(obstacles) => match obstacles.first() {
                Some(first) => write!(out, "replicas are being moved: {first}"),
                None => write!(
                    out,
                    "replicas and leadership are being moved to where they belong"
                ),
            },
            Self::Unheard { from, to } => write!(
                out,
                "{from} does not reach {to} yet, although others do: no pod is taken away until it does"
            ),
            Self::RolloutDelay => write!(out, "the next pod waits for spec.rollout.delay"),
            Self::Restoring => write!(out, "a Job restores the backup"),
            Self::TemplateUnseen => write!(
                out,
                "the StatefulSet controller has not seen the new template yet"
            ),
        }
    }
}

impl fmt::Display for Refusal {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Paused => write!(out, "nothing changes while spec.state is Paused"),
            Self::MembersSilent => write!(
                out,
                "all pods are ready, but none answers the operator on port 7400: check the pods' logs and network policies"
            ),
            Self::ForeignAnswer {
                stranger: Stranger { ordinal, cluster },
                pinned: Some(pinned),
            } => write!(
                out,
                "the node of pod {ordinal} belongs to cluster {cluster}, not to this one ({pinned}), so the operator ignores what it says. If you have recovered the cluster under that id, set the annotation {CLUSTER_ID_ANNOTATION} of the SyncCluster to it. Otherwise the volume of pod {ordinal} is from another cluster, or was left out of a recovery: save what you need from it, then delete its claim and the pod"
            ),
            Self::ForeignAnswer {
                stranger: Stranger { ordinal, cluster },
                pinned: None,
            } => write!(
                out,
                "the pods do not agree on which cluster this is: no id has a majority, and pod {ordinal} answers with {cluster}. Bring the other pods back, or set the annotation {CLUSTER_ID_ANNOTATION} of the SyncCluster to the right id"
            ),
            Self::QuorumLost {
                shards,
                nodes,
                left,
            } => write!(
                out,
                "shards {} have no majority, because {} do not answer: bring them back. If they are gone for good, you have to decide what to give up: `kubectl lockstep recover` makes a new cluster of the remaining nodes ({}); see \"Lost quorum\" in docs/kubernetes.md",
                List(shards),
                nodes.join(", "),
                left.join(", ")
            ),
            Self::PodStuck { ordinal, why } => write!(
                out,
                "pod {ordinal} does not start: {why}. Correct the spec, or undo the change"
            ),
            Self::PodNotCreated { ordinal, why } => write!(
                out,
                "pod {ordinal} is not created: {}. Check the namespace's quotas, pod security and admission webhooks, or correct the spec",
                why.as_deref()
                    .unwrap_or("Kubernetes does not say why (see the events of the StatefulSet)")
            ),
            Self::ForeignVolume { ordinal, owner } => write!(
                out,
                "the volume claim that pod {ordinal} uses, or would use, belongs to {owner}, so it is left as it is: save what you need from it and delete it, or create the cluster under another name"
            ),
            Self::VolumeLeftOut {
                ordinal,
                claim,
                noted,
                pinned,
            } => write!(
                out,
                "pod {ordinal} has a volume of cluster {noted}, and this is {pinned}: it was left out of a recovery, or is another cluster's, and the operator does not delete it. Save what you need from it, then run `kubectl delete pvc {claim} --wait=false`"
            ),
            Self::NotRestored(why) => write!(out, "the backup is not restored: {why}"),
            Self::VolumeTerminating { ordinal } => write!(
                out,
                "somebody has deleted the volume claim of pod {ordinal}: its data goes as soon as that pod stops, so the operator does not stop it. With spec.state Running and every other node ready, delete the pod, and its replicas are made anew. With spec.replicationFactor 1 nobody else has them: save them first (`lockstepctl backup save`), or move them (`lockstepctl node drain`)"
            ),
            Self::GrowthRefused { why } => write!(
                out,
                "the volumes do not grow: {why}. Everything else continues; undo the change of spec.storage.size, or let the storage class allow it (allowVolumeExpansion)"
            ),
            Self::WouldLoseMajority { name, shard } => write!(
                out,
                "{name} is away and cannot be replaced: without it shard {shard} would have no majority of up-to-date replicas"
            ),
        }
    }
}

impl fmt::Display for Action {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::PinCluster(id) => write!(
                out,
                "this is cluster {id}; nodes of other clusters are ignored from now on"
            ),
            Self::Resize { from, to } => write!(out, "from {from} to {to} pods"),
            Self::UndoScale { found, recorded } if found < recorded => write!(
                out,
                "somebody else scaled the StatefulSet to {found} pods; it is back at {recorded}: set spec.nodes of the SyncCluster instead"
            ),
            Self::UndoScale { found, recorded } => write!(
                out,
                "somebody else scaled the StatefulSet from {recorded} to {found} pods; the extra ones leave in order: set spec.nodes of the SyncCluster instead"
            ),
            Self::Drain { ordinal, node } => write!(
                out,
                "node {node} (pod {ordinal}) is being emptied, because the spec asks for fewer nodes"
            ),
            Self::Activate { ordinal, node } => {
                write!(out, "node {node} (pod {ordinal}) stays after all")
            }
            Self::Replace { node, name, .. } => write!(
                out,
                "node {node} ({name}) is lost; its replicas are being replaced elsewhere"
            ),
            Self::Reinstate { node, name } => write!(
                out,
                "node {node} ({name}) was declared lost, has come back, and stays: another node is away, and its vote is needed"
            ),
            Self::Remove { node, name } => {
                write!(out, "node {node} ({name}) is empty and left the cluster")
            }
            Self::DiscardVolume { ordinal, .. } => write!(
                out,
                "the volume of pod {ordinal} was deleted: its node is no longer a member"
            ),
            Self::ReleasePod { ordinal, .. } => write!(
                out,
                "pod {ordinal}, which did not serve, is being recreated from the new template"
            ),
            Self::RestartPod { ordinal, .. } => write!(
                out,
                "pod {ordinal} handed its leadership over and is being recreated from the new template"
            ),
            Self::GrowVolumes { ordinals, bytes } => write!(
                out,
                "the volumes of pods {} are growing to {bytes} bytes",
                List(ordinals)
            ),
            Self::RecreateSet => write!(
                out,
                "the StatefulSet is being recreated with larger volumes; its pods stay"
            ),
        }
    }
}

/// Numbers with commas.
struct List<'a>(&'a [u32]);

impl fmt::Display for List<'_> {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        for (at, number) in self.0.iter().enumerate() {
            let sign = if at == 0 { "" } else { ", " };
            write!(out, "{sign}{number}")?;
        }
        Ok(())
    }
}

#[cfg(test)]
impl Plan {
    /// What people are told.
    pub(super) fn step_text(&self) -> String {
        match &self.step {
            Step::Act(action) => action.to_string(),
            Step::Wait(waiting) => waiting.to_string(),
            Step::Refuse(refusal) => refusal.to_string(),
            Step::Done => String::new(),
        }
    }
}
