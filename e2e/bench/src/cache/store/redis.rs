//! Redis as a cache: one server, or a primary with two replicas.
//!
//! Invariant: only processes that were started here are ended, by their own handles.

use std::{
    path::{Path, PathBuf},
    time::Duration,
};

use anyhow::{Context, ensure};
use lockstep_harness::{
    cluster::{PortBlock, Ports},
    poll::until,
};
use redis::{
    AsyncCommands, AsyncConnectionConfig, Client, IntoConnectionInfo as _,
    aio::MultiplexedConnection as Connection, io::tcp::TcpSettings,
};
use tokio::process::Command;

use super::{Counts, Store, StoreClient, VALUE, name};
use crate::{
    cache::scenario::MAX_NODES,
    servers::{self, Servers},
    usage::ProcessId,
};

/// How long the server may take to answer.
const START_LIMIT: Duration = Duration::from_secs(10);
/// Beside the primary of a replicated Redis.
const REPLICAS: usize = 2;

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

/// A client.
pub struct RedisClient {
    shared: Connection,
    /// Set if writes wait for a replica.
    waits: Option<Client>,
    /// For those: `WAITAOF` would block all who share a connection.
    own: Option<Connection>,
}

async fn connect(client: &Client) -> redis::RedisResult<Connection> {
    // A slow answer is measured, and does not end the run.
    let config = AsyncConnectionConfig::new().set_response_timeout(None);
    client
        .get_multiplexed_async_connection_with_config(&config)
        .await
}

/// Writes a key, and waits for so many replicas for so many milliseconds, or for ever with 0. How many have synced it.
async fn put_replicated(
    connection: &mut Connection,
    key: usize,
    replicas: usize,
    limit: u128,
) -> anyhow::Result<usize> {
    let mut pipeline = redis::pipe();
    pipeline.set(name(key), VALUE.as_slice()).ignore();
    pipeline
        .cmd("WAITAOF")
        .arg(1)
        .arg(replicas)
        .arg(limit.to_string());
    let ((_, confirmed),): ((usize, usize),) = pipeline.query_async(connection).await?;
    Ok(confirmed)
}

/// A server.
pub struct Redis {
    durability: Durability,
    client: Client,
    connections: Vec<Connection>,
    servers: Vec<ProcessId>,
    _server: Servers,
    _ports: PortBlock,
}

impl Redis {
    /// Starts the servers in a temporary directory.
    ///
    /// # Errors
    /// If one does not answer, or is too old for `WAITAOF` where that is needed.
    pub async fn start(program: &Path, durability: Durability) -> anyhow::Result<Self> {
        let mut server = Servers::new("redis")?;
        let count = match durability {
            Durability::Synced => 1,
            Durability::Replicated => 1 + REPLICAS,
        };
        let ports = PortBlock::reserve(Ports::Free, count)?;
        let address = ports.node(0).client;
        for at in 0..count {
            let (own, name) = (ports.node(at).client, format!("redis-{at}"));
            let dir = server.dir()?.join(&name);
            std::fs::create_dir(&dir)?;
            let mut command = Command::new(program);
            command
                .args(["--bind", &own.ip().to_string()])
                .args(["--port", &own.port().to_string()])
                .args(["--save", "", "--appendfsync", "always"])
                .args(["--appendonly", "yes", "--repl-diskless-sync-delay", "0"])
                .arg("--dir")
                .arg(dir);
            if at > 0 {
                let (host, port) = (address.ip().to_string(), address.port().to_string());
                command.args(["--replicaof", &host, &port]);
            }
            server.start(&name, &mut command)?;
        }
        let info = format!("redis://{address}").into_connection_info()?;
        let client = Client::open(info.set_tcp_settings(TcpSettings::default().set_nodelay(true)))?;
        let mut connections = Vec::new();
        for _ in 0..MAX_NODES {
            let connected = until("Redis answers", START_LIMIT, || async {
                connect(&client).await.map_err(|error| error.to_string())
            });
            connections.push(connected.await?);
        }
        if durability == Durability::Replicated {
            let limit = START_LIMIT.as_millis();
            let confirmed =
                put_replicated(&mut connect(&client).await?, 0, REPLICAS, limit).await?;
            ensure!(confirmed == REPLICAS, "only {confirmed} replicas follow");
        }
        Ok(Self {
            durability,
            client,
            connections,
            servers: server.processes()?,
            _server: server,
            _ports: ports,
        })
    }
}

impl Store for Redis {
    type Client = RedisClient;

    fn name(&self) -> &'static str {
        match self.durability {
            Durability::Synced => "redis_synced",
            Durability::Replicated => "redis_replicated",
        }
    }

    fn guarantees(&self) -> &'static str {
        match self.durability {
            Durability::Synced => "loses everything with its only disk",
            Durability::Replicated => {
                "loses nothing with 1 of 3 disks; no failover; reads may see what is lost"
            }
        }
    }

    fn client(&self, connection: usize) -> anyhow::Result<RedisClient> {
        let connection = self.connections.get(connection);
        Ok(RedisClient {
            shared: connection.context("no such connection")?.clone(),
            waits: (self.durability == Durability::Replicated).then(|| self.client.clone()),
            own: None,
        })
    }

    fn servers(&self) -> &[ProcessId] {
        &self.servers
    }

    async fn counts(&self) -> anyhow::Result<Counts> {
        Ok(Counts {
            entries: f64::NAN,
            syncs: f64::NAN,
            messages: f64::NAN,
        })
    }
}

impl StoreClient for RedisClient {
    async fn get(&mut self, key: usize) -> anyhow::Result<()> {
        let value: Option<Vec<u8>> = self.shared.get(name(key)).await?;
        ensure!(value.is_some(), "the key has no value");
        Ok(())
    }

    async fn put(&mut self, key: usize) -> anyhow::Result<()> {
        let Some(client) = &self.waits else {
            return Ok(self.shared.set(name(key), VALUE.as_slice()).await?);
        };
        let own = match &mut self.own {
            Some(own) => own,
            none => none.insert(connect(client).await?),
        };
        put_replicated(own, key, 1, 0).await.map(drop)
    }
}
