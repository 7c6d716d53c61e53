//! Commands on HyperLogLogs, which are strings in Redis's format.
//!
//! Invariant: `PFCOUNT` writes nothing, although Redis caches its result in the string. So it needs only the right to read,
//! and no log entry.

mod encoding;
mod estimate;

use bytes::Bytes;
use lockstep_model::cache::id::CacheValue;

use self::{
    encoding::{Sketch, encode},
    estimate::{REGISTERS, register_of},
};
use super::{
    Action::{Read, Write},
    Keys::{All, First, Second},
    Row, split,
    strings::{bytes_of, update},
    word,
};
use crate::service::redis::{
    reply::{Error, Outcome, Reply},
    store::Store,
};

/// Going through all registers takes about as long as visiting so many elements.
const VISITS_PER_SKETCH: usize = 256;
/// A string that keeps its length is written only in those pieces of this size that differ.
const PIECE_BYTES: usize = 16;

#[rustfmt::skip]
pub(super) const ROWS: &[Row] = &[
    ("pfadd", -2, First, Write(pfadd)),
    ("pfcount", -2, All, Read(pfcount)),
    ("pfdebug", 3, Second, Write(pfdebug)),
    ("pfmerge", -2, All, Write(pfmerge)),
];

fn parse(value: Option<&CacheValue>) -> Result<Option<Sketch<'_>>, Error> {
    value.map(|it| Sketch::parse(it.as_bytes())).transpose()
}

/// The registers of the union of these keys, and whether any is dense.
fn union(store: &mut Store<'_>, keys: &[Bytes]) -> Result<(Vec<u8>, bool), Error> {
    let (mut registers, mut has_dense) = (vec![0; REGISTERS], false);
    for key in keys {
        store.visit(VISITS_PER_SKETCH)?;
        let value = store.string(key)?;
        if let Some(sketch) = parse(value.as_ref())? {
            sketch.merge_into(&mut registers)?;
            has_dense |= sketch.is_dense;
        }
    }
    Ok((registers, has_dense))
}

/// Stores a string, and keeps its TTL.
fn save(store: &mut Store<'_>, key: &[u8], new: &[u8]) -> Result<(), Error> {
    let value = store.string(key)?;
    let old = bytes_of(value.as_ref());
    if old.len() != new.len() {
        return update(store, key, new);
    }
    let pieces = old.chunks(PIECE_BYTES).zip(new.chunks(PIECE_BYTES));
    for (nth, (_, piece)) in pieces.enumerate().filter(|(_, (old, new))| old != new) {
        store.write_range(key, nth * PIECE_BYTES, piece)?;
    }
    Ok(())
}

fn pfadd(store: &mut Store<'_>, args: &[Bytes]) -> Outcome {
    let ([key], elements) = split(args)?;
    let updates = elements.iter().map(|element| register_of(element));
    let value = store.string(key)?;
    let new = match parse(value.as_ref())? {
        Some(sketch) if sketch.is_dense => sketch.raise_dense(updates),
        sketch => {
            let (mut registers, _) = union(store, std::slice::from_ref(key))?;
            let mut has_changed = sketch.is_none();
            for (index, least) in updates {
                if let Some(register) = registers.get_mut(index).filter(|it| **it < least) {
                    *register = least;
                    has_changed = true;
                }
            }
            has_changed.then(|| encode(&registers, false))
        }
    };
    if let Some(new) = &new {
        save(store, key, new)?;
    }
    Ok(Reply::flag(new.is_some()))
}

fn pfcount(store: &mut Store<'_>, keys: &[Bytes]) -> Outcome {
    if let [key] = keys {
        let value = store.string(key)?;
        if let Some(count) = parse(value.as_ref())?.map_or(Some(0), Sketch::cached_count) {
            return Ok(Reply::Integer(count));
        }
    }
    let (registers, _) = union(store, keys)?;
    Ok(Reply::Integer(estimate::count(&registers)))
}

fn pfmerge(store: &mut Store<'_>, keys: &[Bytes]) -> Outcome {
    let ([destination], _) = split(keys)?;
    let (registers, has_dense) = union(store, keys)?;
    save(store, destination, &encode(&registers, has_dense))?;
    Ok(Reply::OK)
}

/// Redis's own tests look at the encoding with it.
fn pfdebug(store: &mut Store<'_>, args: &[Bytes]) -> Outcome {
    let ([name, key], _) = split(args)?;
    let value = store.string(key)?;
    let missing = Error::fixed("ERR The specified key does not exist");
    let sketch = parse(value.as_ref())?.ok_or(missing)?;
    match word(name).as_str() {
        "encoding" if sketch.is_dense => Ok(Reply::status("dense")),
        "encoding" => Ok(Reply::status("sparse")),
        which @ ("getreg" | "todense") => {
            let (registers, _) = union(store, std::slice::from_ref(key))?;
            if !sketch.is_dense {
                update(store, key, &encode(&registers, true))?;
            }
            if which == "todense" {
                return Ok(Reply::flag(!sketch.is_dense));
            }
            store.room.build(REGISTERS * size_of::<Reply>())?;
            Ok(Reply::Array(
                registers.into_iter().map(Reply::count).collect(),
            ))
        }
        _ => Err(store.abort(Error::subcommand("PFDEBUG", name))),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::service::redis::script::sha1;

    fn registers_of(elements: impl Iterator<Item = String>) -> Vec<u8> {
        let mut registers = vec![0; REGISTERS];
        for element in elements {
            let (index, value) = register_of(element.as_bytes());
            registers[index] = registers[index].max(value);
        }
        registers
    }

    fn decode(bytes: &[u8]) -> Result<Vec<u8>, Error> {
        let mut registers = vec![0; REGISTERS];
        Sketch::parse(bytes)?.merge_into(&mut registers)?;
        Ok(registers)
    }

    #[test]
    fn strings_and_counts_are_those_of_redis() {
        // What Redis 7.0.15 has after the header, once `e0`, `e1` and so on are added.
        for (elements, length, digest, count) in [
            (
                1_000,
                1_906,
                "84ffe164fa1c77d5a706d34cc17bb10429375b62",
                1_008,
            ),
            (
                1_600,
                2_869,
                "32fdfc76b3e8c1c8a3ed76933938337726329aff",
                1_602,
            ),
            (
                5_000,
                12_304,
                "36b7b899ed6d58ae5e3232dda6f3c94e9a9074a3",
                4_968,
            ),
            (
                100_000,
                12_304,
                "b6e291d8b8cf596c7fca0fdcca36d8d2cb36efa3",
                100_853,
            ),
        ] {
            let registers = registers_of((0..elements).map(|nth| format!("e{nth}")));
            let bytes = encode(&registers, false);
            assert_eq!(bytes.len(), length);
            assert_eq!(hex::encode(sha1(&bytes[16..])), digest);
            assert_eq!(estimate::count(&registers), count);
            assert_eq!(decode(&bytes), Ok(registers));
        }
        let elements = ["", "a longer element than eight bytes", "12345678"];
        let mut found = elements.map(|element| register_of(element.as_bytes()));
        found.sort_unstable();
        assert_eq!(found, [(5_938, 2), (10_579, 3), (13_191, 1)]);
    }

    #[test]
    fn extreme_registers_are_encoded_and_counted() {
        let mut registers = vec![0; REGISTERS];
        assert_eq!(estimate::count(&registers), 0);
        registers[REGISTERS - 1] = 51;
        let bytes = encode(&registers, false);
        assert!(Sketch::parse(&bytes).unwrap().is_dense);
        assert_eq!(estimate::count(&registers), 1);
        assert_eq!(decode(&bytes), Ok(registers));
        assert_eq!(estimate::count(&[63; REGISTERS]), i64::MAX);
    }

    #[test]
    fn a_sparse_string_that_is_cut_or_extended_is_refused() {
        let registers = registers_of((0..20).map(|nth| format!("e{nth}")));
        let bytes = encode(&registers, false);
        for length in 0..bytes.len() {
            assert!(decode(&bytes[..length]).is_err(), "{length}");
        }
        for extra in 0..=u8::MAX {
            let longer = [bytes.as_slice(), [extra].as_slice()].concat();
            assert!(decode(&longer).is_err(), "{extra}");
        }
    }
}
