//! Commands on a string as an array of bits.
//!
//! Invariant: bit 0 is the highest bit of the first byte, and bits past the end read as zero.

use std::ops::Range;

use bytes::Bytes;

use super::{
    Action::{Read, Write},
    Keys::{AllButFirst, First},
    Row, elements, split,
    strings::{bytes_of, update},
    word,
};
use crate::service::redis::{
    number,
    reply::{Error, Outcome, Reply},
    store::Store,
};

#[rustfmt::skip]
pub(super) const ROWS: &[Row] = &[
    ("bitcount", -2, First, Read(bitcount)),
    ("bitfield", -2, First, Write(|store, args| super::bitfield::run(store, args, true))),
    ("bitfield_ro", -2, First, Read(|store, args| super::bitfield::run(store, args, false))),
    ("bitop", -4, AllButFirst, Write(bitop)),
    ("bitpos", -3, First, Read(bitpos)),
    ("getbit", 3, First, Read(getbit)),
    ("setbit", 4, First, Write(setbit)),
];

/// An offset in units of `width` bits. Redis's strings have up to 2^32 bits.
pub(super) fn offset(text: &[u8], width: u8) -> Result<usize, Error> {
    let offset = number::integer(text).and_then(|it| it.checked_mul(width.into()));
    let offset = offset.and_then(|it| u32::try_from(it).ok());
    let invalid = Error::fixed("ERR bit offset is not an integer or out of range");
    Ok(offset.ok_or(invalid)? as usize)
}

pub(super) fn get(bytes: &[u8], at: usize) -> bool {
    bytes
        .get(at / 8)
        .is_some_and(|byte| byte & (0x80 >> (at % 8)) != 0)
}

pub(super) fn set(bytes: &mut [u8], at: usize, bit: bool) {
    if let Some(byte) = bytes.get_mut(at / 8) {
        let mask: u8 = 0x80 >> (at % 8);
        *byte = if bit { *byte | mask } else { *byte & !mask };
    }
}

fn getbit(store: &mut Store<'_>, args: &[Bytes]) -> Outcome {
    let ([key, at], _) = split(args)?;
    let at = offset(at, 1)?;
    let byte = store.read_range(key, at / 8..at / 8 + 1)?;
    Ok(Reply::flag(get(&byte, at % 8)))
}

fn setbit(store: &mut Store<'_>, args: &[Bytes]) -> Outcome {
    let ([key, at, bit], _) = split(args)?;
    let at = offset(at, 1)?;
    let Some(bit @ (0 | 1)) = number::integer(bit) else {
        return Err(Error::new("bit is not an integer or out of range"));
    };
    let mut byte = store.read_range(key, at / 8..at / 8 + 1)?;
    let old = get(&byte, at % 8);
    if old != (bit == 1) || at / 8 >= store.string_length(key)? {
        set(&mut byte, at % 8, bit == 1);
        store.write_range(key, at / 8, &byte)?;
    }
    Ok(Reply::flag(old))
}

/// How many bits an index counts.
fn unit(option: Option<&Bytes>) -> Result<usize, Error> {
    match option.map(|option| word(option)).as_deref() {
        None | Some("byte") => Ok(8),
        Some("bit") => Ok(1),
        Some(_) => Err(Error::SYNTAX),
    }
}

fn bit_range(first: i64, last: i64, unit: usize, bytes: &[u8]) -> Range<usize> {
    let len = bytes.len() * 8 / unit;
    // Unlike in a list, an end before the beginning still selects the first unit.
    let units = elements::ranks(first, last.max(-(len as i64)), len);
    units.start * unit..units.end * unit
}

/// The bits before the first whole byte of a range, its whole bytes, and the bits after them.
fn aligned(bytes: &[u8], bits: Range<usize>) -> (Range<usize>, &[u8], Range<usize>) {
    let start = bits.start.next_multiple_of(8).min(bits.end);
    let end = (bits.end / 8 * 8).max(start);
    let whole = bytes.get(start / 8..end / 8).unwrap_or_default();
    (bits.start..start, whole, end..bits.end)
}

fn bitcount(store: &mut Store<'_>, args: &[Bytes]) -> Outcome {
    let ([key], range) = split(args)?;
    let (first, last) = match range {
        [] => (0, -1),
        [first, last] | [first, last, _] => (number::argument(first)?, number::argument(last)?),
        _ => return Err(Error::SYNTAX),
    };
    let unit = unit(range.get(2))?;
    let Some(value) = store.string(key)? else {
        return Ok(Reply::Integer(0));
    };
    if last < first && first < 0 {
        return Ok(Reply::Integer(0));
    }
    let bytes = value.as_bytes();
    let (head, whole, tail) = aligned(bytes, bit_range(first, last, unit, bytes));
    let ones: u32 = whole.iter().map(|byte| byte.count_ones()).sum();
    let edges = head.chain(tail).filter(|at| get(bytes, *at));
    Ok(Reply::count(ones as usize + edges.count()))
}

fn bitpos(store: &mut Store<'_>, args: &[Bytes]) -> Outcome {
    let ([key, bit], range) = split(args)?;
    let (wanted, other): (bool, u8) = match number::argument(bit)? {
        0 => (false, u8::MAX),
        1 => (true, 0),
        _ => return Err(Error::new("The bit argument must be 1 or 0.")),
    };
    if range.len() > 3 {
        return Err(Error::SYNTAX);
    }
    let index = |at: usize| range.get(at).map(|it| number::argument(it)).transpose();
    let (first, unit, last) = (index(0)?, unit(range.get(2))?, index(1)?);
    let Some(value) = store.string(key)? else {
        return Ok(Reply::Integer(-i64::from(wanted)));
    };
    let bytes = value.as_bytes();
    let bits = bit_range(first.unwrap_or(0), last.unwrap_or(-1), unit, bytes);
    let (head, whole, _) = aligned(bytes, bits.clone());
    let skipped = whole.iter().take_while(|byte| **byte == other).count();
    let rest = head.end + 8 * skipped..bits.end;
    Ok(
        match head.chain(rest).find(|at| get(bytes, *at) == wanted) {
            Some(at) => Reply::count(at),
            None if !wanted && last.is_none() && !bits.is_empty() => Reply::count(bits.end),
            None => Reply::Integer(-1),
        },
    )
}

/// Applies a function to the bytes of two strings. The shorter one is padded with zeros.
fn combine(to: &mut Vec<u8>, from: &[u8], function: impl Fn(u8, u8) -> u8) {
    to.resize(to.len().max(from.len()), 0);
    let (both, rest) = to.split_at_mut(from.len());
    both.iter_mut()
        .zip(from)
        .for_each(|(a, b)| *a = function(*a, *b));
    rest.iter_mut().for_each(|a| *a = function(*a, 0));
}

fn bitop(store: &mut Store<'_>, args: &[Bytes]) -> Outcome {
    let ([operator, destination, first], others) = split(args)?;
    let operator = word(operator);
    match (operator.as_str(), others) {
        ("not", [_, ..]) => {
            return Err(Error::new(
                "BITOP NOT must be called with a single source key.",
            ));
        }
        ("diff" | "diff1" | "andor", []) => {
            let operator = operator.to_uppercase();
            return Err(Error::new(format_args!(
                "BITOP {operator} must be called with at least two source keys."
            )));
        }
        ("and" | "or" | "xor" | "not" | "diff" | "diff1" | "andor" | "one", _) => {}
        _ => return Err(Error::SYNTAX),
    }
    let mut result = bytes_of(store.string(first)?.as_ref()).to_vec();
    // The bits of any other key; for `ONE`, those of more than one key.
    let mut mask = Vec::new();
    for key in others {
        let value = store.string(key)?;
        let operand = bytes_of(value.as_ref());
        store.visit_bytes(operand.len().max(result.len()).max(mask.len()))?;
        match operator.as_str() {
            "and" => combine(&mut result, operand, |a, b| a & b),
            "or" => combine(&mut result, operand, |a, b| a | b),
            "xor" => combine(&mut result, operand, |a, b| a ^ b),
            "one" => {
                let shared = result.iter().zip(operand).map(|(a, b)| a & b);
                combine(&mut mask, &shared.collect::<Vec<u8>>(), |a, b| a | b);
                combine(&mut result, operand, |a, b| a | b);
            }
            _ => combine(&mut mask, operand, |a, b| a | b),
        }
    }
    match operator.as_str() {
        "not" => combine(&mut result, &[], |a, _| !a),
        "diff" | "one" => combine(&mut result, &mask, |a, b| a & !b),
        "diff1" => combine(&mut result, &mask, |a, b| !a & b),
        "andor" => combine(&mut result, &mask, |a, b| a & b),
        _ => {}
    }
    store.delete(destination)?;
    if !result.is_empty() {
        update(store, destination, &result)?;
    }
    Ok(Reply::count(result.len()))
}
