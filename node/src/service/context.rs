//! The parts of a running node, and how the listeners, which open before the node is in a cluster, reach them.
//!
//! Invariant: until the node serves, every call is refused with what the node waits for.

use std::{
    ops::Deref,
    sync::{Arc, OnceLock},
    time::Duration,
};

use http::HeaderMap;
use lockstep_proto::cluster::v1::{NodeLifecycle, NodeResources};
use tokio::time::sleep;
use tonic::Code;

use crate::{
    auth::Access,
    cluster::{formation::Lobby, router::Router, status},
    error::{fault::Fault, reason::Reason},
    net::transport::origin::Remote,
    process::memory::Memory,
    service::{
        broker::Broker,
        cache::{coherence::Cache, program::queue::Programs},
        connected::Connected,
        drain::Drain,
        recorder::{Recorder, observer::Observer},
        redis::interpreter::Interpreter,
    },
    storage::Storage,
};

/// An optional header with the id of the cluster that a call is meant for, as 32 hexadecimal digits.
const CLUSTER_ID: &str = "lockstep-cluster-id";
/// How long a connection stays open after the node has stopped serving, so that its client can read why.
const REFUSAL_TIME: Duration = Duration::from_millis(200);
/// How often [`EntryPoint::stops_serving`] checks whether the node has started.
const STARTUP_POLL: Duration = Duration::from_secs(1);

/// True if the gRPC service or method of this name works on a node that cannot serve: people need the status and the
/// administration most then.
#[must_use]
pub fn is_administrative(name: &str) -> bool {
    let packages = [
        "lockstep.cluster.",
        "lockstep.auth.",
        "lockstep.diagnostics.",
    ];
    packages.iter().any(|package| name.starts_with(package))
}

/// The parts of a running node. It dereferences to the router, which nearly every user needs.
pub struct NodeContext {
    /// Takes requests to their shards' leaders.
    pub router: Arc<Router>,
    /// The node's cached lines, and the homes of the keys that it leads.
    pub cache: Arc<Cache>,
    /// Programs that wait for their homes.
    pub(crate) programs: Programs,
    /// Runs Redis's commands, also without `redis_listen`: this node may lead a shard that clients of others write to.
    pub(crate) redis: Interpreter,
    /// Its part in the Redis port's pub/sub and script cache.
    pub broker: Arc<Broker>,
    /// What it keeps on disk.
    pub storage: Arc<Storage>,
    /// What it uses of its memory.
    pub memory: Arc<Memory>,
}

impl Deref for NodeContext {
    type Target = Router;

    fn deref(&self) -> &Router {
        &self.router
    }
}

/// The way in. Cheap to clone.
#[derive(Clone)]
pub struct EntryPoint {
    lobby: Arc<Lobby>,
    memory: Arc<Memory>,
    context: Arc<OnceLock<Arc<NodeContext>>>,
    connected: Arc<Connected>,
    recorder: Arc<Recorder>,
    drain: Drain,
}

impl EntryPoint {
    /// Closed until [`EntryPoint::open`].
    #[must_use]
    pub fn new(lobby: Arc<Lobby>, memory: Arc<Memory>, recorder: Recorder) -> Self {
        Self {
            recorder: Arc::new(recorder),
            lobby,
            memory,
            context: Arc::default(),
            connected: Arc::default(),
            drain: Drain::default(),
        }
    }

    /// A second way into the same node, which opens separately: peers have to get in before clients.
    #[must_use]
    pub fn for_peers(&self) -> Self {
        Self {
            context: Arc::default(),
            ..self.clone()
        }
    }

    /// There is a cluster now.
    pub fn open(&self, context: Arc<NodeContext>) {
        // A second call would be a mistake in start-up; the first wins.
        let _ = self.context.set(context);
    }

    /// The router.
    ///
    /// # Errors
    /// If there is none yet, with what the node waits for.
    pub fn router(&self) -> Result<Arc<Router>, Fault> {
        Ok(Arc::clone(&self.running()?.router))
    }

    /// All parts of the node.
    ///
    /// # Errors
    /// As [`Self::router`].
    pub fn context(&self) -> Result<Arc<NodeContext>, Fault> {
        self.running().cloned()
    }

    fn running(&self) -> Result<&Arc<NodeContext>, Fault> {
        self.context.get().ok_or_else(|| {
            Fault::unavailable(
                Reason::NotInCluster,
                format!(
                    "this node is not part of a cluster yet: it waits for {}",
                    self.lobby.waiting_for()
                ),
            )
        })
    }

    /// Refuses a call that is meant for another cluster: the address may have changed hands since the caller looked.
    ///
    /// # Errors
    /// If so.
    pub fn check_addressee(&self, headers: &HeaderMap) -> Result<(), Fault> {
        let Some(meant) = headers.get(CLUSTER_ID) else {
            return Ok(());
        };
        let own = self.running()?.directory().cluster.to_string();
        if meant.as_bytes().eq_ignore_ascii_case(own.as_bytes()) {
            return Ok(());
        }
        let words = format!(
            "this node belongs to cluster {own}, but the call is meant for {meant:?}: find out where that cluster's nodes are now"
        );
        Err(Fault::new(Code::FailedPrecondition, Reason::OtherCluster, words).with("cluster", own))
    }

    /// Admits a request for locks, queues or the cache. Its connection is closed once this node cannot serve: a client
    /// behind a load balancer gets to another node in no other way.
    ///
    /// # Errors
    /// If it cannot serve now.
    pub fn admit_client(&self, remote: &Remote) -> Result<(), Fault> {
        remote.hangup.close_after(|| {
            let entry = self.clone();
            async move {
                entry.stops_serving().await;
                sleep(REFUSAL_TIME).await;
            }
        });
        self.serves()
            .map_err(|why| Fault::unavailable(Reason::NoLeader, why))
    }

    /// Whether clients should stay with this node. One that is still starting keeps them.
    ///
    /// # Errors
    /// With the reason why not.
    pub fn serves(&self) -> Result<(), &'static str> {
        let node = self.context.get();
        node.map_or(Ok(()), |node| node.health.serves())
    }

    /// Returns once [`Self::serves`] fails.
    pub async fn stops_serving(&self) {
        loop {
            match self.context.get() {
                Some(node) => return node.health.stops_serving().await,
                None => sleep(STARTUP_POLL).await,
            }
        }
    }

    /// This node's memory and limits, once it is in a cluster.
    #[must_use]
    pub fn resources(&self) -> Option<NodeResources> {
        let context = self.context.get()?;
        Some(status::resources(&context.memory, &context.storage.space()))
    }

    /// The node's memory, which clients use before there is a cluster.
    #[must_use]
    pub const fn memory(&self) -> &Arc<Memory> {
        &self.memory
    }

    /// The clients that consume queues through this node.
    #[must_use]
    pub const fn connected(&self) -> &Arc<Connected> {
        &self.connected
    }

    /// What this node remembers of its clients' requests.
    #[must_use]
    pub const fn recorder(&self) -> &Arc<Recorder> {
        &self.recorder
    }

    /// Records the requests of a caller's stream.
    #[must_use]
    pub fn observer(&self, access: &Access) -> Observer {
        Observer::new(&self.recorder, access.clone())
    }

    /// What this node waits for before it stops.
    #[must_use]
    pub const fn drain(&self) -> &Drain {
        &self.drain
    }

    /// What this node says of itself.
    #[must_use]
    pub fn own_status(&self) -> status::Own {
        status::Own {
            resources: self.resources(),
            ready: self.ready(),
            security: self.lobby.security(),
            space: self.lobby.storage().space(),
        }
    }

    /// Checks that every node encrypts its disk. That then stays so: such nodes let no other kind join.
    ///
    /// # Errors
    /// If one does not, or does not answer.
    pub async fn demand_encryption(&self) -> Result<(), Fault> {
        let nodes = status::cluster(&*self.router()?, self.own_status())
            .await
            .nodes;
        for node in nodes
            .iter()
            .filter(|node| node.lifecycle() != NodeLifecycle::Lost)
        {
            let name = &node.name;
            let silent = || {
                Fault::unavailable(
                    Reason::NodeUnreachable,
                    format!("{name} does not say whether it encrypts its disk: try again"),
                )
            };
            if node
                .security
                .as_ref()
                .ok_or_else(silent)?
                .encryption_key_id
                .is_empty()
            {
                return Err(Fault::invalid(
                    "settings.require_encryption",
                    format!("{name} does not encrypt its disk: see encryption_key_file"),
                ));
            }
        }
        Ok(())
    }

    /// Whether this node is ready to serve.
    ///
    /// # Errors
    /// With what is missing.
    pub fn ready(&self) -> Result<(), status::NotReady> {
        if let Some(why) = self.lobby.storage().not_writing() {
            return Err(why);
        }
        match self.context.get() {
            Some(node) => status::ready(node),
            None => Err(format!("waiting for {}", self.lobby.waiting_for())),
        }
    }
}
