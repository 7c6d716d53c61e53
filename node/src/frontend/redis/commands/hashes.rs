//! Commands on hashes.
//!
//! A hash is one value: its fields and their values in the order of insertion, each after its length as a big-endian
//! `u16`. That is a stored format. Invariant: no hash is empty or larger than [`MAX_HASH_BYTES`].

use std::collections::{HashMap, hash_map::Entry};

use bytes::{Buf as _, Bytes};
use lockstep_model::cache::{id::Kind, operation::Ttl};

use super::{scan, split};
use crate::frontend::redis::{
    number::{self, Float},
    reply::{Error, Outcome, Reply},
    store::Store,
};

/// Every write logs the whole hash, so it has to stay small.
const MAX_HASH_BYTES: usize = 64 << 10;

#[derive(Default)]
struct Hash {
    /// In the order of insertion, including those that were removed since loading.
    order: Vec<Bytes>,
    values: HashMap<Bytes, Bytes>,
}

fn take(stored: &mut Bytes) -> Option<Bytes> {
    let length = usize::from(stored.try_get_u16().ok()?);
    (length <= stored.len()).then(|| stored.split_to(length))
}

impl Hash {
    /// Of the first argument; empty if there is no such key.
    fn load(store: &mut Store<'_>, args: &[Bytes]) -> Result<Self, Error> {
        let ([key], _) = split(args)?;
        let mut hash = Self::default();
        let Some(value) = store.value(key, Kind::Hash)? else {
            return Ok(hash);
        };
        let mut stored = Bytes::copy_from_slice(value.as_bytes());
        while !stored.is_empty() {
            let pair = take(&mut stored).zip(take(&mut stored));
            let (field, value) =
                pair.ok_or(Error::fixed("ERR the hash is damaged: delete the key"))?;
            hash.insert(field, value);
        }
        Ok(hash)
    }

    fn save(&self, store: &mut Store<'_>, key: &[u8]) -> Result<(), Error> {
        let mut stored = Vec::new();
        for part in self.pairs().flat_map(|(field, value)| [field, value]) {
            let fits = stored.len() + 2 + part.len() <= MAX_HASH_BYTES;
            let Some(length) = u16::try_from(part.len()).ok().filter(|_| fits) else {
                let words = format!(
                    "a hash may have {MAX_HASH_BYTES} bytes: spread its fields over several keys"
                );
                return Err(Error::new(words));
            };
            stored.extend_from_slice(&length.to_be_bytes());
            stored.extend_from_slice(part);
        }
        if stored.is_empty() {
            return store.delete(key).map(drop);
        }
        store.put(key, Kind::Hash, &stored, Ttl::Unchanged)
    }

    /// True if the field is new.
    fn insert(&mut self, field: Bytes, value: Bytes) -> bool {
        let entry = self.values.entry(field);
        let is_new = matches!(entry, Entry::Vacant(_));
        if is_new {
            self.order.push(entry.key().clone());
        }
        entry.insert_entry(value);
        is_new
    }

    fn pairs(&self) -> impl Iterator<Item = (&Bytes, &Bytes)> {
        self.order
            .iter()
            .filter_map(|field| self.values.get_key_value(field))
    }

    fn reply(&self, field: &Bytes) -> Reply {
        self.values.get(field).map_or(Reply::Nil, bulk)
    }
}

fn bulk(bytes: &Bytes) -> Reply {
    Reply::Bulk(bytes.clone())
}

pub(super) fn hset(store: &mut Store<'_>, args: &[Bytes], command: &str) -> Outcome {
    let ([key], rest) = split(args)?;
    let (pairs, []) = rest.as_chunks::<2>() else {
        return Err(Error::arity(command));
    };
    let (mut hash, mut added) = (Hash::load(store, args)?, 0);
    for [field, value] in pairs {
        added += i64::from(hash.insert(field.clone(), value.clone()));
    }
    hash.save(store, key).map(|()| Reply::Integer(added))
}

pub(super) fn hsetnx(store: &mut Store<'_>, args: &[Bytes]) -> Outcome {
    let ([key, field, value], _) = split(args)?;
    let mut hash = Hash::load(store, args)?;
    let is_new = hash.insert(field.clone(), value.clone());
    if is_new {
        hash.save(store, key)?;
    }
    Ok(Reply::flag(is_new))
}

pub(super) fn hdel(store: &mut Store<'_>, args: &[Bytes]) -> Outcome {
    let ([key], fields) = split(args)?;
    let mut hash = Hash::load(store, args)?;
    let removed = fields
        .iter()
        .filter_map(|field| hash.values.remove(field))
        .count();
    if removed > 0 {
        hash.save(store, key)?;
    }
    Ok(Reply::count(removed))
}

pub(super) fn hincrby(store: &mut Store<'_>, args: &[Bytes]) -> Outcome {
    let ([key, field, by], _) = split(args)?;
    let by = number::argument(by)?;
    let mut hash = Hash::load(store, args)?;
    let old = hash
        .values
        .get(field)
        .map_or(Some(0), |old| number::integer(old));
    let old = old.ok_or(Error::fixed("ERR hash value is not an integer"))?;
    let new = old.checked_add(by).ok_or(Error::OVERFLOW)?;
    hash.insert(field.clone(), new.to_string().into());
    hash.save(store, key).map(|()| Reply::Integer(new))
}

pub(super) fn hincrbyfloat(store: &mut Store<'_>, args: &[Bytes]) -> Outcome {
    let ([key, field, by], _) = split(args)?;
    let by = Float::parse(by).ok_or(Error::NOT_FLOAT)?;
    if !by.is_finite() {
        return Err(Error::new("value is NaN or Infinity"));
    }
    let mut hash = Hash::load(store, args)?;
    let old = Float::parse(hash.values.get(field).map_or(b"0", |old| &old[..]));
    let new = Bytes::from(
        old.ok_or(Error::fixed("ERR hash value is not a float"))?
            .plus(by)?,
    );
    hash.insert(field.clone(), new.clone());
    hash.save(store, key).map(|()| Reply::Bulk(new))
}

pub(super) fn hget(store: &mut Store<'_>, args: &[Bytes]) -> Outcome {
    let ([_, field], _) = split(args)?;
    Ok(Hash::load(store, args)?.reply(field))
}

pub(super) fn hmget(store: &mut Store<'_>, args: &[Bytes]) -> Outcome {
    let ([_], fields) = split(args)?;
    let hash = Hash::load(store, args)?;
    Ok(Reply::Array(
        fields.iter().map(|field| hash.reply(field)).collect(),
    ))
}

pub(super) fn hexists(store: &mut Store<'_>, args: &[Bytes]) -> Outcome {
    let ([_, field], _) = split(args)?;
    Ok(Reply::flag(
        Hash::load(store, args)?.values.contains_key(field),
    ))
}

pub(super) fn hstrlen(store: &mut Store<'_>, args: &[Bytes]) -> Outcome {
    let ([_, field], _) = split(args)?;
    Ok(Reply::count(
        Hash::load(store, args)?
            .values
            .get(field)
            .map_or(0, Bytes::len),
    ))
}

pub(super) fn hlen(store: &mut Store<'_>, args: &[Bytes]) -> Outcome {
    Ok(Reply::count(Hash::load(store, args)?.values.len()))
}

pub(super) fn hgetall(store: &mut Store<'_>, args: &[Bytes]) -> Outcome {
    let hash = Hash::load(store, args)?;
    Ok(Reply::Map(
        hash.pairs()
            .map(|(field, value)| (bulk(field), bulk(value)))
            .collect(),
    ))
}

pub(super) fn hkeys(store: &mut Store<'_>, args: &[Bytes]) -> Outcome {
    let hash = Hash::load(store, args)?;
    Ok(Reply::Array(
        hash.pairs().map(|(field, _)| bulk(field)).collect(),
    ))
}

pub(super) fn hvals(store: &mut Store<'_>, args: &[Bytes]) -> Outcome {
    let hash = Hash::load(store, args)?;
    Ok(Reply::Array(
        hash.pairs().map(|(_, value)| bulk(value)).collect(),
    ))
}

/// Returns all matches at once, as Redis does for a small hash.
pub(super) fn hscan(store: &mut Store<'_>, args: &[Bytes]) -> Outcome {
    let ([_, cursor], options) = split(args)?;
    scan::cursor(cursor)?;
    let hash = Hash::load(store, args)?;
    // Redis does not look at the options for a key that does not exist.
    let options = scan::Options::parse(if hash.values.is_empty() { &[] } else { options })?;
    if options.type_name.is_some() {
        return Err(Error::SYNTAX);
    }
    let found = hash
        .pairs()
        .filter(|(field, _)| options.pattern.matches(field));
    let found = found.flat_map(|(field, value)| [bulk(field), bulk(value)]);
    Ok(Reply::Array(vec![
        Reply::bulk("0"),
        Reply::Array(found.collect()),
    ]))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::service::cache::program::{self, View};

    #[test]
    fn the_stored_format_is_pinned() {
        let mut view = View::detached(vec![(b"h".to_vec(), program::Entry::default())], 0);
        let args = ["h", "b", "1", "a", "", "b", "22"].map(Bytes::from);
        hset(&mut Store::of_view(&mut view), &args, "hset").unwrap();
        let value = view.get(b"h").unwrap().value.unwrap();
        let pinned = b"\x00\x01b\x00\x0222\x00\x01a\x00\x00";
        assert_eq!((value.kind(), value.as_bytes()), (Kind::Hash, &pinned[..]));
    }
}
