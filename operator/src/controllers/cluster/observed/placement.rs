//! Where the pods run, and what the operator has noted about moving them.
//!
//! Invariant: the default [`Notes`] let the operator move anything, so a person can ask for that with `{}`.

use std::collections::{BTreeMap, BTreeSet};

use serde::{Deserialize, Serialize};

use super::Ordinal;

/// Where the pods run, and where they could.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Placement {
    /// Of the pods that have a machine.
    pub sites: BTreeMap<Ordinal, Site>,
    /// The pods whose annotation names their machine.
    pub told: BTreeSet<Ordinal>,
    /// What each pod was told about its volume.
    pub told_volumes: BTreeMap<Ordinal, String>,
    /// The pods that are labelled as extra ones.
    pub extra: BTreeSet<Ordinal>,
    /// The machines that would accept a pod, if they have the resources. Read only while pods are crowded.
    pub room: Vec<Site>,
    /// None until the cluster has had an image that spreads replicas over machines.
    pub notes: Option<Notes>,
}

/// A kind of failure domain.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub enum Level {
    /// A Kubernetes Node.
    Machine,
    /// The machines with the same label `topology.kubernetes.io/zone`.
    Zone,
}

impl Level {
    /// Both.
    pub const ALL: [Self; 2] = [Self::Machine, Self::Zone];

    /// The word for it.
    #[must_use]
    pub const fn name(self) -> &'static str {
        match self {
            Self::Machine => "machine",
            Self::Zone => "zone",
        }
    }
}

/// A machine and its zone.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct Site {
    /// The name of its Node.
    pub machine: String,
    /// Empty if it names none.
    pub zone: String,
}

impl Site {
    /// Its failure domain of this kind. A machine without a zone stands in for one.
    #[must_use]
    pub fn domain(&self, level: Level) -> (Level, &str) {
        match level {
            Level::Zone if !self.zone.is_empty() => (Level::Zone, self.zone.as_str()),
            Level::Zone | Level::Machine => (Level::Machine, self.machine.as_str()),
        }
    }
}

/// What the operator keeps in an annotation of the SyncCluster.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", default)]
pub struct Notes {
    /// The levels at which pods have been crowded since before the upgrade. No node is moved for these.
    #[serde(skip_serializing_if = "BTreeSet::is_empty")]
    pub crowded_before: BTreeSet<Level>,
    /// A machine has held a majority since before the upgrade. Nodes are not told their machines, so no replica moves.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub keeps_replicas: bool,
    /// The move that is under way, or the last one if it gained nothing.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub attempt: Option<Attempt>,
}

impl Notes {
    /// True while a node is being moved.
    #[must_use]
    pub fn is_moving(&self) -> bool {
        let mut progress = self.attempt.iter().map(|attempt| &attempt.progress);
        progress.any(|it| matches!(it, Progress::Probing | Progress::Moving { .. }))
    }
}

/// An attempt to move a node.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct Attempt {
    /// Counts from 1 since the last gain.
    pub number: u32,
    /// `spec.nodes`, which is also the ordinal of the extra pod.
    pub nodes: u32,
    /// The levels that it is to improve.
    pub levels: BTreeSet<Level>,
    /// The least shortfall since the last gain. Only less than this is a gain.
    pub shortfall: usize,
    /// A digest of the machines that promised a gain.
    pub room: String,
    /// How far it has come.
    pub progress: Progress,
}

/// How far an [`Attempt`] has come.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub enum Progress {
    /// An extra pod shows whether the scheduler finds a better place.
    Probing,
    /// A node is drained, and gets a new volume.
    Moving {
        /// Its pod.
        ordinal: Ordinal,
        /// The unique id of its old claim.
        claim: String,
    },
    /// It was given up, and no volume was replaced.
    Abandoned,
    /// The volume was replaced.
    Finished,
}
