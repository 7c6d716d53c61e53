//! Refuses the commands of Redis that Lockstep does not have.
//!
//! Invariant: every refusal of a command begins with `ERR unknown command`, by which clients detect a missing feature.

use bytes::Bytes;

use super::word;
use crate::service::redis::reply::{Error, quote};

/// How many arguments the refusal of an unknown command quotes.
const QUOTED_ARGUMENTS: usize = 8;

/// Commands, and what to use instead. A name that ends in a dot stands for all commands of a module.
const FAMILIES: &[(&str, &str)] = &[
    (
        "geoadd geodist geohash geopos georadius georadius_ro georadiusbymember georadiusbymember_ro geosearch \
         geosearchstore",
        "Lockstep has no geospatial indexes; keep geohashes in a sorted set",
    ),
    (
        "arcount ardel ardelrange arget argetrange argrep arinfo arinsert arlastitems arlen armget armset arnext arop \
         arring arscan arseek arset increx vadd vcard vdim vemb vgetattr vinfo vismember vlinks vrandmember vrange \
         vrem vsetattr vsim xcfgset xidmprecord xnack",
        "Lockstep has no arrays or vector sets, and few commands that are newer than Redis 8.2",
    ),
    (
        "bf. cf. cms. ft. json. tdigest. topk. ts.",
        "Lockstep has no modules",
    ),
    (
        "asking cluster readonly readwrite sentinel trimslots",
        "Lockstep has no cluster mode or Sentinel; use a standalone client with any node",
    ),
    (
        "failover psync replconf replicaof slaveof sync",
        "Lockstep replicates by itself; every acknowledged write is on a majority's disks",
    ),
    ("fcall fcall_ro", "Lockstep has no functions; use EVAL"),
    (
        "acl bgrewriteaof bgsave debug dump lastsave migrate module restore save shutdown",
        "Lockstep is administered with lockstepctl and its console",
    ),
    ("hotkeys", "use `lockstepctl top`"),
    ("latency", "use SLOWLOG GET, or `lockstepctl slow`"),
    (
        "monitor",
        "use INFO commandstats, `lockstepctl top` or `lockstepctl slow`",
    ),
    (
        "move pfselftest swapdb",
        "Lockstep does not serve it; COMMAND LIST names what it serves",
    ),
];

pub(super) fn refusal(name: &[u8], args: &[Bytes]) -> Error {
    let lower = word(name);
    let stem = lower.split_inclusive('.').next();
    let is_member = |names: &str| names.split(' ').any(|member| Some(member) == stem);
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
