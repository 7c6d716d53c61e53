//! The steps of a plan, the conditions that it waits for, and its refusals.
//!
//! Invariant: reasons are stable names that users may rely on; messages are for people and say what
//! to do.

mod messages;

use super::{Obstacle, Release};
use crate::controllers::cluster::{
    identity::{ClusterId, Stranger},
    observed::{ClusterVersion, Ordinal},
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
    /// Which image the template has.
    pub release: Release,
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
    /// Mark a volume that is to be replaced, and have its member emptied.
    RetireVolume {
        /// The node.
        node: u64,
        /// Its pod.
        ordinal: Ordinal,
        /// It moves to another machine, and not to another class.
        is_move: bool,
    },
    /// Undo [`Self::RetireVolume`].
    KeepVolume {
        /// The node.
        node: u64,
        /// Its pod.
        ordinal: Ordinal,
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
        /// The budget is asked whether it may go. It would keep for ever a pod that is not all ready, and one whose
        /// unhealthy node is the reason why nobody may be evicted.
        asks_budget: bool,
        /// Its node reports no problem. An unhealthy one goes even if it cannot hand its leadership over.
        is_healthy: bool,
    },
    /// Ask for larger volumes.
    GrowVolumes {
        /// The pods' ordinals.
        ordinals: Vec<Ordinal>,
        /// How large, in bytes.
        bytes: u64,
    },
    /// Delete the set and leave its pods, so that it is made with the wanted volumes in its template.
    RecreateSet,
    /// Stop all pods, so that this image can migrate their volumes: applying the set does it.
    StopAll(String),
    /// Let the nodes write newer formats. The set notes it first.
    RaiseVersion {
        /// The version so far.
        from: ClusterVersion,
        /// The new one.
        to: ClusterVersion,
    },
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
    /// This member has a damaged replica.
    Repairing(String),
    /// The set's controller has not seen the latest template.
    TemplateUnseen,
    /// A restarted pod has not served for long enough.
    RolloutDelay,
    /// The volumes of these claims grow.
    Resizing(Vec<String>),
    /// cert-manager issues the cluster's CA.
    Issuing,
    /// A backup is being restored.
    Restoring,
    /// A pod finds out what this image supports.
    CheckingImage(String),
    /// These pods have to stop before any starts with the new image.
    FullStop(Vec<Ordinal>),
}

/// Why nothing is done although something is not as wanted.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Refusal {
    /// The backup that the cluster starts from is not restored; why, in words.
    NotRestored(String),
    /// The wanted image is not used.
    Image(Obstacle),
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
    /// A pod has no machine, because all that could mount its volume are away.
    VolumeAway {
        /// The pod's ordinal.
        ordinal: Ordinal,
        /// What comes next, or what a person can do.
        remedy: String,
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
    /// The volumes of these claims were to grow long ago, and have not.
    ResizeOverdue(Vec<String>),
    /// A shard would be left with unhealthy nodes alone while this healthy one restarts.
    LastHealthyNode {
        /// The healthy member.
        name: String,
        /// The first such shard.
        shard: u32,
        /// Its other voters.
        unhealthy: Vec<String>,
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
            Self::Repairing(_) => "Repairing",
            Self::TemplateUnseen => "TemplateUnseen",
            Self::RolloutDelay => "RolloutDelay",
            Self::Resizing(_) => "Resizing",
            Self::Issuing => "Issuing",
            Self::Restoring => "Restoring",
            Self::CheckingImage(_) => "CheckingImage",
            Self::FullStop(_) => "FullStop",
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
            Self::Image(obstacle) => obstacle.reason(),
            Self::NotRestored(_) => "NotRestored",
            Self::MembersSilent => "MembersSilent",
            Self::ForeignAnswer { .. } => "ForeignAnswer",
            Self::QuorumLost { .. } => "QuorumLost",
            Self::PodStuck { .. } | Self::VolumeAway { .. } => "PodStuck",
            Self::PodNotCreated { .. } => "PodNotCreated",
            Self::ForeignVolume { .. } | Self::VolumeLeftOut { .. } => "ForeignVolume",
            Self::VolumeTerminating { .. } => "VolumeTerminating",
            Self::GrowthRefused { .. } => "GrowthRefused",
            Self::ResizeOverdue(_) => "ResizeOverdue",
            Self::LastHealthyNode { .. } => "LastHealthyNode",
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
            Self::RetireVolume { is_move: true, .. } => "MovingNode",
            Self::RetireVolume { .. } => "ChangingStorageClass",
            Self::Activate { .. } | Self::KeepVolume { .. } => "DrainCancelled",
            Self::Replace { .. } => "NodeDeclaredLost",
            Self::Reinstate { .. } => "NodeReinstated",
            Self::Remove { .. } => "NodeRemoved",
            Self::DiscardVolume { .. } => "VolumeDiscarded",
            Self::ReleasePod { .. } => "PodReleased",
            Self::RestartPod { .. } => "PodRestarted",
            Self::GrowVolumes { .. } => "VolumesGrown",
            Self::RecreateSet => "StatefulSetRecreated",
            Self::StopAll(_) => "FullStopStarted",
            Self::RaiseVersion { .. } => "ClusterVersionRaised",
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
            | Self::RetireVolume { .. }
            | Self::RecreateSet
            | Self::StopAll(_)
            | Self::RaiseVersion { .. } => true,
            Self::PinCluster(_)
            | Self::Activate { .. }
            | Self::KeepVolume { .. }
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
