//! What this build is, which cluster versions it supports, and which commands need the newer of them.
//!
//! Invariant: a command that a node of the release before cannot read has its version in [`needed_by`].

use std::{io::Write as _, path::PathBuf, sync::LazyLock};

use anyhow::Context as _;
use lockstep_model::{ClusterVersion, Command, LockCommand, VersionRange};
use lockstep_proto::cluster::v1 as pb;

/// The version after the newest, if a test of rolling upgrades has set `LOCKSTEP_NEXT_VERSION`. Never without debug
/// assertions. It has no format of its own.
static NEXT_FOR_TESTS: LazyLock<Option<ClusterVersion>> = LazyLock::new(|| {
    let is_asked = std::env::var_os("LOCKSTEP_NEXT_VERSION").is_some_and(|value| value == "1");
    (cfg!(debug_assertions) && is_asked)
        .then_some(ClusterVersion(VersionRange::SUPPORTED.max.0 + 1))
});

/// The cluster versions in which this node can serve.
#[must_use]
pub fn supported() -> VersionRange {
    VersionRange {
        max: NEXT_FOR_TESTS.unwrap_or(VersionRange::SUPPORTED.max),
        ..VersionRange::SUPPORTED
    }
}

/// The cluster version that a command has to wait for; none if it can be sent in every supported one.
#[must_use]
pub fn needed_by(command: &Command) -> Option<ClusterVersion> {
    match matches!(command, Command::Lock(LockCommand::Resize { .. })) {
        true => *NEXT_FOR_TESTS,
        false => None,
    }
}

/// A range, for peers and clients.
#[must_use]
pub const fn to_wire(range: VersionRange) -> pb::ClusterVersionRange {
    pb::ClusterVersionRange {
        min: range.min.0,
        max: range.max.0,
    }
}

/// What a peer supports, by its report. Without one, it is no version that exists.
#[must_use]
pub fn reported(range: Option<pb::ClusterVersionRange>) -> VersionRange {
    let range = range.unwrap_or_default();
    VersionRange {
        min: ClusterVersion(range.min),
        max: ClusterVersion(range.max),
    }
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
    check(crate::build_info::version(), supported(), cluster)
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
            "min_cluster_version": supported().min.0,
            "max_cluster_version": supported().max.0,
            // And from every later one below the minimum, by a full stop.
            "migrates_from_cluster_version": 1,
        });
        let line = format!("{description}\n");
        match &self.out {
            Some(file) => std::fs::write(file, line)
                .with_context(|| format!("{} cannot be written", file.display())),
            None => Ok(std::io::stdout().write_all(line.as_bytes())?),
        }
    }
}
