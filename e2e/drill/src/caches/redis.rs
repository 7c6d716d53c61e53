//! A client that uses the hot keys through the Redis port: with plain commands, in transactions, and in scripts.
//!
//! Each transaction and script also moves 1 from one account to another, and reads check that their sum is 0. A write
//! whose answer is lost is not repeated: it may take effect once, at any later time.

use std::{net::SocketAddr, sync::Arc, time::Duration};

use anyhow::bail;
use rand::{RngExt as _, SeedableRng as _, rngs::StdRng};
use redis::{
    AsyncConnectionConfig, Cmd, FromRedisValue, RedisError, RedisResult, Value,
    aio::MultiplexedConnection, cmd,
};
use tokio::time::{sleep, timeout};
use tokio_util::sync::CancellationToken;

use super::{HOT, Ledger, client::choose, key::Deed, ledger::KeyName};
use crate::{history::Moment, linear::Span};

/// The namespace of database 0.
pub const NAMESPACE: &str = "redis-0";
const ACCOUNTS: [&str; 2] = ["account/from", "account/to"];
/// How long it waits for an answer. Every write that it gives up makes the history harder to judge.
pub(super) const PATIENCE: Duration = Duration::from_secs(6);
/// Pause after a failure.
pub(super) const PAUSE: Duration = Duration::from_millis(200);
/// Longest pause between operations, in milliseconds.
pub(super) const MAX_THINKING_MS: u64 = 20;
/// One operation in so many is the last on its connection.
pub(super) const STAY: u32 = 40;

/// Runs the command in `ARGV` on `KEYS[1]`, between the two halves of a transfer.
const COMMAND: &str = "redis.call('DECR', KEYS[2])
local reply = redis.call(ARGV[1], KEYS[1], unpack(ARGV, 2))
redis.call('INCR', KEYS[3])
return reply";
/// Sets `KEYS[1]` to `ARGV[2]` if it is `ARGV[1]`.
const SWAP: &str = "if redis.call('GET', KEYS[1]) ~= ARGV[1] then return 0 end
redis.call('DECR', KEYS[2])
redis.call('SET', KEYS[1], ARGV[2])
redis.call('INCR', KEYS[3])
return 1";

#[derive(Clone, Copy, Debug)]
enum Form {
    Plain,
    Transaction,
    Script,
}

pub(super) struct User {
    nodes: Vec<SocketAddr>,
    ledger: Arc<Ledger>,
    rng: StdRng,
    /// The value that it saw last.
    seen: i64,
}

/// One operation on one connection.
struct Attempt<'a> {
    connection: &'a mut MultiplexedConnection,
    ledger: &'a Ledger,
    key: Vec<u8>,
    form: Form,
    /// True once a command is sent that may write.
    may_have_written: bool,
}

impl User {
    pub(super) fn new(nodes: &[SocketAddr], ledger: &Arc<Ledger>, seed: u64) -> Self {
        Self {
            nodes: nodes.to_vec(),
            ledger: Arc::clone(ledger),
            rng: StdRng::seed_from_u64(seed),
            seen: 0,
        }
    }

    pub(super) async fn run(mut self, stop: CancellationToken) -> anyhow::Result<()> {
        let served = self.ledger.progress.add_client();
        while !stop.is_cancelled() {
            let Some(mut connection) = connect(&self.nodes, &mut self.rng).await else {
                sleep(PAUSE).await;
                continue;
            };
            while !stop.is_cancelled() && !self.rng.random_ratio(1, STAY) {
                let key = self.ledger.key(self.rng.random_range(0..HOT));
                if !self.carry_out(&mut connection, key).await? {
                    sleep(PAUSE).await;
                    break;
                }
                served.increment();
                let thinking = self.rng.random_range(0..=MAX_THINKING_MS);
                sleep(Duration::from_millis(thinking)).await;
            }
        }
        Ok(())
    }

    /// Does something to a key, and records it. False if the connection is not to be used again.
    async fn carry_out(
        &mut self,
        connection: &mut MultiplexedConnection,
        key: KeyName,
    ) -> anyhow::Result<bool> {
        let deed = choose(&mut self.rng, key, self.seen);
        let mut attempt = Attempt {
            connection,
            ledger: &self.ledger,
            key: key.bytes().into(),
            form: match self.rng.random_range(0..3) {
                0 => Form::Plain,
                1 => Form::Transaction,
                _ => Form::Script,
            },
            may_have_written: false,
        };
        let begun = self.ledger.now();
        let answer = timeout(PATIENCE, attempt.run(deed)).await;
        let (ended, deed) = match answer {
            Ok(Ok(Some(done))) => (self.ledger.now(), done),
            Ok(Ok(None)) => return Ok(true),
            Ok(Err(error)) if error.code() == Some("TRYAGAIN") => return Ok(false),
            Ok(Err(error)) if error.code() == Some("OOM") && self.ledger.allows_out_of_memory() => {
                return Ok(false);
            }
            Ok(Err(error)) if !is_unknown(&error) => {
                bail!("{deed:?} as {:?} is refused: {error}", attempt.form)
            }
            Ok(Err(_)) | Err(_) if attempt.may_have_written => (Moment::NEVER, deed),
            Ok(Err(_)) | Err(_) => return Ok(false),
        };
        if let Deed::Get(seen) = deed {
            self.seen = seen.unwrap_or(0);
        }
        self.ledger.record_redis(key, Span { begun, ended, deed });
        Ok(ended < Moment::NEVER)
    }
}

/// A connection to any node that answers.
pub(super) async fn connect(
    nodes: &[SocketAddr],
    rng: &mut StdRng,
) -> Option<MultiplexedConnection> {
    let node = nodes.get(rng.random_range(0..nodes.len()))?;
    let client = redis::Client::open(format!("redis://{node}")).ok()?;
    let config = AsyncConnectionConfig::new().set_response_timeout(None);
    let connecting = client.get_multiplexed_async_connection_with_config(&config);
    timeout(PATIENCE, connecting).await.ok()?.ok()
}

pub(super) fn is_unknown(error: &RedisError) -> bool {
    error.is_io_error()
        || error.is_connection_dropped()
        || error.to_string().contains("UNKNOWN_OUTCOME")
}

impl Attempt<'_> {
    /// What was done, with its answer; none if a watched key has changed.
    async fn run(&mut self, deed: Deed) -> RedisResult<Option<Deed>> {
        Ok(match deed {
            Deed::Get(_) => Some(Deed::Get(self.get().await?)),
            Deed::Put(value) => self.write::<Value>("SET", Some(value)).await?.map(|_| deed),
            Deed::Add(_) => self.write("INCR", None).await?.map(Some).map(Deed::Add),
            Deed::Delete(_) => self.write("DEL", None).await?.map(Some).map(Deed::Delete),
            Deed::Swap { from, to, .. } => {
                let done = self.swap(from, to).await?;
                done.map(|_| Deed::Swap { from, to, done })
            }
        })
    }

    async fn ask<T: FromRedisValue>(&mut self, command: &Cmd) -> RedisResult<T> {
        command.query_async(self.connection).await
    }

    async fn get(&mut self) -> RedisResult<Option<i64>> {
        let key = self.key.clone();
        let all = match self.form {
            Form::Plain => return self.ask(cmd("GET").arg(key)).await,
            Form::Transaction => cmd("MGET").arg(key).arg(&ACCOUNTS).clone(),
            Form::Script => self.script("return redis.call('MGET', unpack(KEYS))"),
        };
        let (value, from, to): (Option<i64>, Option<i64>, Option<i64>) = self.ask(&all).await?;
        if from.unwrap_or(0) + to.unwrap_or(0) != 0 {
            let what = format!("a read saw half of a transfer: {from:?} and {to:?}");
            self.ledger.violate(what);
        }
        Ok(value)
    }

    async fn write<T: FromRedisValue>(
        &mut self,
        name: &str,
        value: Option<i64>,
    ) -> RedisResult<Option<T>> {
        let plain = cmd(name).arg(&self.key).arg(value).clone();
        let command = match self.form {
            Form::Plain => plain,
            Form::Transaction => return self.transaction(&plain).await,
            Form::Script => self.script(COMMAND).arg(name).arg(value).clone(),
        };
        self.may_have_written = true;
        self.ask(&command).await.map(Some)
    }

    async fn swap(&mut self, from: i64, to: i64) -> RedisResult<Option<bool>> {
        let key = self.key.clone();
        if let Form::Script = self.form {
            self.may_have_written = true;
            let script = self.script(SWAP).arg(from).arg(to).clone();
            return self.ask(&script).await.map(Some);
        }
        self.ask::<()>(cmd("WATCH").arg(&key)).await?;
        if self.ask::<Option<i64>>(cmd("GET").arg(&key)).await? != Some(from) {
            self.ask::<()>(&cmd("UNWATCH")).await?;
            return Ok(Some(false));
        }
        let set: Option<Value> = self.transaction(cmd("SET").arg(key).arg(to)).await?;
        Ok(set.map(|_| true))
    }

    /// Runs a command between the two halves of a transfer.
    async fn transaction<T: FromRedisValue>(&mut self, command: &Cmd) -> RedisResult<Option<T>> {
        let [from, to] = ACCOUNTS;
        self.ask::<()>(&cmd("MULTI")).await?;
        self.ask::<()>(cmd("DECR").arg(from)).await?;
        self.ask::<()>(command).await?;
        self.ask::<()>(cmd("INCR").arg(to)).await?;
        self.may_have_written = true;
        let replies: Option<(i64, T, i64)> = self.ask(&cmd("EXEC")).await?;
        Ok(replies.map(|(from, reply, to)| {
            if from + to != 0 {
                let what = format!("a transaction saw half of a transfer: {from} and {to}");
                self.ledger.violate(what);
            }
            reply
        }))
    }

    fn script(&self, source: &str) -> Cmd {
        let mut eval = cmd("EVAL");
        eval.arg(source).arg(3).arg(&self.key).arg(&ACCOUNTS);
        eval
    }
}
