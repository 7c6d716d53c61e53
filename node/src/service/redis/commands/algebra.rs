//! Unions, intersections and differences of sets and sorted sets.
//!
//! Invariant: an intersection visits only its smallest input, and a difference only its first. Scores are added from the
//! smallest input to the largest, so that they round as in Redis.

use std::collections::{HashMap, hash_map::Entry};

use bytes::Bytes;
use lockstep_model::cache::{
    collection::{Collection, Edit, Element},
    id::Kind::{self, Set, SortedSet},
};

use self::Operator::{Difference, Intersection, Union};
use super::{
    Action::{Read, Write},
    Keys::{All, CountedByFirst, FirstAndCounted},
    Row, elements, sets, sorted_sets, split, word,
};
use crate::service::redis::{
    number,
    reply::{Error, Outcome, Reply},
    store::Store,
};

#[rustfmt::skip]
pub(super) const ROWS: &[Row] = &[
    ("sdiff", -2, All, Read(|store, args| of_sets(store, args, Difference))),
    ("sdiffstore", -3, All, Write(|store, args| store_set(store, args, Difference))),
    ("sinter", -2, All, Read(|store, args| of_sets(store, args, Intersection))),
    ("sintercard", -3, CountedByFirst, Read(sintercard)),
    ("sinterstore", -3, All, Write(|store, args| store_set(store, args, Intersection))),
    ("sunion", -2, All, Read(|store, args| of_sets(store, args, Union))),
    ("sunionstore", -3, All, Write(|store, args| store_set(store, args, Union))),
    ("zdiff", -3, CountedByFirst, Read(|store, args| of_sorted(store, args, Difference, "zdiff"))),
    ("zdiffstore", -4, FirstAndCounted, Write(|store, args| store_sorted(store, args, Difference, "zdiffstore"))),
    ("zinter", -3, CountedByFirst, Read(|store, args| of_sorted(store, args, Intersection, "zinter"))),
    ("zintercard", -3, CountedByFirst, Read(zintercard)),
    ("zinterstore", -4, FirstAndCounted, Write(|store, args| store_sorted(store, args, Intersection, "zinterstore"))),
    ("zunion", -3, CountedByFirst, Read(|store, args| of_sorted(store, args, Union, "zunion"))),
    ("zunionstore", -4, FirstAndCounted, Write(|store, args| store_sorted(store, args, Union, "zunionstore"))),
];

/// A member's part of a union's index. That may have two slots for each, and keeps its old table while it grows.
const INDEX_BYTES: usize = 3 * (size_of::<(&[u8], usize)>() + 1);

#[derive(Clone, Copy, PartialEq, Eq)]
enum Operator {
    Union,
    Intersection,
    Difference,
}

struct Input {
    members: Collection,
    weight: f64,
}

impl Input {
    fn score(&self, member: Element<'_>) -> f64 {
        let is_set = self.members.kind() == Set;
        self.weight * if is_set { 1.0 } else { member.score }
    }

    fn weighted(&self) -> impl Iterator<Item = Element<'_>> {
        self.members.iter().map(|member| Element {
            score: or_zero(self.score(member)),
            ..member
        })
    }
}

/// For the sum of opposite infinities, an infinity of weight zero, and the negative zero.
fn or_zero(score: f64) -> f64 {
    if score.is_nan() || score == 0.0 {
        0.0
    } else {
        score
    }
}

fn sum(one: f64, other: f64) -> f64 {
    one + other
}

/// Charges a result before it grows for one more member. Each also takes `extra_bytes` elsewhere.
fn make_room(
    store: &mut Store<'_>,
    members: &Vec<Element<'_>>,
    extra_bytes: usize,
) -> Result<(), Error> {
    if members.len() < members.capacity() {
        return Ok(());
    }
    let bytes = 2 * members.len() * (size_of::<Element<'_>>() + extra_bytes);
    let room = store.room.reserve(bytes);
    room.map_err(|error| store.abort(error))
}

struct Query {
    operator: Operator,
    inputs: Vec<Input>,
    aggregate: fn(f64, f64) -> f64,
    /// Zero for none.
    limit: usize,
}

impl Query {
    /// Commands on sorted sets take sets too.
    fn new(
        store: &mut Store<'_>,
        keys: &[Bytes],
        operator: Operator,
        kind: Kind,
    ) -> Result<Self, Error> {
        let mut inputs = Vec::new();
        for key in keys {
            let kind = store.kind(key).filter(|it| *it == Set).unwrap_or(kind);
            let members = store.collection(key, kind)?;
            inputs.push(Input {
                members,
                weight: 1.0,
            });
        }
        Ok(Self {
            operator,
            inputs,
            aggregate: sum,
            limit: 0,
        })
    }

    /// Of sorted sets that follow their number. Also returns the arguments after them.
    fn counted<'a>(
        store: &mut Store<'_>,
        args: &'a [Bytes],
        operator: Operator,
        command: &str,
    ) -> Result<(Self, &'a [Bytes]), Error> {
        let ([count], rest) = split(args)?;
        let count = number::argument(count)?;
        if count < 1 {
            return Err(Error::new(format_args!(
                "at least 1 input key is needed for '{command}' command"
            )));
        }
        let parts = rest.split_at_checked(number::magnitude(count));
        let (keys, options) = parts.ok_or(Error::SYNTAX)?;
        Ok((Self::new(store, keys, operator, SortedSet)?, options))
    }

    /// True for `WITHSCORES`.
    fn parse_options(&mut self, options: &[Bytes], stores: bool) -> Result<bool, Error> {
        let (mut options, mut with_scores) = (options.iter(), false);
        let combines = self.operator != Difference;
        while let Some(option) = options.next() {
            match word(option).as_str() {
                "weights" if combines && options.len() >= self.inputs.len() => {
                    for (input, weight) in self.inputs.iter_mut().zip(&mut options) {
                        let invalid = Error::fixed("ERR weight value is not a float");
                        input.weight = number::double(weight).ok_or(invalid)?;
                    }
                }
                "aggregate" if combines => {
                    self.aggregate = match word(options.next().ok_or(Error::SYNTAX)?).as_str() {
                        "sum" => sum,
                        "min" => f64::min,
                        "max" => f64::max,
                        "count" => return Err(Error::unserved_option("AGGREGATE COUNT")),
                        _ => return Err(Error::SYNTAX),
                    };
                }
                "withscores" if !stores => with_scores = true,
                _ => return Err(Error::SYNTAX),
            }
        }
        Ok(with_scores)
    }

    fn run(&mut self, store: &mut Store<'_>) -> Result<Vec<Element<'_>>, Error> {
        if self.operator != Difference {
            self.inputs.sort_by_key(|input| input.members.len());
        }
        match self.operator {
            Union => self.unite(store),
            Intersection | Difference => self.filter_first(store),
        }
    }

    fn run_sorted(&mut self, store: &mut Store<'_>) -> Result<Vec<Element<'_>>, Error> {
        let mut members = self.run(store)?;
        members
            .sort_unstable_by(|a, b| a.score.total_cmp(&b.score).then_with(|| a.name.cmp(b.name)));
        Ok(members)
    }

    /// The order does not depend on the hasher, because each run of a script must see the same.
    fn unite(&self, store: &mut Store<'_>) -> Result<Vec<Element<'_>>, Error> {
        let (mut members, mut places) = (Vec::new(), HashMap::<&[u8], usize>::new());
        for member in self.inputs.iter().flat_map(Input::weighted) {
            store.visit_bytes(member.name.len())?;
            match places.entry(member.name) {
                Entry::Vacant(place) => {
                    make_room(store, &members, INDEX_BYTES)?;
                    place.insert(members.len());
                    members.push(member);
                }
                Entry::Occupied(place) => {
                    if let Some(known) = members.get_mut(*place.get()) {
                        known.score = or_zero((self.aggregate)(known.score, member.score));
                    }
                }
            }
        }
        Ok(members)
    }

    fn filter_first(&self, store: &mut Store<'_>) -> Result<Vec<Element<'_>>, Error> {
        let (first, others) = self.inputs.split_first().ok_or(Error::SYNTAX)?;
        let mut members = Vec::new();
        'members: for mut member in first.weighted() {
            store.visit(1)?;
            for other in others {
                store.visit_bytes(member.name.len())?;
                let found = other.members.get(member.name);
                if found.is_some() != (self.operator == Intersection) {
                    continue 'members;
                }
                if let Some(found) = found {
                    member.score = or_zero((self.aggregate)(member.score, other.score(found)));
                }
            }
            make_room(store, &members, 0)?;
            members.push(member);
            if members.len() == self.limit {
                break;
            }
        }
        Ok(members)
    }
}

fn of_sets(store: &mut Store<'_>, keys: &[Bytes], operator: Operator) -> Outcome {
    let mut query = Query::new(store, keys, operator, Set)?;
    let members = query.run(store)?;
    sets::reply(store, members.into_iter())
}

fn store_set(store: &mut Store<'_>, args: &[Bytes], operator: Operator) -> Outcome {
    let ([destination], keys) = split(args)?;
    let mut query = Query::new(store, keys, operator, Set)?;
    let members = query.run(store)?;
    let edits = members.iter().map(|it| Edit::Add { name: it.name });
    store.replace(destination, Set, edits).map(Reply::count)
}

fn of_sorted(store: &mut Store<'_>, args: &[Bytes], operator: Operator, command: &str) -> Outcome {
    let (mut query, options) = Query::counted(store, args, operator, command)?;
    let with_scores = query.parse_options(options, false)?;
    let members = query.run_sorted(store)?;
    elements::reply(store, members.into_iter(), SortedSet, with_scores)
}

fn store_sorted(
    store: &mut Store<'_>,
    args: &[Bytes],
    operator: Operator,
    command: &str,
) -> Outcome {
    let ([destination], args) = split(args)?;
    let (mut query, options) = Query::counted(store, args, operator, command)?;
    query.parse_options(options, true)?;
    let members = query.run_sorted(store)?;
    sorted_sets::replace(store, destination, members.into_iter())
}

fn limit(options: &[Bytes]) -> Result<usize, Error> {
    options.chunks(2).try_fold(0, |_, option| match option {
        [name, limit] if word(name) == "limit" => {
            number::at_least(0, limit, "LIMIT can't be negative")
        }
        _ => Err(Error::SYNTAX),
    })
}

fn sintercard(store: &mut Store<'_>, args: &[Bytes]) -> Outcome {
    let ([count], rest) = split(args)?;
    let count = number::at_least(1, count, "numkeys should be greater than 0")?;
    let too_few = Error::fixed("ERR Number of keys can't be greater than number of args");
    let (keys, options) = rest.split_at_checked(count).ok_or(too_few)?;
    let limit = limit(options)?;
    let mut query = Query::new(store, keys, Intersection, Set)?;
    query.limit = limit;
    Ok(Reply::count(query.run(store)?.len()))
}

fn zintercard(store: &mut Store<'_>, args: &[Bytes]) -> Outcome {
    let (mut query, options) = Query::counted(store, args, Intersection, "zintercard")?;
    query.limit = limit(options)?;
    Ok(Reply::count(query.run(store)?.len()))
}
