//! `XDEL`, `XDELEX` and `XACKDEL`, and what the removal of an entry means for the groups.
//!
//! Invariant: with `ACKED`, an entry stays until every group has read and acknowledged it.

use bytes::Bytes;
use lockstep_model::cache::collection::stream::{Stream, StreamEdit, StreamId};

use super::{edit, load, parse_ids};
use crate::service::redis::{
    commands::{split, word},
    number,
    reply::{Error, Outcome, Reply},
    store::Store,
};

/// What becomes of an entry that groups refer to.
#[derive(Clone, Copy, Default, PartialEq, Eq)]
pub(super) enum References {
    /// `KEEPREF`: it goes, but stays pending.
    #[default]
    Keep,
    /// `DELREF`: it goes, and is no longer pending.
    Delete,
    /// `ACKED`: it stays.
    Respect,
}

impl References {
    pub(super) fn named(option: &str) -> Option<Self> {
        match option {
            "keepref" => Some(Self::Keep),
            "delref" => Some(Self::Delete),
            "acked" => Some(Self::Respect),
            _ => None,
        }
    }
}

/// What `XDELEX` and `XACKDEL` answer for an id.
#[derive(Clone, Copy, PartialEq, Eq)]
enum DeleteOutcome {
    Unknown = -1,
    Deleted = 1,
    Needed = 2,
}

/// True if a group has yet to read or to acknowledge an id.
pub(super) fn is_needed(
    store: &mut Store<'_>,
    stream: Stream<'_>,
    id: StreamId,
) -> Result<bool, Error> {
    let mut groups = stream.groups();
    store.visit(1 + groups.len())?;
    Ok(groups.any(|group| group.last_id < id || group.pending_entry(id).is_some()))
}

/// Acknowledges an id in all groups.
pub(super) fn drop_references(
    store: &mut Store<'_>,
    key: &[u8],
    stream: Stream<'_>,
    id: StreamId,
) -> Result<(), Error> {
    store.visit(1 + stream.groups().len())?;
    for group in stream.groups().filter(|it| it.pending_entry(id).is_some()) {
        let group = group.name;
        edit(store, key, StreamEdit::Acknowledge { group, id })?;
    }
    Ok(())
}

fn delete(
    store: &mut Store<'_>,
    key: &[u8],
    id: StreamId,
    references: References,
) -> Result<DeleteOutcome, Error> {
    let collection = load(store, key)?;
    match references {
        References::Respect if is_needed(store, collection.stream(), id)? => {
            return Ok(DeleteOutcome::Needed);
        }
        References::Delete => drop_references(store, key, collection.stream(), id)?,
        References::Keep | References::Respect => store.visit(1)?,
    }
    drop(collection);
    Ok(match edit(store, key, StreamEdit::Delete { id })? {
        true => DeleteOutcome::Deleted,
        false => DeleteOutcome::Unknown,
    })
}

pub(super) fn xdel(store: &mut Store<'_>, args: &[Bytes]) -> Outcome {
    let ([key], ids) = split(args)?;
    if !load(store, key)?.stream().exists() {
        return Ok(Reply::Integer(0));
    }
    let mut deleted = 0;
    for id in parse_ids(ids)? {
        deleted += i64::from(delete(store, key, id, References::Keep)? == DeleteOutcome::Deleted);
    }
    Ok(Reply::Integer(deleted))
}

pub(super) fn xdelex(store: &mut Store<'_>, args: &[Bytes]) -> Outcome {
    let ([key], options) = split(args)?;
    delete_each(store, key, None, options)
}

pub(super) fn xackdel(store: &mut Store<'_>, args: &[Bytes]) -> Outcome {
    let ([key, group], options) = split(args)?;
    delete_each(store, key, Some(group), options)
}

/// With a group, it acknowledges each id first, and leaves those alone that are not pending there.
fn delete_each(
    store: &mut Store<'_>,
    key: &[u8],
    group: Option<&[u8]>,
    options: &[Bytes],
) -> Outcome {
    let collection = load(store, key)?;
    let (stream, (references, ids)) = (collection.stream(), parse_options(options)?);
    let reply = |fate: DeleteOutcome| Reply::Integer(fate as i64);
    if !stream.exists() || group.is_some_and(|name| stream.group(name).is_none()) {
        return Ok(Reply::Array(vec![reply(DeleteOutcome::Unknown); ids.len()]));
    }
    drop(collection);
    let (mut fates, mut has_deleted) = (Vec::with_capacity(ids.len()), false);
    for id in parse_ids(ids)? {
        if let Some(group) = group {
            store.visit_bytes(group.len())?;
            if !edit(store, key, StreamEdit::Acknowledge { group, id })? {
                fates.push(reply(DeleteOutcome::Unknown));
                continue;
            }
        }
        let fate = delete(store, key, id, references)?;
        has_deleted |= fate == DeleteOutcome::Deleted;
        fates.push(reply(match fate {
            // It was pending, though its entry had gone.
            DeleteOutcome::Unknown if group.is_some() => DeleteOutcome::Deleted,
            DeleteOutcome::Unknown | DeleteOutcome::Deleted | DeleteOutcome::Needed => fate,
        }));
    }
    if has_deleted {
        store.notify(b't', "xdel", key);
    }
    Ok(Reply::Array(fates))
}

fn parse_options(mut args: &[Bytes]) -> Result<(References, &[Bytes]), Error> {
    let (mut references, mut ids) = (None, None);
    while let Some(option) = args.split_off_first() {
        match (word(option).as_str(), args) {
            ("ids", [count, rest @ ..]) => {
                let count = number::at_least(1, count, "Number of IDs must be a positive integer")?;
                let (listed, rest) = rest.split_at_checked(count).ok_or(Error::fixed(
                    "ERR The `numids` parameter must match the number of arguments",
                ))?;
                (ids, args) = (Some(listed), rest);
            }
            (name, _) if references.is_none() => {
                references = Some(References::named(name).ok_or(Error::SYNTAX)?);
            }
            _ => return Err(Error::SYNTAX),
        }
    }
    let ids = ids.ok_or(Error::fixed("ERR IDS option is required"))?;
    Ok((references.unwrap_or_default(), ids))
}
