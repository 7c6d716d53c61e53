//! The operations of the suite, as calls of the SDK.
//!
//! Invariant: nothing is repeated here; surviving faults is the SDK's job.

use std::{mem, time::Duration};

use anyhow::{Context, Result, bail};
use lockstep_client::{
    Mode, NamespaceOptions, Priority, Release, Session, SessionOptions, Target, WatchEvent,
};
use serde_json::{Value, json};

use crate::{
    case::{Case, Made},
    client_locks, queues, schedules,
    step::Step,
    topics,
};

pub(crate) async fn carry_out(case: &Case, step: &Step) -> Result<Value> {
    if step.on.is_empty() {
        return match step.operation.as_str() {
            other if queues::OPERATIONS.contains(&other) => queues::carry_out(case, step).await,
            other if other.ends_with("_schedule") => schedules::carry_out(case, step).await,
            other if client_locks::OPERATIONS.contains(&other) => {
                client_locks::carry_out(case, step).await
            }
            other if topics::OPERATIONS.contains(&other) => topics::carry_out(case, step).await,
            "create_namespace" | "delete_namespace" | "get" | "put" | "delete" | "increment" => {
                on_cache(case, step).await
            }
            _ => on_client(case, step).await,
        };
    }
    let mut made = case.find(&step.on)?;
    if let Made::Session(session) = &*made {
        let session = session.clone();
        drop(made);
        on_session(case, step, &session).await?;
        return Ok(Value::Null);
    }
    on_made(case, step, &mut made).await
}

async fn on_client(case: &Case, step: &Step) -> Result<Value> {
    let (client, name) = (&case.client, case.lock_name(&step.name));
    let made = match step.operation.as_str() {
        "session" => {
            let mut options = SessionOptions::default();
            options.ttl = step.ttl().unwrap_or(options.ttl);
            options.priority = Priority(step.priority.into());
            Made::Session(client.open_session(options).await?)
        }
        "watch" => Made::Watch(client.watch(Target::Name(name), [])?),
        "observe" => Made::Observer(client.observe(name)?),
        "get_lock" => {
            let lock = client.get_lock(&name).await?;
            return Ok(json!({"holders": lock.holders.len(), "waiters": lock.waiters.len()}));
        }
        "tokens_grow" => {
            let mut tokens = Vec::new();
            for label in &step.names {
                tokens.push(case.find(label)?.grant().context("no hold")?.1);
            }
            return Ok(tokens.is_sorted_by(|early, late| early < late).into());
        }
        other => bail!("a client cannot {other}"),
    };
    case.keep(&step.label, made);
    Ok(Value::Null)
}

async fn on_session(case: &Case, step: &Step, session: &Session) -> Result<()> {
    let (name, wait) = (case.lock_name(&step.name), step.wait());
    let mode = if step.shared {
        Mode::Shared
    } else {
        Mode::Exclusive
    };
    let keep = |made| case.keep(&step.label, made);
    match step.operation.as_str() {
        "lock" => {
            let request = session.lock(name).mode(mode).owner(&step.owner);
            keep(client_locks::lock(request, step).await?);
        }
        "lock_many" => {
            let locks = step.names.iter().map(|name| (case.lock_name(name), mode));
            let request = session.lock_many(locks).wait(wait);
            for (guard, label) in request.acquire().await?.into_iter().zip(&step.names) {
                case.keep(label, Made::Lock(guard));
            }
        }
        "semaphore" => {
            let request = session.semaphore(name, step.size).permits(step.permits);
            keep(Made::Permits(request.wait(wait).acquire().await?));
        }
        "lead" => {
            let request = session.election(name);
            keep(Made::Lead(request.campaign(step.value.clone()).await?));
        }
        "barrier" => _ = session.barrier(name, step.size).wait().await?,
        "close" => session.close().await?,
        other => bail!("a session cannot {other}"),
    }
    Ok(())
}

async fn on_made(case: &Case, step: &Step, made: &mut Made) -> Result<Value> {
    match (step.operation.as_str(), made) {
        ("upgrade", Made::Lock(guard)) => _ = guard.upgrade(step.wait()).await?,
        ("downgrade", Made::Lock(guard)) => _ = guard.downgrade().await?,
        ("renew", Made::Lock(guard)) => guard.renew().await?,
        ("is_held", Made::Lock(guard)) => return Ok(guard.is_held().into()),
        ("is_held", Made::Run(run)) => return Ok(run.is_held().into()),
        ("is_held", Made::Delivery(delivery)) => return Ok(delivery.is_leased().into()),
        ("follow_up", Made::Delivery(delivery)) => {
            delivery.set_follow_up(case.lock_name(&step.name), step.value.clone())?;
        }
        ("end_session_of", Made::Lock(guard)) => {
            case.client
                .close_session(guard.session_id(), Release::Now)
                .await?;
        }
        ("proclaim", Made::Lead(leader)) => leader.proclaim(step.value.clone()).await?,
        ("validate", made) => {
            let (name, token) = made.grant().context("no hold")?;
            return Ok(case.client.validate(&name, token).await?.into());
        }
        ("next_change", Made::Watch(watch)) => loop {
            if let WatchEvent::Changed(change) = watch.next().await? {
                let kind = change.kind.context("an unknown change")?;
                return Ok(format!("{kind:?}").to_lowercase().into());
            }
        },
        ("next_leader", Made::Observer(observer)) => {
            let leader = observer.next().await?;
            return Ok(leader.map(|leader| text(&leader.value)).into());
        }
        ("receive", Made::Consumer(consumer)) => {
            let got = consumer.next().await?;
            let seen = json!({"value": text(&got.message.data), "attempts": got.attempts});
            case.keep(&step.label, Made::Delivery(Box::new(got)));
            return Ok(seen);
        }
        (operation, made) => end(operation, made).await?,
    }
    Ok(Value::Null)
}

/// Operations that use up what they act on.
async fn end(operation: &str, made: &mut Made) -> Result<()> {
    let left = made
        .grant()
        .map_or(Made::Gone, |(name, token)| Made::Released(name, token));
    match (operation, mem::replace(made, left)) {
        ("release", Made::Lock(guard)) => _ = guard.release().await?,
        ("release", Made::Permits(guard)) => _ = guard.release().await?,
        ("release", Made::Lead(leader)) => leader.resign().await?,
        ("release", Made::Run(run)) => run.release().await?,
        ("complete", Made::Run(run)) => run.complete().await?,
        ("close", Made::Consumer(consumer)) => consumer.close().await,
        ("drop", Made::Consumer(consumer)) => drop(consumer),
        ("ack", Made::Delivery(delivery)) => delivery.ack().await?,
        ("nack", Made::Delivery(delivery)) => delivery.nack(Duration::ZERO).await?,
        ("reject", Made::Delivery(delivery)) => delivery.reject().await?,
        _ => bail!("it cannot {operation}"),
    }
    Ok(())
}

async fn on_cache(case: &Case, step: &Step) -> Result<Value> {
    let (cache, key) = (case.client.cache(case.scope.as_str()), &step.key);
    let fence = match &step.fence {
        Some(label) => Some(case.find(label)?.grant().context("no hold")?),
        None => None,
    };
    let namespaces = case.client.namespaces();
    Ok(match step.operation.as_str() {
        "create_namespace" => {
            let options = NamespaceOptions::new().deletion_protection(step.deletion_protection);
            namespaces.create_with(&case.scope, &options).await?;
            Value::Null
        }
        "delete_namespace" => {
            namespaces.delete(&case.scope).await?;
            Value::Null
        }
        "get" => cache.get(key).await?.map_or(Value::Null, |entry| {
            case.keep(&step.label, Made::Version(entry.version));
            text(&entry.value)
        }),
        "put" => {
            let mut put = cache.put(key, step.value.clone());
            if let Some(ttl) = step.ttl() {
                put = put.ttl(ttl);
            } else if let Some(ttl) = step.ttl_if_new() {
                put = put.ttl_if_new(ttl);
            } else if step.clear_ttl {
                put = put.clear_ttl();
            }
            if step.if_present {
                put = put.if_present();
            }
            if step.if_absent {
                put = put.if_absent();
            }
            if let Some(label) = &step.if_version {
                let Made::Version(version) = *case.find(label)? else {
                    bail!("{label} is no version");
                };
                put = put.if_version(version);
            }
            if let Some((lock, token)) = fence {
                put = put.fence(lock, token);
            }
            put.await?.is_written().into()
        }
        "delete" => {
            let mut delete = cache.delete(key);
            if let Some((lock, token)) = fence {
                delete = delete.fence(lock, token);
            }
            delete.await?.is_written().into()
        }
        "increment" => {
            let mut increment = cache.increment(key, step.by);
            if let Some(ttl) = step.ttl_if_new() {
                increment = increment.ttl_if_new(ttl);
            }
            if let Some((lock, token)) = fence {
                increment = increment.fence(lock, token);
            }
            increment.await?.into()
        }
        other => bail!("the cache cannot {other}"),
    })
}

fn text(bytes: &[u8]) -> Value {
    String::from_utf8_lossy(bytes).into()
}
