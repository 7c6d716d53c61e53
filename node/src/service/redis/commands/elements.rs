//! What the commands of all collections share: ranks, replies, and random elements.
//!
//! Invariant: a reply is refused while it is built, before it takes more memory than a reply may have, or the node
//! has for it.

use std::{collections::HashMap, ops::Range};

use bytes::Bytes;
use lockstep_model::cache::{
    collection::{Collection, Edit, Element},
    id::Kind,
};

use super::{split, word};
use crate::service::redis::{
    number,
    reply::{self, Error, FRAME_BYTES, MAX_REPLY_BYTES, Outcome, Reply},
    store::Store,
};

/// The collection that the first argument names.
pub(super) fn first(
    store: &mut Store<'_>,
    args: &[Bytes],
    kind: Kind,
) -> Result<Collection, Error> {
    let ([key], _) = split(args)?;
    store.collection(key, kind)
}

/// The ranks between two inclusive indexes, which count from the end if they are negative.
pub(super) fn ranks(first: i64, last: i64, len: usize) -> Range<usize> {
    let rank = |index: i64, past: i128| {
        let origin = if index < 0 { len as i128 } else { 0 };
        (origin + i128::from(index) + past).clamp(0, len as i128) as usize
    };
    let start = rank(first, 0);
    start..rank(last, 1).max(start)
}

/// Reverses the items or not.
pub(super) fn directed<T>(
    mut items: impl DoubleEndedIterator<Item = T>,
    is_reversed: bool,
) -> impl Iterator<Item = T> {
    std::iter::from_fn(move || {
        if is_reversed {
            items.next_back()
        } else {
            items.next()
        }
    })
}

/// The items of a reply that is being built.
#[derive(Default)]
pub(super) struct ReplyBuilder {
    pub(super) items: Vec<Reply>,
    bytes: usize,
}

impl ReplyBuilder {
    pub(super) fn push(&mut self, store: &mut Store<'_>, item: Reply) -> Result<(), Error> {
        // Growing and pairing copy the vector.
        let slots = 2 * (self.items.len() + 1) * size_of::<Reply>();
        self.admit(store, item.size(), slots)?;
        self.items.push(item);
        Ok(())
    }

    /// Accounts for an item of this size. `overhead` is what all items take beside their encoding.
    pub(super) fn admit(
        &mut self,
        store: &mut Store<'_>,
        size: usize,
        overhead: usize,
    ) -> Result<(), Error> {
        self.bytes += size;
        if self.bytes > MAX_REPLY_BYTES {
            return Err(store.abort(Error::reply_too_large()));
        }
        let built = store.room.build(self.bytes + overhead);
        built.map_err(|error| store.abort(error))?;
        store.visit_bytes(size)
    }
}

/// An array of the names of the elements that `next` returns.
fn names<'a>(
    store: &mut Store<'_>,
    mut next: impl FnMut(&mut Store<'_>) -> Option<Element<'a>>,
) -> Outcome {
    let (mut builder, mut count, mut encoded) = (ReplyBuilder::default(), 0, Vec::new());
    while let Some(element) = next(store) {
        builder.admit(store, FRAME_BYTES + element.name.len(), 0)?;
        reply::bulk(element.name, &mut encoded);
        count += 1;
    }
    Ok(Reply::Bulks(count, encoded))
}

pub(super) fn collect(
    store: &mut Store<'_>,
    items: impl Iterator<Item = Reply>,
) -> Result<Vec<Reply>, Error> {
    let mut reply = ReplyBuilder::default();
    for item in items {
        reply.push(store, item)?;
    }
    Ok(reply.items)
}

pub(super) fn name(element: Element<'_>) -> Reply {
    Reply::copy(element.name)
}

/// Each field with its value, or each member with its score.
pub(super) fn pairs<'a>(
    store: &mut Store<'_>,
    elements: impl Iterator<Item = Element<'a>>,
    kind: Kind,
) -> Result<Vec<(Reply, Reply)>, Error> {
    let value = |it: Element<'_>| {
        if kind == Kind::Hash {
            Reply::copy(it.value)
        } else {
            Reply::Double(it.score)
        }
    };
    let flat = collect(store, elements.flat_map(|it| [name(it), value(it)]))?;
    Ok(paired(flat).collect())
}

pub(super) fn paired(flat: Vec<Reply>) -> impl Iterator<Item = (Reply, Reply)> {
    let mut flat = flat.into_iter();
    std::iter::from_fn(move || flat.next().zip(flat.next()))
}

/// An array of names, or of [`pairs`].
pub(super) fn reply<'a>(
    store: &mut Store<'_>,
    mut elements: impl Iterator<Item = Element<'a>>,
    kind: Kind,
    with_values: bool,
) -> Outcome {
    if with_values {
        return pairs(store, elements, kind).map(Reply::Pairs);
    }
    names(store, |_| elements.next())
}

/// `HLEN`, `SCARD`, `ZCARD` and `LLEN`.
pub(super) fn length(store: &mut Store<'_>, args: &[Bytes], kind: Kind) -> Outcome {
    Ok(Reply::count(first(store, args, kind)?.len()))
}

/// `HDEL`, `SREM` and `ZREM`.
pub(super) fn remove(store: &mut Store<'_>, args: &[Bytes], kind: Kind) -> Outcome {
    let ([key], names) = split(args)?;
    let edits = names.iter().map(|name| Edit::Remove { name });
    store.edit_all(key, kind, edits).map(Reply::count)
}

pub(super) fn remove_ranks(
    store: &mut Store<'_>,
    key: &[u8],
    kind: Kind,
    ranks: Range<usize>,
) -> Result<usize, Error> {
    let Range { start, end } = ranks;
    store.visit(ranks.len())?;
    store.edit(key, kind, Edit::RemoveRange { start, end })
}

/// What a command says of an element, or of its absence.
type Describe = fn(Option<Element<'_>>) -> Reply;

pub(super) fn presence(element: Option<Element<'_>>) -> Reply {
    Reply::flag(element.is_some())
}

pub(super) fn look_up(
    store: &mut Store<'_>,
    args: &[Bytes],
    kind: Kind,
    describe: Describe,
) -> Outcome {
    let ([key, name], _) = split(args)?;
    Ok(describe(store.collection(key, kind)?.get(name)))
}

pub(super) fn look_up_all(
    store: &mut Store<'_>,
    args: &[Bytes],
    kind: Kind,
    describe: Describe,
) -> Outcome {
    let ([key], names) = split(args)?;
    let collection = store.collection(key, kind)?;
    let found = names.iter().map(|name| describe(collection.get(name)));
    collect(store, found).map(Reply::Array)
}

/// Up to `count` different ranks below `len`, by a Fisher-Yates shuffle that stores only what it has moved.
pub(super) fn sample(store: &mut Store<'_>, len: usize, count: usize) -> Result<Vec<usize>, Error> {
    store.visit(count.min(len))?;
    if count >= len {
        return Ok((0..len).collect());
    }
    let mut moved = HashMap::new();
    let draw = |next: usize| {
        let chosen = next + store.random_below(len - next);
        let displaced = moved.get(&next).copied().unwrap_or(next);
        moved.insert(chosen, displaced).unwrap_or(chosen)
    };
    Ok((0..count).map(draw).collect())
}

/// `HRANDFIELD`, `SRANDMEMBER` and `ZRANDMEMBER`. A negative count allows repetitions.
pub(super) fn random(store: &mut Store<'_>, args: &[Bytes], kind: Kind) -> Outcome {
    let [key, count, options @ ..] = args else {
        let collection = first(store, args, kind)?;
        let rank = store.random_below(collection.len());
        return Ok(collection.at(rank).map_or(Reply::Nil, name));
    };
    if kind == Kind::Set && !options.is_empty() {
        return Err(Error::SYNTAX);
    }
    let count = number::negatable(count)?;
    let with_values = match (options, kind) {
        ([], _) => false,
        ([option], Kind::Hash) if word(option) == "withvalues" => true,
        ([option], Kind::SortedSet) if word(option) == "withscores" => true,
        _ => return Err(Error::SYNTAX),
    };
    if with_values && count.abs() > i64::MAX / 2 {
        return Err(Error::new("value is out of range"));
    }
    let collection = store.collection(key, kind)?;
    let (len, wanted) = (collection.len(), number::magnitude(count));
    let ranks = if count >= 0 || len == 0 {
        sample(store, len, wanted)?
    } else if wanted > MAX_REPLY_BYTES / FRAME_BYTES {
        return Err(store.abort(Error::reply_too_large()));
    } else if with_values {
        store.visit(wanted)?;
        (0..wanted).map(|_| store.random_below(len)).collect()
    } else {
        let mut draws = 0..wanted;
        return names(store, |store| {
            draws
                .next()
                .and_then(|_| collection.at(store.random_below(len)))
        });
    };
    let chosen = ranks.into_iter().filter_map(|rank| collection.at(rank));
    reply(store, chosen, kind, with_values)
}
