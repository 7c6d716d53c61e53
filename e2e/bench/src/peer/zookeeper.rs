//! ZooKeeper as a peer: three servers, and a session with its own connection for each client.
//!
//! A lock is an ephemeral node, which takes one create and one delete. That is the least that ZooKeeper can do for a
//! lock: Curator's recipe also lists the waiters. Nobody can wait for such a lock, so there is no hot lock here.
//!
//! Invariant: the servers sync every write, as they do by default, and clients ask the leader, as etcd's do.

mod session;

use std::{
    fmt::Write as _,
    fs,
    net::SocketAddr,
    path::{Path, PathBuf},
    time::Duration,
};

use anyhow::{Context as _, ensure};
use lockstep_harness::{
    cluster::{PortBlock, Ports},
    poll::until,
};
use tokio::{
    io::{AsyncReadExt as _, AsyncWriteExt as _},
    net::TcpStream,
    process::Command,
};

use self::session::Session;
use super::{Access, Lock, OWN_LOCKS, Peer, PeerClient};
use crate::{
    counters::Counters,
    servers::{self, Servers},
    usage::ProcessId,
};

/// As many as Lockstep has nodes.
const SERVERS: usize = 3;
/// How long three JVMs on shared cores may take to elect a leader.
const START_LIMIT: Duration = Duration::from_secs(90);
/// The timings of ZooKeeper's sample configuration. All clients have one address, so their number must not be limited.
const SETTINGS: &str =
    "tickTime=2000\ninitLimit=10\nsyncLimit=5\nmaxClientCnxns=0\nadmin.enableServer=false\n";

/// The program that `LOCKSTEP_ZOOKEEPER` names, or else `zookeeper-server` in the `PATH`. Its argument is a configuration
/// file, and it becomes the server. `e2e/bench/peer` writes such a program.
#[must_use]
pub fn program() -> Option<PathBuf> {
    servers::program("LOCKSTEP_ZOOKEEPER", "zookeeper-server")
}

/// Servers for a benchmark.
pub struct ZooKeeper {
    /// Such as `3.8.0`.
    pub version: String,
    pub(crate) leader: SocketAddr,
    processes: Vec<ProcessId>,
    servers: Servers,
    _ports: PortBlock,
}

impl ZooKeeper {
    /// Starts three servers in a temporary directory, and waits until all serve.
    ///
    /// # Errors
    /// If they do not come up.
    pub async fn start(program: &Path) -> anyhow::Result<Self> {
        let ports = PortBlock::reserve(Ports::Free, SERVERS)?;
        let mut servers = Servers::new("zookeeper")?;
        let mut shared = SETTINGS.to_owned();
        for at in 0..SERVERS {
            let (id, own) = (at + 1, ports.node(at));
            writeln!(shared, "server.{id}={}:{}", own.peer, own.http.port())?;
        }
        for at in 0..SERVERS {
            let (name, own) = (format!("server-{}", at + 1), ports.node(at).client);
            let dir = servers.dir()?.join(&name);
            fs::create_dir(&dir)?;
            fs::write(dir.join("myid"), (at + 1).to_string())?;
            let (data, host, port) = (dir.display(), own.ip(), own.port());
            let settings =
                format!("{shared}dataDir={data}\nclientPortAddress={host}\nclientPort={port}\n");
            let file = dir.join("zoo.cfg");
            fs::write(&file, settings)?;
            servers.start(&name, Command::new(program).arg(&file))?;
        }
        let found = until("ZooKeeper has a leader", START_LIMIT, || async {
            leader(&ports).await.map_err(|error| format!("{error:#}"))
        });
        let (leader, version) = found.await.map_err(|it| servers.explain(it.into()))?;
        Ok(Self {
            version,
            leader,
            processes: servers.processes()?,
            servers,
            _ports: ports,
        })
    }
}

/// The leader's address and version, once all servers serve.
async fn leader(ports: &PortBlock) -> anyhow::Result<(SocketAddr, String)> {
    let mut found = None;
    for at in 0..SERVERS {
        let address = ports.node(at).client;
        let (mut stream, mut status) = (TcpStream::connect(address).await?, String::new());
        stream.write_all(b"srvr").await?;
        stream.read_to_string(&mut status).await?;
        ensure!(status.contains("Mode: "), "{address} says {status:?}");
        if status.contains("Mode: leader") {
            let version = status.trim_start_matches("Zookeeper version: ");
            let version = version.split(['-', ',']).next().unwrap_or_default();
            found = Some((address, version.to_owned()));
        }
    }
    found.context("no server leads")
}

impl Peer for ZooKeeper {
    type Client = ZooKeeperClient;

    fn name(&self) -> &'static str {
        "zookeeper"
    }

    async fn connect(&self, number: usize) -> anyhow::Result<ZooKeeperClient> {
        let session = Session::open(self.leader).await?;
        Ok(ZooKeeperClient { session, number })
    }

    fn servers(&self) -> &[ProcessId] {
        &self.processes
    }

    async fn counters(&self) -> anyhow::Result<Counters> {
        Ok(Counters::UNKNOWN)
    }

    fn explain(&mut self, error: anyhow::Error) -> anyhow::Error {
        self.servers.explain(error)
    }
}

/// A session.
pub struct ZooKeeperClient {
    session: Session,
    number: usize,
}

impl PeerClient for ZooKeeperClient {
    /// The path of the ephemeral node.
    type Held = String;

    async fn lock(&mut self, lock: Lock, _access: Access) -> anyhow::Result<String> {
        let Lock::Own(turn) = lock else {
            anyhow::bail!("ZooKeeper is measured on distinct locks only");
        };
        let path = format!("/bench-{}-{}", self.number, turn % u64::from(OWN_LOCKS));
        self.session.create_ephemeral(&path).await?;
        Ok(path)
    }

    async fn unlock(&mut self, held: String) -> anyhow::Result<()> {
        self.session.delete(&held).await
    }

    async fn close(self) -> anyhow::Result<()> {
        self.session.close().await
    }
}
