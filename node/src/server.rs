//! One node from start to stop.
//!
//! Start: storage, listeners (which say what the node waits for), membership, replicas, service.
//! Stop: not ready, leadership handed over, streams ended, replicas closed, storage closed.
//!
//! Invariant: the storage outlives everything that writes to it.

use std::{sync::Arc, time::Duration};

use futures::future::LocalBoxFuture;
use lockstep_model::meta::{Untold, UntoldNamespace};
use lockstep_proto::raft::v2::peer_service_server::PeerServiceServer;
use tokio::{
    task::JoinSet,
    time::{sleep, timeout},
};
use tokio_util::sync::CancellationToken;

use crate::{
    cluster::{
        comparison, follow, formation::Lobby, health_monitor, leadership, older_copy::OlderCopy,
        placement, repair, router::Router,
    },
    frontend::{
        grpc, http,
        peer::{MembersOnly, PeerServer, disconnect_removed},
        redis, sqs,
    },
    net::{
        directory::Directory,
        peer::Peers,
        transport::{self, Dialer, collector, descriptors::Shares},
    },
    process::{
        clock,
        config::Config,
        memory::{self, Memory},
    },
    raft::snapshot_pace::Pace,
    server::replica_host::ReplicaHost,
    service::{
        Services,
        accounts::following,
        admin::backup::partial::end::end_abandoned,
        broker::{self, Broker},
        cache::{coherence::Cache, field_sweep, program::queue::Programs, renewal, uplink},
        context::{EntryPoint, NodeContext},
        locks::{chase, hold_timer},
        propagate::keep_telling,
        queues::move_tasks::runner,
        redis::interpreter::Interpreter,
        schedules,
    },
    storage::{Storage, identity::Identity, recover::mark::Mark, watch_space},
    telemetry::traces,
};

mod certified_cluster;
mod component;
mod describe;
mod memory_monitor;
mod opening;
pub mod replica_host;
mod security;
mod upgrade;

use component::{component, listener, what_ended};
use describe::describe_self;
use opening::Opening;
use security::Security;
use upgrade::probe::ProbeService;

/// How long an orderly stop may take before what is left is dropped.
const STOP_TIMEOUT: Duration = Duration::from_secs(8);
/// How much of that the cache may take to commit what it has acknowledged.
const WRITE_BACK_TIMEOUT: Duration = Duration::from_secs(7);
/// How long clients' connections may take to end. One that never sends a request would take the rest of the stop, and
/// meanwhile the cluster would give shards back to this node.
const DRAIN_TIMEOUT: Duration = Duration::from_secs(1);

/// Runs a node until `stop` is cancelled.
///
/// # Errors
/// If it cannot start, or fails while it runs.
// Boxed here, or the program that awaits it would compile most of the node a second time.
#[inline(never)]
pub fn run(config: Config, stop: CancellationToken) -> LocalBoxFuture<'static, anyhow::Result<()>> {
    Box::pin(open_and_serve(config, stop))
}

async fn open_and_serve(config: Config, stop: CancellationToken) -> anyhow::Result<()> {
    let shares = transport::descriptors::claim()?;
    let opened = stop.run_until_cancelled(Security::open(&config)).await;
    let Some(security) = opened.transpose()? else {
        return Ok(());
    };
    let endpoint = config.otlp_endpoint.as_deref();
    traces::start(endpoint, &config.name, collector::channel)?;
    let opening = Opening {
        config: &config,
        shares,
        tls: &security.tls,
        stop: &stop,
    };
    let Some(storage) = opening.run().await? else {
        return Ok(());
    };
    let storage = Arc::new(storage);
    let served = serve(&config, shares, &security, Arc::clone(&storage), stop).await;
    security.authorizer.flush().await;
    storage.shutdown().await?;
    traces::stop().await;
    tracing::info!("stopped");
    served
}

async fn serve(
    config: &Config,
    shares: Shares,
    security: &Security,
    storage: Arc<Storage>,
    stop: CancellationToken,
) -> anyhow::Result<()> {
    let mark = Mark::of_startable(&storage)?;
    let dialer = Dialer::new(config.dial.clone(), security.tls.clone());
    let lobby = Lobby::open(config.clone(), dialer.clone(), Arc::clone(&storage))?;
    let lobby = Arc::new(lobby.recovered_from(mark.map(|mark| mark.old)));
    let memory = Arc::new(Memory::new(config.memory));
    let recorder = crate::service::recorder::Recorder::new(config.slow_request);
    let entry = EntryPoint::new(Arc::clone(&lobby), memory, recorder);
    let (peer_entry, authorizer) = (entry.for_peers(), &security.authorizer);
    let peer_server = PeerServer::new(Arc::clone(&lobby), peer_entry.clone(), authorizer.clone());
    let listening = CancellationToken::new();
    let mut tasks = open_listeners(
        config,
        shares,
        security,
        &entry,
        &peer_server,
        &storage,
        &listening,
    )
    .await?;
    let identity = tokio::select! {
        identity = lobby.join() => identity?,
        () = stop.cancelled() => return Ok(()),
    };
    let certified = security.tls.realm();
    certified_cluster::check(&storage, identity.cluster, certified.as_ref()).await?;
    tracing::info!(node = %identity.node, cluster = %identity.cluster, "in the cluster");
    let outwaiting = outwait_sessions(&lobby, mark);
    if stop.run_until_cancelled(outwaiting).await.is_none() {
        return Ok(());
    }
    let tending = CancellationToken::new();
    let node = assemble(config, &identity, &storage, dialer, &entry, &tending);
    // Replicas that are open serve while others are being opened.
    peer_entry.open(Arc::clone(&node));
    let admitting = stop.run_until_cancelled(async {
        upgrade::raise_version(&node, &lobby, &identity).await;
        entry.open(Arc::clone(&node));
    });
    let starting = start(config, &identity, security, &node, &tending);
    let (admitted, mut components) = tokio::join!(biased; admitting, starting);
    if admitted.is_some() {
        start_upgraded(&mut components, config, identity, security, &node, &tending);
    }
    let failure = tokio::select! {
        () = stop.cancelled() => None,
        ended = tasks.join_next() => ended,
        ended = components.join_next() => ended,
    };
    tracing::info!("stopping");
    let halting = halt(&node, &entry, &listening, &tending, tasks, components);
    if timeout(STOP_TIMEOUT, halting).await.is_err() {
        tracing::warn!("not everything stopped in time");
    }
    match failure {
        Some(ended) => Err(what_ended(ended)),
        None => Ok(()),
    }
}

/// Starts the components that only a cluster of a supported version can have.
fn start_upgraded(
    components: &mut JoinSet<anyhow::Result<()>>,
    config: &Config,
    identity: Identity,
    security: &Security,
    node: &NodeContext,
    stop: &CancellationToken,
) {
    let (router, authorizer) = (&node.router, &security.authorizer);
    let describing = describe_self(
        config.clone(),
        identity,
        Arc::clone(router),
        security.tls.clone(),
    );
    let describing = Box::pin(stop.clone().run_until_cancelled_owned(describing));
    let describing = async move { describing.await.unwrap_or_default() };
    components.spawn(component("the description of this node", describing));
    let moving = runner::run(Arc::clone(router), authorizer.clone(), stop.clone());
    components.spawn(component("the runner of move tasks", moving));
    let publishing = schedules::runner::run(Arc::clone(router), authorizer.clone(), stop.clone());
    components.spawn(component("the runner of schedules", publishing));
    let following = following::follow(Arc::clone(router), authorizer.clone(), stop.clone());
    components.spawn(component("the follower of users and roles", following));
    let closing = disconnect_removed(Arc::clone(router), security.tls.clone(), stop.clone());
    components.spawn(component("the watch over removed nodes", closing));
}

/// Waits until the sessions of a cluster that this one was recovered from are over.
async fn outwait_sessions(lobby: &Lobby, mark: Option<Mark>) {
    let Some(left) = mark.and_then(|mark| mark.hold_off(clock::now())) else {
        return;
    };
    let words = format!(
        "clients' old sessions to run out, {} ms more",
        left.as_millis()
    );
    tracing::info!("recovered: waiting for {words}");
    lobby.holds_back(words);
    sleep(left).await;
}

async fn halt(
    node: &NodeContext,
    entry: &EntryPoint,
    listening: &CancellationToken,
    tending: &CancellationToken,
    mut tasks: JoinSet<anyhow::Result<()>>,
    mut components: JoinSet<anyhow::Result<()>>,
) {
    let written_back = timeout(WRITE_BACK_TIMEOUT, node.cache.agent.stop()).await;
    if !matches!(written_back, Ok(Ok(()))) {
        tracing::warn!(
            ?written_back,
            "not all that the cache has acknowledged is committed"
        );
    }
    leadership::give_up(node, None).await;
    entry.drain().run().await;
    listening.cancel();
    let drained = async { while tasks.join_next().await.is_some() {} };
    if timeout(DRAIN_TIMEOUT, drained).await.is_err() {
        tracing::info!("some connections are still open: going on without them");
        tasks.shutdown().await;
    }
    tending.cancel();
    while components.join_next().await.is_some() {}
    renewal::leave(node).await;
    for replica in node.replicas() {
        replica.shut_down().await;
    }
}

/// Opens the three listeners. They answer before there is a cluster.
async fn open_listeners(
    config: &Config,
    shares: Shares,
    security: &Security,
    entry: &EntryPoint,
    peer_server: &PeerServer,
    storage: &Arc<Storage>,
    stop: &CancellationToken,
) -> anyhow::Result<JoinSet<anyhow::Result<()>>> {
    let tls = &security.tls;
    let front_ends = [config.sqs_listen, config.redis_listen];
    let shares = shares.with_front_ends(front_ends.iter().flatten().count());
    let listen =
        async |address, policy, most| match config.dev.as_ref().and_then(|dev| dev.at(address)) {
            Some(socket) => anyhow::Ok(transport::adopt(socket, policy, most, tls)?),
            None => Ok(transport::listen(address, policy, most, tls).await?),
        };
    let clients = listen(config.client_listen, transport::CLIENTS, shares.clients).await?;
    let peers = listen(config.peer_listen, transport::PEERS, shares.peers).await?;
    let health = listen(config.http_listen, transport::HTTP, shares.http).await?;
    let mut tasks = JoinSet::new();
    let following = security.clone().follow(Arc::clone(storage), stop.clone());
    let following = async {
        following.await;
        Ok(())
    };
    tasks.spawn(listener(
        "the watch over certificates and rights",
        following,
    ));
    let serving = serve_peers(peers, peer_server.clone(), stop.clone());
    tasks.spawn(listener("the listener for peers", serving));
    if !security.authorizer.authenticates() {
        entry.memory().make_names_public();
    }
    let services = Services::new(config, entry, &security.authorizer, stop);
    let serving = grpc::serve(clients, services.clone(), stop.clone());
    tasks.spawn(listener("the listener for clients", serving));
    if let Some(address) = config.sqs_listen {
        let acceptor = listen(address, transport::SQS, shares.front_end).await?;
        let serving = sqs::serve(acceptor, services.clone(), stop.clone());
        tasks.spawn(listener("the listener for SQS", serving));
    }
    let (storage, is_dev) = (Arc::clone(storage), config.dev.is_some());
    let serving = http::serve(health, services.clone(), storage, is_dev, stop.clone());
    let serving = async { serving.await.map_err(anyhow::Error::new) };
    tasks.spawn(listener("the listener for HTTP", serving));
    if let Some(address) = config.redis_listen {
        let acceptor = listen(address, transport::REDIS, shares.front_end).await?;
        let serving = redis::serve(acceptor, services, stop.clone());
        tasks.spawn(listener("the listener for Redis", serving));
    }
    tracing::info!(
        name = config.name,
        version = crate::build_info::version(),
        clients = config.client_advertise,
        peers = config.peer_advertise,
        http = %config.http_listen,
        "started"
    );
    Ok(tasks)
}

async fn serve_peers(
    listener: transport::Acceptor,
    server: PeerServer,
    stop: CancellationToken,
) -> anyhow::Result<()> {
    let service = PeerServiceServer::new(server.clone())
        .max_decoding_message_size(transport::MAX_PEER_MESSAGE_BYTES)
        .max_encoding_message_size(transport::MAX_PEER_MESSAGE_BYTES);
    let serving = transport::server()
        .add_service(MembersOnly::new(service, server.clone()))
        .add_service(ProbeService::new(move |request| server.describe(request)))
        .serve_with_incoming(transport::incoming(listener));
    // Peers' streams never end by themselves, so they are cut.
    tokio::select! {
        served = serving => served.map_err(anyhow::Error::new),
        () = stop.cancelled() => Ok(()),
    }
}

/// How long a node whose storage has stopped goes on: whoever looks at its health learns why.
const LINGER: Duration = Duration::from_secs(10);

/// Ends some time after the storage has stopped: nothing but a start from what is on the disk helps, and not
/// everybody who starts nodes looks at their health.
async fn outlast(storage: Arc<Storage>, stop: CancellationToken) {
    /// How often it is looked at.
    const PERIOD: Duration = Duration::from_secs(1);
    let lasts = async {
        while !storage.has_stopped() {
            sleep(PERIOD).await;
        }
        sleep(LINGER).await;
    };
    let _ = stop.run_until_cancelled(lasts).await;
}

/// Makes the parts of a node, which has no replicas yet.
fn assemble(
    config: &Config,
    identity: &Identity,
    storage: &Arc<Storage>,
    dialer: Dialer,
    entry: &EntryPoint,
    stop: &CancellationToken,
) -> Arc<NodeContext> {
    let directory = Arc::new(Directory::new(identity.node, identity.plan.clone()));
    let pace = Pace::new(config.snapshot_bytes_per_second);
    let peers = Peers::new(Arc::clone(&directory), dialer, pace, stop.clone());
    let memory = Arc::clone(entry.memory());
    memory::fit_pages_to_shards(directory.data_shards().count());
    let cache = Arc::new(Cache::new(
        identity.node,
        directory.data_shards(),
        config.timing.leader_lease(),
        config.cache_bytes,
    ));
    let broker = Arc::new(Broker::new(&directory, memory.buffers()));
    Arc::new(NodeContext {
        router: Arc::new(Router::new(directory, Arc::new(peers))),
        cache,
        programs: Programs::default(),
        redis: Interpreter::new(Arc::clone(&broker), Arc::clone(entry.recorder())),
        broker,
        storage: Arc::clone(storage),
        memory,
    })
}

/// Opens the replicas that the placement gives to this node, and starts what looks after them, the
/// tables and the placement.
async fn start(
    config: &Config,
    identity: &Identity,
    security: &Security,
    node: &Arc<NodeContext>,
    stop: &CancellationToken,
) -> JoinSet<anyhow::Result<()>> {
    let (router, storage) = (Arc::clone(&node.router), &node.storage);
    let authorizer = security.authorizer.clone();
    let host = ReplicaHost::new(
        config.clone(),
        identity.clone(),
        node,
        authorizer,
        stop.clone(),
    );
    let mut components = JoinSet::new();
    let sending = broker::link::run(Arc::clone(&node.broker), Arc::clone(&router), stop.clone());
    components.spawn(component("the broker", sending));
    // Before the replicas are opened: replaying their logs takes memory, and those that are open serve.
    let watching = memory_monitor::run(Arc::clone(node), stop.clone());
    components.spawn(component("the watch over memory", watching));
    let check = OlderCopy::start(config, Arc::clone(&router), Arc::clone(storage)).await;
    let checking = stop
        .clone()
        .run_until_cancelled_owned(Box::pin(check.run()));
    let checking = async move { checking.await.unwrap_or_default() };
    components.spawn(component("the check for an older copy", checking));
    host.open_all().await;
    components.spawn(component("the replica host", host.run()));
    maintain_storage(&mut components, config, storage, &router, stop);
    let monitor = health_monitor::Monitor::new(
        Arc::clone(&router),
        Arc::clone(storage),
        Arc::clone(&node.memory),
        &config.timing,
    );
    components.spawn(component("the health monitor", monitor.run(stop.clone())));
    let following = follow::follow(Arc::clone(&router), stop.clone());
    components.spawn(component("the follower of the tables", following));
    let comparing = comparison::run(Arc::clone(&router), Arc::clone(storage), stop.clone());
    components.spawn(component("the comparison of replicas", comparing));
    let chasing = chase::chase(Arc::clone(&router), stop.clone());
    components.spawn(component("the search for deadlocks", chasing));
    let timing = hold_timer::run(Arc::clone(&router), stop.clone());
    components.spawn(component("the timer of hold limits", timing));
    let telling = keep_telling::<Untold>(Arc::clone(&router), stop.clone());
    components.spawn(component("the spreading of queues' definitions", telling));
    let telling = keep_telling::<UntoldNamespace>(Arc::clone(&router), stop.clone());
    components.spawn(component("the spreading of namespaces", telling));
    let ending = end_abandoned(Arc::clone(&router), stop.clone());
    components.spawn(component("the end of abandoned restores", ending));
    let linking = uplink::keep(Arc::clone(node), stop.clone());
    components.spawn(component("the cache's agent", linking));
    let sweeping = field_sweep::run(Arc::clone(node), stop.clone());
    components.spawn(component("the sweep of expired fields", sweeping));
    let driving = placement::drive(router, config.replace_lost_after, stop.clone());
    components.spawn(component("the driver of the placement", driving));
    components
}

/// Starts the components that look after the disk.
fn maintain_storage(
    components: &mut JoinSet<anyhow::Result<()>>,
    config: &Config,
    storage: &Arc<Storage>,
    router: &Arc<Router>,
    stop: &CancellationToken,
) {
    let lasting = outlast(Arc::clone(storage), stop.clone());
    components.spawn(component("the storage", lasting));
    let repairing = repair::run(Arc::clone(router), Arc::clone(storage), stop.clone());
    components.spawn(component("the repair of damage", repairing));
    let scrubbing = Arc::clone(storage).scrub(config.scrub_bytes_per_second, stop.clone());
    components.spawn(component("the scrub", scrubbing));
    let watching = watch_space(storage.space(), stop.clone());
    components.spawn(component("the watch over disk space", watching));
}
