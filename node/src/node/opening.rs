//! Opens the storage, and waits if the disk is full.
//!
//! Invariant: a full disk does not end the process. It would only be restarted, again and again, on
//! all machines at once; instead the node says why it is not ready, and continues once there is
//! space.

use std::time::Duration;

use lockstep_envelope::Keyring;
use tokio::time::sleep;
use tokio_util::sync::CancellationToken;

use crate::{
    config::Config,
    http,
    storage::Storage,
    transport::{self, tls::Tls},
};

/// How often it is tried again.
const RETRY: Duration = Duration::from_secs(1);

/// Opens the storage. Meanwhile it answers health checks, on at most this many connections. `None`
/// if the node is stopped before there is disk space.
///
/// # Errors
/// If it cannot be opened for another reason, or the port for health checks is taken.
pub(super) async fn open(
    config: &Config,
    http_connections: usize,
    tls: &Tls,
    stop: &CancellationToken,
) -> anyhow::Result<Option<Storage>> {
    let opened = try_open(config).await?;
    if opened.is_some() {
        return Ok(opened);
    }
    let listener =
        transport::listen(config.http_listen, transport::HTTP, http_connections, tls).await?;
    let words = format!(
        "disk full: there is no room to open {}: free some space on its volume or enlarge it; the node then \
         goes on by itself",
        config.data_dir.display()
    );
    tracing::error!("{words}");
    let answering = CancellationToken::new();
    let answers = tokio::spawn(http::serve_waiting(listener, words, answering.clone()));
    let opened = loop {
        tokio::select! {
            () = stop.cancelled() => break Ok(None),
            () = sleep(RETRY) => {}
        }
        match try_open(config).await {
            Ok(None) => {}
            ended => break ended,
        }
    };
    answering.cancel();
    answers.await??;
    opened
}

/// `None` if there is no disk space.
async fn try_open(config: &Config) -> anyhow::Result<Option<Storage>> {
    let (dir, budget) = (config.data_dir.clone(), config.log_budget);
    let keys = config
        .encryption_key_file
        .as_deref()
        .map(Keyring::read)
        .transpose()?;
    match tokio::task::spawn_blocking(move || Storage::open_with(&dir, budget, keys.as_ref()))
        .await?
    {
        Ok(storage) => Ok(Some(storage)),
        Err(error) if error.is_full() => {
            tracing::debug!(%error, "the storage is not open yet");
            Ok(None)
        }
        Err(error) => Err(error.into()),
    }
}
