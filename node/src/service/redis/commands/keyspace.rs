//! Commands on all keys of a database, as they run in a transaction or a script.
//!
//! Invariant: they see the program's own writes.

use bytes::Bytes;
use lockstep_model::cache::id::{CacheKey, Kind, MAX_LONG_KEY_BYTES};

use super::{elements::ReplyBuilder, is_flush_mode, scan, split};
use crate::service::redis::{
    glob::Glob,
    reply::{Error, Outcome, Reply},
    store::Store,
};

/// Keys that are listed at a time.
const PAGE_KEYS: usize = 2_048;
/// Fewest keys that one `SCAN` looks at, because each page has a fixed cost.
const MIN_SCANNED_KEYS: usize = 100;
/// Most keys among which `RANDOMKEY` chooses evenly.
const RANDOM_KEYS: usize = 256;

fn page(
    store: &mut Store<'_>,
    prefix: &[u8],
    after: Option<&[u8]>,
    limit: usize,
) -> Result<Vec<(CacheKey, Kind)>, Error> {
    let keys = store.view().map(|view| view.keys(prefix, after, limit));
    let keys = keys.unwrap_or_default();
    store.visit(keys.len())?;
    // Even a short page may have gone through all keys of the program.
    store.check_time()?;
    Ok(keys)
}

fn for_each_key(
    store: &mut Store<'_>,
    prefix: &[u8],
    mut action: impl FnMut(&mut Store<'_>, &[u8]) -> Result<(), Error>,
) -> Result<(), Error> {
    let mut after: Option<CacheKey> = None;
    loop {
        let mut keys = page(store, prefix, after.as_ref().map(CacheKey::name), PAGE_KEYS)?;
        for (key, _) in &keys {
            action(store, key.name())?;
        }
        if keys.len() < PAGE_KEYS {
            return Ok(());
        }
        after = keys.pop().map(|(key, _)| key);
    }
}

pub(super) fn keys(store: &mut Store<'_>, args: &[Bytes]) -> Outcome {
    let ([pattern], _) = split(args)?;
    let pattern = Glob::new(pattern).map_err(|error| store.abort(error))?;
    let mut reply = ReplyBuilder::default();
    for_each_key(store, pattern.prefix(), |store, key| {
        store.visit_bytes(pattern.cost(key))?;
        if pattern.matches(key) {
            reply.push(store, Reply::copy(key))?;
        }
        Ok(())
    })?;
    Ok(Reply::Array(reply.items))
}

pub(super) fn dbsize(store: &mut Store<'_>, _: &[Bytes]) -> Outcome {
    let mut count = 0;
    for_each_key(store, b"", |_, _| {
        count += 1;
        Ok(())
    })?;
    Ok(Reply::Integer(count))
}

pub(super) fn flushdb(store: &mut Store<'_>, args: &[Bytes]) -> Outcome {
    if !is_flush_mode(args) {
        return Err(Error::SYNTAX);
    }
    for_each_key(store, b"", |store, key| store.delete(key).map(drop))?;
    Ok(Reply::OK)
}

pub(super) fn scan(store: &mut Store<'_>, args: &[Bytes]) -> Outcome {
    let ([cursor], options) = split(args)?;
    let (cursor, options) = (
        scan::cursor(cursor)?,
        scan::Options::parse_in(store, options, None)?,
    );
    let namespace = store.view().map(|view| view.namespace());
    let (cursors, namespace) = store
        .cursors
        .zip(namespace)
        .ok_or(Error::NOT_IN_TRANSACTION)?;
    // A lost cursor starts over: `SCAN` may return a key twice.
    let mut after = cursors.find(namespace, cursor);
    let mut reply = ReplyBuilder::default();
    let mut left = options.count.max(MIN_SCANNED_KEYS);
    loop {
        let limit = left.min(PAGE_KEYS);
        let keys = page(store, options.pattern.prefix(), after.as_deref(), limit)?;
        for (key, kind) in &keys {
            store.visit_bytes(options.pattern.cost(key.name()))?;
            if options.selects(key.name(), *kind) {
                reply.push(store, Reply::copy(key.name()))?;
            }
        }
        after = keys.get(limit - 1).map(|(key, _)| key.name().into());
        left -= limit;
        if left == 0 || after.is_none() {
            let next = after.map_or(0, |after| cursors.save(namespace, &after));
            return Ok(scan::reply(next, reply.items));
        }
    }
}

/// Keys have no ranks, so it narrows their prefix at random until few are left. Every key has a chance, but in a large
/// database not the same.
pub(super) fn randomkey(store: &mut Store<'_>, _: &[Bytes]) -> Outcome {
    let mut prefix = Vec::new();
    loop {
        let keys = page(store, &prefix, None, RANDOM_KEYS)?;
        if keys.len() < RANDOM_KEYS {
            let key = keys.get(store.random_below(keys.len()));
            return Ok(key.map_or(Reply::Nil, |(key, _)| Reply::copy(key.name())));
        }
        let branches = branches(store, &prefix)?;
        match branches.get(store.random_below(branches.len())) {
            Some(Some(byte)) => prefix.push(*byte),
            Some(None) => return Ok(Reply::bulk(prefix)),
            None => return Ok(Reply::Nil),
        }
    }
}

/// The bytes that follow a prefix in some key; none for the key that ends there.
fn branches(store: &mut Store<'_>, prefix: &[u8]) -> Result<Vec<Option<u8>>, Error> {
    let (mut branches, mut after) = (Vec::new(), None::<Vec<u8>>);
    while let Some((key, _)) = page(store, prefix, after.as_deref(), 1)?.pop() {
        store.visit_bytes(MAX_LONG_KEY_BYTES)?;
        let branch = key.name().get(prefix.len()).copied();
        let mut last = prefix.to_vec();
        if let Some(byte) = branch {
            last.push(byte);
            last.resize(MAX_LONG_KEY_BYTES, u8::MAX);
        }
        branches.push(branch);
        after = Some(last);
    }
    Ok(branches)
}
