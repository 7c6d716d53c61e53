//! Two load generators: `redis-benchmark`, and one that can wait for replicas.
//!
//! `redis-benchmark` cannot send `WAITAOF` after a write. So a replicated Redis is compared by [`own_load`], which gives
//! both servers the same commands and adds one `WAITAOF` to each of Redis's pipelines, in the same packet.
//!
//! Invariant: the rate of [`own_load`] is that of the time in which all of its connections are at work.

use std::{cell::Cell, env, net::SocketAddr, path::PathBuf, time::Instant};

use anyhow::{Context as _, ensure};
use futures::future::try_join_all;
use rand::RngExt as _;
use tokio::{process::Command, time::timeout};

use crate::resp::{Connection, LIMIT, Request, prompter::Prompter, servers::RedisServers};

/// A server under load.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Target {
    pub(crate) name: &'static str,
    pub(crate) address: SocketAddr,
    pub(crate) is_redis: bool,
}

impl Target {
    pub(crate) fn redis(name: &'static str, servers: &RedisServers) -> Self {
        Self {
            name,
            address: servers.primary,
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
    let opening = (0..load.connections).map(|_| Connection::open(target.address));
    let connections = try_join_all(opening).await?;
    let prompter = match target.is_redis {
        true => Some(Prompter::start(target.address).await?),
        false => None,
    };
    let (request, prompter) = (&Request::new(request), prompter.as_ref());
    let (answered, rate, began) = (&Cell::new(0_usize), &Cell::new(None::<f64>), Instant::now());
    let clients = connections.into_iter().map(|mut connection| async move {
        for _ in 0..load.turns {
            for _ in 0..load.pipeline {
                connection.queue(request, || rand::rng().random_range(0..load.range));
            }
            match prompter {
                Some(prompter) => prompter.confirm(&mut connection).await?,
                None => connection.flush().await?,
            }
            answered.set(answered.get() + load.pipeline);
        }
        // The first connection that has finished ends the steady load.
        let so_far = answered.get() as f64 / began.elapsed().as_secs_f64();
        rate.set(rate.get().or(Some(so_far)));
        anyhow::Ok(())
    });
    timeout(LIMIT, try_join_all(clients)).await??;
    rate.get().context("there is no connection")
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
