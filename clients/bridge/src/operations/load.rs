//! Loading a missing value once for all processes, with a loader that the host runs between two calls.
//!
//! Invariant: the SDK's `get_or_load` runs in a task of its own meanwhile, so its lease is renewed while the host is busy.

use std::{convert::Infallible, time::Duration};

use bytes::Bytes;
use lockstep_client::{Cache, LoadError};
use parking_lot::Mutex;
use tokio::sync::oneshot;

use crate::{
    Error,
    arguments::Limit,
    call::{Call, Named, Reply, Started, run},
    value::map,
};

type Loaded = Result<Option<Bytes>, Error>;

/// Where the host's value goes, and where the call's result comes from then.
type Loader = Mutex<Option<(oneshot::Sender<Option<Bytes>>, oneshot::Receiver<Loaded>)>>;

impl Named for Loader {
    const NAME: &'static str = "load";
}

/// `key`, `ttl?`. Gives `{load: false, value}` if there is a value, or another caller's loader has found it or nothing.
/// Otherwise makes a loader, and gives `{load: true}`: the host then loads the value, and calls `loader.finish`. If its
/// loader fails, it frees the handle instead. A loader that asks for its own key would wait for itself, so the host runs
/// the inner loader without this call.
pub(super) fn begin(call: &mut Call) -> Started {
    let (cache, key) = (call.this::<Cache>()?, call.required::<Bytes>("key")?);
    let ttl = call.optional("ttl")?.map(|Limit::<Duration>(it)| it);
    let ttl = match ttl {
        Some(None) => {
            return Err(Error::invalid(
                "a load's ttl must be finite: leave it out for the namespace's default",
            ));
        }
        ttl => ttl.flatten(),
    };
    run(async move {
        let (turn, has_turn) = oneshot::channel();
        let shared = Cache::clone(&cache);
        let mut load = Box::pin(async move {
            let ask_host = || async {
                let (to_sdk, from_host) = oneshot::channel();
                drop(turn.send(to_sdk));
                from_host.await
            };
            shared
                .get_or_load_optional(key, ttl, ask_host)
                .await
                .map_err(without_loader)
        });
        let to_sdk = tokio::select! {
            biased;
            loaded = cache.wait(&mut load) => return Ok(Reply::from(map! {"load": false, "value": loaded?})),
            Ok(to_sdk) = has_turn => to_sdk,
        };
        let (done, result) = oneshot::channel();
        tokio::spawn(async move { done.send(load.await) });
        Ok(Reply::object(
            Loader::new(Some((to_sdk, result))),
            map! {"load": true},
        ))
    })
}

fn without_loader<E>(error: LoadError<E>) -> Error {
    match error {
        LoadError::Cache(inner) => inner.into(),
        LoadError::Session(inner) => inner.into(),
        LoadError::Lock(inner) => inner.into(),
        // Nobody waits for the result of a load whose own loader has failed.
        LoadError::Loader(_) | LoadError::OtherLoader | _ => {
            Error::other_loader(LoadError::<Infallible>::OtherLoader)
        }
    }
}

/// `value?`, which is left out if the loader has found nothing. Gives the key's value, which may be a newer one, or null.
pub(super) fn finish(call: &mut Call) -> Started {
    let (loader, close) = (call.this::<Loader>()?, call.closer());
    let value = call.optional("value")?;
    run(async move {
        close();
        let open = loader.lock().take();
        let (to_sdk, result) = open.ok_or_else(|| Error::closed(Loader::NAME))?;
        drop(to_sdk.send(value));
        result.await.map_err(Error::internal)?
    })
}
