//! Two load generators: `redis-benchmark`, and one that can wait for replicas.
//!
//! `redis-benchmark` cannot send `WAITAOF` after a write. So a replicated Redis is compared by [`own_load`], which gives
//! both servers the same commands and adds one `WAITAOF` to each of Redis's pipelines, in the same packet.
//!
//! Invariant: an error reply fails the measurement.

use std::{
    env,
    io::Write as _,
    net::SocketAddr,
    path::PathBuf,
    time::{Duration, Instant},
};

use anyhow::{Context as _, bail, ensure};
use futures::future::try_join_all;
use lockstep_harness::redis::RedisServer;
use rand::Rng as _;
use tokio::{
    io::{AsyncBufReadExt as _, AsyncWriteExt as _, BufReader},
    net::TcpStream,
    process::Command,
    time::timeout,
};

/// Of every Redis here.
pub(crate) const PASSWORD: &str = "bench";
/// On the primary's disk and one replica's: two of three, as in Lockstep.
const WAIT: &str = "WAITAOF 1 1 0";
/// After this, a measurement counts as stuck.
const LIMIT: Duration = Duration::from_secs(120);

/// A server under load.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Target {
    pub(crate) name: &'static str,
    pub(crate) address: SocketAddr,
    pub(crate) is_redis: bool,
}

impl Target {
    pub(crate) fn redis(name: &'static str, server: &RedisServer) -> Self {
        Self {
            name,
            address: server.address(),
            is_redis: true,
        }
    }
}

/// What clients do.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Load {
    pub(crate) connections: usize,
    /// Requests that each sends before it reads their replies.
    pub(crate) pipeline: usize,
    /// How often each does that.
    pub(crate) turns: usize,
    /// `__rand_int__` at the end of a word stands for a number below this, and `__same__` for the last such number.
    pub(crate) range: u32,
}

impl Load {
    pub(crate) const fn requests(self) -> usize {
        self.connections * self.pipeline * self.turns
    }
}

/// Runs `redis-benchmark` with one command, and returns the rate a second.
pub(crate) async fn redis_benchmark(
    target: Target,
    load: Load,
    request: &str,
) -> anyhow::Result<f64> {
    let server = env::var_os("LOCKSTEP_REDIS").map(PathBuf::from);
    let beside = server.map(|server| server.with_file_name("redis-benchmark"));
    let program = beside
        .filter(|it| it.is_file())
        .unwrap_or_else(|| "redis-benchmark".into());
    let mut command = Command::new(&program);
    command.args(["--csv", "-h", &target.address.ip().to_string()]);
    command.args(["-p", &target.address.port().to_string()]);
    command.args(["-c", &load.connections.to_string()]);
    command.args(["-P", &load.pipeline.to_string()]);
    command.args(["-n", &load.requests().to_string()]);
    command.args(["-r", &load.range.to_string()]);
    if target.is_redis {
        command.args(["-a", PASSWORD]);
    }
    command.args(request.split(' ')).kill_on_drop(true);
    let output = timeout(LIMIT, command.output()).await?;
    let output = output.with_context(|| format!("running {}", program.display()))?;
    let said = String::from_utf8_lossy(&output.stderr);
    ensure!(output.status.success(), "redis-benchmark failed: {said}");
    rate(&String::from_utf8_lossy(&output.stdout)).context("redis-benchmark printed no rate")
}

fn rate(csv: &str) -> Option<f64> {
    csv.lines()
        .find_map(|line| line.split(',').nth(1)?.trim_matches('"').parse().ok())
}

/// The same for a request that may have several commands, with `;` between them. A Redis has to confirm each pipeline
/// with `WAITAOF`.
pub(crate) async fn own_load(target: Target, load: Load, request: &str) -> anyhow::Result<f64> {
    let connections = try_join_all((0..load.connections).map(|_| Connection::open(target))).await?;
    let began = Instant::now();
    let clients = connections.into_iter().map(|mut connection| async move {
        for _ in 0..load.turns {
            for _ in 0..load.pipeline {
                connection.queue(request, load.range)?;
            }
            if target.is_redis {
                connection.queue(WAIT, 1)?;
            }
            connection.flush().await?;
        }
        anyhow::Ok(())
    });
    timeout(LIMIT, try_join_all(clients)).await??;
    Ok(load.requests() as f64 / began.elapsed().as_secs_f64())
}

pub(crate) struct Connection {
    stream: BufReader<TcpStream>,
    queued: Vec<u8>,
    /// Replies that are due, and items of those that are arrays.
    due: usize,
}

impl Connection {
    pub(crate) async fn open(target: Target) -> anyhow::Result<Self> {
        let stream = TcpStream::connect(target.address).await?;
        stream.set_nodelay(true)?;
        let mut connection = Self {
            stream: BufReader::new(stream),
            queued: Vec::new(),
            due: 0,
        };
        if target.is_redis {
            connection.call(&format!("AUTH {PASSWORD}")).await?;
        }
        Ok(connection)
    }

    /// The last line of the reply.
    pub(crate) async fn call(&mut self, request: &str) -> anyhow::Result<String> {
        self.queue(request, 1)?;
        timeout(LIMIT, self.flush()).await?
    }

    /// Advances a cursor by one `SCAN`, and returns the number of keys.
    pub(crate) async fn scan(
        &mut self,
        cursor: &mut String,
        count: usize,
    ) -> anyhow::Result<usize> {
        self.queue(&format!("SCAN {cursor} COUNT {count}"), 1)?;
        self.stream.write_all(&self.queued).await?;
        self.queued.clear();
        let mut lines = <[String; 4]>::default();
        for line in &mut lines {
            timeout(LIMIT, self.stream.read_line(line)).await??;
            ensure!(!line.starts_with('-'), "the server says {line:?}");
        }
        let [_pair, _length, next, keys] = lines;
        next.trim_end().clone_into(cursor);
        let keys = keys.trim_end().trim_start_matches('*').parse()?;
        self.due = keys;
        timeout(LIMIT, self.flush()).await??;
        Ok(keys)
    }

    fn queue(&mut self, request: &str, range: u32) -> anyhow::Result<()> {
        let (out, mut number) = (&mut self.queued, 0);
        for command in request.split(';') {
            self.due += 1;
            write!(out, "*{}\r\n", command.split(' ').count())?;
            for word in command.split(' ') {
                let random = word.strip_suffix("__rand_int__");
                if random.is_some() {
                    number = rand::rng().random_range(0..range);
                }
                match random.or_else(|| word.strip_suffix("__same__")) {
                    Some(start) => write!(out, "${}\r\n{start}{number:012}\r\n", start.len() + 12)?,
                    None => write!(out, "${}\r\n{word}\r\n", word.len())?,
                }
            }
        }
        Ok(())
    }

    async fn flush(&mut self) -> anyhow::Result<String> {
        self.stream.write_all(&self.queued).await?;
        self.queued.clear();
        let mut line = String::new();
        while self.due > 0 {
            self.due -= 1;
            line.clear();
            self.stream.read_line(&mut line).await?;
            match line.trim_end().split_at_checked(1) {
                Some(("+" | ":", _)) => {}
                Some(("*", count)) => self.due += count.parse::<usize>()?,
                // No value here has a line break. A nil is an error: popping an empty list would be too cheap.
                Some(("$", length)) if length != "-1" => {
                    line.clear();
                    self.stream.read_line(&mut line).await?;
                }
                Some(_) | None => bail!("the server says {line:?}"),
            }
        }
        line.truncate(line.trim_end().len());
        Ok(line)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_rate_is_read_from_the_row_that_has_one() {
        let csv = "\"test\",\"rps\",\"avg_latency_ms\"\n\"LPOP mylist\",\"1250.50\",\"0.2\"\n";
        assert_eq!(rate(csv), Some(1_250.5));
    }
}
