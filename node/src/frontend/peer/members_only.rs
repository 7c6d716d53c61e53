//! Keeps the peer port to the cluster's members. A node's certificate alone only lets it ask to become one.
//!
//! Invariant: no member is locked out because this node's tables are old. A name that they lack is looked up in the
//! meta shard. While that does not answer, Raft's messages pass, because it may take them to get a majority back.

use std::{
    collections::BTreeSet,
    convert::Infallible,
    sync::{Arc, LazyLock},
    task::{Context, Poll},
    time::Duration,
};

use futures::future::{BoxFuture, join_all};
use lockstep_proto::raft::v2::peer_service_server::SERVICE_NAME as PEERS;
use prost_reflect::DescriptorPool;
use tokio::{
    sync::Mutex,
    time::{Instant, sleep, timeout},
};
use tokio_util::sync::CancellationToken;
use tonic::{Status, body::Body, server::NamedService};
use tower::Service;

use super::PeerServer;
use crate::{
    cluster::{
        formation::{Lobby, joining},
        router::Router,
    },
    net::{
        framing,
        transport::{
            origin::{Origin, Remote},
            tls::Tls,
        },
    },
    telemetry::throttle::Throttle,
};

/// What it takes to found or join a cluster, and to learn of one's own removal. They reveal the nodes, and no data.
const OPEN: [&str; 4] = ["Probe", "Found", "Join", "Follow"];
/// What a leader or candidate sends. They reveal no data.
const RAFT: [&str; 10] = [
    "DescribeReplica",
    "ExchangeAcknowledged",
    "Vote",
    "Heartbeat",
    "Replicate",
    "TransferLeader",
    "GetSnapshotOffset",
    "InstallSnapshot",
    "GetKeptEntry",
    "KeepEntries",
];
/// How long a call waits for the meta shard.
const LOOKUP_TIMEOUT: Duration = Duration::from_secs(1);
/// How long a silent meta shard is not asked again, so that most votes get through before their own timeout.
const LOOKUP_PAUSE: Duration = Duration::from_secs(6);
/// How long a removed node keeps its connections: the answer to its own removal may be on one.
const GRACE: Duration = Duration::from_secs(1);

/// The peer service's methods, for the audit log.
static METHODS: LazyLock<Vec<String>> = LazyLock::new(|| {
    let files = DescriptorPool::decode(lockstep_proto::FILE_DESCRIPTOR_SET).unwrap_or_default();
    let service = files.get_service_by_name(PEERS);
    let methods = service.iter().flat_map(|service| service.methods());
    methods.map(|method| method.name().to_owned()).collect()
});

/// The peer service behind the check.
#[derive(Clone)]
pub struct MembersOnly<S> {
    inner: S,
    check: Arc<Check>,
}

struct Check {
    server: PeerServer,
    /// The last lookup. One runs at a time.
    last: Mutex<Option<Lookup>>,
    refusals: Throttle,
}

#[derive(Clone)]
struct Lookup {
    began: Instant,
    /// Whether the meta shard answered.
    is_current: bool,
    /// The names that members go by at their addresses: a renamed one has to reach the meta shard to say so.
    names: BTreeSet<String>,
}

impl<S> MembersOnly<S> {
    /// Guards `inner`, which is the gRPC service of `server`.
    #[must_use]
    pub fn new(inner: S, server: PeerServer) -> Self {
        let check = Arc::new(Check {
            server,
            last: Mutex::default(),
            refusals: Throttle::new(),
        });
        Self { inner, check }
    }
}

impl<S: NamedService> NamedService for MembersOnly<S> {
    const NAME: &'static str = S::NAME;
}

impl<S> Service<http::Request<Body>> for MembersOnly<S>
where
    S: Service<http::Request<Body>, Response = http::Response<Body>, Error = Infallible>,
    S: Clone + Send + 'static,
    S::Future: Send,
{
    type Response = http::Response<Body>;
    type Error = Infallible;
    type Future = BoxFuture<'static, Result<Self::Response, Infallible>>;

    fn poll_ready(&mut self, cx: &mut Context<'_>) -> Poll<Result<(), Infallible>> {
        self.inner.poll_ready(cx)
    }

    fn call(&mut self, request: http::Request<Body>) -> Self::Future {
        let (mut inner, check) = (self.inner.clone(), Arc::clone(&self.check));
        Box::pin(async move {
            let remote = Remote::of(request.extensions());
            let (_, method) = request.uri().path().rsplit_once('/').unwrap_or_default();
            match check.admit(&remote.origin, method).await {
                Ok(()) => inner.call(request).await.map(framing::restore_body),
                Err(refusal) => {
                    check.record(&remote, method, refusal.message());
                    Ok(refusal.into_http())
                }
            }
        })
    }
}

impl Check {
    async fn admit(self: &Arc<Self>, origin: &Origin, method: &str) -> Result<(), Status> {
        origin.is_node(None)?;
        // Without TLS nobody is known, and before there is a cluster there is nothing to protect.
        let (Origin::Certified(subject), Ok(router)) = (origin, self.server.entry.router()) else {
            return Ok(());
        };
        let name = subject.name();
        if OPEN.contains(&method) || router.directory().has_name(name) {
            return Ok(());
        }
        // A task of its own, so that it ends even if each caller gives up sooner.
        let lookup = Arc::clone(self).look_up(Arc::clone(&router), name.to_owned());
        let lookup = tokio::spawn(lookup).await;
        let lookup = lookup.map_err(|error| Status::unavailable(error.to_string()))?;
        if router.directory().has_name(name) || lookup.names.contains(name) {
            return Ok(());
        }
        if lookup.is_current {
            return Err(Status::permission_denied(format!(
                "node {name:?} is not a member of this cluster: it was removed, or has not joined"
            )));
        }
        if RAFT.contains(&method) {
            return Ok(());
        }
        Err(Status::unavailable(format!(
            "node {name:?} is not known here, and the meta shard does not say whether it has joined"
        )))
    }

    /// Brings the tables up to date. Calls that wait meanwhile share the next lookup.
    async fn look_up(self: Arc<Self>, router: Arc<Router>, name: String) -> Lookup {
        let asked = Instant::now();
        let mut last = self.last.lock().await;
        let is_fresh = |last: &&Lookup| {
            last.began >= asked || (!last.is_current && last.began.elapsed() < LOOKUP_PAUSE)
        };
        if let Some(last) = last.as_ref().filter(is_fresh) {
            return last.clone();
        }
        let began = Instant::now();
        let limit = router.health.allow(LOOKUP_TIMEOUT, 3);
        let tables = timeout(limit, joining::tables(&router)).await;
        let tables = tables.ok().and_then(Result::ok);
        let is_current = tables.is_some();
        if let Some(tables) = tables {
            router.directory().update(tables);
        }
        if router.directory().has_name(&name) {
            let names = BTreeSet::new();
            return Lookup {
                began,
                is_current,
                names,
            };
        }
        let names = present_names(&self.server.lobby, &router).await;
        let lookup = Lookup {
            began,
            is_current,
            names,
        };
        last.insert(lookup).clone()
    }

    fn record(&self, remote: &Remote, method: &str, why: &str) {
        let method = METHODS.iter().find(|known| *known == method);
        let method = method.map_or("unknown", String::as_str);
        self.server.authorizer.record_refused_peer(remote, method);
        if let Some(times) = self.refusals.happened() {
            tracing::warn!(
                method,
                times,
                "a call on the peers' port was refused: {why}"
            );
        }
    }
}

/// Asks each member, at its address, for its name.
async fn present_names(lobby: &Lobby, router: &Router) -> BTreeSet<String> {
    let directory = router.directory();
    let asked = directory.nodes().into_iter().map(|member| async move {
        let answer = lobby.ask_at(&member.peer_address).await?;
        let is_member =
            answer.node_id == member.node.0 && answer.cluster_id.as_ref() == directory.cluster.0;
        is_member.then_some(answer.name)
    });
    join_all(asked).await.into_iter().flatten().collect()
}

/// Closes the connections of nodes that leave the tables, whose open streams would otherwise go on, until cancelled.
pub async fn disconnect_removed(router: Arc<Router>, tls: Tls, stop: CancellationToken) {
    let directory = router.directory();
    let mut changes = directory.watch_changes();
    let mut members = directory.nodes();
    while let Some(Ok(())) = stop.run_until_cancelled(changes.changed()).await {
        let before = std::mem::replace(&mut members, directory.nodes());
        let is_gone = |name: &String| !directory.has_name(name);
        let names = before.into_iter().map(|node| node.name);
        let gone: Vec<_> = names.filter(is_gone).collect();
        if !gone.is_empty() {
            stop.run_until_cancelled(sleep(GRACE)).await;
        }
        for name in gone.into_iter().filter(is_gone) {
            tls.disconnect(&name);
        }
    }
}
