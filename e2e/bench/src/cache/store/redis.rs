//! Redis as a cache: one server.
//!
//! Invariant: only the process that was started here is ended, by its own handle.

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

use super::{Store, StoreClient, VALUE, name};
use crate::{
    cache::scenario::MAX_NODES,
    servers::{self, Servers},
    usage::ProcessId,
};

/// How long the server may take to answer.
const START_LIMIT: Duration = Duration::from_secs(10);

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
    /// They are in memory.
    Memory,
    /// Each is synced to the disk of the one server before it is acknowledged.
    Synced,
}

/// A server.
pub struct Redis {
    durability: Durability,
    connections: Vec<Connection>,
    servers: Vec<ProcessId>,
    _server: Servers,
    _ports: PortBlock,
}

impl Redis {
    /// Starts a server in a temporary directory.
    ///
    /// # Errors
    /// If it does not answer.
    pub async fn start(program: &Path, durability: Durability) -> anyhow::Result<Self> {
        let mut server = Servers::new("redis")?;
        let ports = PortBlock::reserve(Ports::Free, 1)?;
        let address = ports.node(0).client;
        let append = match durability {
            Durability::Memory => "no",
            Durability::Synced => "yes",
        };
        let mut command = Command::new(program);
        command
            .args(["--bind", &address.ip().to_string()])
            .args(["--port", &address.port().to_string()])
            .args(["--save", "", "--appendfsync", "always"])
            .args(["--appendonly", append])
            .arg("--dir")
            .arg(server.dir()?);
        server.start("redis", &mut command)?;
        let info = format!("redis://{address}").into_connection_info()?;
        let client = Client::open(info.set_tcp_settings(TcpSettings::default().set_nodelay(true)))?;
        // A slow answer is measured, and does not end the run.
        let config = AsyncConnectionConfig::new().set_response_timeout(None);
        let mut connections = Vec::new();
        for _ in 0..MAX_NODES {
            let connected = until("Redis answers", START_LIMIT, || async {
                let connected = client.get_multiplexed_async_connection_with_config(&config);
                connected.await.map_err(|error| error.to_string())
            });
            connections.push(connected.await?);
        }
        Ok(Self {
            durability,
            connections,
            servers: server.processes()?,
            _server: server,
            _ports: ports,
        })
    }
}

impl Store for Redis {
    type Client = Connection;

    fn name(&self) -> &'static str {
        match self.durability {
            Durability::Memory => "redis",
            Durability::Synced => "redis_synced",
        }
    }

    fn guarantees(&self) -> &'static str {
        match self.durability {
            Durability::Memory => "loses everything with its only server",
            Durability::Synced => "loses everything with its only disk",
        }
    }

    fn client(&self, connection: usize) -> anyhow::Result<Connection> {
        let connection = self.connections.get(connection);
        Ok(connection.context("no such connection")?.clone())
    }

    fn servers(&self) -> &[ProcessId] {
        &self.servers
    }

    async fn entries(&self) -> anyhow::Result<f64> {
        Ok(f64::NAN)
    }
}

impl StoreClient for Connection {
    async fn get(&mut self, key: usize) -> anyhow::Result<()> {
        let value: Option<Vec<u8>> = AsyncCommands::get(self, name(key)).await?;
        ensure!(value.is_some(), "the key has no value");
        Ok(())
    }

    async fn put(&mut self, key: usize) -> anyhow::Result<()> {
        Ok(self.set(name(key), VALUE.as_slice()).await?)
    }
}
