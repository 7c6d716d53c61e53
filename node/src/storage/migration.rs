//! Migrates the data of release 7544b96 (layout 2, model format 1); see `docs/internals/migration.md`.
//!
//! Each node converts its own directory: `old_storage` opens it, `replay` applies each replica's log, `first_entries`
//! turns the result into the start of a new log, and `staging` switches over.
//!
//! Invariant: the old data is not changed until the new data is complete and durable.

mod clients;
mod convert;
pub mod first_entries;
mod format1;
pub mod legacy_marks;
mod meta;
mod old_storage;
mod replay;
mod staging;
mod state;

use std::io;

use anyhow::{Context as _, bail};
use lockstep_envelope::Keyring;
use lockstep_model::{DecodeError, FencingToken};
use tokio::task::spawn_blocking;

pub(super) use self::staging::is_marked as is_committed;
pub use self::staging::{Staged, finish};
use crate::{
    process::config::Config,
    storage::{EngineError, OpenError, identity::Identity},
};

/// The greatest token in the snapshot of a data shard, whichever release has written it: all that a restore needs.
///
/// # Errors
/// If the snapshot is damaged, or of a later release.
pub fn last_token(snapshot: &[u8]) -> Result<FencingToken, DecodeError> {
    state::last_token(snapshot)
}

/// The identity in a record of that release; none if it is malformed.
pub(super) fn identity(record: &[u8]) -> Option<Identity> {
    Identity::decode(&meta::identity(record)?).ok()
}

/// True if the storage has refused a directory because it is of 7544b96.
#[must_use]
pub fn is_needed(refusal: &OpenError) -> bool {
    matches!(refusal, OpenError::Format { found, .. } if found == "2")
}

/// Migrates the directory of a node that is about to serve.
///
/// # Errors
/// If any of its data cannot be read, or the disk fails.
pub async fn migrate(config: &Config, keys: Option<Keyring>) -> anyhow::Result<()> {
    let dir = config.data_dir.clone();
    let failed = || {
        let dir = dir.display();
        format!("{dir} cannot be migrated from release 7544b96, and its data is unchanged")
    };
    tracing::info!(dir = %dir.display(), "migrating from release 7544b96");
    let staged = Staged::new(&dir, keys).await.with_context(failed)?;
    if let Some((_, problem)) = staged.damaged.first_key_value() {
        bail!(
            "{}: {problem}. If the other nodes have a majority, empty the directory: the node then joins as a new one. \
             Otherwise run `lockstepctl recover`",
            failed()
        );
    }
    spawn_blocking(move || {
        staged.commit()?;
        drop(staged);
        finish(&dir)
    })
    .await??;
    tracing::info!("migrated: release 7544b96 cannot use this directory any more");
    Ok(())
}

/// True if a migration has failed for lack of disk space, and may be tried again.
#[must_use]
pub fn lacked_room(error: &anyhow::Error) -> bool {
    error.chain().any(|cause| {
        let kind = cause.downcast_ref().map(io::Error::kind);
        let engine = cause.downcast_ref::<rocksdb::Error>().cloned();
        matches!(
            kind,
            Some(io::ErrorKind::StorageFull | io::ErrorKind::QuotaExceeded)
        ) || cause.downcast_ref().is_some_and(OpenError::is_full)
            || engine.is_some_and(|error| EngineError::from(error).is_full())
    })
}
