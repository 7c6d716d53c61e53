//! Which release an image holds, and which one wrote the volumes.
//!
//! Invariant: none of this comes from a tag, or from a program's version string.

use std::fmt;

/// Numbers the formats that a cluster's nodes write.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, serde::Deserialize)]
pub struct ClusterVersion(pub u32);

impl ClusterVersion {
    /// The oldest one whose nodes understand the pods' template that this operator writes.
    const OLDEST_MANAGED: Self = Self(6);

    /// Whether the operator has no pods' template for nodes of this version.
    #[must_use]
    pub fn is_outdated(self) -> bool {
        self < Self::OLDEST_MANAGED
    }
}

impl fmt::Display for ClusterVersion {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.0.fmt(out)
    }
}

/// What an image supports, as `lockstep-node version` prints it.
#[derive(Clone, Copy, Debug, PartialEq, Eq, serde::Deserialize)]
pub struct Support {
    /// The oldest cluster version in which it serves.
    #[serde(rename = "min_cluster_version")]
    pub min: ClusterVersion,
    /// The newest one. A cluster that it founds starts there.
    #[serde(rename = "max_cluster_version")]
    pub max: ClusterVersion,
    /// It migrates volumes of this version, and of later ones below `min`, to `min`, if all nodes were stopped first.
    #[serde(rename = "migrates_from_cluster_version")]
    pub migrates_from: Option<ClusterVersion>,
}

impl Support {
    /// Whether it can serve in a cluster of this version.
    #[must_use]
    pub fn serves(&self, version: ClusterVersion) -> bool {
        (self.min..=self.max).contains(&version)
    }

    /// Whether it migrates volumes of this version after a full stop.
    #[must_use]
    pub fn migrates(&self, version: ClusterVersion) -> bool {
        self.migrates_from
            .is_some_and(|from| (from..self.min).contains(&version))
    }
}

/// What the operator notes on the StatefulSet and the claims, so that it is still known when no node runs.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Record {
    /// The cluster version. It is written before it takes effect, so it may be ahead of the nodes.
    pub version: ClusterVersion,
    /// An image that is known to serve in that version.
    pub image: String,
    /// Some volume may still have this older version, because not every node has answered since the full stop.
    pub migrating_from: Option<ClusterVersion>,
}

/// The pod that finds out what an image supports.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ImageCheck {
    /// The image that it runs.
    pub image: String,
    /// It was made for an earlier spec, or has had no result for so long that another pod should try.
    pub is_stale: bool,
    /// What came of it.
    pub result: CheckResult,
}

/// What came of an [`ImageCheck`].
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum CheckResult {
    /// Nothing yet.
    Pending,
    /// The pod does not start, or the program is no node; why, in words.
    Failed(String),
    /// The image supports this.
    Found(Support),
}

/// What is known about releases without asking the nodes.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Releases {
    /// None if nothing is noted.
    pub record: Option<Record>,
    /// The version that the claims suggest, by the marks of the operator that made them.
    pub presumed: Option<ClusterVersion>,
    /// None if there is no such pod.
    pub check: Option<ImageCheck>,
}
