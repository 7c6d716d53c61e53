//! What Redis's replies say about a key.
//!
//! Invariant: an error or an unexpected reply never passes for an empty value.

use std::time::{Duration, Instant};

use bytes::Bytes;
use lockstep_client::{CollectionKind, Element};
use lockstep_resp::Reply;

use super::key::{KeyError, KeyKind, Ttl, Value};

pub(super) fn error(reply: Reply) -> KeyError {
    match reply {
        Reply::Nil => KeyError::Vanished,
        Reply::Error(error) if error.starts_with("ERR no such key") => KeyError::Vanished,
        Reply::Error(error) if error.starts_with("WRONGTYPE") => KeyError::Changed,
        Reply::Error(error) => KeyError::NotCopied(format!("Redis says: {error}")),
        Reply::TooLarge => KeyError::not_copied("a value may have at most 16 MiB"),
        Reply::Integer(_) | Reply::String(_) | Reply::Array(_) => unexpected(),
    }
}

pub(super) fn unexpected() -> KeyError {
    KeyError::not_copied("Redis sent an unexpected reply")
}

pub(super) fn string(reply: Reply) -> Result<Bytes, KeyError> {
    let Reply::String(bytes) = reply else {
        return Err(error(reply));
    };
    Ok(bytes)
}

pub(super) fn count(reply: Reply) -> Result<usize, KeyError> {
    let Reply::Integer(number) = reply else {
        return Err(error(reply));
    };
    usize::try_from(number).map_err(|_| unexpected())
}

pub(super) fn array(reply: Reply) -> Result<Vec<Reply>, KeyError> {
    let Reply::Array(items) = reply else {
        return Err(error(reply));
    };
    Ok(items)
}

/// Of `TYPE`.
pub(super) fn kind(reply: Reply) -> Result<KeyKind, KeyError> {
    match &*String::from_utf8_lossy(&string(reply)?) {
        "none" => Err(KeyError::Vanished),
        "string" => Ok(KeyKind::String),
        "stream" => Ok(KeyKind::Stream),
        "hash" => Ok(KeyKind::Collection(CollectionKind::Hash)),
        "set" => Ok(KeyKind::Collection(CollectionKind::Set)),
        "zset" => Ok(KeyKind::Collection(CollectionKind::SortedSet)),
        "list" => Ok(KeyKind::Collection(CollectionKind::List)),
        other => Err(KeyError::NotCopied(format!(
            "Lockstep does not have the type {other}"
        ))),
    }
}

/// Of `PTTL`.
pub(super) fn ttl(reply: Reply, read_at: Instant) -> Result<Ttl, KeyError> {
    if reply == Reply::Integer(-2) {
        return Err(KeyError::Vanished);
    }
    let millis = (reply != Reply::Integer(-1))
        .then(|| count(reply))
        .transpose()?;
    let then = millis.map(|it| Duration::from_millis(it as u64));
    Ok(Ttl { read_at, then })
}

/// Of the `SCAN` family: the next cursor unless this is the end, and the items.
pub(super) fn page(reply: Reply) -> Result<(Option<Bytes>, Vec<Reply>), KeyError> {
    let [cursor, items] = <[Reply; 2]>::try_from(array(reply)?).map_err(|_| unexpected())?;
    Ok((
        Some(string(cursor)?).filter(|it| **it != *b"0"),
        array(items)?,
    ))
}

/// Of a command that returns all elements.
pub(super) fn collection(kind: CollectionKind, reply: Reply) -> Result<Value, KeyError> {
    let elements = elements(kind, array(reply)?)?;
    if elements.is_empty() {
        return Err(KeyError::Vanished);
    }
    Ok(Value::Collection(kind, elements))
}

pub(super) fn elements(kind: CollectionKind, items: Vec<Reply>) -> Result<Vec<Element>, KeyError> {
    let (mut items, mut elements) = (items.into_iter(), Vec::new());
    while let Some(first) = items.next() {
        let first = string(first)?;
        let mut second = || string(items.next().ok_or_else(unexpected)?);
        let (field, value, score) = match kind {
            CollectionKind::Hash => (first, second()?, 0.0),
            CollectionKind::Set | CollectionKind::List => (Bytes::new(), first, 0.0),
            CollectionKind::SortedSet => {
                let score = String::from_utf8_lossy(&second()?).parse::<f64>();
                (Bytes::new(), first, score.map_err(|_| unexpected())?)
            }
        };
        elements.push(Element {
            field,
            value,
            score,
        });
    }
    Ok(elements)
}
