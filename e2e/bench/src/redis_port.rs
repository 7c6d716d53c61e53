//! Lockstep's Redis port beside Redis, with `redis-benchmark` and with a client that can wait for replicas.
//!
//! `redis-benchmark` cannot send `WAITAOF` after a write. So a replicated Redis is compared by [`own_load`], which gives
//! both servers the same commands and adds one `WAITAOF` to each of Redis's pipelines, in the same packet.
//!
//! Invariant: a ratio is of two rates that one load generator measured in one run.

use std::{
    net::SocketAddr,
    path::Path,
    time::{Duration, Instant},
};

use anyhow::{Context as _, ensure};
use futures::future::try_join_all;
use lockstep_harness::{poll::until, redis::RedisServer};
use rand::Rng as _;
use tokio::{
    io::{AsyncBufReadExt as _, AsyncWriteExt as _, BufReader},
    net::TcpStream,
    process::Command,
};

/// Of every Redis here.
const PASSWORD: &str = "bench";
/// How long a replica may take to catch up.
const SYNC_LIMIT: Duration = Duration::from_secs(60);
/// On the primary's disk and one replica's: two of three, as in Lockstep.
const WAIT: [&str; 4] = ["WAITAOF", "1", "1", "0"];

/// A server under load.
#[derive(Clone, Copy, Debug)]
pub struct Target {
    /// In tables and figures.
    pub name: &'static str,
    /// Where it listens.
    pub address: SocketAddr,
    /// True for a Redis, which has a password.
    pub is_redis: bool,
}

/// What clients do.
#[derive(Clone, Copy, Debug)]
pub struct Load {
    /// How many there are.
    pub connections: usize,
    /// Commands that each sends before it reads their replies.
    pub pipeline: usize,
    /// Keys to choose from; 1 makes one hot key, as `redis-benchmark` has by default.
    pub keys: u32,
}

/// Starts a Redis that syncs every write before it answers.
///
/// # Errors
/// If there is none, or it does not answer.
pub async fn synced_redis() -> anyhow::Result<RedisServer> {
    let server = RedisServer::start(PASSWORD).await?;
    let server = server.context("there is no Redis: name its server in LOCKSTEP_REDIS")?;
    for (name, value) in [
        ("appendfsync", "always"),
        ("masterauth", PASSWORD),
        ("repl-diskless-sync-delay", "0"),
    ] {
        server.ask(&["CONFIG", "SET", name, value]).await?;
    }
    Ok(server)
}

/// Starts another one as a replica.
///
/// # Errors
/// If it does not catch up.
pub async fn replica_of(primary: &RedisServer) -> anyhow::Result<RedisServer> {
    let replica = synced_redis().await?;
    let address = primary.address();
    let (host, port) = (address.ip().to_string(), address.port().to_string());
    replica.ask(&["REPLICAOF", &host, &port]).await?;
    let caught_up = until("the replica has caught up", SYNC_LIMIT, || async {
        let info = replica.ask(&["INFO"]).await.map_err(|it| it.to_string())?;
        let info = info.unwrap_or_default();
        let wanted = ["master_link_status:up", "aof_rewrite_in_progress:0"];
        match wanted.iter().find(|line| !info.contains(**line)) {
            Some(missing) => Err(format!("it does not say {missing}")),
            None => Ok(()),
        }
    });
    caught_up.await?;
    Ok(replica)
}

/// Runs `redis-benchmark -t get,set,incr`: each command's name in lower case, and its rate a second.
///
/// # Errors
/// If it fails, as it does when a server answers with an error.
pub async fn redis_benchmark(
    program: &Path,
    target: Target,
    load: Load,
    requests: usize,
) -> anyhow::Result<Vec<(String, f64)>> {
    let mut command = Command::new(program);
    command.args(["-t", "get,set,incr", "--csv"]);
    command.args(["-h", &target.address.ip().to_string()]);
    command.args(["-p", &target.address.port().to_string()]);
    command.args(["-c", &load.connections.to_string()]);
    command.args(["-P", &load.pipeline.to_string()]);
    command.args(["-n", &requests.to_string()]);
    if load.keys > 1 {
        command.args(["-r", &load.keys.to_string()]);
    }
    if target.is_redis {
        command.args(["-a", PASSWORD]);
    }
    let output = command.kill_on_drop(true).output().await;
    let output = output.with_context(|| format!("running {}", program.display()))?;
    let rates = rates(&String::from_utf8_lossy(&output.stdout));
    ensure!(
        output.status.success() && rates.len() == 3,
        "redis-benchmark failed on {}: {}",
        target.name,
        String::from_utf8_lossy(&output.stderr)
    );
    Ok(rates)
}

fn rates(csv: &str) -> Vec<(String, f64)> {
    let rate = |line: &str| {
        let mut cells = line.split(',').map(|cell| cell.trim_matches('"'));
        Some((cells.next()?.to_lowercase(), cells.next()?.parse().ok()?))
    };
    csv.lines().filter_map(rate).collect()
}

/// Sends `set` or `incr` for some time, as `redis-benchmark` does, and returns the rate a second. A Redis has to confirm
/// each pipeline with `WAITAOF`.
///
/// # Errors
/// If a connection fails, or a server answers with an error.
pub async fn own_load(
    target: Target,
    load: Load,
    name: &str,
    time: Duration,
) -> anyhow::Result<f64> {
    let connections = try_join_all((0..load.connections).map(|_| connect(target))).await?;
    let began = Instant::now();
    let clients = connections.into_iter().map(|mut stream| async move {
        let (mut done, mut request) = (0, Vec::new());
        while began.elapsed() < time {
            request.clear();
            for _ in 0..load.pipeline {
                let key = format!("{name}:{:012}", rand::rng().random_range(0..load.keys));
                match name {
                    "set" => encode(&["SET", &key, "xxx"], &mut request),
                    _ => encode(&["INCR", &key], &mut request),
                }
            }
            let mut lines = load.pipeline;
            if target.is_redis {
                encode(&WAIT, &mut request);
                // An array of two numbers.
                lines += 3;
            }
            exchange(&mut stream, &request, lines).await?;
            done += load.pipeline;
        }
        anyhow::Ok(done)
    });
    let done: usize = try_join_all(clients).await?.into_iter().sum();
    Ok(done as f64 / began.elapsed().as_secs_f64())
}

async fn connect(target: Target) -> anyhow::Result<BufReader<TcpStream>> {
    let stream = TcpStream::connect(target.address).await?;
    stream.set_nodelay(true)?;
    let (mut stream, mut request) = (BufReader::new(stream), Vec::new());
    if target.is_redis {
        encode(&["AUTH", PASSWORD], &mut request);
        exchange(&mut stream, &request, 1).await?;
    }
    Ok(stream)
}

fn encode(words: &[&str], out: &mut Vec<u8>) {
    out.extend_from_slice(format!("*{}\r\n", words.len()).as_bytes());
    for word in words {
        out.extend_from_slice(format!("${}\r\n{word}\r\n", word.len()).as_bytes());
    }
}

/// Sends a request, and reads so many lines of replies.
async fn exchange(
    stream: &mut BufReader<TcpStream>,
    request: &[u8],
    lines: usize,
) -> anyhow::Result<()> {
    stream.write_all(request).await?;
    let mut line = String::new();
    for _ in 0..lines {
        line.clear();
        stream.read_line(&mut line).await?;
        ensure!(
            line.starts_with(['+', ':', '*']),
            "the server says {line:?}"
        );
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn rates_are_read_from_the_rows_that_have_one() {
        let csv = "\"test\",\"rps\",\"avg_latency_ms\"\n\"SET\",\"1250.50\",\"0.2\"\n\"GET\",\"9\",\"0.1\"\n";
        let expected = [("set".to_owned(), 1_250.5), ("get".to_owned(), 9.0)];
        assert_eq!(rates(csv), expected);
    }
}
