//! The client of a cluster.
//!
//! Invariant: every request ends within the request timeout, whatever the nodes do.

mod attempts;
mod backup;
mod call;
pub(crate) mod compare;
mod deletion;
pub(crate) mod diagnostics;
mod look;
mod nodes;
mod request_ids;
mod upgrade;
pub(crate) mod usage;

use std::{
    any::Any,
    fmt,
    sync::{Arc, OnceLock},
    time::Duration,
};

use lockstep_model::id::SessionId;
use lockstep_proto::session::v1::{
    CloseSessionRequest, session_service_client::SessionServiceClient,
};
use tokio::sync::watch;

pub(crate) use self::attempts::Effect;
use self::request_ids::RequestIds;
use crate::{
    address::Address,
    cache_pipe::Pipes,
    channels::Channels,
    cluster::Cluster,
    config::ClientConfig,
    error::{ConnectError, RequestError},
    placement::{Key, Placement, follow::Follower},
    trunk::Trunks,
};

/// A client of one cluster. Cheap to clone; clones share connections and knowledge of the cluster.
#[derive(Clone)]
pub struct Client {
    inner: Arc<Inner>,
    /// The default session, whose type belongs to a higher layer. Not in `inner`, which that session keeps alive.
    default_session: Arc<OnceLock<Arc<dyn Any + Send + Sync>>>,
    pub(crate) readable_only: bool,
}

struct Inner {
    config: ClientConfig,
    cluster: Arc<Cluster>,
    /// The streams of the cache, from its first use.
    cache: OnceLock<Pipes>,
    trunks: Trunks,
    request_ids: RequestIds,
}

impl fmt::Debug for Client {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Client")
            .field("endpoints", &self.inner.cluster.follower.endpoints())
            .finish()
    }
}

impl Client {
    /// Connects to a cluster, and returns once any endpoint has answered. Waits for a cluster that
    /// is still being founded, but not for nodes that are not there.
    ///
    /// # Errors
    /// If an endpoint is not an address, if a file for TLS or a token is missing or is refused, if all endpoints refuse
    /// the connection, or if none became ready within the request timeout.
    pub async fn connect(config: ClientConfig) -> Result<Self, ConnectError> {
        Self::open(config, None).await
    }

    /// As [`Self::connect`], with this token instead of the one in [`ClientConfig::token_file`]. It cannot be renewed.
    ///
    /// # Errors
    /// As [`Self::connect`].
    pub async fn connect_with_token(
        config: ClientConfig,
        token: &str,
    ) -> Result<Self, ConnectError> {
        Self::open(config, Some(token)).await
    }

    async fn open(config: ClientConfig, token: Option<&str>) -> Result<Self, ConnectError> {
        let endpoints = addresses(&config.endpoints)?;
        let channels = Arc::new(Channels::new(&config, token)?);
        let follower = Follower::start(endpoints, Arc::clone(&channels), &config);
        follower.first_contact(config.request_timeout).await?;
        Ok(Self {
            default_session: Arc::default(),
            readable_only: false,
            inner: Arc::new(Inner {
                config,
                cluster: Arc::new(Cluster { channels, follower }),
                cache: OnceLock::new(),
                trunks: Trunks::default(),
                request_ids: RequestIds::new(),
            }),
        })
    }

    /// A clone whose lists of locks, queues, topics and namespaces leave out what it may not read. Otherwise a list needs
    /// the right to all of it.
    #[must_use]
    pub fn listing_readable(&self) -> Self {
        Self {
            readable_only: true,
            ..self.clone()
        }
    }

    /// Replaces the endpoints, for example when the cluster's nodes have moved. Sessions, guards and watches live on:
    /// they go over to the new nodes as soon as one of them answers. The endpoints must be of the same cluster.
    ///
    /// # Errors
    /// If there is none, or one is not an address: the present ones stay.
    pub fn set_endpoints(
        &self,
        endpoints: impl IntoIterator<Item = impl AsRef<str>>,
    ) -> Result<(), ConnectError> {
        let endpoints = addresses(endpoints)?;
        self.inner.cluster.follower.set_endpoints(endpoints);
        Ok(())
    }

    /// Ends a session by its id, whoever opened it. Returns how much longer it may keep its locks,
    /// at most; zero with [`Release::Now`]. Needs the right `lock admin *`.
    ///
    /// # Errors
    /// If there is no such session, or the cluster does not answer.
    pub async fn close_session(
        &self,
        id: SessionId,
        release: Release,
    ) -> Result<Duration, RequestError> {
        self.end_session(id, &[], release).await
    }

    pub(crate) async fn end_session(
        &self,
        id: SessionId,
        secret: &[u8],
        release: Release,
    ) -> Result<Duration, RequestError> {
        let request = CloseSessionRequest {
            session_id: id.0,
            session_secret: secret.to_vec(),
            at_once: release == Release::Now,
        };
        let (limit, key) = (self.request_timeout(), Key::Session(id));
        let closed = self
            .unary_for(
                limit,
                &key,
                Effect::Change,
                SessionServiceClient::close_session,
                request,
            )
            .await?;
        Ok(Duration::from_millis(closed.lease_ms))
    }

    /// The state behind [`Self::lock`], which all clones share. Only one type is ever stored.
    pub(crate) fn default_session<T: Any + Default + Send + Sync>(&self) -> Arc<T> {
        let stored = self.default_session.get_or_init(|| Arc::new(T::default()));
        Arc::clone(stored).downcast().unwrap_or_default()
    }

    /// A clone that does not keep the default session open.
    pub(crate) fn without_default_session(&self) -> Self {
        Self {
            inner: Arc::clone(&self.inner),
            readable_only: self.readable_only,
            default_session: Arc::default(),
        }
    }

    pub(crate) fn trunks(&self) -> &Trunks {
        &self.inner.trunks
    }

    pub(crate) fn channels(&self) -> &Channels {
        self.inner.cluster.channels()
    }

    /// The way of operations on the cache. Must be called within a tokio runtime.
    pub(crate) fn cache_pipes(&self) -> &Pipes {
        self.inner.cache.get_or_init(|| {
            let cluster = Arc::downgrade(&self.inner.cluster);
            Pipes::start(cluster, self.request_timeout())
        })
    }

    pub(crate) fn placement(&self) -> Arc<Placement> {
        self.inner.cluster.placement()
    }

    pub(crate) fn watch_placement(&self) -> watch::Receiver<Arc<Placement>> {
        self.inner.cluster.follower.subscribe()
    }

    /// A node's stream was lost, so its view of the cluster may be stale.
    pub(crate) fn suspect(&self, address: &Address) {
        self.inner.cluster.suspect(address);
    }

    pub(crate) fn request_timeout(&self) -> Duration {
        self.inner.config.request_timeout
    }
}

/// When the locks of a session are released that somebody other than its client closes.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Release {
    /// When its lease ends. The client is told at once and cannot extend the lease, so the next
    /// holder of a lock is its only one, whether or not the client was reached.
    AfterLease,
    /// At once. Until the client learns of it, which can take as long as its lease, it still
    /// believes in its locks, and a lock can have two holders.
    Now,
}

/// Reads endpoints; each counts once.
fn addresses(
    endpoints: impl IntoIterator<Item = impl AsRef<str>>,
) -> Result<Vec<Address>, ConnectError> {
    let addresses = endpoints
        .into_iter()
        .map(|text| Address::parse(text.as_ref()));
    let mut addresses = addresses.collect::<Result<Vec<_>, _>>()?;
    addresses.sort_unstable();
    addresses.dedup();
    if addresses.is_empty() {
        return Err(ConnectError::NoEndpoints);
    }
    Ok(addresses)
}
