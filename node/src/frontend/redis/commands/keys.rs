//! Commands on keys of any type.
//!
//! Invariant: a renamed key keeps its type and its TTL.

use bytes::Bytes;
use lockstep_model::cache::operation::Ttl;

use super::{scan::type_name, split};
use crate::frontend::redis::{
    reply::{Error, Outcome, Reply},
    store::Store,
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
    let (entry, is_taken) = (store.entry(from), store.exists(to));
    let value = entry.value.ok_or(Error::fixed("ERR no such key"))?;
    if from == to || (is_taken && !replace) {
        return Ok(false);
    }
    store.put(
        to,
        value.kind(),
        value.as_bytes(),
        entry.ttl.map_or(Ttl::Never, Ttl::After),
    )?;
    store.delete(from)
}
