//! Refuses the commands of Redis that Lockstep does not have.
//!
//! Invariant: every refusal begins with `ERR unknown command`, by which clients detect a missing feature.

use bytes::Bytes;

use super::word;
use crate::frontend::redis::reply::{Error, quote};

/// How many arguments the refusal of an unknown command quotes.
const QUOTED_ARGUMENTS: usize = 8;

/// Commands, and what to use instead.
const FAMILIES: &[(&str, &str)] = &[
    (
        "blmove blmpop blpop brpop brpoplpush lindex linsert llen lmove lmpop lpop lpos lpush lpushx lrange lrem lset \
         ltrim rpop rpoplpush rpush rpushx sort sort_ro",
        "Lockstep has no lists; use its queues, natively or through SQS",
    ),
    (
        "sadd scard sdiff sdiffstore sinter sintercard sinterstore sismember smembers smismember smove spop \
         srandmember srem sscan sunion sunionstore",
        "Lockstep has no sets; use a hash, or keys with a common prefix",
    ),
    (
        "bzmpop bzpopmax bzpopmin zadd zcard zcount zdiff zdiffstore zincrby zinter zintercard zinterstore zlexcount \
         zmpop zmscore zpopmax zpopmin zrandmember zrange zrangebylex zrangebyscore zrangestore zrank zrem \
         zremrangebylex zremrangebyrank zremrangebyscore zrevrange zrevrangebylex zrevrangebyscore zrevrank zscan \
         zscore zunion zunionstore geoadd geodist geohash geopos georadius georadiusbymember geosearch geosearchstore",
        "Lockstep has no sorted sets; for jobs with delays or priorities, use its queues",
    ),
    (
        "xack xadd xautoclaim xclaim xdel xgroup xinfo xlen xpending xrange xread xreadgroup xrevrange xsetid xtrim",
        "Lockstep has no streams; use its queues and topics",
    ),
    (
        "psubscribe publish pubsub punsubscribe spublish ssubscribe subscribe sunsubscribe unsubscribe",
        "Lockstep has no pub/sub; use its topics, or watch keys with its own client",
    ),
    (
        "bitcount bitfield bitfield_ro bitop bitpos getbit setbit pfadd pfcount pfmerge",
        "Lockstep has no bitmaps or HyperLogLogs; use GETRANGE and SETRANGE, or counters",
    ),
    (
        "asking cluster readonly readwrite sentinel",
        "Lockstep has no cluster mode or Sentinel; use a standalone client with any node",
    ),
    (
        "failover psync replconf replicaof role slaveof sync wait waitaof",
        "Lockstep replicates by itself; every acknowledged write is on a majority's disks",
    ),
    ("fcall fcall_ro", "Lockstep has no functions; use EVAL"),
    (
        "acl bgrewriteaof bgsave config debug dump lastsave latency memory migrate module monitor object restore save \
         shutdown slowlog",
        "Lockstep is administered with lockstepctl and its console",
    ),
    (
        "copy hrandfield lcs move randomkey swapdb",
        "Lockstep does not serve it; COMMAND LIST names what it serves",
    ),
];

pub(super) fn refusal(name: &[u8], args: &[Bytes]) -> Error {
    let lower = word(name);
    let is_member = |names: &str| names.split(' ').any(|member| member == lower);
    let name = quote(name);
    if let Some((_, advice)) = FAMILIES.iter().find(|(names, _)| is_member(names)) {
        return Error::new(format_args!("unknown command '{name}': {advice}"));
    }
    let quoted = args.iter().take(QUOTED_ARGUMENTS);
    let quoted: Vec<String> = quoted
        .map(|argument| format!("'{}' ", quote(argument)))
        .collect();
    Error::new(format_args!(
        "unknown command '{name}', with args beginning with: {}",
        quoted.concat()
    ))
}
