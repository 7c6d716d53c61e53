//! Commands on the TTLs of a hash's fields, and those that came with them.
//!
//! Invariant: a deadline that has passed deletes the field. Fields that had expired before are gone from the view.

use bytes::Bytes;
use lockstep_model::{
    Millis, ShardTime,
    cache::{collection::Edit, id::Kind::Hash},
};

use super::{
    Action::{Read, Write},
    Keys::First,
    Row, elements,
    expiry::Unit::{self, Seconds, UnixMillis, UnixSeconds},
    hashes, split, word,
};
use crate::service::redis::{
    number,
    reply::{Error, Outcome, Reply, quote},
    store::Store,
};

#[rustfmt::skip]
pub(super) const ROWS: &[Row] = &[
    ("hexpire", -6, First, Write(|store, args| hexpire(store, args, Seconds, "hexpire"))),
    ("hexpireat", -6, First, Write(|store, args| hexpire(store, args, UnixSeconds, "hexpireat"))),
    ("hexpiretime", -5, First, Read(|store, args| httl(store, args, UnixSeconds))),
    ("hgetdel", -5, First, Write(hgetdel)),
    ("hgetex", -5, First, Write(hgetex)),
    ("hpersist", -5, First, Write(hpersist)),
    ("hpexpire", -6, First, Write(|store, args| hexpire(store, args, Unit::Millis, "hpexpire"))),
    ("hpexpireat", -6, First, Write(|store, args| hexpire(store, args, UnixMillis, "hpexpireat"))),
    ("hpexpiretime", -5, First, Read(|store, args| httl(store, args, UnixMillis))),
    ("hpttl", -5, First, Read(|store, args| httl(store, args, Unit::Millis))),
    ("hsetex", -6, First, Write(hsetex)),
    ("httl", -5, First, Read(|store, args| httl(store, args, Seconds))),
];

/// The latest Unix time in milliseconds that Redis takes for a field.
const MAX_UNIX_MS: i64 = (1 << 46) - 1;

/// What a command replies for one field.
const NO_FIELD: i64 = -2;
const NO_TTL: i64 = -1;
const REFUSED: i64 = 0;
const CHANGED: i64 = 1;
const DELETED: i64 = 2;

/// What a command does to the TTL of a field.
#[derive(Clone, Copy, PartialEq, Eq)]
enum TtlChange {
    Keep,
    Persist,
    Until(ShardTime),
    /// The deadline has passed.
    Delete,
}

impl TtlChange {
    fn parse(store: &Store<'_>, time: &[u8], unit: Unit, command: &str) -> Result<Self, Error> {
        let (time, now) = (number::argument(time)?, store.unix_ms());
        if time < 0 {
            return Err(Error::new("invalid expire time, must be >= 0"));
        }
        let left = unit.left(time, now, command)?;
        if left > MAX_UNIX_MS - now {
            return Err(super::expiry::invalid(command));
        }
        Ok(match u64::try_from(left) {
            Ok(left @ 1..) => Self::Until(store.now().plus(Millis(left))),
            Ok(0) | Err(_) => Self::Delete,
        })
    }

    /// The field must exist.
    fn apply(self, store: &mut Store<'_>, key: &[u8], name: &[u8]) -> Result<(), Error> {
        let edit = match self {
            Self::Keep => return Ok(()),
            Self::Persist => Edit::Expire { name, at: None },
            Self::Until(at) => Edit::Expire { name, at: Some(at) },
            Self::Delete => Edit::Remove { name },
        };
        store.edit(key, Hash, edit).map(drop)
    }

    fn notify(self, store: &mut Store<'_>, key: &[u8]) {
        match self {
            Self::Keep => {}
            Self::Persist => store.notify(b'h', "hpersist", key),
            Self::Until(_) => store.notify(b'h', "hexpire", key),
            Self::Delete => store.notify(b'h', "hdel", key),
        }
    }
}

/// A field, as far as its TTL goes.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Field {
    Missing,
    Persistent,
    Expires(ShardTime),
}

fn field(store: &mut Store<'_>, key: &[u8], name: &[u8]) -> Result<Field, Error> {
    let hash = store.collection(key, Hash)?;
    Ok(match hash.field_expiry(name) {
        Some(at) => Field::Expires(at),
        None if hash.get(name).is_some() => Field::Persistent,
        None => Field::Missing,
    })
}

/// The key, which holds a hash or nothing, and the other arguments. Redis checks the type before it parses those.
fn hash_key<'a>(
    store: &mut Store<'_>,
    args: &'a [Bytes],
) -> Result<(&'a [u8], &'a [Bytes]), Error> {
    let ([key], rest) = split(args)?;
    store.collection(key, Hash)?;
    store.visit(rest.len())?;
    Ok((key, rest))
}

/// The names after `FIELDS` and their number, for a command that has no options.
fn only_fields(args: &[Bytes]) -> Result<&[Bytes], Error> {
    let ([keyword, count], names) = split(args)?;
    if word(keyword) != "fields" {
        return Err(Error::new(
            "Mandatory argument FIELDS is missing or not at the right position",
        ));
    }
    match number::integer(count).and_then(|count| usize::try_from(count).ok()) {
        None | Some(0) => Err(Error::new("Number of fields must be a positive integer")),
        Some(count) if count == names.len() => Ok(names),
        Some(_) => Err(Error::new(
            "The `numfields` parameter must match the number of arguments",
        )),
    }
}

/// Finds `FIELDS` among options in any order, and returns the arguments that it counts: `width` for each field.
/// `option` gets each other word, and the arguments after it; it is false for one that it does not know.
fn among_options<'a>(
    mut args: &'a [Bytes],
    width: usize,
    (no_count, bad_count): (usize, [Error; 2]),
    mut option: impl FnMut(&str, &mut &'a [Bytes]) -> Result<bool, Error>,
) -> Result<&'a [Bytes], Error> {
    let ([too_few, invalid], mut fields) = (bad_count, None);
    while let Some(argument) = args.split_off_first() {
        match word(argument).as_str() {
            "fields" if fields.is_some() => {
                return Err(Error::new("FIELDS keyword specified multiple times"));
            }
            "fields" if args.len() <= no_count => return Err(too_few),
            "fields" => {
                let count = args.split_off_first().and_then(|it| number::integer(it));
                let count = count.filter(|it| (1..=i32::MAX.into()).contains(it));
                let count = count.and_then(|it| usize::try_from(it).ok());
                let counted = args.split_off(..count.ok_or_else(|| invalid.clone())? * width);
                fields = Some(counted.ok_or_else(|| Error::new("wrong number of arguments"))?);
            }
            other if option(other, &mut args)? => {}
            _ => {
                let argument = quote(argument);
                return Err(Error::new(format_args!("unknown argument: {argument}")));
            }
        }
    }
    fields.ok_or_else(|| Error::new("missing FIELDS argument"))
}

/// Makes a change to each field for which `decide` replies [`CHANGED`] or [`DELETED`].
fn change_each(
    store: &mut Store<'_>,
    (key, names): (&[u8], &[Bytes]),
    change: TtlChange,
    decide: impl Fn(Field) -> i64,
) -> Outcome {
    let (mut replies, mut has_changed) = (Vec::with_capacity(names.len()), false);
    for name in names {
        let code = decide(field(store, key, name)?);
        if code >= CHANGED {
            change.apply(store, key, name)?;
            has_changed = true;
        }
        replies.push(Reply::Integer(code));
    }
    if has_changed {
        change.notify(store, key);
    }
    Ok(Reply::Array(replies))
}

fn hexpire(store: &mut Store<'_>, args: &[Bytes], unit: Unit, command: &str) -> Outcome {
    let (key, args) = hash_key(store, args)?;
    let ([time], args) = split(args)?;
    let change = TtlChange::parse(store, time, unit, command)?;
    let errors = [
        "FIELDS requires at least numfields and one field argument",
        "Parameter `numFields` should be greater than 0",
    ];
    let mut conditions = Vec::new();
    let names = among_options(args, 1, (1, errors.map(Error::new)), |option, _| {
        let known = ["nx", "xx", "gt", "lt"]
            .into_iter()
            .find(|it| *it == option);
        conditions.extend(known.filter(|it| !conditions.contains(it)));
        Ok(known.is_some())
    })?;
    if conditions.len() > 1 {
        return Err(Error::new("Multiple condition flags specified"));
    }
    let (new, done) = match change {
        TtlChange::Until(at) => (Some(at), CHANGED),
        TtlChange::Keep | TtlChange::Persist | TtlChange::Delete => (None, DELETED),
    };
    let decide = |field| match (field, conditions.first().copied()) {
        (Field::Missing, _) => NO_FIELD,
        (Field::Persistent, Some("xx" | "gt")) | (Field::Expires(_), Some("nx")) => REFUSED,
        (Field::Expires(old), Some("gt")) if new <= Some(old) => REFUSED,
        (Field::Expires(old), Some("lt")) if new >= Some(old) => REFUSED,
        (Field::Persistent | Field::Expires(_), _) => done,
    };
    change_each(store, (key, names), change, decide)
}

fn hpersist(store: &mut Store<'_>, args: &[Bytes]) -> Outcome {
    let (key, args) = hash_key(store, args)?;
    let decide = |field| match field {
        Field::Missing => NO_FIELD,
        Field::Persistent => NO_TTL,
        Field::Expires(_) => CHANGED,
    };
    change_each(store, (key, only_fields(args)?), TtlChange::Persist, decide)
}

fn httl(store: &mut Store<'_>, args: &[Bytes], unit: Unit) -> Outcome {
    let (key, args) = hash_key(store, args)?;
    let mut replies = Vec::new();
    for name in only_fields(args)? {
        replies.push(Reply::Integer(match field(store, key, name)? {
            Field::Missing => NO_FIELD,
            Field::Persistent => NO_TTL,
            Field::Expires(at) => unit.rounded_up(at.since(store.now()), store.unix_ms()),
        }));
    }
    Ok(Reply::Array(replies))
}

/// Replies with the values of fields, and makes a change to each that exists.
fn get_and_change(
    store: &mut Store<'_>,
    key: &[u8],
    names: &[Bytes],
    change: TtlChange,
) -> Outcome {
    let (mut reply, mut has_changed) = (elements::ReplyBuilder::default(), false);
    for name in names {
        let value = hashes::value(store.collection(key, Hash)?.get(name));
        reply.push(store, value)?;
        match (field(store, key, name)?, change) {
            (Field::Missing, _) | (Field::Persistent, TtlChange::Persist) => {}
            (Field::Persistent | Field::Expires(_), _) => {
                change.apply(store, key, name)?;
                has_changed = true;
            }
        }
    }
    if has_changed {
        change.notify(store, key);
    }
    Ok(Reply::Array(reply.items))
}

fn hgetdel(store: &mut Store<'_>, args: &[Bytes]) -> Outcome {
    let (key, args) = hash_key(store, args)?;
    get_and_change(store, key, only_fields(args)?, TtlChange::Delete)
}

/// The arguments of `HGETEX` or `HSETEX` after the key.
struct Options<'a> {
    fields: &'a [Bytes],
    change: Option<TtlChange>,
    /// Whether all the fields must exist, or none.
    must_exist: Option<bool>,
}

impl<'a> Options<'a> {
    fn parse(store: &Store<'_>, args: &'a [Bytes], is_set: bool) -> Result<Self, Error> {
        let (command, width, own) = match is_set {
            true => ("hsetex", 2, "KEEPTTL"),
            false => ("hgetex", 1, "PERSIST"),
        };
        let (mut change, mut must_exist) = (None, None);
        let errors = [
            Error::arity(command),
            Error::new("invalid number of fields"),
        ];
        let fields = among_options(args, width, (0, errors), |option, rest| {
            let unit = Unit::of_option(option);
            if is_set && matches!(option, "fxx" | "fnx") {
                let words = "Only one of FXX or FNX arguments can be specified";
                let earlier = must_exist.replace(option == "fxx");
                return earlier.map_or(Ok(true), |_| Err(Error::new(words)));
            } else if unit.is_none() && !option.eq_ignore_ascii_case(own) {
                return Ok(false);
            } else if change.is_some() {
                return Err(Error::new(format_args!(
                    "Only one of EX, PX, EXAT, PXAT or {own} arguments can be specified"
                )));
            }
            change = Some(match (unit, is_set) {
                (Some(unit), _) => {
                    let time = rest.split_off_first();
                    let time = time.ok_or_else(|| Error::new("missing expire time"))?;
                    TtlChange::parse(store, time, unit, command)?
                }
                (None, true) => TtlChange::Keep,
                (None, false) => TtlChange::Persist,
            });
            Ok(true)
        })?;
        Ok(Self {
            fields,
            change,
            must_exist,
        })
    }
}

fn hgetex(store: &mut Store<'_>, args: &[Bytes]) -> Outcome {
    let (key, args) = hash_key(store, args)?;
    let Options { fields, change, .. } = Options::parse(store, args, false)?;
    get_and_change(store, key, fields, change.unwrap_or(TtlChange::Keep))
}

fn hsetex(store: &mut Store<'_>, args: &[Bytes]) -> Outcome {
    let options = Options::parse(store, args.get(1..).unwrap_or_default(), true)?;
    let ((key, _), (pairs, _)) = (hash_key(store, args)?, options.fields.as_chunks::<2>());
    if let Some(must_exist) = options.must_exist {
        let hash = store.collection(key, Hash)?;
        let mut names = pairs.iter().map(|[name, _]| name);
        if names.any(|name| hash.get(name).is_some() != must_exist) {
            return Ok(Reply::flag(false));
        }
    }
    for [name, value] in pairs {
        if options.change == Some(TtlChange::Keep) {
            hashes::overwrite(store, key, name, value)?;
        } else {
            store.edit(key, Hash, Edit::Put { name, value })?;
            let change = options.change.unwrap_or(TtlChange::Keep);
            change.apply(store, key, name)?;
        }
    }
    store.notify(b'h', "hset", key);
    options.change.inspect(|change| change.notify(store, key));
    Ok(Reply::flag(true))
}
