//! Commands on the members of a set.
//!
//! Invariant: a small set of integers is listed in ascending order. Redis does not promise that, but programs rely on it.

use bytes::Bytes;
use lockstep_model::cache::{
    collection::{Edit, Element},
    id::Kind::Set,
};

use super::{
    Action::{Read, Write},
    Keys::{First, FirstTwo},
    Row, elements, scan, split,
};
use crate::service::redis::{
    number,
    reply::{Error, Outcome, Reply},
    store::Store,
};

/// Redis's default `set-max-intset-entries`.
const MAX_ORDERED_INTEGERS: usize = 512;

#[rustfmt::skip]
pub(super) const ROWS: &[Row] = &[
    ("sadd", -3, First, Write(sadd)),
    ("scard", 2, First, Read(|store, args| elements::length(store, args, Set))),
    ("sismember", 3, First, Read(|store, args| elements::look_up(store, args, Set, elements::presence))),
    ("smembers", 2, First, Read(smembers)),
    ("smismember", -3, First, Read(|store, args| elements::look_up_all(store, args, Set, elements::presence))),
    ("smove", 4, FirstTwo, Write(smove)),
    ("spop", -2, First, Write(spop)),
    ("srandmember", -2, First, Read(|store, args| elements::random(store, args, Set))),
    ("srem", -3, First, Write(|store, args| elements::remove(store, args, Set))),
    ("sscan", -3, First, Read(|store, args| scan::collection(store, args, Set))),
];

pub(super) fn order_integers(members: &mut [Element<'_>]) {
    let integer = |member: &Element<'_>| number::integer(member.name);
    if members.len() <= MAX_ORDERED_INTEGERS && members.iter().all(|it| integer(it).is_some()) {
        members.sort_by_cached_key(integer);
    }
}

pub(super) fn reply<'a>(
    store: &mut Store<'_>,
    mut members: impl Iterator<Item = Element<'a>>,
) -> Outcome {
    let mut head: Vec<_> = members.by_ref().take(MAX_ORDERED_INTEGERS + 1).collect();
    order_integers(&mut head);
    let names = head.into_iter().chain(members).map(elements::name);
    elements::collect(store, names).map(Reply::Set)
}

fn sadd(store: &mut Store<'_>, args: &[Bytes]) -> Outcome {
    let ([key], names) = split(args)?;
    let edits = names.iter().map(|name| Edit::Add { name });
    store.edit_all(key, Set, edits).map(Reply::count)
}

fn smembers(store: &mut Store<'_>, args: &[Bytes]) -> Outcome {
    let set = elements::first(store, args, Set)?;
    reply(store, set.iter())
}

fn smove(store: &mut Store<'_>, args: &[Bytes]) -> Outcome {
    let ([from, to, name], _) = split(args)?;
    if !store.exists(from) {
        return Ok(Reply::flag(false));
    }
    store.collection(to, Set)?;
    let is_member = store.collection(from, Set)?.get(name).is_some();
    if is_member && from != to {
        store.edit(from, Set, Edit::Remove { name })?;
        store.edit(to, Set, Edit::Add { name })?;
    }
    Ok(Reply::flag(is_member))
}

fn spop(store: &mut Store<'_>, args: &[Bytes]) -> Outcome {
    let (key, count) = match args {
        [key] => (key, None),
        [key, count] => (key, Some(number::count(count)?)),
        _ => return Err(Error::SYNTAX),
    };
    let set = store.collection(key, Set)?;
    if count.is_some_and(|count| count >= set.len()) {
        store.delete(key)?;
        return reply(store, set.iter());
    }
    let ranks = elements::sample(store, set.len(), count.unwrap_or(1))?;
    let chosen: Vec<_> = ranks.into_iter().filter_map(|rank| set.at(rank)).collect();
    let edits = chosen.iter().map(|it| Edit::Remove { name: it.name });
    store.edit_all(key, Set, edits)?;
    match count {
        Some(_) => reply(store, chosen.into_iter()),
        None => Ok(chosen.first().copied().map_or(Reply::Nil, elements::name)),
    }
}
