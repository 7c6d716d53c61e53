//! Refuses the commands of Redis that Lockstep does not have, and recognizes the options that it lacks.
//!
//! Invariant: every refusal of a command begins with `ERR unknown command`, by which clients detect a missing feature.

use bytes::Bytes;

use super::word;
use crate::frontend::redis::reply::{Error, quote};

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
         arring arscan arseek arset delex digest increx msetex vadd vcard vdim vemb vgetattr vinfo vismember \
         vlinks vrandmember vrange vrem vsetattr vsim xackdel xcfgset xdelex xidmprecord xnack",
        "Lockstep serves the commands of Redis 7.0, and this one is newer",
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
        "acl bgrewriteaof bgsave debug dump hotkeys lastsave latency migrate module monitor restore save \
         shutdown slowlog",
        "Lockstep is administered with lockstepctl and its console",
    ),
    (
        "lcs move pfselftest swapdb",
        "Lockstep does not serve it; COMMAND LIST names what it serves",
    ),
];

/// Commands, how many of their first arguments cannot be options, and the options that they have gained since Redis 7.0.
const NEWER_OPTIONS: &[(&str, usize, &str)] = &[
    ("set", 2, "ifeq ifne ifdeq ifdne"),
    ("bitop", 0, "andor diff diff1 one"),
    ("zrank zrevrank", 2, "withscore"),
    ("xadd", 1, "acked delref keepref idmp idmpauto"),
    ("xtrim", 1, "acked delref keepref"),
    ("xreadgroup", 3, "claim"),
];

/// The errors that a command gives for an option that it does not know. `XADD` takes such an option for the id.
const PARSE_ERRORS: [&str; 3] = [
    "ERR syntax error",
    "ERR Invalid stream ID",
    "ERR Wrong number of args",
];

/// The option of a newer Redis that has made a script's request fail with this error, if any.
pub(in crate::frontend::redis) fn newer_option(request: &[Bytes], error: &Error) -> Option<String> {
    if !PARSE_ERRORS
        .into_iter()
        .any(|start| error.0.starts_with(start))
    {
        return None;
    }
    let has = |list: &str, wanted: &str| list.split(' ').any(|member| member == wanted);
    let name = word(request.first()?);
    let (_, fixed, options) = *NEWER_OPTIONS.iter().find(|(names, ..)| has(names, &name))?;
    let mut words = request.iter().skip(1 + fixed).map(|it| word(it));
    words.find(|it| has(options, it))
}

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
