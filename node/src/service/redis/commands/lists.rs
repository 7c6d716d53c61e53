//! Commands on lists, except those that pop.
//!
//! Invariant: only commands that search by value visit items which they neither return nor change.

use bytes::Bytes;
use lockstep_model::cache::{
    collection::{Collection, Edit},
    id::Kind::List,
};

use super::{
    Action::{Read, Write},
    Keys::First,
    Row, elements,
    pops::End::{self, Back, Front},
    split, word,
};
use crate::service::redis::{
    number,
    reply::{Error, Outcome, Reply},
    store::Store,
};

#[rustfmt::skip]
pub(super) const ROWS: &[Row] = &[
    ("lindex", 3, First, Read(lindex)),
    ("linsert", 5, First, Write(linsert)),
    ("llen", 2, First, Read(|store, args| elements::length(store, args, List))),
    ("lpos", -3, First, Read(lpos)),
    ("lpush", -3, First, Write(|store, args| push(store, args, Front, true))),
    ("lpushx", -3, First, Write(|store, args| push(store, args, Front, false))),
    ("lrange", 4, First, Read(lrange)),
    ("lrem", 4, First, Write(lrem)),
    ("lset", 4, First, Write(lset)),
    ("ltrim", 4, First, Write(ltrim)),
    ("rpush", -3, First, Write(|store, args| push(store, args, Back, true))),
    ("rpushx", -3, First, Write(|store, args| push(store, args, Back, false))),
];

const ZERO_RANK: Error = Error::fixed(
    "ERR RANK can't be zero: use 1 to start from the first match, 2 from the second ... or use negative to start \
     from the end of the list",
);

fn push(store: &mut Store<'_>, args: &[Bytes], end: End, creates: bool) -> Outcome {
    let ([key], items) = split(args)?;
    let mut len = store.collection(key, List)?.len();
    if creates || len > 0 {
        len += store.edit_all(key, List, items.iter().map(|item| end.push(item)))?;
    }
    Ok(Reply::count(len))
}

/// None if the index is out of range.
fn rank(index: &[u8], len: usize) -> Result<Option<usize>, Error> {
    let index = number::argument(index)?;
    Ok(elements::ranks(index, index, len).next())
}

fn lindex(store: &mut Store<'_>, args: &[Bytes]) -> Outcome {
    let ([key, index], _) = split(args)?;
    let list = store.collection(key, List)?;
    if list.is_empty() {
        return Ok(Reply::Nil);
    }
    let item = rank(index, list.len())?.and_then(|rank| list.at(rank));
    Ok(item.map_or(Reply::Nil, elements::name))
}

fn lset(store: &mut Store<'_>, args: &[Bytes]) -> Outcome {
    let ([key, index, name], _) = split(args)?;
    let len = store.collection(key, List)?.len();
    if len == 0 {
        return Err(Error::NO_SUCH_KEY);
    }
    let rank = rank(index, len)?.ok_or(Error::fixed("ERR index out of range"))?;
    store.edit(key, List, Edit::Replace { rank, name })?;
    Ok(Reply::OK)
}

fn lrange(store: &mut Store<'_>, args: &[Bytes]) -> Outcome {
    let ([key, first, last], _) = split(args)?;
    let (first, last) = (number::argument(first)?, number::argument(last)?);
    let list = store.collection(key, List)?;
    let items = list.range(elements::ranks(first, last, list.len()));
    elements::reply(store, items, List, false)
}

fn ltrim(store: &mut Store<'_>, args: &[Bytes]) -> Outcome {
    let ([key, first, last], _) = split(args)?;
    let (first, last) = (number::argument(first)?, number::argument(last)?);
    let len = store.collection(key, List)?.len();
    let kept = elements::ranks(first, last, len);
    elements::remove_ranks(store, key, List, kept.end..len)?;
    elements::remove_ranks(store, key, List, 0..kept.start)?;
    Ok(Reply::OK)
}

/// A search for items by their value. Bounds of zero mean none.
#[derive(Default)]
struct Search {
    is_reversed: bool,
    skipped: usize,
    max_matches: usize,
    max_visited: usize,
}

impl Search {
    fn ranks(
        mut self,
        store: &mut Store<'_>,
        list: &Collection,
        wanted: &[u8],
    ) -> Result<Vec<usize>, Error> {
        let mut ranks = Vec::new();
        let items = elements::directed(list.iter().enumerate(), self.is_reversed);
        for (visited, (rank, item)) in (1_usize..).zip(items) {
            store.visit(1)?;
            if item.name == wanted {
                match self.skipped.checked_sub(1) {
                    Some(left) => self.skipped = left,
                    None => ranks.push(rank),
                }
            }
            if visited == self.max_visited || (1..=ranks.len()).contains(&self.max_matches) {
                break;
            }
        }
        Ok(ranks)
    }
}

fn lrem(store: &mut Store<'_>, args: &[Bytes]) -> Outcome {
    let ([key, count, name], _) = split(args)?;
    let count = number::argument(count)?;
    let list = store.collection(key, List)?;
    let search = Search {
        is_reversed: count < 0,
        max_matches: number::magnitude(count),
        ..Search::default()
    };
    let ranks = search.ranks(store, &list, name)?;
    drop(list);
    let removed = match ranks[..] {
        [] => 0,
        // The usual case in a job queue. By rank, replicas need not search again.
        [rank] => elements::remove_ranks(store, key, List, rank..rank + 1)?,
        _ => store.edit(key, List, Edit::RemoveEqual { name, count })?,
    };
    Ok(Reply::count(removed))
}

fn linsert(store: &mut Store<'_>, args: &[Bytes]) -> Outcome {
    let ([key, side, pivot, name], _) = split(args)?;
    let past = match word(side).as_str() {
        "before" => 0,
        "after" => 1,
        _ => return Err(Error::SYNTAX),
    };
    let list = store.collection(key, List)?;
    let search = Search {
        max_matches: 1,
        ..Search::default()
    };
    let Some(rank) = search.ranks(store, &list, pivot)?.pop() else {
        return Ok(Reply::Integer(if list.is_empty() { 0 } else { -1 }));
    };
    let rank = rank + past;
    store.edit(key, List, Edit::Insert { rank, name })?;
    Ok(Reply::count(list.len() + 1))
}

fn lpos(store: &mut Store<'_>, args: &[Bytes]) -> Outcome {
    let ([key, wanted], options) = split(args)?;
    let (mut search, mut count) = (Search::default(), None);
    for option in options.chunks(2) {
        let ([name, value], _) = split(option)?;
        match word(name).as_str() {
            "rank" => {
                let rank = number::negatable(value)?;
                search.is_reversed = rank < 0;
                search.skipped = number::magnitude(rank).checked_sub(1).ok_or(ZERO_RANK)?;
            }
            "count" => count = Some(number::at_least(0, value, "COUNT can't be negative")?),
            "maxlen" => {
                search.max_visited = number::at_least(0, value, "MAXLEN can't be negative")?;
            }
            _ => return Err(Error::SYNTAX),
        }
    }
    search.max_matches = count.unwrap_or(1);
    let list = store.collection(key, List)?;
    let mut ranks = search
        .ranks(store, &list, wanted)?
        .into_iter()
        .map(Reply::count);
    match count {
        Some(_) => elements::collect(store, ranks).map(Reply::Array),
        None => Ok(ranks.next().unwrap_or(Reply::Nil)),
    }
}
