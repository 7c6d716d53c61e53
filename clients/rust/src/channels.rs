//! The one place that opens connections to nodes.
//!
//! Invariant: there is one connection per node, shared by everything that a client does.
//! Connections to nodes that are neither configured nor in the placement are closed.

use std::{
    collections::{BTreeSet, HashMap},
    sync::{Arc, atomic::AtomicUsize},
    time::Instant,
};

use lockstep_proto::{
    auth::v1::auth_service_client::AuthServiceClient,
    cache::v1::cache_service_client::CacheServiceClient,
    cluster::v1::cluster_service_client::ClusterServiceClient,
    diagnostics::v1::diagnostics_service_client::DiagnosticsServiceClient,
    lock::v1::lock_service_client::LockServiceClient,
    queue::v1::queue_service_client::QueueServiceClient,
    queue::v1::schedule_service_client::ScheduleServiceClient,
    queue::v1::topic_service_client::TopicServiceClient,
    session::v1::session_service_client::SessionServiceClient,
};
use parking_lot::Mutex;
use tonic::{
    Request, Status,
    metadata::{Ascii, MetadataValue},
    service::{Interceptor, interceptor::InterceptedService},
    transport::{Channel, Endpoint},
};

use crate::{
    address::Address,
    config::{ClientConfig, MAX_ANSWER_BYTES, MAX_RETRY_PAUSE, PING_INTERVAL, PING_TIMEOUT},
    deadline::ClusterClock,
    error::{Reason, ServerError},
    outage::OutageLog,
    security::{Bearer, Security, SecurityError},
};

/// Largest HTTP/2 frame that a node may send. It writes large frames without copying them.
const MAX_FRAME_BYTES: u32 = 128 << 10;

/// The way of calls to a node.
pub(crate) type AuthChannel = InterceptedService<Channel, CallMetadata>;

/// What calls carry beside their messages.
#[derive(Clone, Debug)]
pub struct CallMetadata {
    bearer: Bearer,
    request_id: Option<MetadataValue<Ascii>>,
    deadline: Option<MetadataValue<Ascii>>,
}

impl Interceptor for CallMetadata {
    fn call(&mut self, mut request: Request<()>) -> Result<Request<()>, Status> {
        if let Some(id) = self.request_id.clone() {
            request.metadata_mut().insert("lockstep-request-id", id);
        }
        if let Some(deadline) = self.deadline.clone() {
            request.metadata_mut().insert("lockstep-deadline", deadline);
        }
        self.bearer.call(request)
    }
}

/// The generated client of a gRPC service.
pub(crate) trait Service {
    /// The service at the end of a way.
    fn over(way: AuthChannel) -> Self;
}

macro_rules! services {
    ($($client:ident),*) => {$(
        impl Service for $client<AuthChannel> {
            fn over(way: AuthChannel) -> Self {
                Self::new(way).max_decoding_message_size(MAX_ANSWER_BYTES)
            }
        }
    )*};
}

services!(
    AuthServiceClient,
    CacheServiceClient,
    ClusterServiceClient,
    DiagnosticsServiceClient,
    LockServiceClient,
    QueueServiceClient,
    ScheduleServiceClient,
    SessionServiceClient,
    TopicServiceClient
);

/// The connections of a client, opened when first used.
#[derive(Debug)]
pub(crate) struct Channels {
    pub(crate) clock: ClusterClock,
    connect_timeout: std::time::Duration,
    pub(crate) security: Option<Security>,
    bearer: Bearer,
    failing_tasks: Arc<AtomicUsize>,
    open: Mutex<HashMap<Address, Channel>>,
}

impl Channels {
    /// # Errors
    /// If the files that prove who is who are not what they should be.
    pub(crate) fn new(config: &ClientConfig, token: Option<&str>) -> Result<Self, SecurityError> {
        Ok(Self {
            clock: ClusterClock::default(),
            connect_timeout: config.connect_timeout,
            security: Security::of(config)?,
            bearer: token.map_or_else(|| Bearer::of(config), Bearer::fixed)?,
            failing_tasks: Arc::default(),
            open: Mutex::default(),
        })
    }

    /// The error of a call. The cluster accepted this client when it connected, so a refusal of its token is retried for a
    /// while.
    pub(crate) fn error(&self, status: &Status) -> ServerError {
        let mut error = ServerError::from_status(status);
        if let Some(reading) = error.metadata.get("clock") {
            self.clock.hear(reading);
        }
        if error.reason == Reason::Unauthenticated && self.bearer.awaits_renewal(Instant::now()) {
            error.retry_after = Some(MAX_RETRY_PAUSE);
        }
        error
    }

    /// For a task that retries without limit.
    pub(crate) fn outage_log(&self) -> OutageLog {
        OutageLog::new(Arc::clone(&self.failing_tasks))
    }

    /// The lock service of a node.
    pub(crate) fn locks(&self, address: &Address) -> LockServiceClient<AuthChannel> {
        Service::over(self.way(address))
    }

    /// The session service of a node.
    pub(crate) fn sessions(&self, address: &Address) -> SessionServiceClient<AuthChannel> {
        Service::over(self.way(address))
    }

    /// The queue service of a node.
    pub(crate) fn queues(&self, address: &Address) -> QueueServiceClient<AuthChannel> {
        Service::over(self.way(address))
    }

    /// The topic service of a node.
    pub(crate) fn topics(&self, address: &Address) -> TopicServiceClient<AuthChannel> {
        Service::over(self.way(address))
    }

    /// The cache service of a node.
    pub(crate) fn caches(&self, address: &Address) -> CacheServiceClient<AuthChannel> {
        Service::over(self.way(address))
    }

    /// The cluster service of a node.
    pub(crate) fn cluster(&self, address: &Address) -> ClusterServiceClient<AuthChannel> {
        Service::over(self.way(address))
    }

    /// Closes connections to all other nodes. Streams in use keep theirs.
    pub(crate) fn keep_only(&self, addresses: &BTreeSet<Address>) {
        self.open
            .lock()
            .retain(|address, _| addresses.contains(address));
    }

    fn way(&self, address: &Address) -> AuthChannel {
        self.way_with(address, None, None)
    }

    /// The way to a node, for a change that has so much time left, and perhaps a `lockstep-request-id`.
    pub(crate) fn way_with(
        &self,
        address: &Address,
        left: Option<std::time::Duration>,
        request_id: Option<MetadataValue<Ascii>>,
    ) -> AuthChannel {
        let metadata = CallMetadata {
            bearer: self.bearer.clone(),
            request_id,
            deadline: left.and_then(|left| self.clock.deadline(left)),
        };
        InterceptedService::new(self.channel(address), metadata)
    }

    fn channel(&self, address: &Address) -> Channel {
        self.open
            .lock()
            .entry(address.clone())
            .or_insert_with(|| self.connect(address))
            .clone()
    }

    fn connect(&self, address: &Address) -> Channel {
        // An address was parsed as a URI's authority, so it makes a URI again; if that should ever
        // be wrong, the first call on the channel fails and says so.
        let endpoint = Endpoint::from_shared(format!("http://{address}"))
            .unwrap_or_else(|_| Endpoint::from_static("http://invalid.invalid"))
            .connect_timeout(self.connect_timeout)
            .http2_keep_alive_interval(PING_INTERVAL)
            .keep_alive_timeout(PING_TIMEOUT)
            .max_frame_size(MAX_FRAME_BYTES)
            .keep_alive_while_idle(true);
        match &self.security {
            None => endpoint.connect_lazy(),
            Some(security) => endpoint.connect_with_connector_lazy(security.connector()),
        }
    }
}
