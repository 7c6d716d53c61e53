//! `LCS`: the longest common subsequence of two strings.
//!
//! Invariant: of several longest ones, it finds the one that Redis does. Each pair of bytes counts as a visited element, before
//! any memory is taken.

use bytes::Bytes;

use super::{Action::Read, Keys::FirstTwo, Row, split, strings::bytes_of, word};
use crate::service::redis::{
    number,
    reply::{Error, Outcome, Reply},
    store::Store,
};

pub(super) const ROWS: &[Row] = &[("lcs", -3, FirstTwo, Read(lcs))];

#[derive(Default)]
struct Options {
    only_length: bool,
    shows_matches: bool,
    shows_match_lengths: bool,
    min_match_length: usize,
}

impl Options {
    fn parse(args: &[Bytes]) -> Result<Self, Error> {
        let (mut options, mut args) = (Self::default(), args.iter());
        while let Some(option) = args.next() {
            match word(option).as_str() {
                "len" => options.only_length = true,
                "idx" => options.shows_matches = true,
                "withmatchlen" => options.shows_match_lengths = true,
                "minmatchlen" => {
                    let length = number::argument(args.next().ok_or(Error::SYNTAX)?)?;
                    options.min_match_length = number::magnitude(length.max(0));
                }
                _ => return Err(Error::SYNTAX),
            }
        }
        if options.only_length && options.shows_matches {
            return Err(Error::new(
                "If you want both the length and indexes, please just use IDX.",
            ));
        }
        Ok(options)
    }
}

/// The positions of the subsequence's bytes in both strings, from the last to the first.
fn positions(one: &[u8], other: &[u8]) -> Vec<(usize, usize)> {
    // For each pair of prefixes, whether it is better to drop the last byte of `one` than that of `other`.
    let mut drops_one = Vec::with_capacity(one.len() * other.len());
    let mut lengths = vec![0_u32; if one.is_empty() { 0 } else { other.len() }];
    for a in one {
        let (mut diagonal, mut left) = (0, 0);
        for (b, length) in other.iter().zip(&mut lengths) {
            let above = *length;
            drops_one.push(above > left);
            left = if a == b {
                diagonal + 1
            } else {
                above.max(left)
            };
            (*length, diagonal) = (left, above);
        }
    }
    let (mut found, mut ends) = (Vec::new(), (one.len(), other.len()));
    while let Some((i, j)) = ends.0.checked_sub(1).zip(ends.1.checked_sub(1)) {
        if one.get(i) == other.get(j) {
            found.push((i, j));
            ends = (i, j);
        } else if drops_one.get(i * other.len() + j) == Some(&true) {
            ends.0 = i;
        } else {
            ends.1 = j;
        }
    }
    found
}

fn matches(positions: &[(usize, usize)], options: &Options) -> Reply {
    let runs = positions.chunk_by(|later, earlier| *later == (earlier.0 + 1, earlier.1 + 1));
    let runs = runs.filter(|run| run.len() >= options.min_match_length);
    let described = runs.filter_map(|run| {
        let (last, first) = run.first().zip(run.last())?;
        let range = |first, last| Reply::Array(vec![Reply::count(first), Reply::count(last)]);
        let mut parts = vec![range(first.0, last.0), range(first.1, last.1)];
        parts.extend(options.shows_match_lengths.then(|| Reply::count(run.len())));
        Some(Reply::Array(parts))
    });
    Reply::Array(described.collect())
}

fn lcs(store: &mut Store<'_>, args: &[Bytes]) -> Outcome {
    let ([one, other], options) = split(args)?;
    let (Ok(one), Ok(other)) = (store.string(one), store.string(other)) else {
        return Err(Error::new("The specified keys must contain string values"));
    };
    let (one, other) = (bytes_of(one.as_ref()), bytes_of(other.as_ref()));
    let (options, pairs) = (
        Options::parse(options)?,
        one.len().saturating_mul(other.len()),
    );
    store.visit(pairs)?;
    let room = store
        .room
        .build(pairs + other.len().min(pairs) * size_of::<u32>());
    room.map_err(|error| store.abort(error))?;
    let positions = positions(one, other);
    let length = Reply::count(positions.len());
    Ok(if options.shows_matches {
        let matches = matches(&positions, &options);
        Reply::Map(vec![
            (Reply::bulk("matches"), matches),
            (Reply::bulk("len"), length),
        ])
    } else if options.only_length {
        length
    } else {
        let bytes = positions.iter().rev().filter_map(|(at, _)| one.get(*at));
        Reply::bulk(bytes.copied().collect::<Vec<u8>>())
    })
}
