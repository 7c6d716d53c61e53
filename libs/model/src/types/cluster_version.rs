//! The cluster version: which formats the nodes of a cluster may write.
//!
//! Invariant: it only grows. A build serves in at most two versions: until the newer one is on, it writes, sends and
//! applies exactly what the release before does, so both serve together and a rollback works. The design follows etcd's
//! cluster version and CockroachDB's finalization. Data of a version below [`VersionRange::SUPPORTED`] is only read.

use std::fmt;

use crate::codec::{Decode, DecodeError, Encode, Reader, Sink, check_bounds};

/// A set of formats, on disk and between nodes. A release that adds to them adds a version.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct ClusterVersion(pub u32);

impl ClusterVersion {
    /// Release 7544b96, whose data has to be converted.
    pub const V1: Self = Self(1);
    /// Release d300cc9, and every cluster whose meta shard records no version.
    pub const V2: Self = Self(2);
    /// Release 0.2.0: the meta shard and every data directory record the version. Its formats are frozen.
    pub const V3: Self = Self(3);
    /// Release 0.3.0. Its formats are frozen.
    pub const V4: Self = Self(4);
    /// Release 0.4.0. Its formats are frozen.
    pub const V5: Self = Self(5);
    /// Release 0.5.0: new formats, commands and rules of applying belong here.
    pub const V6: Self = Self(6);
}

impl fmt::Display for ClusterVersion {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.0.fmt(f)
    }
}

/// The cluster versions in which a release can serve.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct VersionRange {
    /// The oldest whose formats it still writes.
    pub min: ClusterVersion,
    /// The newest that it reads.
    pub max: ClusterVersion,
}

impl VersionRange {
    /// Those of this build.
    pub const SUPPORTED: Self = Self {
        min: ClusterVersion::V6,
        max: ClusterVersion::V6,
    };

    /// True if the release can serve in a cluster of this version.
    #[must_use]
    pub fn contains(self, version: ClusterVersion) -> bool {
        (self.min..=self.max).contains(&version)
    }

    /// The newest version in which all these releases can serve; none if they share none, or there are no releases.
    #[must_use]
    pub fn newest_shared(ranges: impl IntoIterator<Item = Self>) -> Option<ClusterVersion> {
        let shared = ranges.into_iter().reduce(|one, other| Self {
            min: one.min.max(other.min),
            max: one.max.min(other.max),
        })?;
        (shared.min <= shared.max).then_some(shared.max)
    }
}

const _: () = assert!(
    VersionRange::SUPPORTED.max.0 < VersionRange::SUPPORTED.min.0 + 2,
    "a build serves in at most two cluster versions"
);

impl fmt::Display for VersionRange {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        if self.min == self.max {
            self.min.fmt(f)
        } else {
            write!(f, "{} to {}", self.min, self.max)
        }
    }
}

impl Encode for ClusterVersion {
    fn encode_into(&self, out: &mut dyn Sink) {
        self.0.encode_into(out);
    }
}

impl Decode for ClusterVersion {
    /// Version 2 is never written: it is what the encodings without a version mean.
    fn decode_from(input: &mut Reader<'_>) -> Result<Self, DecodeError> {
        let version = u32::decode_from(input)?;
        let (least, most) = (Self::V3.0.into(), u32::MAX.into());
        check_bounds("a cluster version", version.into(), least, most)?;
        Ok(Self(version))
    }
}
