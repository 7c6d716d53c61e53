//! What applications send to the Redis port, beside Redis.
//!
//! Invariant: the database holds only the keys of the load, and every key that a load reads exists.

use super::{
    Options, Row,
    port::Port,
    samples::Samples,
    traffic::{self, Traffic},
};
use crate::resp::{Request, servers::Durability};

pub(super) const KEYS: u32 = 100_000;
pub(super) const VALUE_BYTES: usize = 100;
const LARGE_KEYS: u32 = 2_000_000;
const LARGE_VALUE_BYTES: usize = 200;
/// The large database is measured so many times longer, a minute by default, to meet snapshots and rewritten logs.
const LARGE_SPANS: u32 = 12;

pub(super) const GET: &str = "GET key:__rand_int__";
pub(super) const SET: &str = "SET key:__rand_int__ VALUE";
const INCR: &str = "INCR key:__rand_int__";
const HGETALL: &str = "HGETALL key:__rand_int__";
const COUNTERS: &str = "SET key:__rand_int__ 0";
const HASHES: &str = "HSET key:__rand_int__ user 1234 seen 0 data VALUE";
const SESSIONS: &str = "HSET key:__rand_int__ user 1234 seen 0 data VALUE;EXPIRE key:__same__ 3600";
const SORTED_SETS: &str = "ZADD key:__rand_int__ 1 first 2 second 3 VALUE";
const XADD: &str = "XADD key:__rand_int__ * data VALUE";
const XADD_TRIMMED: &str = "XADD events MAXLEN ~ 10000 * job __rand_int__ data VALUE";

/// Counts requests in a fixed window.
const LIMITER: &str = "local count = redis.call('INCR', KEYS[1])
if count == 1 then redis.call('PEXPIRE', KEYS[1], ARGV[1]) end
return count";
/// Updates a hash that has the expected owner.
const CHECK_AND_SET: &str = "local fields = redis.call('HMGET', KEYS[1], 'user', 'seen')
if fields[1] ~= ARGV[1] then return redis.error_reply('ERR another owner') end
return redis.call('HSET', KEYS[1], 'seen', tonumber(fields[2]) + 1)";

/// In its requests, `VALUE` stands for a value and `SCRIPT` for the hash of its script.
#[derive(Clone, Copy)]
pub(super) struct Load {
    row: Row,
    pub(super) name: &'static str,
    /// The least rate, as a multiple of the peer's.
    pub(super) goal: f64,
    /// Writes a key before the load begins.
    fill: &'static str,
    read: &'static str,
    write: &'static str,
    /// The share of writes.
    writes: f64,
    pipeline: u32,
    script: Option<&'static str>,
}

const fn read(name: &'static str, goal: f64, fill: &'static str, read: &'static str) -> Load {
    Load {
        row: Row::Reads,
        name,
        goal,
        fill,
        read,
        write: "",
        writes: 0.0,
        pipeline: 1,
        script: None,
    }
}

const fn write(name: &'static str, goal: f64, fill: &'static str, write: &'static str) -> Load {
    Load {
        row: Row::Writes,
        write,
        writes: 1.0,
        ..read(name, goal, fill, "")
    }
}

impl Load {
    const fn pipelined(mut self) -> Self {
        self.pipeline = 16;
        self
    }

    /// With one write to nine reads.
    const fn mixed_with(mut self, write: &'static str) -> Self {
        self.row = Row::Mixed;
        self.write = write;
        self.writes = 0.1;
        self
    }

    const fn of_script(mut self, script: &'static str) -> Self {
        self.row = Row::Scripts;
        self.script = Some(script);
        self
    }
}

const LOADS: &[Load] = &[
    read("get", 0.8, SET, GET),
    read("get_pipelined", 1.5, SET, GET).pipelined(),
    read("hgetall", 0.8, HASHES, HGETALL),
    read(
        "lrange",
        0.8,
        "RPUSH key:__rand_int__ first second VALUE",
        "LRANGE key:__rand_int__ 0 -1",
    ),
    read(
        "smembers",
        0.8,
        "SADD key:__rand_int__ first second VALUE",
        "SMEMBERS key:__rand_int__",
    ),
    read("zrange", 0.8, SORTED_SETS, "ZRANGE key:__rand_int__ 0 -1"),
    read("strings", 1.15, SET, GET).mixed_with(SET),
    read("sessions", 1.15, SESSIONS, HGETALL)
        .mixed_with("HSET key:__rand_int__ data VALUE;EXPIRE key:__same__ 3600"),
    write("set", 1.5, SET, SET),
    write("set_pipelined", 2.0, SET, SET).pipelined(),
    write("incr", 1.5, COUNTERS, INCR),
    write("incr_pipelined", 2.0, COUNTERS, INCR).pipelined(),
    write(
        "transaction",
        1.5,
        COUNTERS,
        "MULTI;INCR key:__rand_int__;EXPIRE key:__same__ 3600;EXEC",
    ),
    write(
        "hset",
        1.5,
        HASHES,
        "HSET key:__rand_int__ seen __rand_int__",
    ),
    write(
        "zincrby",
        1.5,
        SORTED_SETS,
        "ZINCRBY key:__rand_int__ 1 first",
    ),
    write("xadd", 1.5, XADD, XADD),
    write("xadd_trimmed", 1.5, XADD_TRIMMED, XADD_TRIMMED),
    write(
        "limiter",
        1.5,
        COUNTERS,
        "EVALSHA SCRIPT 1 key:__rand_int__ 3600000",
    )
    .of_script(LIMITER),
    write(
        "check_and_set",
        1.5,
        HASHES,
        "EVALSHA SCRIPT 1 key:__rand_int__ 1234",
    )
    .of_script(CHECK_AND_SET),
    Load {
        row: Row::Large,
        ..write("large_set", 1.0, SET, SET).pipelined()
    },
];

pub(super) fn of(row: Row) -> impl Iterator<Item = &'static Load> {
    LOADS.iter().filter(move |load| load.row == row)
}

/// Reads are compared with a single Redis, which has no replicas to feed.
pub(super) fn peer_of(row: Row) -> Durability {
    match row == Row::Reads {
        true => Durability::Synced,
        false => Durability::Replicated,
    }
}

pub(super) async fn measure(
    row: Row,
    options: &Options,
    samples: &mut Samples,
) -> anyhow::Result<()> {
    for turn in options.turns(&[peer_of(row)]) {
        samples.prefix = turn.prefix;
        let Some(mut port) = Port::start(&turn, samples).await? else {
            continue;
        };
        for load in of(row).filter(|load| options.wants(load.name)) {
            let ran = Box::pin(run(&port, load, turn.round, options, samples)).await;
            ran.map_err(|error| port.explain(error.context(load.name)))?;
        }
    }
    Ok(())
}

async fn run(
    port: &Port,
    load: &Load,
    round: u32,
    options: &Options,
    samples: &mut Samples,
) -> anyhow::Result<()> {
    let mut span = options.span();
    let (keys, value_bytes) = match load.row == Row::Large {
        true => (options.keys(LARGE_KEYS), LARGE_VALUE_BYTES),
        false => (options.keys(KEYS), VALUE_BYTES),
    };
    if load.row == Row::Large && !options.quick {
        span.measured *= LARGE_SPANS;
    }
    let mut hash = String::new();
    if let Some(script) = load.script {
        // A space would end the word.
        let script = script.replace(' ', "\t");
        hash = port.call_each(&format!("SCRIPT LOAD {script}")).await?;
    }
    let value = "v".repeat(value_bytes);
    let request =
        |text: &str| Request::new(&text.replace("VALUE", &value).replace("SCRIPT", &hash));
    let fill = match load.fill == SET {
        true => Request::strings(value_bytes),
        false => request(load.fill),
    };
    port.refill(&fill, keys).await?;
    port.settle().await?;
    let traffic = Traffic {
        read: request(load.read),
        write: request(load.write),
        writes: load.writes,
        pipeline: load.pipeline,
        keys,
        rate: None,
        seed: round.into(),
    };
    let run = traffic::run(port, traffic, span, 1).await?;
    let name = format!("{}_{}", load.name, port.name);
    samples.record_timed(&name, &run.all, run.seconds, run.usage);
    Ok(())
}
