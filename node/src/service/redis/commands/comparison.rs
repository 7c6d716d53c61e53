//! Conditions on a string's value, for `SET` and `DELEX`, and the `DIGEST` that they can compare.
//!
//! Invariant: a digest is Redis's, XXH3 of 64 bits, because clients also compute it themselves.

use bytes::Bytes;
use lockstep_model::cache::id::{CacheValue, Kind};
use xxhash_rust::xxh3::xxh3_64;

use super::{split, word};
use crate::service::redis::{
    reply::{Error, Outcome, Reply},
    store::Store,
};

const DIGEST_DIGITS: usize = 16;

/// `IFEQ`, `IFNE`, `IFDEQ` or `IFDNE`.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) struct Comparison {
    is_of_digest: bool,
    wants_equal: bool,
}

impl Comparison {
    pub(super) fn named(option: &str) -> Option<Self> {
        matches!(option, "ifeq" | "ifne" | "ifdeq" | "ifdne").then(|| Self {
            is_of_digest: option.starts_with("ifd"),
            wants_equal: option.ends_with("eq"),
        })
    }

    /// A missing value equals nothing.
    pub(super) fn holds(self, value: Option<&CacheValue>, operand: &[u8]) -> Result<bool, Error> {
        let is_equal = match value {
            None => false,
            Some(value) if !self.is_of_digest => value.as_bytes() == operand,
            Some(value) if operand.len() == DIGEST_DIGITS => {
                operand.eq_ignore_ascii_case(digest_of(value).as_bytes())
            }
            Some(_) => {
                return Err(Error::new(format_args!(
                    "must be exactly {DIGEST_DIGITS} hexadecimal characters"
                )));
            }
        };
        Ok(is_equal == self.wants_equal)
    }
}

fn digest_of(value: &CacheValue) -> String {
    format!("{:0DIGEST_DIGITS$x}", xxh3_64(value.as_bytes()))
}

pub(super) fn digest(store: &mut Store<'_>, args: &[Bytes]) -> Outcome {
    let ([key], _) = split(args)?;
    let value = store.string(key)?;
    Ok(value.map_or(Reply::Nil, |value| Reply::bulk(digest_of(&value))))
}

pub(super) fn delex(store: &mut Store<'_>, args: &[Bytes]) -> Outcome {
    let ([key], condition) = split(args)?;
    let holds = match (condition, store.kind(key)) {
        ([], _) | ([_, _], None) => true,
        ([name, operand], Some(Kind::Bytes)) => {
            let comparison = Comparison::named(&word(name)).ok_or(Error::fixed(
                "ERR Invalid condition. Use IFEQ, IFNE, IFDEQ, or IFDNE",
            ))?;
            comparison.holds(store.string(key)?.as_ref(), operand)?
        }
        ([_, _], Some(_)) => {
            return Err(Error::new(
                "Key should be of string type if conditions are specified",
            ));
        }
        _ => return Err(Error::arity("delex")),
    };
    Ok(Reply::flag(holds && store.delete(key)?))
}
