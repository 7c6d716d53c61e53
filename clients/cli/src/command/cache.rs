//! `cache`: keys and their values.
//!
//! Invariant: a value is written and read as it is, byte for byte.

mod get;
mod import;
mod look;
mod namespace;
mod top;
mod transact;
mod watch;

use std::io::{IsTerminal as _, Read as _};

use lockstep_client::{Cache, Client, Delete, Increment, Put, Written};

use crate::{
    args::{CacheAction, Format, PutOptions, TtlOptions},
    exit::{self, Failure},
    output::Output,
    row::{CacheCounted, CacheWritten},
    table::printable,
};

/// Largest value that any namespace allows.
const MAX_VALUE_BYTES: u64 = 16 << 20;

/// Does what was asked for; the exit code.
pub(crate) async fn act(
    client: &Client,
    action: CacheAction,
    output: &Output,
) -> Result<u8, Failure> {
    match action {
        CacheAction::Get(options) => get::get(client, &options, output).await?,
        CacheAction::Import(options) => {
            return Box::pin(import::import(client, &options, output)).await;
        }
        CacheAction::Put(options) => {
            let key = options.key.clone();
            told(&key, "written", put(client, options, output).await?, output)?;
        }
        CacheAction::Del {
            namespace,
            key,
            if_version,
            if_value,
            fence,
        } => {
            let mut delete = fence.apply(client.cache(namespace).delete(&key), Delete::fence)?;
            if let Some(version) = if_version {
                delete = delete.if_version(version);
            }
            if let Some(value) = if_value {
                delete = delete.if_value(value);
            }
            told(&key, "deleted", delete.await?, output)?;
        }
        CacheAction::Incr {
            namespace,
            key,
            by,
            life,
            fence,
        } => {
            let increment = client.cache(namespace).increment(&key, by);
            let increment = fence.apply(increment, Increment::fence)?;
            counted(key, with_ttl(increment, life).await?, output)?;
        }
        CacheAction::Touch {
            namespace,
            key,
            ttl,
        } => {
            let touched = client.cache(namespace).touch(&key, ttl.0).await?;
            told(&key, "touched", touched, output)?;
        }
        CacheAction::Scan {
            namespace,
            prefix,
            keys,
            limit,
        } => look::scan(&client.cache(namespace), &prefix, keys, limit, output).await?,
        CacheAction::Inspect { namespace, key } => {
            look::inspect(&client.cache(namespace), &key, output).await?;
        }
        CacheAction::Watch {
            namespace,
            prefix,
            count,
        } => watch::watch(&client.cache(namespace), &prefix, count, output).await?,
        CacheAction::Transact(options) => transact::transact(client, options, output).await?,
        CacheAction::Top => top::top(client, output).await?,
        CacheAction::Ns { action } => namespace::act(client, action, output).await?,
    }
    Ok(exit::OK)
}

fn with_ttl(increment: Increment, life: TtlOptions) -> Increment {
    match (life.ttl, life.ttl_if_new) {
        (Some(ttl), _) => increment.ttl(ttl.0),
        (None, Some(ttl)) => increment.ttl_if_new(ttl),
        (None, None) if life.clear_ttl => increment.clear_ttl(),
        (None, None) => increment,
    }
}

fn counted(key: String, value: i64, output: &Output) -> Result<(), Failure> {
    match output.format() {
        Format::Json => output.json(&CacheCounted { key, value }),
        Format::Table => output.write(&format!("{value}\n")),
    }
}

async fn put(client: &Client, options: PutOptions, output: &Output) -> Result<Written, Failure> {
    let cache: Cache = client.cache(options.namespace);
    let value = match options.value {
        Some(value) => value.into_bytes(),
        None => read(output).await?,
    };
    let put = cache.put(options.key, value);
    let mut put = options.fence.apply(put, Put::fence)?;
    if let Some(ttl) = options.life.ttl {
        put = put.ttl(ttl.0);
    } else if let Some(ttl) = options.life.ttl_if_new {
        put = put.ttl_if_new(ttl);
    } else if options.life.clear_ttl {
        put = put.clear_ttl();
    }
    let condition = options.condition;
    if condition.if_absent {
        put = put.if_absent();
    }
    if condition.if_present {
        put = put.if_present();
    }
    if let Some(version) = condition.if_version {
        put = put.if_version(version);
    }
    if let Some(value) = condition.if_value {
        put = put.if_value(value);
    }
    Ok(put.await?)
}

/// A value from standard input.
async fn read(output: &Output) -> Result<Vec<u8>, Failure> {
    if std::io::stdin().is_terminal() {
        output.progress("type the value; end with Ctrl-D");
    }
    let reading = tokio::task::spawn_blocking(|| {
        let mut value = Vec::new();
        // One more than the most: then it is refused for its size.
        let mut input = std::io::stdin().lock().take(MAX_VALUE_BYTES + 1);
        input.read_to_end(&mut value).map(|_| value)
    });
    let read = reading.await.map_err(std::io::Error::other);
    let read = read.and_then(std::convert::identity);
    read.map_err(|error| Failure::Other(format!("cannot read the value: {error}")))
}

/// Tells what became of a write.
fn told(key: &str, how: &str, written: Written, output: &Output) -> Result<(), Failure> {
    let shown = printable(key);
    match (output.format(), written) {
        (Format::Json, _) => output.json(&CacheWritten::new(key, written))?,
        (Format::Table, Written::Yes(_)) => output.write(&format!("{shown} is {how}\n"))?,
        (Format::Table, Written::No(_)) => {}
    }
    match written {
        Written::Yes(_) => Ok(()),
        Written::No(version) => Err(Failure::NotObtained(format!(
            "{shown} is not {how}: it is absent, or the condition does not hold (version {version})"
        ))),
    }
}
