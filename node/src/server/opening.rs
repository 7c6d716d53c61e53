//! Opens the storage, and waits while that cannot be done: for the other members during an [upgrade](super::upgrade), or
//! for room on the disk.
//!
//! Invariant: neither ends the process. It would only be restarted, again and again, on all machines at once; instead
//! the node says why it is not ready, and continues by itself.

use std::time::Duration;

use lockstep_envelope::Keyring;
use lockstep_model::VersionRange;
use lockstep_proto::raft::v2::ProbeResponse;
use tokio::{
    task::spawn_blocking,
    time::{sleep, timeout},
};
use tokio_util::sync::CancellationToken;

use super::upgrade::{self, Members, probe::ProbeService};
use crate::{
    frontend::http,
    net::transport::{self, Dialer, descriptors::Shares, tls::Tls},
    process::{
        config::Config,
        crash::{self, Point},
        memory, version,
    },
    storage::{
        OpenError, Storage,
        identity::Identity,
        migration,
        outdated::{self, Outdated},
    },
};

/// How often a full disk is tried again.
const RETRY: Duration = Duration::from_secs(1);
/// How long the members' connections may take to end when the upgrade's listener closes.
const CLOSE_TIMEOUT: Duration = Duration::from_millis(200);

/// What a node waits for, in words for its owner.
#[derive(PartialEq, Eq)]
enum Obstacle {
    Members(String),
    FullDisk(String),
}

/// What came of an attempt that may be repeated.
type Attempt<T> = anyhow::Result<Result<T, Obstacle>>;

/// A node that has not opened its storage yet.
pub(super) struct Opening<'a> {
    pub(super) config: &'a Config,
    pub(super) shares: Shares,
    pub(super) tls: &'a Tls,
    pub(super) stop: &'a CancellationToken,
}

impl Opening<'_> {
    /// Opens the storage. Meanwhile it answers health checks. `None` if the node is stopped while it waits.
    ///
    /// # Errors
    /// If it cannot be opened for another reason, or a port is taken.
    pub(super) async fn run(&self) -> anyhow::Result<Option<Storage>> {
        let (dir, keys) = (self.config.data_dir.clone(), self.keys()?);
        match spawn_blocking(move || outdated::inspect(&dir, keys.as_ref())).await?? {
            None => self.open().await,
            Some(Outdated { identity: None }) => self.open_with_members(None).await,
            Some(Outdated {
                identity: Some(identity),
            }) => self.upgrade(identity).await,
        }
    }

    /// Meanwhile tells the other members, who wait too, that this one runs the new release.
    async fn upgrade(&self, identity: Identity) -> anyhow::Result<Option<Storage>> {
        let answer = ProbeResponse {
            name: self.config.name.clone(),
            version: crate::build_info::version().to_owned(),
            cluster_id: identity.cluster.0.to_vec().into(),
            node_id: identity.node.0,
            peer_address: self.config.peer_advertise.clone(),
            cluster_versions: Some(version::to_wire(version::supported())),
            ..ProbeResponse::default()
        };
        let (address, most) = (self.config.peer_listen, self.shares.peers);
        let listener = transport::listen(address, transport::PEERS, most, self.tls).await?;
        let closing = CancellationToken::new();
        let answering = transport::server()
            .add_service(ProbeService::new(move |_| answer.clone()))
            .serve_with_incoming_shutdown(transport::incoming(listener), closing.cancelled());
        let mut answering = Box::pin(answering);
        let opened = tokio::select! {
            opened = self.open_with_members(Some(identity)) => opened,
            ended = &mut answering => anyhow::bail!("the listener for peers has ended: {ended:?}"),
        };
        // Or a member's connection would stay with this service, and never reach the replicas.
        closing.cancel();
        let _ = timeout(CLOSE_TIMEOUT, answering).await;
        opened
    }

    async fn open_with_members(
        &self,
        identity: Option<Identity>,
    ) -> anyhow::Result<Option<Storage>> {
        let dialer = Dialer::new(self.config.dial.clone(), self.tls.clone());
        let mut members = Members::new(self.config, identity, &dialer)?;
        let agreed = async || Ok(members.check().await.map_err(Obstacle::Members));
        if self.wait_until(agreed).await?.is_none() {
            return Ok(None);
        }
        crash::point(Point::UpgradeAgreed);
        self.open().await
    }

    /// Opens it, and locks every earlier release out before anything else is written.
    async fn open(&self) -> anyhow::Result<Option<Storage>> {
        let opened = async || match self.migrate_and_open().await {
            Err(error) if migration::lacked_room(&error) => Ok(Err(self.full_disk(&error))),
            opened => opened.map(Ok),
        };
        let Some(storage) = self.wait_until(opened).await? else {
            return Ok(None);
        };
        crash::point(Point::UpgradeOpened);
        let version = VersionRange::SUPPORTED.min;
        let marked = async || match storage.require_cluster_version(version).await {
            Err(error) if storage.space().problem().is_some() && !storage.has_stopped() => {
                Ok(Err(self.full_disk(&error.into())))
            }
            marked => Ok(Ok(marked?)),
        };
        if self.wait_until(marked).await?.is_none() {
            storage.shutdown().await?;
            return Ok(None);
        }
        crash::point(Point::UpgradeMarked);
        Ok(Some(storage))
    }

    fn full_disk(&self, error: &anyhow::Error) -> Obstacle {
        tracing::debug!("the storage is not open yet: {error:#}");
        Obstacle::FullDisk(format!(
            "disk full: there is no room to open {}: free some space on its volume or enlarge it; the node then \
             goes on by itself",
            self.config.data_dir.display()
        ))
    }

    fn keys(&self) -> anyhow::Result<Option<Keyring>> {
        let file = self.config.encryption_key_file.as_deref();
        Ok(file.map(Keyring::read).transpose()?)
    }

    async fn migrate_and_open(&self) -> anyhow::Result<Storage> {
        let (config, keys) = (self.config, self.keys()?);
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
            opened => return Ok(opened?),
        }
        migration::migrate(config, keys.clone()).await?;
        Ok(open().await??)
    }

    /// Repeats an attempt, and meanwhile tells health checks and the log what it waits for. `None` if the node is stopped.
    async fn wait_until<T>(
        &self,
        mut attempt: impl AsyncFnMut() -> Attempt<T>,
    ) -> anyhow::Result<Option<T>> {
        let mut outcome = attempt().await?;
        loop {
            let obstacle = match outcome {
                Ok(done) => return Ok(Some(done)),
                Err(obstacle) => obstacle,
            };
            let (address, most) = (self.config.http_listen, self.shares.http);
            let listener = transport::listen(address, transport::HTTP, most, self.tls).await?;
            let (words, pause) = match &obstacle {
                Obstacle::Members(words) => {
                    tracing::warn!("{words}");
                    (words.clone(), upgrade::PAUSE)
                }
                Obstacle::FullDisk(words) => {
                    tracing::error!("{words}");
                    (words.clone(), RETRY)
                }
            };
            let answering = CancellationToken::new();
            let answers = tokio::spawn(http::serve_waiting(listener, words, answering.clone()));
            let next = loop {
                if self.stop.run_until_cancelled(sleep(pause)).await.is_none() {
                    break None;
                }
                match attempt().await {
                    Ok(Err(still)) if still == obstacle => {}
                    other => break Some(other),
                }
            };
            answering.cancel();
            answers.await??;
            let Some(next) = next else { return Ok(None) };
            outcome = next?;
        }
    }
}
