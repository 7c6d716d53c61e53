//! What this build is, and which cluster versions it and its peers support.
//!
//! Invariant: a peer that reports no range is of the release from before cluster versions.

use std::{io::Write as _, path::PathBuf};

use anyhow::Context as _;
use lockstep_model::{ClusterVersion, VersionRange};
use lockstep_proto::cluster::v1 as pb;

/// This build's range, for peers and clients.
pub const SUPPORTED: pb::ClusterVersionRange = to_wire(VersionRange::SUPPORTED);

/// A range, for peers and clients.
#[must_use]
pub const fn to_wire(range: VersionRange) -> pb::ClusterVersionRange {
    pb::ClusterVersionRange {
        min: range.min.0,
        max: range.max.0,
    }
}

/// What a peer supports, by its report.
#[must_use]
pub fn reported(range: Option<pb::ClusterVersionRange>) -> VersionRange {
    range.map_or(VersionRange::UNREPORTED, |range| VersionRange {
        min: ClusterVersion(range.min),
        max: ClusterVersion(range.max),
    })
}

/// A release cannot serve in a cluster.
#[derive(Debug, thiserror::Error)]
#[error(
    "the cluster is at version {cluster}, and release {release} supports cluster version {supported}: run a release \
     that supports version {cluster}, such as that of the other nodes"
)]
pub struct Unsupported {
    cluster: ClusterVersion,
    release: String,
    supported: VersionRange,
}

/// Checks that a release can serve in a cluster of this version.
///
/// # Errors
/// If it cannot.
pub fn check(
    release: &str,
    supported: VersionRange,
    cluster: ClusterVersion,
) -> Result<(), Unsupported> {
    if supported.contains(cluster) {
        return Ok(());
    }
    Err(Unsupported {
        cluster,
        release: release.to_owned(),
        supported,
    })
}

/// Checks that this build can.
///
/// # Errors
/// If it cannot.
pub fn check_own(cluster: ClusterVersion) -> Result<(), Unsupported> {
    check(
        crate::build_info::version(),
        VersionRange::SUPPORTED,
        cluster,
    )
}

/// The arguments of `lockstep-node version`.
#[derive(Debug, clap::Args)]
pub struct Describe {
    /// Write to this file instead of standard output
    #[arg(long, value_name = "FILE")]
    pub out: Option<PathBuf>,
}

impl Describe {
    /// Writes one line of JSON. The operator reads it to learn what an image can open before a pod runs it.
    ///
    /// # Errors
    /// If that cannot be written.
    pub fn run(&self) -> anyhow::Result<()> {
        let description = serde_json::json!({
            "version": env!("CARGO_PKG_VERSION"),
            "commit": crate::build_info::commit(),
            "min_cluster_version": SUPPORTED.min,
            "max_cluster_version": SUPPORTED.max,
            "migrates_from_cluster_version": ClusterVersion::V1.0,
        });
        let line = format!("{description}\n");
        match &self.out {
            Some(file) => std::fs::write(file, line)
                .with_context(|| format!("{} cannot be written", file.display())),
            None => Ok(std::io::stdout().write_all(line.as_bytes())?),
        }
    }
}
