//! Redis as a cache: one server, or a primary with two replicas.
//!
//! Invariant: only processes that were started here are ended, by their own handles.

use std::{path::Path, sync::Arc};

use anyhow::{Context, ensure};
use redis::{
    AsyncCommands, AsyncConnectionConfig, Client, IntoConnectionInfo as _,
    aio::MultiplexedConnection as Connection, io::tcp::TcpSettings,
};

use super::{Counts, Store, StoreClient, VALUE, name};
pub use crate::resp::servers::{Durability, program, version};
use crate::{
    cache::scenario::MAX_NODES,
    resp::{prompter::Prompter, servers::RedisServers},
    usage::ProcessId,
};

/// A client.
pub struct RedisClient {
    shared: Connection,
    /// Set if writes wait for a replica.
    waits: Option<(Client, Arc<Prompter>)>,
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

/// Writes a key, and waits until the primary and a replica have synced it.
async fn put_replicated(connection: &mut Connection, key: usize) -> anyhow::Result<()> {
    let mut pipeline = redis::pipe();
    pipeline.set(name(key), VALUE.as_slice()).ignore();
    pipeline.cmd("WAITAOF").arg(1).arg(1).arg(0);
    let ((_, confirmed),): ((usize, usize),) = pipeline.query_async(connection).await?;
    ensure!(confirmed > 0, "no replica has the write");
    Ok(())
}

/// A server.
pub struct Redis {
    durability: Durability,
    client: Client,
    connections: Vec<Connection>,
    /// Set if writes wait for a replica.
    prompter: Option<Arc<Prompter>>,
    servers: RedisServers,
}

impl Redis {
    /// Starts the servers in a temporary directory.
    ///
    /// # Errors
    /// If one does not answer, or is too old for `WAITAOF` where that is needed.
    pub async fn start(program: &Path, durability: Durability) -> anyhow::Result<Self> {
        let servers = RedisServers::start(program, durability, None).await?;
        let info = format!("redis://{}", servers.primary).into_connection_info()?;
        let client = Client::open(info.set_tcp_settings(TcpSettings::default().set_nodelay(true)))?;
        let mut connections = Vec::new();
        for _ in 0..MAX_NODES {
            connections.push(connect(&client).await?);
        }
        let prompter = match durability {
            Durability::Synced => None,
            Durability::Replicated => Some(Arc::new(Prompter::start(servers.primary).await?)),
        };
        Ok(Self {
            durability,
            client,
            connections,
            prompter,
            servers,
        })
    }
}

impl Store for Redis {
    type Client = RedisClient;

    fn name(&self) -> &'static str {
        self.durability.name()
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
            waits: self.prompter.clone().map(|it| (self.client.clone(), it)),
            own: None,
        })
    }

    fn servers(&self) -> &[ProcessId] {
        &self.servers.processes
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
        let Some((client, prompter)) = &self.waits else {
            return Ok(self.shared.set(name(key), VALUE.as_slice()).await?);
        };
        let own = match &mut self.own {
            Some(own) => own,
            none => none.insert(connect(client).await?),
        };
        prompter.during(put_replicated(own, key)).await
    }
}
