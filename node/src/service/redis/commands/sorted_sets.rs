//! Commands on single members of a sorted set.
//!
//! Invariant: no score is NaN, and `ZADD` checks all its scores before it writes one.

use bytes::Bytes;
use lockstep_model::cache::{
    collection::{Edit, Element},
    id::Kind::SortedSet,
};

use super::{
    Action::{Read, Write},
    Keys::First,
    Row, elements, scan, split, word,
};
use crate::service::redis::{
    number,
    reply::{Error, Outcome, Reply},
    store::Store,
};

#[rustfmt::skip]
pub(super) const ROWS: &[Row] = &[
    ("zadd", -4, First, Write(|store, args| zadd(store, args, false))),
    ("zcard", 2, First, Read(|store, args| elements::length(store, args, SortedSet))),
    ("zincrby", 4, First, Write(|store, args| zadd(store, args, true))),
    ("zmscore", -3, First, Read(|store, args| elements::look_up_all(store, args, SortedSet, score))),
    ("zrandmember", -2, First, Read(|store, args| elements::random(store, args, SortedSet))),
    ("zrank", -3, First, Read(|store, args| zrank(store, args, false))),
    ("zrem", -3, First, Write(|store, args| elements::remove(store, args, SortedSet))),
    ("zrevrank", -3, First, Read(|store, args| zrank(store, args, true))),
    ("zscan", -3, First, Read(|store, args| scan::collection(store, args, SortedSet))),
    ("zscore", 3, First, Read(|store, args| elements::look_up(store, args, SortedSet, score))),
];

/// The options of `ZADD`, by their names.
#[derive(Default)]
struct Options {
    nx: bool,
    xx: bool,
    gt: bool,
    lt: bool,
    ch: bool,
    incr: bool,
}

impl Options {
    /// Also returns the scores and members.
    fn parse(mut args: &[Bytes], incr: bool) -> Result<(Self, &[[Bytes; 2]]), Error> {
        let mut options = Self {
            incr,
            ..Self::default()
        };
        while let [option, rest @ ..] = args {
            let flags = [
                ("nx", &mut options.nx),
                ("xx", &mut options.xx),
                ("gt", &mut options.gt),
                ("lt", &mut options.lt),
                ("ch", &mut options.ch),
                ("incr", &mut options.incr),
            ];
            let found = flags
                .into_iter()
                .find(|(name, _)| option.eq_ignore_ascii_case(name.as_bytes()));
            let Some((_, flag)) = found else { break };
            *flag = true;
            args = rest;
        }
        let (pairs @ [_, ..], []) = args.as_chunks::<2>() else {
            return Err(Error::SYNTAX);
        };
        let conflict = if options.nx && options.xx {
            "XX and NX options at the same time are not compatible"
        } else if u8::from(options.gt) + u8::from(options.lt) + u8::from(options.nx) > 1 {
            "GT, LT, and/or NX options at the same time are not compatible"
        } else if options.incr && pairs.len() > 1 {
            "INCR option supports a single increment-element pair"
        } else {
            return Ok((options, pairs));
        };
        Err(Error::new(conflict))
    }

    /// None if the options leave the member alone.
    fn new_score(&self, old: Option<f64>, given: f64) -> Result<Option<f64>, Error> {
        let Some(old) = old else {
            return Ok((!self.xx).then_some(given));
        };
        let new = if self.incr { old + given } else { given };
        if new.is_nan() && !self.nx {
            return Err(Error::new("resulting score is not a number (NaN)"));
        }
        let is_refused = self.nx || (self.gt && new <= old) || (self.lt && new >= old);
        Ok((!is_refused).then_some(new))
    }
}

fn zadd(store: &mut Store<'_>, args: &[Bytes], incr: bool) -> Outcome {
    let ([key], rest) = split(args)?;
    let (options, pairs) = Options::parse(rest, incr)?;
    store.visit(pairs.len())?;
    let scores: Option<Vec<f64>> = pairs.iter().map(|[it, _]| number::double(it)).collect();
    let mut counted = 0;
    for ([_, name], given) in pairs.iter().zip(scores.ok_or(Error::NOT_FLOAT)?) {
        let old = store
            .collection(key, SortedSet)?
            .get(name)
            .map(|it| it.score);
        let new = options.new_score(old, given)?;
        if let Some(score) = new.filter(|_| new != old) {
            store.edit(key, SortedSet, Edit::Score { name, score })?;
            counted += i64::from(options.ch || old.is_none());
        }
        if options.incr {
            return Ok(new.map_or(Reply::Nil, Reply::Double));
        }
    }
    Ok(Reply::Integer(counted))
}

fn score(member: Option<Element<'_>>) -> Reply {
    member.map_or(Reply::Nil, |member| Reply::Double(member.score))
}

fn zrank(store: &mut Store<'_>, args: &[Bytes], is_reversed: bool) -> Outcome {
    let ([key, name], options) = split(args)?;
    let with_score = match options {
        [] => false,
        [option] if word(option) == "withscore" => true,
        [_] => return Err(Error::SYNTAX),
        _ => return Err(Error::arity(if is_reversed { "zrevrank" } else { "zrank" })),
    };
    let set = store.collection(key, SortedSet)?;
    let rank = set.rank(name).map(|rank| match is_reversed {
        true => Reply::count(set.len() - 1 - rank),
        false => Reply::count(rank),
    });
    Ok(match (rank, with_score) {
        (Some(rank), true) => Reply::Array(vec![rank, score(set.get(name))]),
        (Some(rank), false) => rank,
        (None, true) => Reply::NilArray,
        (None, false) => Reply::Nil,
    })
}

/// Ends a command that stores its result.
pub(super) fn replace<'a>(
    store: &mut Store<'_>,
    key: &[u8],
    members: impl ExactSizeIterator<Item = Element<'a>>,
) -> Outcome {
    let edits = members.map(|Element { name, score, .. }| Edit::Score { name, score });
    store.replace(key, SortedSet, edits).map(Reply::count)
}
