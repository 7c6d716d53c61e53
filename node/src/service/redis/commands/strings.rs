//! Commands on strings.
//!
//! Invariant: mistakes are found in the order in which Redis finds them, so both give the same error.

use bytes::Bytes;
use lockstep_model::cache::{id::CacheValue, operation::Ttl};

use super::{
    comparison::Comparison,
    counted_pairs,
    expiry::{self, Unit},
    split, word,
};
use crate::service::redis::{
    number::{self, Float},
    reply::{Error, MAX_REPLY_BYTES, Outcome, Reply},
    store::Store,
};

/// The commands that share [`Options`].
#[derive(Clone, Copy, PartialEq, Eq)]
enum Form {
    Set,
    MSetEx,
    GetEx,
}

#[derive(Default)]
struct Options<'a> {
    /// `XX` or `NX`.
    must_exist: Option<bool>,
    comparison: Option<(Comparison, &'a Bytes)>,
    get: bool,
    /// `PERSIST` of `GETEX`, `KEEPTTL` of the others.
    no_time: bool,
    time: Option<(Unit, &'a Bytes)>,
}

impl<'a> Options<'a> {
    fn parse(args: &'a [Bytes], form: Form) -> Result<Self, Error> {
        let (mut options, mut args) = (Self::default(), args.iter());
        let is_set = form != Form::GetEx;
        while let Some(option) = args.next() {
            let option = word(option);
            if let Some(new) = Comparison::named(&option).filter(|_| form == Form::Set) {
                let fits = options.must_exist.is_none()
                    && options.comparison.is_none_or(|(old, _)| old == new);
                let operand = args.next().filter(|_| fits);
                options.comparison = Some((new, operand.ok_or(Error::SYNTAX)?));
                continue;
            }
            match option.as_str() {
                "nx" if is_set && options.must_exist != Some(true) => {
                    options.must_exist = Some(false);
                }
                "xx" if is_set && options.must_exist != Some(false) => {
                    options.must_exist = Some(true);
                }
                "get" if form == Form::Set => options.get = true,
                "keepttl" if is_set && options.time.is_none() => options.no_time = true,
                "persist" if !is_set && options.time.is_none() => options.no_time = true,
                other => {
                    let fits = |unit: &Unit| {
                        !options.no_time && options.time.is_none_or(|(old, _)| old == *unit)
                    };
                    let time = Unit::of_option(other).filter(fits).zip(args.next());
                    options.time = Some(time.ok_or(Error::SYNTAX)?);
                }
            }
        }
        Ok(options)
    }

    /// Of the value that is set; none if its deadline has passed.
    fn ttl(&self, store: &Store<'_>, command: &str) -> Result<Option<Ttl>, Error> {
        match self.time {
            Some((unit, time)) => unit.ttl(time, store.unix_ms(), command),
            None if self.no_time => Ok(Some(Ttl::Unchanged)),
            None => Ok(Some(Ttl::Usual)),
        }
    }

    /// False if a condition keeps the key from being set.
    fn admit(&self, store: &mut Store<'_>, key: &[u8]) -> Result<bool, Error> {
        if self
            .must_exist
            .is_some_and(|must| must != store.exists(key))
        {
            return Ok(false);
        }
        self.comparison.map_or(Ok(true), |(comparison, operand)| {
            comparison.holds(store.string(key)?.as_ref(), operand)
        })
    }
}

pub(super) fn bytes_of(value: Option<&CacheValue>) -> &[u8] {
    value.map_or(&[], CacheValue::as_bytes)
}

/// Replaces the value, or deletes the key if its deadline has passed.
fn replace(store: &mut Store<'_>, key: &[u8], value: &[u8], ttl: Option<Ttl>) -> Result<(), Error> {
    match ttl {
        Some(ttl) => store.put(key, value, ttl),
        None => store.delete(key).map(drop),
    }
}

/// Changes the value, and keeps its TTL.
pub(super) fn update(store: &mut Store<'_>, key: &[u8], value: &[u8]) -> Result<(), Error> {
    store.put(key, value, Ttl::Unchanged)
}

pub(super) fn get(store: &mut Store<'_>, args: &[Bytes]) -> Outcome {
    let ([key], _) = split(args)?;
    store.string(key).map(Reply::value)
}

pub(super) fn mget(store: &mut Store<'_>, keys: &[Bytes]) -> Outcome {
    // The leader would read the values from the disk, or put patched strings together.
    if !store.room.is_of_connection() {
        let lengths = keys.iter().map(|key| store.string_length(key).unwrap_or(0));
        let bytes: usize = lengths.sum();
        let room = match bytes > MAX_REPLY_BYTES {
            true => Err(Error::reply_too_large()),
            false => store.room.build(bytes),
        };
        room.map_err(|error| store.abort(error))?;
    }
    let values = keys
        .iter()
        .map(|key| Reply::value(store.string(key).unwrap_or_default()));
    Ok(Reply::Array(values.collect()))
}

pub(super) fn set(store: &mut Store<'_>, args: &[Bytes]) -> Outcome {
    let ([key, value], options) = split(args)?;
    let options = Options::parse(options, Form::Set)?;
    let ttl = options.ttl(store, "set")?;
    let old = options.get.then(|| get(store, args)).transpose()?;
    if !options.admit(store, key)? {
        return Ok(old.unwrap_or(Reply::Nil));
    }
    replace(store, key, value, ttl)?;
    Ok(old.unwrap_or(Reply::OK))
}

pub(super) fn setex(store: &mut Store<'_>, args: &[Bytes], unit: Unit, command: &str) -> Outcome {
    let ([key, time, value], _) = split(args)?;
    let ttl = unit.ttl(time, store.unix_ms(), command)?;
    replace(store, key, value, ttl).map(|()| Reply::OK)
}

pub(super) fn getset(store: &mut Store<'_>, args: &[Bytes]) -> Outcome {
    let old = get(store, args)?;
    mset(store, args).map(|_| old)
}

pub(super) fn getdel(store: &mut Store<'_>, args: &[Bytes]) -> Outcome {
    let ([key], _) = split(args)?;
    let old = get(store, args)?;
    store.delete(key).map(|_| old)
}

pub(super) fn getex(store: &mut Store<'_>, args: &[Bytes]) -> Outcome {
    let ([key], options) = split(args)?;
    let options = Options::parse(options, Form::GetEx)?;
    let Some(value) = store.string(key)? else {
        return Ok(Reply::Nil);
    };
    if let Some((unit, time)) = options.time {
        let ttl = unit.ttl(time, store.unix_ms(), "getex")?;
        expiry::apply(store, key, ttl)?;
    } else if options.no_time {
        expiry::persist(store, args)?;
    }
    Ok(Reply::Value(value))
}

pub(super) fn mset(store: &mut Store<'_>, args: &[Bytes]) -> Outcome {
    let (pairs, []) = args.as_chunks::<2>() else {
        return Err(Error::arity("mset"));
    };
    for [key, value] in pairs {
        store.put(key, value, Ttl::Usual)?;
    }
    Ok(Reply::OK)
}

pub(super) fn msetnx(store: &mut Store<'_>, args: &[Bytes]) -> Outcome {
    let (pairs, []) = args.as_chunks::<2>() else {
        return Err(Error::arity("msetnx"));
    };
    if pairs.iter().any(|[key, _]| store.exists(key)) {
        return Ok(Reply::flag(false));
    }
    mset(store, args).map(|_| Reply::flag(true))
}

pub(super) fn msetex(store: &mut Store<'_>, args: &[Bytes]) -> Outcome {
    let (pairs, options) = counted_pairs(args)?;
    let (pairs, options) = (
        pairs.as_chunks::<2>().0,
        Options::parse(options, Form::MSetEx)?,
    );
    let ttl = options.ttl(store, "msetex")?;
    for [key, _] in pairs {
        if !options.admit(store, key)? {
            return Ok(Reply::flag(false));
        }
    }
    for [key, value] in pairs {
        replace(store, key, value, ttl)?;
    }
    Ok(Reply::flag(true))
}

pub(super) fn increment(store: &mut Store<'_>, args: &[Bytes], by: i64) -> Outcome {
    let ([key], _) = split(args)?;
    let old = store
        .string(key)?
        .map_or(Ok(0), |old| number::argument(old.as_bytes()))?;
    let new = old.checked_add(by).ok_or(Error::OVERFLOW)?;
    update(store, key, new.to_string().as_bytes())?;
    Ok(Reply::Integer(new))
}

pub(super) fn incrby(store: &mut Store<'_>, args: &[Bytes]) -> Outcome {
    let ([_, by], _) = split(args)?;
    increment(store, args, number::argument(by)?)
}

pub(super) fn decrby(store: &mut Store<'_>, args: &[Bytes]) -> Outcome {
    let ([_, by], _) = split(args)?;
    let by = number::argument(by)?.checked_neg();
    increment(
        store,
        args,
        by.ok_or(Error::fixed("ERR decrement would overflow"))?,
    )
}

pub(super) fn incrbyfloat(store: &mut Store<'_>, args: &[Bytes]) -> Outcome {
    let ([key, by], _) = split(args)?;
    let old = store.string(key)?;
    let old = Float::parse(old.as_ref().map_or(b"0", CacheValue::as_bytes));
    let (old, by) = old.zip(Float::parse(by)).ok_or(Error::NOT_FLOAT)?;
    let new = old.plus(by)?;
    update(store, key, new.as_bytes())?;
    Ok(Reply::bulk(new))
}

pub(super) fn append(store: &mut Store<'_>, args: &[Bytes]) -> Outcome {
    let ([key, tail], _) = split(args)?;
    let end = store.string_length(key)?;
    let length = store.write_range(key, end, tail)?;
    Ok(Reply::count(length))
}

pub(super) fn strlen(store: &mut Store<'_>, args: &[Bytes]) -> Outcome {
    let ([key], _) = split(args)?;
    Ok(Reply::count(store.string_length(key)?))
}

pub(super) fn getrange(store: &mut Store<'_>, args: &[Bytes]) -> Outcome {
    let ([key, first, last], _) = split(args)?;
    let (first, last) = (number::argument(first)?, number::argument(last)?);
    let length = store.string_length(key)?;
    if first < 0 && last < 0 && first > last {
        return Ok(Reply::bulk(""));
    }
    let position = |index: i64| {
        let distance = usize::try_from(index.unsigned_abs()).unwrap_or(usize::MAX);
        if index < 0 {
            length.saturating_sub(distance)
        } else {
            distance
        }
    };
    let end = position(last).saturating_add(1).min(length);
    Ok(Reply::bulk(store.read_range(key, position(first)..end)?))
}

pub(super) fn setrange(store: &mut Store<'_>, args: &[Bytes]) -> Outcome {
    let ([key, offset, patch], _) = split(args)?;
    let offset = usize::try_from(number::argument(offset)?);
    let offset = offset.map_err(|_| Error::new("offset is out of range"))?;
    let before = store.string_length(key)?;
    if patch.is_empty() {
        return Ok(Reply::count(before));
    }
    let length = store.write_range(key, offset, patch)?;
    Ok(Reply::count(length))
}
