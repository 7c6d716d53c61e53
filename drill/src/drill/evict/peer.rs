//! A Redis with `allkeys-lru`, and memory for a given number of values.
//!
//! Invariant: its limit is measured with all connections open and used, because their buffers count towards it.

use anyhow::{Context as _, bail};
use lockstep_harness::redis::RedisServer;
use tokio::{
    io::{AsyncBufReadExt as _, AsyncReadExt as _, AsyncWriteExt as _, BufReader},
    net::TcpStream,
};

use super::key;

const PASSWORD: &str = "evict";

/// See the module.
pub(super) struct Peer {
    /// One for each client.
    pub(super) connections: Vec<Connection>,
    admin: Connection,
    _server: RedisServer,
}

/// One request at a time.
pub(super) struct Connection(BufReader<TcpStream>);

impl Peer {
    /// An empty one that has room for `count` such values; none if there is no Redis.
    pub(super) async fn start(
        clients: usize,
        count: u64,
        value: &[u8],
    ) -> anyhow::Result<Option<Self>> {
        let Some(server) = RedisServer::start(PASSWORD).await? else {
            return Ok(None);
        };
        let mut admin = Connection::open(&server).await?;
        admin.configure("appendonly", "no").await?;
        admin.configure("maxmemory-policy", "allkeys-lru").await?;
        for rank in 0..count {
            admin.read_or_fill(&key(rank), value).await?;
        }
        let mut connections = Vec::new();
        for _ in 0..clients {
            let mut connection = Connection::open(&server).await?;
            connection.ask(&[b"SET", key(0).as_bytes(), value]).await?;
            connections.push(connection);
        }
        let info = admin.ask(&[b"INFO", b"memory"]).await?.context("no INFO")?;
        let info = String::from_utf8(info)?;
        let used = info
            .lines()
            .find_map(|line| line.strip_prefix("used_memory:"));
        admin.ask(&[b"FLUSHALL"]).await?;
        admin
            .configure("maxmemory", used.context("no used_memory")?)
            .await?;
        Ok(Some(Self {
            connections,
            admin,
            _server: server,
        }))
    }

    /// How many keys it has.
    pub(super) async fn keys(&mut self) -> anyhow::Result<u64> {
        let count = self.admin.ask(&[b"DBSIZE"]).await?.context("no DBSIZE")?;
        Ok(String::from_utf8(count)?.parse()?)
    }
}

impl Connection {
    async fn open(server: &RedisServer) -> anyhow::Result<Self> {
        let stream = TcpStream::connect(server.address()).await?;
        stream.set_nodelay(true)?;
        let mut connection = Self(BufReader::new(stream));
        connection.ask(&[b"AUTH", PASSWORD.as_bytes()]).await?;
        Ok(connection)
    }

    async fn configure(&mut self, name: &str, value: &str) -> anyhow::Result<()> {
        let words = ["CONFIG", "SET", name, value].map(str::as_bytes);
        self.ask(&words).await.map(drop)
    }

    /// Reads a key, and writes it if it is missing. True for a hit.
    pub(super) async fn read_or_fill(&mut self, key: &str, value: &[u8]) -> anyhow::Result<bool> {
        let is_hit = self.ask(&[b"GET", key.as_bytes()]).await?.is_some();
        if !is_hit {
            self.ask(&[b"SET", key.as_bytes(), value]).await?;
        }
        Ok(is_hit)
    }

    /// The answer to a command: a line, a value or none.
    async fn ask(&mut self, words: &[&[u8]]) -> anyhow::Result<Option<Vec<u8>>> {
        let mut command = format!("*{}\r\n", words.len()).into_bytes();
        for word in words {
            command.extend_from_slice(format!("${}\r\n", word.len()).as_bytes());
            command.extend_from_slice(word);
            command.extend_from_slice(b"\r\n");
        }
        self.0.write_all(&command).await?;
        let mut line = String::new();
        self.0.read_line(&mut line).await?;
        match line.trim_end().split_at_checked(1) {
            Some(("$", "-1")) => Ok(None),
            Some(("$", length)) => {
                let length = length.parse()?;
                let mut value = vec![0; length + 2];
                self.0.read_exact(&mut value).await?;
                value.truncate(length);
                Ok(Some(value))
            }
            Some(("+" | ":", rest)) => Ok(Some(rest.into())),
            Some(_) | None => bail!("Redis says {line:?}"),
        }
    }
}
