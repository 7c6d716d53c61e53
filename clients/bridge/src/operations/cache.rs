//! Reading and writing keys. An entry is `{value, version}`, and the result of a write `{written, version}`. A `ttl` of
//! infinity means that the key never expires.
//!
//! Invariant: a write has at most one condition and one rule for its TTL; more are refused, not ignored.

use std::time::Duration;

use bytes::Bytes;
use lockstep_client::{
    Cache, CacheEntry, CacheVersion, Client, Delete, FencingToken, Increment, Put, Written,
};

use crate::{
    Error, Value,
    arguments::{Arguments, Limit},
    call::{Call, Named, Reply, Started, run},
    value::map,
};

/// The most that a node gives.
const SCAN_PAGE: u32 = 1_000;

impl Named for Cache {
    const NAME: &'static str = "cache";
}

impl From<CacheEntry> for Value {
    fn from(entry: CacheEntry) -> Self {
        map! {"value": entry.value, "version": entry.version}
    }
}

impl From<Written> for Value {
    fn from(written: Written) -> Self {
        map! {"written": written.is_written(), "version": written.version()}
    }
}

/// `ifAbsent`, `ifPresent`, `ifVersion` or `ifValue`.
pub(super) enum Condition {
    Absent,
    Present,
    Version(CacheVersion),
    Value(Bytes),
}

impl Condition {
    pub(super) fn read(arguments: &mut Arguments) -> Result<Option<Self>, Error> {
        let given = [
            arguments.flag("ifAbsent")?.then_some(Self::Absent),
            arguments.flag("ifPresent")?.then_some(Self::Present),
            arguments.unless_absent("ifVersion")?.map(Self::Version),
            arguments.unless_absent("ifValue")?.map(Self::Value),
        ];
        at_most_one(given, "ifAbsent, ifPresent, ifVersion and ifValue")
    }
}

/// `ttl`, `ttlIfNew` or `clearTtl`.
pub(super) enum TtlRule {
    Set(Option<Duration>),
    IfNew(Duration),
    Clear,
}

impl TtlRule {
    pub(super) fn read(arguments: &mut Arguments) -> Result<Option<Self>, Error> {
        let given = [
            arguments.optional("ttl")?.map(|Limit(ttl)| Self::Set(ttl)),
            arguments.optional("ttlIfNew")?.map(Self::IfNew),
            arguments.flag("clearTtl")?.then_some(Self::Clear),
        ];
        at_most_one(given, "ttl, ttlIfNew and clearTtl")
    }
}

/// Passes `fence` to a write, if it is there: the `name` and the `token` of a hold.
pub(super) fn fenced<W>(
    arguments: &mut Arguments,
    write: W,
    fence: impl FnOnce(W, String, FencingToken) -> W,
) -> Result<W, Error> {
    let Some(mut hold) = arguments.unless_absent::<Arguments>("fence")? else {
        return Ok(write);
    };
    let (name, token) = (hold.required("name")?, hold.required("token")?);
    hold.finish()?;
    Ok(fence(write, name, token))
}

fn at_most_one<T>(
    given: impl IntoIterator<Item = Option<T>>,
    names: &str,
) -> Result<Option<T>, Error> {
    let mut given = given.into_iter().flatten();
    match (given.next(), given.next()) {
        (one, None) => Ok(one),
        (_, Some(_)) => Err(Error::invalid(format!("give only one of {names}"))),
    }
}

/// Puts and increments have these methods, but no trait for them.
macro_rules! with_ttl {
    ($write:expr, $rule:expr) => {
        match $rule {
            None => $write,
            Some(TtlRule::Set(ttl)) => $write.ttl(ttl),
            Some(TtlRule::IfNew(ttl)) => $write.ttl_if_new(ttl),
            Some(TtlRule::Clear) => $write.clear_ttl(),
        }
    };
}

/// `name`, and `nearCacheBytes?` for a near cache. Makes a cache, without waiting.
pub(super) fn open(call: &mut Call) -> Started {
    let cache = call
        .this::<Client>()?
        .cache(call.required::<String>("name")?);
    let near: Option<usize> = call.optional("nearCacheBytes")?;
    run(async move {
        let cache = near.into_iter().fold(cache, Cache::with_near_cache);
        Ok(Reply::object(cache, ()))
    })
}

/// `key`. Gives an entry, or null.
pub(super) fn get(call: &mut Call) -> Started {
    let (cache, key) = (call.this::<Cache>()?, call.required::<Bytes>("key")?);
    run(async move { Ok(cache.get(key).await?) })
}

/// `keys`. Gives an entry or null for each.
pub(super) fn get_many(call: &mut Call) -> Started {
    let (cache, keys) = (call.this::<Cache>()?, call.required::<Vec<Bytes>>("keys")?);
    run(async move { Ok(Value::from_iter(cache.get_many(keys).await?)) })
}

/// `key`, `value`, a [`Condition`]`?`, a [`TtlRule`]`?` and `fence?`.
pub(super) fn put(call: &mut Call) -> Started {
    let (cache, key) = (call.this::<Cache>()?, call.required::<Bytes>("key")?);
    let put = cache.put(key, call.required::<Bytes>("value")?);
    let put = match Condition::read(call)? {
        None => put,
        Some(Condition::Absent) => put.if_absent(),
        Some(Condition::Present) => put.if_present(),
        Some(Condition::Version(version)) => put.if_version(version),
        Some(Condition::Value(value)) => put.if_value(value),
    };
    let put = with_ttl!(put, TtlRule::read(call)?);
    let put = fenced(call, put, Put::fence)?;
    run(async move { Ok(put.await?) })
}

/// `keys`, and as many `values`. Each is written by itself.
pub(super) fn put_many(call: &mut Call) -> Started {
    let (cache, keys) = (call.this::<Cache>()?, call.required::<Vec<Bytes>>("keys")?);
    let values = call.required::<Vec<Bytes>>("values")?;
    if keys.len() != values.len() {
        return Err(Error::invalid("give as many values as keys"));
    }
    run(async move { Ok(cache.put_many(keys.into_iter().zip(values)).await?) })
}

/// `key`, `ifVersion?` or `ifValue?`, and `fence?`.
pub(super) fn delete(call: &mut Call) -> Started {
    let delete = call.this::<Cache>()?.delete(call.required::<Bytes>("key")?);
    let delete = match Condition::read(call)? {
        None => delete,
        Some(Condition::Version(version)) => delete.if_version(version),
        Some(Condition::Value(value)) => delete.if_value(value),
        Some(Condition::Absent | Condition::Present) => {
            return Err(Error::invalid("a delete takes only ifVersion or ifValue"));
        }
    };
    let delete = fenced(call, delete, Delete::fence)?;
    run(async move { Ok(delete.await?) })
}

/// `key`, `by?`, which is 1 by default, a [`TtlRule`]`?` and `fence?`. Gives the sum.
pub(super) fn increment(call: &mut Call) -> Started {
    let (cache, key) = (call.this::<Cache>()?, call.required::<Bytes>("key")?);
    let increment = cache.increment(key, call.optional("by")?.unwrap_or(1));
    let increment = with_ttl!(increment, TtlRule::read(call)?);
    let increment = fenced(call, increment, Increment::fence)?;
    run(async move { Ok(Value::Long(increment.await?)) })
}

/// `key`, `ttl`.
pub(super) fn touch(call: &mut Call) -> Started {
    let (cache, key) = (call.this::<Cache>()?, call.required::<Bytes>("key")?);
    let Limit::<Duration>(ttl) = call.required("ttl")?;
    run(async move { Ok(cache.touch(key, ttl).await?) })
}

/// `prefix?`, `keysOnly?`, `pageToken?`. Gives `{rows: [{key, value, version, ttl}], pageToken}`, whose token is null on
/// the last page.
pub(super) fn scan(call: &mut Call) -> Started {
    let (cache, keys_only) = (call.this::<Cache>()?, call.flag("keysOnly")?);
    let prefix: Bytes = call.optional("prefix")?.unwrap_or_default();
    let token: String = call.optional("pageToken")?.unwrap_or_default();
    run(async move {
        let page = match keys_only {
            true => cache.keys(prefix, SCAN_PAGE, &token).await?,
            false => cache.scan(prefix, SCAN_PAGE, &token).await?,
        };
        let rows = page.items.into_iter();
        let rows = rows.map(
            |it| map! {"key": it.key, "value": it.value, "version": it.version, "ttl": it.ttl},
        );
        Ok(map! {"rows": rows.collect::<Value>(), "pageToken": page.next_page_token})
    })
}

/// Gives `{hits, misses, keys, bytes}` of the near cache, without waiting.
pub(super) fn near_stats(call: &mut Call) -> Started {
    let it = call.this::<Cache>()?.near_cache_stats();
    run(async move {
        Ok(map! {"hits": it.hits, "misses": it.misses, "keys": it.keys, "bytes": it.bytes})
    })
}
