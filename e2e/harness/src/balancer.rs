//! One address for SQS clients and one for Redis clients, in front of all nodes, as a Kubernetes Service is.
//!
//! Invariant: a new connection goes to a node that is ready, and an established one is never moved or closed here.

use std::{
    net::{Ipv4Addr, SocketAddr},
    sync::{
        Arc,
        atomic::{AtomicBool, Ordering},
    },
    time::Duration,
};

use tokio::{
    io::copy_bidirectional,
    net::{TcpListener, TcpStream},
    task::JoinSet,
    time::{MissedTickBehavior, interval},
};

use crate::cluster::{Cluster, get_within};

/// The readiness probe that the operator gives each pod: its period, its timeout and its failure threshold.
const PROBE_PERIOD: Duration = Duration::from_secs(2);
const PROBE_TIMEOUT: Duration = Duration::from_secs(3);
const PROBE_FAILURES: u32 = 2;
/// Most connections of one port; more are closed. A drill has a few dozen clients.
const MAX_CONNECTIONS: usize = 1_024;

/// A TCP load balancer. Dropping it breaks its connections.
pub struct Balancer {
    /// Where SQS clients connect.
    pub sqs: SocketAddr,
    /// Where Redis clients connect.
    pub redis: SocketAddr,
    ready: Vec<Arc<AtomicBool>>,
    _tasks: JoinSet<()>,
}

/// One port of one node.
struct Backend {
    address: SocketAddr,
    ready: Arc<AtomicBool>,
}

impl Balancer {
    /// Starts it in front of a cluster whose nodes are all ready.
    ///
    /// # Errors
    /// If no port can be bound.
    pub async fn start(cluster: &Cluster) -> anyhow::Result<Self> {
        let mut tasks = JoinSet::new();
        let (mut ready, mut sqs, mut redis) = (Vec::new(), Vec::new(), Vec::new());
        for at in 0..cluster.size() {
            let (node, is_ready) = (cluster.addresses(at)?, Arc::new(AtomicBool::new(true)));
            let backend = |address| Backend {
                address,
                ready: Arc::clone(&is_ready),
            };
            sqs.push(backend(node.sqs));
            redis.push(backend(node.redis));
            tasks.spawn(probe(node.http, Arc::clone(&is_ready)));
            ready.push(is_ready);
        }
        Ok(Self {
            sqs: listen(sqs, &mut tasks).await?,
            redis: listen(redis, &mut tasks).await?,
            ready,
            _tasks: tasks,
        })
    }

    /// The nodes that get new connections now.
    #[must_use]
    pub fn backends(&self) -> Vec<usize> {
        let nodes = self.ready.iter().enumerate();
        let ready = nodes.filter(|(_, ready)| ready.load(Ordering::Relaxed));
        ready.map(|(at, _)| at).collect()
    }
}

async fn probe(http: SocketAddr, ready: Arc<AtomicBool>) {
    let (mut ticks, mut failures) = (interval(PROBE_PERIOD), 0_u32);
    ticks.set_missed_tick_behavior(MissedTickBehavior::Delay);
    loop {
        ticks.tick().await;
        failures = match get_within(http, "/readyz", PROBE_TIMEOUT).await {
            Ok(answer) if answer.status == 200 => 0,
            Ok(_) | Err(_) => failures.saturating_add(1),
        };
        ready.store(failures < PROBE_FAILURES, Ordering::Relaxed);
    }
}

async fn listen(backends: Vec<Backend>, tasks: &mut JoinSet<()>) -> anyhow::Result<SocketAddr> {
    let listener = TcpListener::bind((Ipv4Addr::LOCALHOST, 0)).await?;
    let address = listener.local_addr()?;
    tasks.spawn(serve(listener, backends));
    Ok(address)
}

/// Takes the ready backends in turn, so that clients that connect in a row reach all of them.
async fn serve(listener: TcpListener, backends: Vec<Backend>) {
    let (mut turns, mut connections) = (backends.iter().cycle(), JoinSet::new());
    loop {
        tokio::select! {
            accepted = listener.accept() => {
                let mut candidates = turns.by_ref().take(backends.len());
                let backend = candidates.find(|backend| backend.ready.load(Ordering::Relaxed));
                if let (Ok((client, _)), Some(backend)) = (accepted, backend)
                    && connections.len() < MAX_CONNECTIONS
                {
                    connections.spawn(forward(client, backend.address));
                }
            }
            Some(_ended) = connections.join_next() => {}
        }
    }
}

async fn forward(mut client: TcpStream, backend: SocketAddr) -> std::io::Result<()> {
    let mut node = TcpStream::connect(backend).await?;
    client.set_nodelay(true)?;
    node.set_nodelay(true)?;
    copy_bidirectional(&mut client, &mut node).await.map(drop)
}
