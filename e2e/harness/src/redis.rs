//! A real Redis that can be killed and comes back, and what it has.
//!
//! Invariant: only the process that was started here is ended, by its own handle.

use std::{env, ffi::OsString, io, net::SocketAddr, process::Stdio, time::Duration};

use anyhow::{Context, bail};
use tempfile::TempDir;
use tokio::{
    io::{AsyncBufReadExt as _, AsyncReadExt as _, AsyncWriteExt as _, BufReader},
    net::TcpStream,
    process::{Child, Command},
};

use crate::{
    cluster::{PortBlock, Ports},
    poll::until,
};

/// How long the server may take to answer.
const START_LIMIT: Duration = Duration::from_secs(20);

/// See the module.
pub struct RedisServer {
    program: OsString,
    password: String,
    ports: PortBlock,
    dir: TempDir,
    /// None while it is down.
    running: Option<Child>,
}

impl RedisServer {
    /// Starts the program that `LOCKSTEP_REDIS` names, or else `redis-server` in the `PATH`; none if there is none.
    ///
    /// # Errors
    /// If it does not answer.
    pub async fn start(password: &str) -> anyhow::Result<Option<Self>> {
        let named = env::var_os("LOCKSTEP_REDIS").filter(|named| !named.is_empty());
        let program = named.unwrap_or_else(|| "redis-server".into());
        let version = Command::new(&program).arg("--version").output().await;
        if matches!(&version, Err(error) if error.kind() == io::ErrorKind::NotFound) {
            return Ok(None);
        }
        let prefix = "lockstep-redis-";
        let mut server = Self {
            program,
            password: password.to_owned(),
            ports: PortBlock::reserve(Ports::Free, 1)?,
            dir: tempfile::Builder::new().prefix(prefix).tempdir()?,
            running: None,
        };
        server.run().await?;
        Ok(Some(server))
    }

    /// Where it is.
    #[must_use]
    pub fn address(&self) -> SocketAddr {
        self.ports.node(0).client
    }

    /// Another port that is reserved for it, as for TLS.
    #[must_use]
    pub fn spare_port(&self) -> u16 {
        self.ports.node(0).http.port()
    }

    /// Starts it again, with what it had on its disk.
    ///
    /// # Errors
    /// If it does not answer.
    pub async fn run(&mut self) -> anyhow::Result<()> {
        let address = self.address();
        let child = Command::new(&self.program)
            .args(["--bind", &address.ip().to_string()])
            .args(["--port", &address.port().to_string()])
            .args(["--requirepass", &self.password])
            .args(["--save", "", "--appendonly", "yes"])
            .arg("--dir")
            .arg(self.dir.path())
            .stdin(Stdio::null())
            .stdout(Stdio::null())
            .stderr(Stdio::null())
            .kill_on_drop(true)
            .spawn();
        self.running = Some(child.context("starting Redis")?);
        let answers = until("Redis answers", START_LIMIT, || async {
            let asked = self.ask(&["PING"]).await;
            asked.map_err(|error| error.to_string())
        });
        answers.await?;
        Ok(())
    }

    /// Ends it at once.
    ///
    /// # Errors
    /// If it cannot be ended.
    pub async fn kill(&mut self) -> anyhow::Result<()> {
        if let Some(mut running) = self.running.take() {
            running.kill().await?;
        }
        Ok(())
    }

    /// The value of a key; none if there is none.
    ///
    /// # Errors
    /// If it does not answer.
    pub async fn get(&self, key: &str) -> anyhow::Result<Option<String>> {
        self.ask(&["GET", key]).await
    }

    /// Gives a key a value.
    ///
    /// # Errors
    /// If it does not answer.
    pub async fn set(&self, key: &str, value: &str) -> anyhow::Result<()> {
        self.ask(&["SET", key, value]).await.map(drop)
    }

    /// True if it has `WAITAOF`, which came with version 7.2.
    ///
    /// # Errors
    /// If it does not answer.
    pub async fn confirms_writes(&self) -> anyhow::Result<bool> {
        let script = "return redis.REDIS_VERSION_NUM or 0";
        let version = self.ask(&["EVAL", script, "0"]).await?;
        Ok(version.context("no version")?.parse::<u32>()? >= 0x07_02_00)
    }

    /// Sends a command over a connection of its own. Its answer: a line, a value or none.
    ///
    /// # Errors
    /// If it does not answer, or refuses.
    pub async fn ask(&self, words: &[&str]) -> anyhow::Result<Option<String>> {
        let mut stream = BufReader::new(TcpStream::connect(self.address()).await?);
        let mut answer = None;
        for words in [&["AUTH", self.password.as_str()], words] {
            let mut command = format!("*{}\r\n", words.len());
            for word in words {
                command += &format!("${}\r\n{word}\r\n", word.len());
            }
            stream.write_all(command.as_bytes()).await?;
            let mut line = String::new();
            stream.read_line(&mut line).await?;
            let line = line.trim_end();
            answer = match line.split_at_checked(1) {
                Some(("$", "-1")) => None,
                Some(("$", length)) => {
                    let mut value = vec![0; length.parse::<usize>()? + 2];
                    stream.read_exact(&mut value).await?;
                    Some(String::from_utf8(value)?.trim_end().to_owned())
                }
                Some(("+" | ":", rest)) => Some(rest.to_owned()),
                Some(_) | None => bail!("Redis says {line:?}"),
            };
        }
        Ok(answer)
    }
}
