//! Asking for locks, permits and the lead, and looking at them. Their results are described in [`super::hold`].
//!
//! Requests take `timeout?`, which is 0 for no wait and has no limit by default, `owner?` and `maxHold?`.
//!
//! Invariant: a wait ends when its client or session is closed.

use std::time::Duration;

use bytes::Bytes;
use lockstep_client::{Client, LockGuard, Mode, Session, SessionOptions, Wait};
use parking_lot::Mutex;

use super::hold::{self, Guard};
use crate::{
    Error, Value,
    call::{Call, Named, Reply, Started, run},
    table::Object,
    value::map,
};

/// Whose session a request uses.
pub(super) enum Source {
    Client(Object<Client>),
    Session(Object<Session>),
}

impl Source {
    pub(super) fn of(call: &Call) -> Result<Self, Error> {
        let source = call.this().map(Self::Client);
        let source = source.or_else(|_| call.this().map(Self::Session));
        // A closed session is a lost one in every client.
        source.map_err(|_| match call.table.is_closing() {
            true => Error::closed("client"),
            false => lockstep_client::Loss::Closed.into(),
        })
    }

    async fn wait<T, E: Into<Error>>(
        &self,
        wait: impl Future<Output = Result<T, E>>,
    ) -> Result<T, Error> {
        match self {
            Self::Client(client) => client.wait(wait).await,
            Self::Session(session) => session.wait(wait).await,
        }
    }
}

/// Calls the method that clients and sessions both have.
macro_rules! ask {
    ($source:expr, $method:ident($($argument:expr),*)) => {
        match &$source {
            Source::Client(client) => client.$method($($argument),*),
            Source::Session(session) => session.$method($($argument),*),
        }
    };
}
pub(super) use ask;

/// The SDK's requests have these methods, but no trait for them.
macro_rules! with_terms {
    ($call:ident, $request:expr) => {{
        let request = $call.apply("timeout", $request, |it, wait: Wait| it.wait(wait))?;
        let request = $call.apply("owner", request, |it, owner: String| it.owner(owner))?;
        $call.apply("maxHold", request, |it, limit| it.max_hold(limit))?
    }};
}

fn mode(call: &mut Call) -> Result<Mode, Error> {
    Ok(match call.flag("shared")? {
        true => Mode::Shared,
        false => Mode::Exclusive,
    })
}

/// `name`, `shared?`. Makes a hold.
pub(super) fn lock(call: &mut Call) -> Started {
    let (source, name) = (Source::of(call)?, call.required::<String>("name")?);
    let request = ask!(source, lock(name)).mode(mode(call)?);
    let request = with_terms!(call, request);
    run(async move {
        Ok(hold::keep(Guard::Lock(
            source.wait(request.acquire()).await?,
        )))
    })
}

/// Locks that were granted together, until the host has taken each.
struct Locks(Mutex<std::vec::IntoIter<LockGuard>>);

impl Named for Locks {
    const NAME: &'static str = "set of locks";
}

/// `names`, `shared?`. Takes all or none, and makes a `locks` object.
pub(super) fn lock_all(call: &mut Call) -> Started {
    let (source, mode) = (Source::of(call)?, mode(call)?);
    let names = call.required::<Vec<String>>("names")?;
    let locks = names.into_iter().map(|name| (name, mode));
    let request = with_terms!(call, ask!(source, lock_many(locks)));
    run(async move {
        let guards = source.wait(request.acquire()).await?;
        Ok(Reply::object(Locks(Mutex::new(guards.into_iter())), ()))
    })
}

/// Makes a hold of the next lock, in the order of the request, without waiting.
pub(super) fn take(call: &mut Call) -> Started {
    let locks = call.this::<Locks>()?;
    run(async move {
        let guard = locks.0.lock().next();
        let guard = guard.ok_or_else(|| Error::closed(Locks::NAME))?;
        Ok(hold::keep(Guard::Lock(guard)))
    })
}

/// `name`, `size`, `permits?`. Makes a hold.
pub(super) fn semaphore(call: &mut Call) -> Started {
    let (source, name) = (Source::of(call)?, call.required::<String>("name")?);
    let size = call.required("size")?;
    let request = call.apply(
        "permits",
        ask!(source, semaphore(name, size)),
        |it, count| it.permits(count),
    )?;
    let request = with_terms!(call, request);
    run(async move {
        Ok(hold::keep(Guard::Permits(
            source.wait(request.acquire()).await?,
        )))
    })
}

/// `name`, `value?`. Waits to lead an election, and makes a hold. A client campaigns again whenever its session is lost,
/// and takes none of the options of requests.
pub(super) fn campaign(call: &mut Call) -> Started {
    let (source, name) = (Source::of(call)?, call.required::<String>("name")?);
    let value: Bytes = call.optional("value")?.unwrap_or_default();
    match source {
        Source::Client(client) => run(async move {
            let mut candidate = client.candidate(name, SessionOptions::default());
            Ok(hold::keep(Guard::Lead(
                client.wait(candidate.lead(value)).await?,
            )))
        }),
        Source::Session(session) => {
            let request = with_terms!(call, session.election(name));
            run(async move {
                Ok(hold::keep(Guard::Lead(
                    session.wait(request.campaign(value)).await?,
                )))
            })
        }
    }
}

/// `name`, `parties`, `timeout?`. Waits for all parties, and gives their generation.
pub(super) fn barrier(call: &mut Call) -> Started {
    let session = call.this::<Session>()?;
    let request = session.barrier(call.required::<String>("name")?, call.required("parties")?);
    let request = call.apply("timeout", request, |it, limit: Duration| it.timeout(limit))?;
    run(async move { session.wait(request.wait()).await })
}

/// `name`. Gives `{name, holderCount, waiterCount, holders: [{session, owner, token, shared, since, value}]}`, with at
/// most 100 holders.
pub(super) fn get(call: &mut Call) -> Started {
    let (client, name) = (call.this::<Client>()?, call.required::<String>("name")?);
    run(async move {
        let lock = client.get_lock(&name).await?;
        let holders = lock.holders.into_iter().map(|holder| {
            map! {
                "session": holder.session,
                "owner": holder.owner,
                "token": holder.token,
                "shared": holder.mode == Some(Mode::Shared),
                "since": holder.since,
                "value": Bytes::from(holder.value),
            }
        });
        Ok(map! {
            "name": lock.name,
            "holderCount": lock.holder_count,
            "waiterCount": lock.waiter_count,
            "holders": holders.collect::<Value>(),
        })
    })
}

/// `name`, `token`. Gives whether a holder has this token now.
pub(super) fn validate(call: &mut Call) -> Started {
    let (client, name) = (call.this::<Client>()?, call.required::<String>("name")?);
    let token = call.required("token")?;
    run(async move { Ok(client.validate(&name, token).await?) })
}

/// `name`, `size`.
pub(super) fn resize(call: &mut Call) -> Started {
    let (client, name) = (call.this::<Client>()?, call.required::<String>("name")?);
    let size = call.required("size")?;
    run(async move { Ok(client.resize_semaphore(&name, size).await?) })
}
