//! The commands of streams, and what they share: ids, entries in replies, and the lookup of groups.
//!
//! Invariant: a command checks all its arguments before its first edit, so an error leaves the stream as it was.

mod append;
mod claim;
mod delete;
mod groups;
mod info;
mod progress;
mod read;
mod trim;

use std::ops::RangeInclusive;

use bytes::Bytes;
use lockstep_model::cache::{
    collection::{
        Collection, Edit,
        stream::{Group, StreamEdit, StreamEntry, StreamId},
    },
    id::Kind,
};

pub(crate) use self::read::open_positions;
pub(super) use self::read::{keys, wait};
use super::{
    Action::{Read, Write},
    Keys::{First, Second, Streams},
    Row,
    elements::ReplyBuilder,
};
use crate::service::redis::{
    reply::{self, Error, Outcome, Reply, quote},
    store::Store,
};

#[rustfmt::skip]
pub(super) const ROWS: &[Row] = &[
    ("xack", -4, First, Write(groups::xack)),
    ("xackdel", -6, First, Write(delete::xackdel)),
    ("xadd", -5, First, Write(append::xadd)),
    ("xautoclaim", -6, First, Write(claim::xautoclaim)),
    ("xclaim", -6, First, Write(claim::xclaim)),
    ("xdel", -3, First, Write(delete::xdel)),
    ("xdelex", -5, First, Write(delete::xdelex)),
    ("xgroup", -2, Second, Write(groups::xgroup)),
    ("xinfo", -2, Second, Read(info::xinfo)),
    ("xlen", 2, First, Read(read::xlen)),
    ("xpending", -3, First, Read(groups::xpending)),
    ("xrange", -4, First, Read(|store, args| read::xrange(store, args, false))),
    ("xread", -4, Streams, Read(|store, args| read::xread(store, args, false))),
    ("xreadgroup", -7, Streams, Write(|store, args| read::xread(store, args, true))),
    ("xrevrange", -4, First, Read(|store, args| read::xrange(store, args, true))),
    ("xsetid", -3, First, Write(append::xsetid)),
    ("xtrim", -4, First, Write(append::xtrim)),
];

/// Most entries in one of the nodes in which Redis keeps a stream. Programs see them in approximate trims and in `XINFO`.
const NODE_ENTRIES: usize = 100;
/// Longest text of an id that Redis reads.
const MAX_ID_BYTES: usize = 127;
/// A new worker must be able to drain a full database. But nothing removes a consumer, so those beyond this many in a group
/// count as new data.
const MAX_EXEMPT_CONSUMERS: usize = 1_024;
/// So does one with a longer name.
const MAX_EXEMPT_NAME_BYTES: usize = 256;
/// A consumer that gets nothing is noted as seen once in so many milliseconds. Or each poll would be a write to the log.
const SEEN_RESOLUTION_MS: u64 = 100;

const INVALID_ID: Error =
    Error::fixed("ERR Invalid stream ID specified as stream command argument");

fn bad_subcommand(command: &str, name: &[u8]) -> Error {
    let name = quote(name);
    Error::new(format_args!(
        "unknown subcommand or wrong number of arguments for '{name}'. Try {command} HELP."
    ))
}

fn help(lines: &[&'static str]) -> Reply {
    Reply::Array(lines.iter().copied().map(Reply::status).collect())
}

/// An id whose sequence may be missing.
fn parse_id(text: &[u8], missing_sequence: u64) -> Result<StreamId, Error> {
    let id = StreamId::parse(text, missing_sequence);
    id.filter(|_| text.len() <= MAX_ID_BYTES).ok_or(INVALID_ID)
}

fn parse_ids(texts: &[Bytes]) -> Result<Vec<StreamId>, Error> {
    texts.iter().map(|text| parse_id(text, 0)).collect()
}

/// As [`parse_id`], or `-` and `+` for the least and the greatest.
fn parse_position(text: &[u8], missing_sequence: u64) -> Result<StreamId, Error> {
    match text {
        b"-" => Ok(StreamId::MIN),
        b"+" => Ok(StreamId::MAX),
        _ => parse_id(text, missing_sequence),
    }
}

/// The first id of a range. `(` excludes the one that it precedes.
fn parse_start(text: &[u8]) -> Result<StreamId, Error> {
    let Some(excluded) = text.strip_prefix(b"(") else {
        return parse_position(text, 0);
    };
    let first = parse_id(excluded, 0)?.next();
    first.ok_or(Error::fixed("ERR invalid start ID for the interval"))
}

fn parse_range(start: &[u8], end: &[u8]) -> Result<RangeInclusive<StreamId>, Error> {
    let start = parse_start(start)?;
    let Some(excluded) = end.strip_prefix(b"(") else {
        return Ok(start..=parse_position(end, u64::MAX)?);
    };
    let last = parse_id(excluded, u64::MAX)?.previous();
    Ok(start..=last.ok_or(Error::fixed("ERR invalid end ID for the interval"))?)
}

/// Empty if there is no such key. An edit is cheaper once it is dropped.
fn load(store: &mut Store<'_>, key: &[u8]) -> Result<Collection, Error> {
    store.collection(key, Kind::Stream)
}

/// True if it had an effect.
fn edit(store: &mut Store<'_>, key: &[u8], change: StreamEdit<'_>) -> Result<bool, Error> {
    Ok(store.edit(key, Kind::Stream, Edit::Stream(change))? > 0)
}

/// The Unix time in milliseconds.
fn now(store: &Store<'_>) -> u64 {
    store.unix_ms().unsigned_abs()
}

/// What a read or a claim has given its consumer.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Yield {
    Nothing,
    /// Only entries that were pending with it already, or need no acknowledgement.
    Entries,
    Pending,
}

/// Creates a consumer that reads or claims, or notes that it was seen.
fn see_consumer(
    store: &mut Store<'_>,
    key: &[u8],
    group: &[u8],
    consumer: &[u8],
    got: Yield,
) -> Result<(), Error> {
    let (collection, seen) = (load(store, key)?, now(store));
    let found = find_group(&collection, key, group)?;
    let known = found.consumer(consumer);
    if got == Yield::Nothing && known.is_some_and(|it| it.seen.abs_diff(seen) < SEEN_RESOLUTION_MS)
    {
        return Ok(());
    }
    let active = match got {
        Yield::Pending => Some(seen),
        Yield::Nothing | Yield::Entries => known.and_then(|it| it.active),
    };
    let is_new = known.is_none();
    let is_data = is_new
        && (consumer.len() > MAX_EXEMPT_NAME_BYTES
            || found.consumers().len() >= MAX_EXEMPT_CONSUMERS);
    drop(collection);
    if is_new {
        store.notify(b't', "xgroup-createconsumer", key);
    }
    let change = StreamEdit::SetConsumer {
        group,
        consumer,
        seen,
        active,
    };
    match is_data {
        true => edit(store, key, change).map(drop),
        false => store.record_delivery(key, change),
    }
}

/// The group with a name, for a command that does not tell a missing key from a missing group.
fn find_group<'a>(stream: &'a Collection, key: &[u8], name: &'a [u8]) -> Result<Group<'a>, Error> {
    let group = stream.stream().group(name);
    group.ok_or_else(|| no_key_or_group(key, name, ""))
}

fn no_key_or_group(key: &[u8], group: &[u8], context: &str) -> Error {
    let (key, group) = (quote(key), quote(group));
    Error::verbatim(format!(
        "NOGROUP No such key '{key}' or consumer group '{group}'{context}"
    ))
}

fn no_group(key: &[u8], group: &[u8]) -> Error {
    let (key, group) = (quote(key), quote(group));
    Error::verbatim(format!(
        "NOGROUP No such consumer group '{group}' for key name '{key}'"
    ))
}

fn id_reply(id: StreamId) -> Reply {
    Reply::bulk(id.to_string())
}

fn entry_reply(entry: StreamEntry<'_>) -> Reply {
    let (mut count, mut encoded) = (0, Vec::new());
    for part in entry.parts() {
        reply::bulk(part, &mut encoded);
        count += 1;
    }
    Reply::Array(vec![id_reply(entry.id), Reply::Bulks(count, encoded)])
}

/// An array within a reply. All arrays of one reply share its builder, and so its bound.
fn array(
    store: &mut Store<'_>,
    builder: &mut ReplyBuilder,
    items: impl Iterator<Item = Reply>,
) -> Outcome {
    for item in items {
        builder.push(store, item)?;
    }
    Ok(Reply::Array(std::mem::take(&mut builder.items)))
}
