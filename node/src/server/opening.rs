//! Opens the storage, migrates it if it is of release 7544b96, and waits while either cannot be done.
//!
//! Invariant: a full disk does not end the process. It would only be restarted, again and again, on
//! all machines at once; instead the node says why it is not ready, and continues once there is
//! space. The same goes for peers that have to be stopped before a migration.

use std::time::Duration;

use futures::future::join_all;
use lockstep_envelope::Keyring;
use lockstep_proto::raft::v2::ProbeRequest;
use tokio::{
    task::spawn_blocking,
    time::{sleep, timeout},
};
use tokio_util::sync::CancellationToken;

use crate::{
    frontend::http,
    net::{
        peer,
        transport::{self, Dialer, tls::Tls},
    },
    process::{config::Config, memory},
    storage::{
        OpenError, Storage,
        migration::{self, old_peers},
    },
};

/// How often it is tried again.
const RETRY: Duration = Duration::from_secs(1);
/// How long a peer may take to answer before it counts as stopped.
const PROBE_TIMEOUT: Duration = Duration::from_secs(2);

/// What came of an attempt.
enum Attempt {
    Opened(Storage),
    /// It has to wait, for this reason.
    Waiting(String),
}

/// Opens the storage. Meanwhile it answers health checks, on at most this many connections. `None`
/// if the node is stopped while it waits.
///
/// # Errors
/// If it cannot be opened for another reason, or the port for health checks is taken.
pub(super) async fn open(
    config: &Config,
    http_connections: usize,
    tls: &Tls,
    stop: &CancellationToken,
) -> anyhow::Result<Option<Storage>> {
    let mut attempt = try_open(config).await?;
    loop {
        let words = match attempt {
            Attempt::Opened(storage) => return Ok(Some(storage)),
            Attempt::Waiting(words) => words,
        };
        let listener =
            transport::listen(config.http_listen, transport::HTTP, http_connections, tls).await?;
        tracing::error!("{words}");
        let answering = CancellationToken::new();
        let answers = tokio::spawn(http::serve_waiting(
            listener,
            words.clone(),
            answering.clone(),
        ));
        let next = loop {
            tokio::select! {
                () = stop.cancelled() => break None,
                () = sleep(RETRY) => {}
            }
            match try_open(config).await {
                Ok(Attempt::Waiting(still)) if still == words => {}
                other => break Some(other),
            }
        };
        answering.cancel();
        answers.await??;
        let Some(next) = next else { return Ok(None) };
        attempt = next?;
    }
}

async fn try_open(config: &Config) -> anyhow::Result<Attempt> {
    match migrate_and_open(config).await {
        Err(error) if migration::lacked_room(&error) => {
            tracing::debug!("the storage is not open yet: {error:#}");
            Ok(Attempt::Waiting(format!(
                "disk full: there is no room to open {}: free some space on its volume or enlarge it; the node then \
                 goes on by itself",
                config.data_dir.display()
            )))
        }
        attempt => attempt,
    }
}

async fn migrate_and_open(config: &Config) -> anyhow::Result<Attempt> {
    let keys = config
        .encryption_key_file
        .as_deref()
        .map(Keyring::read)
        .transpose()?;
    let open = async || -> anyhow::Result<Result<Storage, OpenError>> {
        let (dir, budget, keys) = (config.data_dir.clone(), config.log_budget, keys.clone());
        let memory = memory::limit(config.memory);
        spawn_blocking(move || {
            migration::finish(&dir)?;
            Ok(Storage::open_within(&dir, budget, keys.as_ref(), memory))
        })
        .await?
    };
    match open().await? {
        Err(refusal) if migration::is_needed(&refusal) => {}
        opened => return Ok(Attempt::Opened(opened?)),
    }
    if let Some(words) = old_peer(config).await {
        return Ok(Attempt::Waiting(words));
    }
    migration::migrate(config, keys.clone()).await?;
    Ok(Attempt::Opened(open().await??))
}

/// Why the node must not migrate yet, if one of its initial nodes still runs 7544b96.
async fn old_peer(config: &Config) -> Option<String> {
    // That release has no TLS, whatever this node is configured with.
    let dialer = Dialer::new(config.dial.clone(), Tls::OFF);
    let peers = config.initial_nodes.iter();
    let peers = peers.filter(|address| **address != config.peer_advertise);
    let old = peers.map(async |address| {
        let mut client = peer::client(address, &dialer).ok()?;
        let answer = timeout(PROBE_TIMEOUT, client.probe(ProbeRequest::default()));
        old_peers::is_old(&answer.await.ok()?).then_some(address)
    });
    let address = join_all(old).await.into_iter().flatten().next()?;
    Some(format!(
        "{address} {}. This node then migrates its data directory; until then the directory is unchanged, and the old \
         release can be put back",
        old_peers::ADVICE
    ))
}
