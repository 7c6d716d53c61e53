//! Commands that take elements from an end of a list or a sorted set.
//!
//! Invariant: a blocking command never waits here, as inside `MULTI`. It answers nil exactly if its keys are empty, and
//! the connection then waits as [`wait`] says.

use std::{ops::Range, time::Duration};

use bytes::Bytes;
use lockstep_model::cache::{
    collection::Edit,
    id::Kind::{self, List, SortedSet},
};

use self::End::{Back, Front};
use super::{
    Action::Write,
    Keys::{AllButLast, Counted, CountedByFirst, First, FirstTwo},
    Row, elements, split,
    wait::{Awaited, Wait},
    word,
};
use crate::service::redis::{
    number,
    reply::{Error, Outcome, Reply},
    store::Store,
};

#[rustfmt::skip]
pub(super) const ROWS: &[Row] = &[
    ("blmove", 6, FirstTwo, Write(lmove)),
    ("blmpop", -5, Counted, Write(|store, args| MultiPop::blocking(args, List)?.0.run(store))),
    ("blpop", -3, AllButLast, Write(|store, args| pop_first(store, args, List, Front))),
    ("brpop", -3, AllButLast, Write(|store, args| pop_first(store, args, List, Back))),
    ("brpoplpush", 4, FirstTwo, Write(rpoplpush)),
    ("bzmpop", -5, Counted, Write(|store, args| MultiPop::blocking(args, SortedSet)?.0.run(store))),
    ("bzpopmax", -3, AllButLast, Write(|store, args| pop_first(store, args, SortedSet, Back))),
    ("bzpopmin", -3, AllButLast, Write(|store, args| pop_first(store, args, SortedSet, Front))),
    ("lmove", 5, FirstTwo, Write(lmove)),
    ("lmpop", -4, CountedByFirst, Write(|store, args| MultiPop::parse(args, List)?.run(store))),
    ("lpop", -2, First, Write(|store, args| lpop(store, args, Front, "lpop"))),
    ("rpop", -2, First, Write(|store, args| lpop(store, args, Back, "rpop"))),
    ("rpoplpush", 3, FirstTwo, Write(rpoplpush)),
    ("zmpop", -4, CountedByFirst, Write(|store, args| MultiPop::parse(args, SortedSet)?.run(store))),
    ("zpopmax", -2, First, Write(|store, args| zpop(store, args, Back))),
    ("zpopmin", -2, First, Write(|store, args| zpop(store, args, Front))),
];

const fn for_element(keys: &[Bytes], kind: Kind, timeout: Option<Duration>) -> Wait<'_> {
    Wait {
        keys,
        awaited: Awaited::Element(kind),
        timeout,
    }
}

/// None for a command that never blocks.
pub(super) fn wait<'a>(command: &str, args: &'a [Bytes]) -> Option<Result<Wait<'a>, Error>> {
    let (last, others) = args.split_last()?;
    let (keys, kind) = match command {
        "blpop" | "brpop" => (others, List),
        "bzpopmin" | "bzpopmax" => (others, SortedSet),
        "blmove" | "brpoplpush" => (others.get(..1)?, List),
        "blmpop" => return Some(MultiPop::blocking(args, List).map(|(_, wait)| wait)),
        "bzmpop" => return Some(MultiPop::blocking(args, SortedSet).map(|(_, wait)| wait)),
        _ => return None,
    };
    Some(timeout(last).map(|timeout| for_element(keys, kind, timeout)))
}

fn timeout(seconds: &[u8]) -> Result<Option<Duration>, Error> {
    let invalid = Error::fixed("ERR timeout is not a float or out of range");
    let millis = (number::double(seconds).ok_or(invalid)? * 1e3).ceil();
    if millis < 0.0 {
        return Err(Error::new("timeout is negative"));
    }
    if millis >= i64::MAX as f64 {
        return Err(Error::new("timeout is out of range"));
    }
    Ok((millis > 0.0).then(|| Duration::from_millis(millis as u64)))
}

/// The front is a list's left end, and a sorted set's lowest score.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum End {
    Front,
    Back,
}

impl End {
    fn parse(text: &[u8], kind: Kind) -> Result<Self, Error> {
        match (word(text).as_str(), kind) {
            ("left", List) | ("min", SortedSet) => Ok(Front),
            ("right", List) | ("max", SortedSet) => Ok(Back),
            _ => Err(Error::SYNTAX),
        }
    }

    fn ranks(self, count: usize, len: usize) -> Range<usize> {
        match self {
            Front => 0..count.min(len),
            Back => len.saturating_sub(count)..len,
        }
    }

    pub(super) const fn push(self, name: &[u8]) -> Edit<'_> {
        let rank = match self {
            Front => 0,
            Back => usize::MAX,
        };
        Edit::Insert { rank, name }
    }
}

/// The items of a list, or the members of a sorted set, each followed by its score.
fn pop(
    store: &mut Store<'_>,
    key: &[u8],
    kind: Kind,
    end: End,
    count: usize,
) -> Result<Vec<Reply>, Error> {
    let collection = store.collection(key, kind)?;
    let ranks = end.ranks(count, collection.len());
    let mut reply = elements::ReplyBuilder::default();
    for element in elements::directed(collection.range(ranks.clone()), end == Back) {
        reply.push(store, elements::name(element))?;
        if kind == SortedSet {
            reply.push(store, Reply::Double(element.score))?;
        }
    }
    drop(collection);
    elements::remove_ranks(store, key, kind, ranks)?;
    Ok(reply.items)
}

fn lpop(store: &mut Store<'_>, args: &[Bytes], end: End, command: &str) -> Outcome {
    match args {
        [key] => Ok(pop(store, key, List, end, 1)?.pop().unwrap_or(Reply::Nil)),
        [key, count] => match number::count(count)? {
            _ if !store.exists(key) => Ok(Reply::NilArray),
            count => pop(store, key, List, end, count).map(Reply::Array),
        },
        _ => Err(Error::arity(command)),
    }
}

fn zpop(store: &mut Store<'_>, args: &[Bytes], end: End) -> Outcome {
    match args {
        [key] => pop(store, key, SortedSet, end, 1).map(Reply::Array),
        [key, count] => {
            let popped = pop(store, key, SortedSet, end, number::count(count)?)?;
            Ok(Reply::Pairs(elements::paired(popped).collect()))
        }
        _ => Err(Error::SYNTAX),
    }
}

/// Pops from the first key that exists.
fn pop_first(store: &mut Store<'_>, args: &[Bytes], kind: Kind, end: End) -> Outcome {
    let (seconds, keys) = args.split_last().ok_or(Error::SYNTAX)?;
    timeout(seconds)?;
    let Some(key) = keys.iter().find(|key| store.exists(key)) else {
        return Ok(Reply::NilArray);
    };
    let mut reply = pop(store, key, kind, end, 1)?;
    reply.insert(0, Reply::Bulk(key.clone()));
    Ok(Reply::Array(reply))
}

/// The arguments of `LMPOP` and `ZMPOP`.
struct MultiPop<'a> {
    keys: &'a [Bytes],
    kind: Kind,
    end: End,
    count: usize,
}

impl<'a> MultiPop<'a> {
    fn parse(args: &'a [Bytes], kind: Kind) -> Result<Self, Error> {
        let ([keys], rest) = split(args)?;
        let keys = number::at_least(1, keys, "numkeys should be greater than 0")?;
        let Some((keys, [end, options @ ..])) = rest.split_at_checked(keys) else {
            return Err(Error::SYNTAX);
        };
        let end = End::parse(end, kind)?;
        let (count, rest) = match options {
            [name, count, rest @ ..] if word(name) == "count" => (
                number::at_least(1, count, "count should be greater than 0")?,
                rest,
            ),
            rest => (1, rest),
        };
        if !rest.is_empty() {
            return Err(Error::SYNTAX);
        }
        Ok(Self {
            keys,
            kind,
            end,
            count,
        })
    }

    fn blocking(args: &'a [Bytes], kind: Kind) -> Result<(Self, Wait<'a>), Error> {
        let ([seconds], rest) = split(args)?;
        let pop = Self::parse(rest, kind)?;
        let wait = for_element(pop.keys, kind, timeout(seconds)?);
        Ok((pop, wait))
    }

    fn run(&self, store: &mut Store<'_>) -> Outcome {
        let Some(key) = self.keys.iter().find(|key| store.exists(key)) else {
            return Ok(Reply::NilArray);
        };
        let mut popped = pop(store, key, self.kind, self.end, self.count)?;
        if self.kind == SortedSet {
            // Nested in RESP2 as well.
            let nest = |(member, score)| Reply::Array(vec![member, score]);
            popped = elements::paired(popped).map(nest).collect();
        }
        Ok(Reply::Array(vec![
            Reply::Bulk(key.clone()),
            Reply::Array(popped),
        ]))
    }
}

fn lmove(store: &mut Store<'_>, args: &[Bytes]) -> Outcome {
    let ([source, target, from, to], seconds) = split(args)?;
    let (from, to) = (End::parse(from, List)?, End::parse(to, List)?);
    move_item(store, (source, from), (target, to), seconds.first())
}

fn rpoplpush(store: &mut Store<'_>, args: &[Bytes]) -> Outcome {
    let ([source, target], seconds) = split(args)?;
    move_item(store, (source, Back), (target, Front), seconds.first())
}

fn move_item(
    store: &mut Store<'_>,
    (source, from): (&Bytes, End),
    (target, to): (&Bytes, End),
    seconds: Option<&Bytes>,
) -> Outcome {
    if let Some(seconds) = seconds {
        timeout(seconds)?;
    }
    let list = store.collection(source, List)?;
    let Some(item) = list.at(from.ranks(1, list.len()).start) else {
        return Ok(Reply::Nil);
    };
    if source == target {
        // Pushing first keeps the TTL of a list that rotates its only item.
        store.edit(target, List, to.push(item.name))?;
        elements::remove_ranks(store, source, List, from.ranks(1, list.len() + 1))?;
    } else {
        // A full node admits only what removes first. Any error of the push but a wrong type discards the whole run.
        store.collection(target, List)?;
        elements::remove_ranks(store, source, List, from.ranks(1, list.len()))?;
        store.edit(target, List, to.push(item.name))?;
    }
    Ok(elements::name(item))
}
