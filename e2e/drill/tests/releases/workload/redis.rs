//! Every kind of write to each key of a Redis database. None makes the database larger than it was.

use anyhow::{bail, ensure};
use lockstep_harness::cluster::Cluster;
use redis::{AsyncConnectionConfig, Cmd, Value, aio::MultiplexedConnection, cmd, pipe};

/// What a key holds.
#[derive(Debug, PartialEq)]
struct Stored {
    key: String,
    kind: String,
    has_ttl: bool,
    /// Each with its value or score, if the kind has those. Sorted, except in a list.
    elements: Vec<Vec<Vec<u8>>>,
}

/// Checks that no write is refused, and that the database ends up with the same contents.
pub(crate) async fn rewrite(cluster: &Cluster, database: u8) -> anyhow::Result<()> {
    let url = format!("redis://{}/{database}", cluster.addresses(0)?.redis);
    let config = AsyncConnectionConfig::new()
        .set_connection_timeout(None)
        .set_response_timeout(None);
    let mut connection = redis::Client::open(url)?
        .get_multiplexed_async_connection_with_config(&config)
        .await?;
    let before = contents(&mut connection).await?;
    ensure!(!before.is_empty());
    let writes: Vec<_> = before.iter().map(writes).collect();
    // A pipeline may become one log entry, so each has one write for every key.
    for step in 0..writes.iter().map(Vec::len).max().unwrap_or_default() {
        let commands = writes.iter().filter_map(|of_key| of_key.get(step).cloned());
        let replies: Vec<Value> = run(&mut connection, commands).await?;
        let refusal = replies
            .iter()
            .find(|it| matches!(it, Value::ServerError(_)));
        ensure!(refusal.is_none(), "{refusal:?}");
    }
    let after = contents(&mut connection).await?;
    let (had, has) = (before.len(), after.len());
    ensure!(has == had, "{has} of {had} keys are left");
    for (before, after) in before.iter().zip(&after) {
        ensure!(after == before, "was {before:?}\nis {after:?}");
    }
    Ok(())
}

async fn run<T: redis::FromRedisValue>(
    connection: &mut MultiplexedConnection,
    commands: impl Iterator<Item = Cmd>,
) -> anyhow::Result<Vec<T>> {
    let mut pipeline = pipe();
    for command in commands {
        pipeline.add_command(command);
    }
    Ok(pipeline.query_async(connection).await?)
}

fn command(name: &str, key: &str, arguments: &[&[u8]]) -> Cmd {
    let mut command = cmd(name);
    command.arg(key).arg(arguments);
    command
}

async fn contents(connection: &mut MultiplexedConnection) -> anyhow::Result<Vec<Stored>> {
    let mut keys: Vec<String> = cmd("KEYS").arg("*").query_async(connection).await?;
    // Whether the former have expired depends on the date. `writes.sh` writes to the streams.
    keys.retain(|key| !key.ends_with(":timed") && !key.ends_with("stream"));
    keys.sort();
    let of_each = |name| keys.iter().map(move |key| command(name, key, &[]));
    let kinds: Vec<String> = run(connection, of_each("TYPE")).await?;
    let ttls: Vec<i64> = run(connection, of_each("TTL")).await?;
    let mut reads = Vec::new();
    for (key, kind) in keys.iter().zip(&kinds) {
        reads.push(match kind.as_str() {
            "string" => command("MGET", key, &[]),
            "hash" => command("HGETALL", key, &[]),
            "set" => command("SMEMBERS", key, &[]),
            "zset" => command("ZRANGE", key, &[b"0", b"-1", b"WITHSCORES"]),
            "list" => command("LRANGE", key, &[b"0", b"-1"]),
            other => bail!("{key} has the type {other}"),
        });
    }
    let replies: Vec<Vec<Vec<u8>>> = run(connection, reads.into_iter()).await?;
    let all = keys.into_iter().zip(kinds).zip(ttls).zip(replies);
    let all = all.map(|(((key, kind), ttl), reply)| {
        let width = if kind == "hash" || kind == "zset" {
            2
        } else {
            1
        };
        let mut elements: Vec<_> = reply.chunks(width).map(<[_]>::to_vec).collect();
        if kind != "list" {
            elements.sort();
        }
        Stored {
            key,
            kind,
            has_ttl: ttl > 0,
            elements,
        }
    });
    Ok(all.collect())
}

/// Changes the first element in each way that its kind offers, and then puts it back.
fn writes(stored: &Stored) -> Vec<Cmd> {
    let key = stored.key.as_str();
    let write = |name, arguments: &[&[u8]]| command(name, key, arguments);
    let first = &stored.elements[0];
    let (name, value) = (first[0].as_slice(), first[first.len() - 1].as_slice());
    let mut writes = match stored.kind.as_str() {
        "hash" => vec![
            write("HSET", &[name, b"1"]),
            write("HINCRBY", &[name, b"1"]),
            write("HINCRBYFLOAT", &[name, b"1"]),
            write("HDEL", &[name]),
            write("HSETNX", &[name, value]),
        ],
        "set" => vec![write("SREM", &[name]), write("SADD", &[name])],
        "zset" => vec![
            write("ZADD", &[b"1", name]),
            write("ZINCRBY", &[b"1", name]),
            write("ZREM", &[name]),
            write("ZADD", &[value, name]),
        ],
        "list" => vec![
            write("LSET", &[b"0", b""]),
            write("LMOVE", &[key.as_bytes(), b"LEFT", b"RIGHT"]),
            write("RPOP", &[]),
            write("LPUSH", &[name]),
        ],
        _string => vec![
            write("SET", &[b"1", b"KEEPTTL"]),
            write("INCR", &[]),
            write("SETRANGE", &[b"0", b"3"]),
            write("SET", &[value, b"KEEPTTL"]),
        ],
    };
    let renamed = format!("~{}", &key[1..]);
    writes.push(write("RENAME", &[renamed.as_bytes()]));
    writes.push(command("RENAME", &renamed, &[key.as_bytes()]));
    if !stored.has_ttl {
        writes.extend([write("EXPIRE", &[b"3600"]), write("PERSIST", &[])]);
    }
    writes
}
