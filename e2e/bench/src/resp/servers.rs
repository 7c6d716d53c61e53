//! The processes of Redis: one server, or a primary with two replicas. Each syncs every write.
//!
//! Invariant: they are handed out only once the replicas have caught up and no log is being rewritten.

use std::{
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
use tokio::process::Command;

use super::Connection;
use crate::{
    servers::{self, Servers},
    usage::ProcessId,
};

/// How long the servers may take to start, and to catch up with millions of keys.
const SETTLE_LIMIT: Duration = Duration::from_secs(120);
/// Asks the replicas twice, because they answer the first time before they sync.
const CATCH_UP: &str = "SET ready 1;WAIT 2 2000;WAITAOF 1 2 2000";

/// The program: what `LOCKSTEP_REDIS` names, or else `redis-server` in the `PATH`; none if there is none.
#[must_use]
pub fn program() -> Option<PathBuf> {
    servers::program("LOCKSTEP_REDIS", "redis-server")
}

/// What the program says of its version: `7.0.15`.
///
/// # Errors
/// If it cannot be run, or says nothing of the kind.
pub async fn version(program: &Path) -> anyhow::Result<String> {
    let ran = Command::new(program).arg("--version").output().await;
    let ran = ran.with_context(|| format!("starting {}", program.display()))?;
    let said = String::from_utf8_lossy(&ran.stdout);
    let mut words = said.split_whitespace();
    let version = words.find_map(|word| word.strip_prefix("v="));
    let version = version.with_context(|| format!("{} is no Redis: {said}", program.display()))?;
    Ok(version.to_owned())
}

/// What becomes of its writes.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Durability {
    /// Each is synced to the disk of the one server before it is acknowledged.
    Synced,
    /// There are two replicas, and a writer waits with `WAITAOF` until the primary and one of them have synced.
    Replicated,
}

impl Durability {
    /// Its name in tables and figures.
    pub(crate) const fn name(self) -> &'static str {
        match self {
            Self::Synced => "redis_synced",
            Self::Replicated => "redis_replicated",
        }
    }

    const fn servers(self) -> usize {
        match self {
            Self::Synced => 1,
            Self::Replicated => 3,
        }
    }
}

pub(crate) struct RedisServers {
    pub(crate) primary: SocketAddr,
    pub(crate) processes: Vec<ProcessId>,
    durability: Durability,
    servers: Servers,
    ports: PortBlock,
}

impl RedisServers {
    /// With `certificates`, the nodes' directory of `lockstepctl certs init`, clients and replicas use mutual TLS.
    pub(crate) async fn start(
        program: &Path,
        durability: Durability,
        certificates: Option<&Path>,
    ) -> anyhow::Result<Self> {
        let mut servers = Servers::new("redis")?;
        let ports = PortBlock::reserve(Ports::Free, durability.servers())?;
        let primary = ports.node(0).client;
        for at in 0..durability.servers() {
            let name = format!("redis-{at}");
            let dir = servers.dir()?.join(&name);
            fs::create_dir(&dir)?;
            let mut command = command(program, &dir, ports.node(at).client, certificates);
            if at > 0 {
                let (host, port) = (primary.ip().to_string(), primary.port().to_string());
                command.args(["--replicaof", &host, &port]);
            }
            servers.start(&name, &mut command)?;
        }
        let mut redis = Self {
            primary,
            processes: servers.processes()?,
            durability,
            servers,
            ports,
        };
        let settled = Box::pin(redis.settle()).await;
        match settled {
            Ok(()) => Ok(redis),
            Err(error) => Err(redis.explain(error)),
        }
    }

    /// Waits until the work that earlier writes have caused is done.
    pub(crate) async fn settle(&self) -> anyhow::Result<()> {
        let settled = until("Redis has settled", SETTLE_LIMIT, || async {
            self.check().await.map_err(|error| format!("{error:#}"))
        });
        Ok(settled.await?)
    }

    async fn check(&self) -> anyhow::Result<()> {
        if self.durability == Durability::Replicated {
            let synced = Connection::open(self.primary).await?.call(CATCH_UP).await;
            let synced = synced.context("WAITAOF needs Redis 7.2 or later")?;
            ensure!(synced == ":2", "WAITAOF answers {synced}");
        }
        for at in 0..self.durability.servers() {
            let mut connection = Connection::open(self.ports.node(at).client).await?;
            let info = connection.call("INFO persistence").await?;
            for line in ["aof_rewrite_in_progress:0", "aof_rewrite_scheduled:0"] {
                ensure!(info.contains(line), "redis-{at} does not say {line}");
            }
        }
        Ok(())
    }

    /// Adds to an error where data and logs are, and keeps them.
    pub(crate) fn explain(&mut self, error: anyhow::Error) -> anyhow::Error {
        self.servers.explain(error)
    }
}

fn command(program: &Path, dir: &Path, own: SocketAddr, certificates: Option<&Path>) -> Command {
    let mut command = Command::new(program);
    command
        .args(["--bind", &own.ip().to_string()])
        .args(["--save", "", "--appendfsync", "always"])
        .args(["--appendonly", "yes", "--repl-diskless-sync-delay", "0"])
        // A replica that falls behind would otherwise be dropped, and cost the primary a full resynchronization.
        .args(["--client-output-buffer-limit", "replica 0 0 0"])
        .arg("--dir")
        .arg(dir);
    let port = own.port().to_string();
    let Some(certificates) = certificates else {
        command.args(["--port", &port]);
        return command;
    };
    command
        .args(["--port", "0", "--tls-port", &port])
        .args(["--tls-replication", "yes"]);
    for (option, file) in [
        ("--tls-ca-cert-file", "ca.crt"),
        ("--tls-cert-file", "node-1.crt"),
        ("--tls-key-file", "node-1.key"),
    ] {
        command.arg(option).arg(certificates.join(file));
    }
    command
}
