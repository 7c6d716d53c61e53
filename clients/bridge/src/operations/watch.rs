//! Following the holders of locks, the leader of an election, and the keys of a cache.
//!
//! Invariant: no event is missed, unless the host frees a `watch.next` whose reply is on its way. So a host that stops
//! waiting keeps that call for its next wait.

use bytes::Bytes;
use lockstep_client::{
    Cache, CacheEvent, CacheWatch, ChangeKind, Client, Mode, Observer, RequestError, Target,
    WatchEvent,
};
use tokio::sync::Mutex;

use crate::{
    Value,
    call::{Call, Named, Reply, Started, run},
    value::map,
};

enum Watch {
    Locks(lockstep_client::Watch),
    Leader(Observer),
    Keys(CacheWatch),
}

impl Named for Mutex<Watch> {
    const NAME: &'static str = "watch";
}

impl Watch {
    fn keep(self) -> Reply {
        Reply::object(Mutex::new(self), ())
    }

    async fn next(&mut self) -> Result<Value, RequestError> {
        Ok(match self {
            Self::Locks(watch) => lock_event(watch.next().await?),
            Self::Keys(watch) => key_event(watch.next().await?),
            Self::Leader(observer) => Value::from(observer.next().await?.map(|leader| {
                map! {"session": leader.session, "token": leader.token, "value": Bytes::from(leader.value)}
            })),
        })
    }
}

/// `name`, `prefix?`. Makes a watch, without waiting. Its events are, by `kind`:
///
/// - `present`, `acquired`, `converted`, `proclaimed` and `released`, with `{name, session, owner, token, shared, value,
///   shard}`
/// - `began` `{shard, historyLost}` and `current` `{shard}`, between which a shard's present holders are listed
/// - `interrupted` `{cause}`, `resumed`, `otherCluster`, and `unknown` for a change that only a newer version knows
pub(super) fn locks(call: &mut Call) -> Started {
    let (client, name) = (call.this::<Client>()?, call.required("name")?);
    let target = match call.flag("prefix")? {
        true => Target::Prefix(name),
        false => Target::Name(name),
    };
    run(async move { Ok(Watch::Locks(client.watch(target, [])?).keep()) })
}

fn lock_event(event: WatchEvent) -> Value {
    match event {
        WatchEvent::Changed(change) => map! {
            "kind": match change.kind {
                Some(ChangeKind::Present) => "present",
                Some(ChangeKind::Acquired) => "acquired",
                Some(ChangeKind::Converted) => "converted",
                Some(ChangeKind::Proclaimed) => "proclaimed",
                Some(ChangeKind::Released) => "released",
                None => "unknown",
            },
            "name": change.name,
            "session": change.session,
            "owner": change.owner,
            "token": change.token,
            "shared": change.mode == Some(Mode::Shared),
            "value": Bytes::from(change.value),
            "shard": change.shard.0,
        },
        WatchEvent::Began {
            shard,
            history_lost,
        } => {
            map! {"kind": "began", "shard": shard.0, "historyLost": history_lost}
        }
        WatchEvent::Current { shard } => map! {"kind": "current", "shard": shard.0},
        WatchEvent::Interrupted { cause } => map! {"kind": "interrupted", "cause": cause},
        WatchEvent::Resumed => map! {"kind": "resumed"},
        WatchEvent::OtherCluster { .. } => map! {"kind": "otherCluster"},
    }
}

/// `name`. Makes a watch, without waiting. Its events are `{session, token, value}`, or null while nobody leads.
pub(super) fn leader(call: &mut Call) -> Started {
    let (client, name) = (call.this::<Client>()?, call.required::<String>("name")?);
    run(async move { Ok(Watch::Leader(client.observe(name)?).keep()) })
}

/// `prefix?`. Makes a watch. Its events are, by `kind`: `written` `{key, value, version}`, `deleted` `{key}`, and
/// `missed`, after which the keys must be read again.
pub(super) fn keys(call: &mut Call) -> Started {
    let cache = call.this::<Cache>()?;
    let prefix: Bytes = call.optional("prefix")?.unwrap_or_default();
    run(async move { Ok(Watch::Keys(cache.watch(prefix).await?).keep()) })
}

fn key_event(event: CacheEvent) -> Value {
    match event {
        CacheEvent::Written { key, entry } => {
            map! {"kind": "written", "key": key, "value": entry.value, "version": entry.version}
        }
        CacheEvent::Deleted { key } => map! {"kind": "deleted", "key": key},
        CacheEvent::Missed => map! {"kind": "missed"},
    }
}

/// Waits for the next event.
pub(super) fn next(call: &mut Call) -> Started {
    let watch = call.this::<Mutex<Watch>>()?;
    run(async move { watch.wait(async { watch.lock().await.next().await }).await })
}
