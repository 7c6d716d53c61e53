//! `BITFIELD`: integers of any width inside a string.
//!
//! Invariant: all operations are checked before the first runs.

use std::ops::Range;

use bytes::Bytes;

use super::{bits, split, word};
use crate::service::redis::{
    number,
    reply::{Error, Outcome, Reply},
    store::Store,
};

const INVALID_TYPE: Error = Error::fixed(
    "ERR Invalid bitfield type. Use something like i16 u8. Note that u64 is not supported but i64 is.",
);

#[derive(Clone, Copy)]
enum Overflow {
    Wrap,
    Saturate,
    Fail,
}

struct Field {
    /// Those of the string that it touches.
    bytes: Range<usize>,
    /// Within these bytes.
    bits: Range<usize>,
    /// The numbers that it can hold.
    values: Range<i128>,
}

impl Field {
    fn parse(encoding: &[u8], offset: &[u8]) -> Result<Self, Error> {
        let (sign, width) = encoding.split_first().ok_or(INVALID_TYPE)?;
        let width = number::integer(width).and_then(|it| u8::try_from(it).ok());
        let (width, min) = match (sign, width) {
            (b'i', Some(width @ 1..=64)) => (width, -1_i128 << (width - 1)),
            (b'u', Some(width @ 1..=63)) => (width, 0),
            _ => return Err(INVALID_TYPE),
        };
        let start = match offset {
            [b'#', index @ ..] => bits::offset(index, width)?,
            offset => bits::offset(offset, 1)?,
        };
        Ok(Self {
            bytes: start / 8..(start + usize::from(width)).div_ceil(8),
            bits: start % 8..start % 8 + usize::from(width),
            values: min..min + (1_i128 << width),
        })
    }

    const fn wrap(&self, value: i128) -> i128 {
        let Range { start, end } = self.values;
        start + (value - start).rem_euclid(end - start)
    }

    fn read(&self, bytes: &[u8]) -> i128 {
        let digits = self.bits.clone().map(|at| i128::from(bits::get(bytes, at)));
        self.wrap(digits.fold(0, |value, digit| 2 * value + digit))
    }

    /// Returns what it has stored.
    fn write(&self, bytes: &mut [u8], value: i128, overflow: Overflow) -> Option<i128> {
        let value = match overflow {
            Overflow::Wrap => self.wrap(value),
            Overflow::Saturate => value.clamp(self.values.start, self.values.end - 1),
            Overflow::Fail => Some(value).filter(|value| self.values.contains(value))?,
        };
        for (shift, at) in self.bits.clone().rev().enumerate() {
            bits::set(bytes, at, (value >> shift) & 1 == 1);
        }
        Some(value)
    }
}

enum Operation {
    Get,
    Set(i128, Overflow),
    Increment(i128, Overflow),
}

fn parse(mut args: &[Bytes]) -> Result<Vec<(Field, Operation)>, Error> {
    let (mut operations, mut overflow) = (Vec::new(), Overflow::Wrap);
    while let [name, rest @ ..] = args {
        args = match (word(name).as_str(), rest) {
            ("overflow", [mode, rest @ ..]) => {
                overflow = match word(mode).as_str() {
                    "wrap" => Overflow::Wrap,
                    "sat" => Overflow::Saturate,
                    "fail" => Overflow::Fail,
                    _ => return Err(Error::new("Invalid OVERFLOW type specified")),
                };
                rest
            }
            ("get", [encoding, offset, rest @ ..]) => {
                operations.push((Field::parse(encoding, offset)?, Operation::Get));
                rest
            }
            (name @ ("set" | "incrby"), [encoding, offset, value, rest @ ..]) => {
                let (field, value) = (Field::parse(encoding, offset)?, number::argument(value)?);
                let operation = match (name, field.values.start) {
                    // For an unsigned field, Redis reads a negative value as a very large one.
                    ("set", 0) => Operation::Set(value.cast_unsigned().into(), overflow),
                    ("set", _) => Operation::Set(value.into(), overflow),
                    _ => Operation::Increment(value.into(), overflow),
                };
                operations.push((field, operation));
                rest
            }
            _ => return Err(Error::SYNTAX),
        };
    }
    Ok(operations)
}

pub(super) fn run(store: &mut Store<'_>, args: &[Bytes], may_write: bool) -> Outcome {
    let ([key], rest) = split(args)?;
    let operations = parse(rest)?;
    let writes = operations
        .iter()
        .filter(|(_, it)| !matches!(it, Operation::Get));
    let end = writes.map(|(field, _)| field.bytes.end).max();
    if end.is_some() && !may_write {
        return Err(Error::new("BITFIELD_RO only supports the GET subcommand"));
    }
    let length = store.string_length(key)?;
    store.visit(operations.len())?;
    // As in Redis, the string grows even if the operations then fail.
    if let Some(end) = end.filter(|end| *end > length) {
        store.write_range(key, end - 1, &[0])?;
    }
    let mut replies = Vec::new();
    for (field, operation) in operations {
        let before = store.read_range(key, field.bytes.clone())?;
        let (mut bytes, old) = (before.clone(), field.read(&before));
        let result = match operation {
            Operation::Get => Some(old),
            Operation::Set(new, overflow) => field.write(&mut bytes, new, overflow).map(|_| old),
            Operation::Increment(by, overflow) => field.write(&mut bytes, old + by, overflow),
        };
        if bytes != before {
            store.write_range(key, field.bytes.start, &bytes)?;
        }
        replies.push(result.map_or(Reply::Nil, Reply::count));
    }
    Ok(Reply::Array(replies))
}
