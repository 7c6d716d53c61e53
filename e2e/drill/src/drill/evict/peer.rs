//! A Redis with `allkeys-lru`, and memory for a given number of values.
//!
//! Invariant: its limit follows the number of its keys, because connections' buffers count towards it, and change.

use anyhow::{Context as _, bail};
use lockstep_harness::redis::RedisServer;
use tokio::{
    io::{AsyncBufReadExt as _, AsyncReadExt as _, AsyncWriteExt as _, BufReader},
    net::TcpStream,
    time::sleep,
};

use super::PAUSE;

const PASSWORD: &str = "evict";
/// Bytes that Redis takes beside a value, about. An error only slows the adjustment of its limit.
const KEY_OVERHEAD: u64 = 80;

/// See the module.
pub(super) struct Peer {
    admin: Connection,
    server: RedisServer,
}

/// One request at a time.
pub(super) struct Connection(BufReader<TcpStream>);

impl Peer {
    /// An empty one; none if there is no Redis.
    pub(super) async fn start() -> anyhow::Result<Option<Self>> {
        let Some(server) = RedisServer::start(PASSWORD).await? else {
            return Ok(None);
        };
        let mut admin = Connection::open(&server).await?;
        admin.configure("appendonly", "no").await?;
        admin.configure("maxmemory-policy", "allkeys-lru").await?;
        Ok(Some(Self { admin, server }))
    }

    /// A connection for a client.
    pub(super) async fn connect(&self) -> anyhow::Result<Connection> {
        Connection::open(&self.server).await
    }

    /// Keeps its memory at what `count` values of this size take, until it is dropped.
    pub(super) async fn hold(&self, count: u64, value_bytes: u64) -> anyhow::Result<()> {
        // Its own: it may be dropped between a command and the reply.
        let mut admin = self.connect().await?;
        loop {
            let info = admin.ask(&[b"INFO", b"memory"]).await?.context("no INFO")?;
            let info = String::from_utf8(info)?;
            let used = info
                .lines()
                .find_map(|line| line.strip_prefix("used_memory:"));
            let used: u64 = used.context("no used_memory")?.parse()?;
            let (keys, each) = (admin.keys().await?, value_bytes + KEY_OVERHEAD);
            let limit = (used + count * each).saturating_sub(keys * each).max(1);
            admin.configure("maxmemory", &limit.to_string()).await?;
            sleep(PAUSE).await;
        }
    }

    /// How many keys it has.
    pub(super) async fn keys(&mut self) -> anyhow::Result<u64> {
        self.admin.keys().await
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

    async fn keys(&mut self) -> anyhow::Result<u64> {
        let count = self.ask(&[b"DBSIZE"]).await?.context("no DBSIZE")?;
        Ok(String::from_utf8(count)?.parse()?)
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
