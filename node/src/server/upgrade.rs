//! Brings the data of any earlier release to the oldest cluster version that this one serves; see
//! `docs/internals/versions.md`.
//!
//! 1. [`Members::check`] says what to wait for while a member still runs an earlier release. Nothing is written.
//! 2. [`opening`](super::opening) opens the storage, which may take a migration, and marks the directory. From here on
//!    no earlier release opens it.
//! 3. The replicas start, and [`raise_version`] has the meta shard record the new version.
//!
//! A node that is killed begins again: with step 1 if its directory is not marked, and otherwise with step 3.
//!
//! Invariants: no client is served before the meta shard is at that version. Safety rests on no timeout: earlier
//! releases speak another [peer protocol](probe), so to Raft their nodes are only cut off.

mod members;
pub(super) mod probe;

use std::time::Duration;

use lockstep_model::{Command, MetaCommand, Reply, ShardId, VersionRange};
use tokio::time::sleep;

pub(super) use self::members::Members;
use crate::{
    cluster::{
        formation::{Lobby, joining::tables},
        router::{Router, unexpected},
    },
    error::fault::Fault,
    process::crash::{self, Point},
    storage::identity::{Identity, founding_command},
};

/// Pause before the members, or the meta shard, are asked again. It adds to the outage.
pub(super) const PAUSE: Duration = Duration::from_millis(100);

/// Returns once the cluster is at a version that this release serves: at once, unless it is being upgraded.
pub(super) async fn raise_version(router: &Router, lobby: &Lobby, identity: &Identity) {
    let version = VersionRange::SUPPORTED.min;
    if identity.plan.version >= version {
        return;
    }
    lobby.holds_back(format!(
        "a majority of the meta shard to raise the cluster version to {version}"
    ));
    while router.directory().version() < version {
        if let Err(fault) = try_to_raise(router, identity).await {
            tracing::debug!("the cluster version is not raised yet: {}", fault.message);
            sleep(PAUSE).await;
        }
    }
    tracing::info!(%version, "the cluster is upgraded");
}

/// Every node does this; all but the first raise have no effect.
async fn try_to_raise(router: &Router, identity: &Identity) -> Result<(), Fault> {
    // In case the earlier release was stopped before it had founded the cluster.
    let found = founding_command(&identity.plan);
    router.command(ShardId::META, found).await?;
    // Also the absent ones: they cannot take part again before they have marked their directories.
    let members = tables(router).await?.nodes;
    let raise = Command::Meta(MetaCommand::RaiseVersion {
        version: VersionRange::SUPPORTED.min,
        prepared: members.iter().map(|member| member.node).collect(),
    });
    let reply = router.command(ShardId::META, raise).await?;
    if reply != Reply::Done {
        return Err(unexpected(&reply).into());
    }
    crash::point(Point::UpgradeRaised);
    router.directory().update(tables(router).await?);
    Ok(())
}
