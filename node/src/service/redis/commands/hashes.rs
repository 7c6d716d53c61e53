//! Commands on hashes.
//!
//! Invariant: a command that fails as it would in Redis has changed nothing.

use bytes::Bytes;
use lockstep_model::cache::{
    collection::{Edit, Element},
    id::Kind::Hash,
};

use super::{
    Action::{Read, Write},
    Keys::First,
    Row, elements, scan, split,
};
use crate::service::redis::{
    number::{self, Float},
    reply::{self, Error, FRAME_BYTES, Outcome, Reply},
    store::Store,
};

#[rustfmt::skip]
pub(super) const ROWS: &[Row] = &[
    ("hdel", -3, First, Write(|store, args| elements::remove(store, args, Hash))),
    ("hexists", 3, First, Read(|store, args| elements::look_up(store, args, Hash, elements::presence))),
    ("hget", 3, First, Read(|store, args| elements::look_up(store, args, Hash, value))),
    ("hgetall", 2, First, Read(hgetall)),
    ("hincrby", 4, First, Write(hincrby)),
    ("hincrbyfloat", 4, First, Write(hincrbyfloat)),
    ("hkeys", 2, First, Read(|store, args| list(store, args, elements::name))),
    ("hlen", 2, First, Read(|store, args| elements::length(store, args, Hash))),
    ("hmget", -3, First, Read(|store, args| elements::look_up_all(store, args, Hash, value))),
    ("hmset", -4, First, Write(|store, args| hset(store, args, "hmset").map(|_| Reply::OK))),
    ("hrandfield", -2, First, Read(|store, args| elements::random(store, args, Hash))),
    ("hscan", -3, First, Read(|store, args| scan::collection(store, args, Hash))),
    ("hset", -4, First, Write(|store, args| hset(store, args, "hset"))),
    ("hsetnx", 4, First, Write(hsetnx)),
    ("hstrlen", 3, First, Read(|store, args| elements::look_up(store, args, Hash, value_length))),
    ("hvals", 2, First, Read(|store, args| list(store, args, |field| Reply::copy(field.value)))),
];

pub(super) fn value(field: Option<Element<'_>>) -> Reply {
    field.map_or(Reply::Nil, |field| Reply::copy(field.value))
}

fn value_length(field: Option<Element<'_>>) -> Reply {
    Reply::count(field.map_or(0, |field| field.value.len()))
}

fn hset(store: &mut Store<'_>, args: &[Bytes], command: &str) -> Outcome {
    let ([key], rest) = split(args)?;
    let (pairs, []) = rest.as_chunks::<2>() else {
        return Err(Error::arity(command));
    };
    let edits = pairs.iter().map(|[name, value]| Edit::Put { name, value });
    store.edit_all(key, Hash, edits).map(Reply::count)
}

fn hsetnx(store: &mut Store<'_>, args: &[Bytes]) -> Outcome {
    let ([key, name, value], _) = split(args)?;
    if store.collection(key, Hash)?.get(name).is_some() {
        return Ok(Reply::flag(false));
    }
    store
        .edit(key, Hash, Edit::Put { name, value })
        .map(Reply::count)
}

fn hincrby(store: &mut Store<'_>, args: &[Bytes]) -> Outcome {
    let ([key, name, by], _) = split(args)?;
    let by = number::argument(by)?;
    let old = number::integer(digits(store.collection(key, Hash)?.get(name)));
    let old = old.ok_or(Error::fixed("ERR hash value is not an integer"))?;
    let new = old.checked_add(by).ok_or(Error::OVERFLOW)?;
    let value = &new.to_string().into_bytes();
    overwrite(store, key, name, value)?;
    Ok(Reply::Integer(new))
}

fn hincrbyfloat(store: &mut Store<'_>, args: &[Bytes]) -> Outcome {
    let ([key, name, by], _) = split(args)?;
    let by = Float::parse(by).ok_or(Error::NOT_FLOAT)?;
    if !by.is_finite() {
        return Err(Error::new("value is NaN or Infinity"));
    }
    let old = Float::parse(digits(store.collection(key, Hash)?.get(name)));
    let old = old.ok_or(Error::fixed("ERR hash value is not a float"))?;
    let new = old.plus(by)?;
    let value = new.as_bytes();
    overwrite(store, key, name, value)?;
    Ok(Reply::bulk(new))
}

/// Sets a field, which keeps its TTL.
pub(super) fn overwrite(
    store: &mut Store<'_>,
    key: &[u8],
    name: &[u8],
    value: &[u8],
) -> Result<(), Error> {
    let at = store.collection(key, Hash)?.field_expiry(name);
    store.edit(key, Hash, Edit::Put { name, value })?;
    if at.is_some() {
        store.edit(key, Hash, Edit::Expire { name, at })?;
    }
    Ok(())
}

/// A missing field counts as zero.
fn digits(field: Option<Element<'_>>) -> &[u8] {
    field.map_or(b"0", |field| field.value)
}

/// Encodes into one buffer, which is charged first: a copy of each field and value would take most of the time.
fn hgetall(store: &mut Store<'_>, args: &[Bytes]) -> Outcome {
    let hash = elements::first(store, args, Hash)?;
    let parts = || hash.iter().flat_map(|it| [it.name, it.value]);
    let (mut builder, mut capacity) = (elements::ReplyBuilder::default(), 0);
    for (count, part) in (1_usize..).zip(parts()) {
        // The frame of a long string takes more than `FRAME_BYTES`.
        builder.admit(store, FRAME_BYTES + part.len(), count * FRAME_BYTES)?;
        capacity += 2 * FRAME_BYTES + part.len();
    }
    let mut encoded = Vec::with_capacity(capacity);
    for part in parts() {
        reply::bulk(part, &mut encoded);
    }
    Ok(Reply::BulkMap(hash.len(), encoded))
}

fn list(store: &mut Store<'_>, args: &[Bytes], part: fn(Element<'_>) -> Reply) -> Outcome {
    let hash = elements::first(store, args, Hash)?;
    elements::collect(store, hash.iter().map(part)).map(Reply::Array)
}
