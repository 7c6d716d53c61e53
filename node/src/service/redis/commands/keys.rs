//! Commands on keys of any type.
//!
//! Invariant: a renamed or copied key keeps its type and its TTL.

use bytes::Bytes;
use lockstep_model::cache::id::Kind;

use super::{scan::type_name, split, word};
use crate::{
    service::broker::Databases,
    service::redis::{
        number,
        reply::{Error, Outcome, Reply},
        store::Store,
    },
};

pub(super) fn del(store: &mut Store<'_>, keys: &[Bytes]) -> Outcome {
    let mut deleted = 0;
    for key in keys {
        deleted += i64::from(store.delete(key)?);
    }
    Ok(Reply::Integer(deleted))
}

pub(super) fn exists(store: &mut Store<'_>, keys: &[Bytes]) -> Outcome {
    Ok(Reply::count(
        keys.iter().filter(|key| store.exists(key)).count(),
    ))
}

pub(super) fn kind(store: &mut Store<'_>, args: &[Bytes]) -> Outcome {
    let ([key], _) = split(args)?;
    Ok(Reply::status(store.kind(key).map_or("none", type_name)))
}

/// True if the key was renamed.
pub(super) fn rename(store: &mut Store<'_>, args: &[Bytes], replace: bool) -> Result<bool, Error> {
    let ([from, to], _) = split(args)?;
    if !store.exists(from) {
        return Err(Error::NO_SUCH_KEY);
    }
    Ok(from != to && (replace || !store.exists(to)) && store.rename(from, to)?)
}

/// `DB` may name the selected database, as go-redis always has it do.
pub(super) fn copy(store: &mut Store<'_>, args: &[Bytes]) -> Outcome {
    let ([from, to], options) = split(args)?;
    let (mut options, mut replace) = (options.iter(), false);
    while let Some(option) = options.next() {
        match word(option).as_str() {
            "replace" => replace = true,
            "db" => {
                let number = number::argument(options.next().ok_or(Error::SYNTAX)?)?;
                let named = u32::try_from(number).ok().map(Databases::only);
                let selected = store.outbox.publisher.as_ref().map(|it| it.scope.selected);
                if named.is_none() || named != selected {
                    return Err(store.abort(Error::new(
                        "Lockstep does not serve COPY to another database: read the key, and write it there",
                    )));
                }
            }
            _ => return Err(Error::SYNTAX),
        }
    }
    if from == to {
        return Err(Error::new("source and destination objects are the same"));
    }
    let may_copy = store.exists(from) && (replace || !store.exists(to));
    Ok(Reply::flag(may_copy && store.copy(from, to)?))
}

/// `MEMORY USAGE`: the bytes of the key and its value. They are known exactly, so `SAMPLES` changes nothing.
pub(super) fn memory(store: &mut Store<'_>, args: &[Bytes]) -> Outcome {
    let ([name], args) = split(args)?;
    if word(name) != "usage" {
        return Err(store.abort(Error::subcommand("MEMORY", name)));
    }
    let ([key], options) = split(args)?;
    for option in options.chunks(2) {
        let ([name, samples], _) = split(option)?;
        if word(name) != "samples" || number::argument(samples)? < 0 {
            return Err(Error::SYNTAX);
        }
    }
    let bytes = match store.kind(key) {
        None => return Ok(Reply::Nil),
        Some(Kind::Bytes) => store.string_length(key)? as u64,
        Some(kind) => store.collection(key, kind)?.bytes(),
    };
    Ok(Reply::count(key.len() as u64 + bytes))
}

/// `OBJECT ENCODING` names Lockstep's own encodings. Nothing records when or how often a key was read.
pub(super) fn object(store: &mut Store<'_>, args: &[Bytes]) -> Outcome {
    let ([name], args) = split(args)?;
    match (word(name).as_str(), args) {
        ("encoding", [key]) => Ok(match store.kind(key) {
            None => Reply::Nil,
            Some(Kind::Bytes) => Reply::bulk("raw"),
            Some(Kind::Stream) => Reply::bulk("stream"),
            Some(_) => Reply::bulk("btree"),
        }),
        ("refcount", [key]) => Ok(store.kind(key).map_or(Reply::Nil, |_| Reply::Integer(1))),
        _ => Err(store.abort(Error::subcommand("OBJECT", name))),
    }
}
