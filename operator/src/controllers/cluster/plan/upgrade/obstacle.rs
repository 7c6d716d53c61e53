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
    /// It holds the first release, which would ignore a field that matters.
    Lacks {
        /// The wanted image.
        image: String,
        /// The path of the field.
        field: &'static str,
    },
    /// It would migrate the volumes, but the owner has not allowed a full stop.
    NeedsFullStop {
        /// The wanted image.
        image: String,
        /// The cluster's version.
        version: ClusterVersion,
    },
    /// An older operator rolled a pod of the first release into a later one.
    Stranded {
        /// Which pod.
        ordinal: Ordinal,
        /// The image that it was rolled into.
        image: String,
    },
}

impl Obstacle {
    /// A stable name.
    #[must_use]
    pub const fn reason(&self) -> &'static str {
        match self {
            Self::Unchecked { .. } => "ImageCheckFailed",
            Self::Incompatible { .. } | Self::Lacks { .. } => "IncompatibleImage",
            Self::NeedsFullStop { .. } | Self::Stranded { .. } => "FullStopRequired",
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
            Self::Lacks { image, field } => write!(
                out,
                "the image {image} holds release 7544b96, which does not support {field}. Remove that field, or upgrade first (docs/operate/upgrades.md)"
            ),
            Self::NeedsFullStop { image, version } => write!(
                out,
                "the image {image} is not used yet: it cannot serve together with nodes of cluster version {version}, so all pods have to stop before it migrates their volumes. Take a backup, then set spec.upgrade.allowFullStop to true; or set spec.image to the old image to stay on it"
            ),
            Self::Stranded { ordinal, image } => write!(
                out,
                "pod {ordinal} was rolled into {image}, which cannot join nodes of release 7544b96, and that release can no longer open its volume. Upgrade with spec.upgrade.allowFullStop and a current image, which recovers the volume; or delete the pod's claim and the pod, and the other nodes rebuild it"
            ),
        }
    }
}
