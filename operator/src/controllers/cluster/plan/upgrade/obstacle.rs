//! Why a cluster does not get the image that its spec asks for.
//!
//! Invariant: reasons are stable names, and every message ends with what the owner can do.

use std::fmt;

use crate::controllers::cluster::observed::{ClusterVersion, Ordinal, Support};

/// Why an image is not used.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Obstacle {
    /// Nothing is known about it.
    Unchecked {
        /// The wanted image.
        image: String,
        /// What became of the check.
        why: String,
    },
    /// It can neither serve in the cluster's version nor migrate from it.
    Incompatible {
        /// The wanted image.
        image: String,
        /// What it supports.
        support: Support,
        /// The cluster's version.
        version: ClusterVersion,
    },
    /// It is too old for this operator, and no cluster runs it yet.
    Unsupported {
        /// The wanted image.
        image: String,
    },
    /// It and the cluster are too old for this operator.
    Outdated {
        /// The wanted image.
        image: String,
        /// The cluster's version.
        version: ClusterVersion,
    },
    /// It would migrate the volumes, but the owner has not allowed a full stop.
    NeedsFullStop {
        /// The wanted image.
        image: String,
        /// The cluster's version.
        version: ClusterVersion,
    },
    /// The full stop is allowed, but this pod's machine is away.
    MachineAway(Ordinal),
}

impl Obstacle {
    /// A stable name.
    #[must_use]
    pub const fn reason(&self) -> &'static str {
        match self {
            Self::Unchecked { .. } => "ImageCheckFailed",
            Self::Incompatible { .. } | Self::Unsupported { .. } => "IncompatibleImage",
            Self::NeedsFullStop { .. } | Self::Outdated { .. } => "FullStopRequired",
            Self::MachineAway(_) => "FullStopPostponed",
        }
    }
}

impl fmt::Display for Obstacle {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Unchecked { image, why } => write!(
                out,
                "the image {image} is not used, because the pod that checks it has no result: {why}. Correct spec.image, or whatever keeps that pod from running"
            ),
            Self::Incompatible {
                image,
                support,
                version,
            } if support.max < *version => write!(
                out,
                "the image {image} is not used: it supports cluster versions up to {}, and this cluster is at version {version}, which cannot be lowered. Set spec.image to a newer release; to go back, restore a backup from before the upgrade into a new cluster",
                support.max
            ),
            Self::Incompatible {
                image,
                support,
                version,
            } => write!(
                out,
                "the image {image} is not used: it needs cluster version {} or later, and cannot migrate this cluster's volumes from version {version}. Set spec.image to the release that the cluster runs, or to one that upgrades from it (docs/operate/upgrades.md)",
                support.min
            ),
            Self::Unsupported { image } => write!(
                out,
                "the image {image} is not used: its release is too old for this operator. Set spec.image to a newer release, or remove the field"
            ),
            Self::Outdated { image, version } => write!(
                out,
                "the image {image} and cluster version {version} are too old for this operator, so the pods stay as they are, whatever the spec says. To upgrade, take a backup, remove spec.image or set it to a newer release, and set spec.upgrade.allowFullStop to true"
            ),
            Self::NeedsFullStop { image, version } => write!(
                out,
                "the image {image} is not used yet: it cannot serve together with nodes of cluster version {version}, so all pods have to stop before it migrates their volumes. Until then the pods stay as they are, whatever the spec says. Take a backup, then set spec.upgrade.allowFullStop to true"
            ),
            Self::MachineAway(ordinal) => write!(
                out,
                "the full stop has not begun, because the machine of pod {ordinal} is away. Bring it back, or let the operator replace its node after spec.replaceLostNodesAfter"
            ),
        }
    }
}
