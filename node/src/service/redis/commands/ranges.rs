//! Commands on a range of a sorted set: by rank, by score or by name.
//!
//! Invariant: every range becomes ranks first, so counting and `LIMIT`'s offset visit no member.

use std::ops::{Bound, Range};

use bytes::Bytes;
use lockstep_model::cache::{collection::Collection, id::Kind::SortedSet};

use super::{
    Action::{Read, Write},
    Keys::{First, FirstTwo},
    Row, elements, sorted_sets, split, word,
};
use crate::service::redis::{
    number,
    reply::{Error, Outcome, Reply},
    store::Store,
};

#[rustfmt::skip]
pub(super) const ROWS: &[Row] = &[
    ("zcount", 4, First, Read(|store, args| count(store, args, By::Score))),
    ("zlexcount", 4, First, Read(|store, args| count(store, args, By::Name))),
    ("zrange", -4, First, Read(|store, args| list(store, args, None))),
    ("zrangebylex", -4, First, Read(|store, args| list(store, args, Some((By::Name, false))))),
    ("zrangebyscore", -4, First, Read(|store, args| list(store, args, Some((By::Score, false))))),
    ("zrangestore", -5, FirstTwo, Write(zrangestore)),
    ("zremrangebylex", 4, First, Write(|store, args| remove(store, args, By::Name))),
    ("zremrangebyrank", 4, First, Write(|store, args| remove(store, args, By::Rank))),
    ("zremrangebyscore", 4, First, Write(|store, args| remove(store, args, By::Score))),
    ("zrevrange", -4, First, Read(|store, args| list(store, args, Some((By::Rank, true))))),
    ("zrevrangebylex", -4, First, Read(|store, args| list(store, args, Some((By::Name, true))))),
    ("zrevrangebyscore", -4, First, Read(|store, args| list(store, args, Some((By::Score, true))))),
];

#[derive(Clone, Copy, PartialEq, Eq)]
enum By {
    Rank,
    Score,
    Name,
}

enum Interval<'a> {
    Ranks(i64, i64),
    Scores(Bound<f64>, Bound<f64>),
    Names(Bound<&'a [u8]>, Bound<&'a [u8]>),
    Empty,
}

fn score_bound(text: &[u8]) -> Result<Bound<f64>, Error> {
    let bound = match text {
        [b'(', score @ ..] => number::lenient_double(score).map(Bound::Excluded),
        score => number::lenient_double(score).map(Bound::Included),
    };
    bound.ok_or(Error::fixed("ERR min or max is not a float"))
}

fn name_bound(text: &[u8]) -> Result<Bound<&[u8]>, Error> {
    match text {
        b"-" | b"+" => Ok(Bound::Unbounded),
        [b'(', name @ ..] => Ok(Bound::Excluded(name)),
        [b'[', name @ ..] => Ok(Bound::Included(name)),
        _ => Err(Error::new("min or max not valid string range item")),
    }
}

impl<'a> Interval<'a> {
    fn parse(by: By, min: &'a [u8], max: &'a [u8]) -> Result<Self, Error> {
        Ok(match by {
            By::Rank => Self::Ranks(number::argument(min)?, number::argument(max)?),
            By::Score => Self::Scores(score_bound(min)?, score_bound(max)?),
            By::Name => match (name_bound(min)?, name_bound(max)?) {
                _ if min == b"+" || max == b"-" => Self::Empty,
                (min, max) => Self::Names(min, max),
            },
        })
    }

    fn ranks(&self, set: &Collection) -> Range<usize> {
        match *self {
            Self::Ranks(first, last) => elements::ranks(first, last, set.len()),
            Self::Scores(min, max) => set.ranks_by_score(min, max),
            Self::Names(min, max) => set.ranks_by_name(min, max),
            Self::Empty => 0..0,
        }
    }
}

/// The arguments of `ZRANGE` after its key.
struct Query<'a> {
    interval: Interval<'a>,
    is_reversed: bool,
    with_scores: bool,
    offset: usize,
    limit: usize,
}

impl<'a> Query<'a> {
    /// `fixed` is the order that the command's name implies, and whether it is reversed.
    fn parse(args: &'a [Bytes], fixed: Option<(By, bool)>, stores: bool) -> Result<Self, Error> {
        let ([from, to], options) = split(args)?;
        let ((mut by, mut reversed), mut options) = (fixed.unzip(), options.iter());
        let (mut with_scores, mut offset, mut limit) = (false, 0, -1);
        while let Some(option) = options.next() {
            match word(option).as_str() {
                "withscores" if !stores => with_scores = true,
                "limit" => {
                    let (skip, take) = options.next().zip(options.next()).ok_or(Error::SYNTAX)?;
                    (offset, limit) = (number::argument(skip)?, number::argument(take)?);
                }
                "rev" if reversed.is_none() => reversed = Some(true),
                "bylex" if by.is_none() => by = Some(By::Name),
                "byscore" if by.is_none() => by = Some(By::Score),
                _ => return Err(Error::SYNTAX),
            }
        }
        let (by, is_reversed) = (by.unwrap_or(By::Rank), reversed.unwrap_or(false));
        if by == By::Rank && limit != -1 {
            return Err(Error::new(
                "syntax error, LIMIT is only supported in combination with either BYSCORE or BYLEX",
            ));
        }
        if by == By::Name && with_scores {
            return Err(Error::new(
                "syntax error, WITHSCORES not supported in combination with BYLEX",
            ));
        }
        let (min, max) = if is_reversed { (to, from) } else { (from, to) };
        let mut interval = Interval::parse(by, min, max)?;
        if let Interval::Ranks(first, last) = interval {
            offset = 0;
            if is_reversed {
                // Index 0 from the end is -1 from the start, 1 is -2, and so on.
                interval = Interval::Ranks(!first, !last);
            }
        }
        Ok(Self {
            interval,
            is_reversed,
            with_scores,
            offset: usize::try_from(offset).unwrap_or(usize::MAX),
            limit: usize::try_from(limit).unwrap_or(usize::MAX),
        })
    }

    fn ranks(&self, set: &Collection) -> Range<usize> {
        let all = self.interval.ranks(set);
        let skipped = self.offset.min(all.len());
        let taken = self.limit.min(all.len() - skipped);
        let start = if self.is_reversed {
            all.end - skipped - taken
        } else {
            all.start + skipped
        };
        start..start + taken
    }
}

fn list(store: &mut Store<'_>, args: &[Bytes], fixed: Option<(By, bool)>) -> Outcome {
    let ([key], rest) = split(args)?;
    let query = Query::parse(rest, fixed, false)?;
    let set = store.collection(key, SortedSet)?;
    let members = elements::directed(set.range(query.ranks(&set)), query.is_reversed);
    elements::reply(store, members, SortedSet, query.with_scores)
}

fn zrangestore(store: &mut Store<'_>, args: &[Bytes]) -> Outcome {
    let ([destination, key], rest) = split(args)?;
    let query = Query::parse(rest, None, true)?;
    let set = store.collection(key, SortedSet)?;
    sorted_sets::replace(store, destination, set.range(query.ranks(&set)))
}

fn count(store: &mut Store<'_>, args: &[Bytes], by: By) -> Outcome {
    let ([key, min, max], _) = split(args)?;
    let ranks = Interval::parse(by, min, max)?.ranks(&store.collection(key, SortedSet)?);
    Ok(Reply::count(ranks.len()))
}

fn remove(store: &mut Store<'_>, args: &[Bytes], by: By) -> Outcome {
    let ([key, min, max], _) = split(args)?;
    let ranks = Interval::parse(by, min, max)?.ranks(&store.collection(key, SortedSet)?);
    elements::remove_ranks(store, key, SortedSet, ranks).map(Reply::count)
}
