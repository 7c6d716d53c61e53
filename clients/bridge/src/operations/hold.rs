//! Something that is held: a lock, permits, the lead, or the run of a job.
//!
//! The call that makes one gives `{name, token, session, shared}`, and a run also `start`, in Unix time, `length` and
//! `skipped`.
//!
//! Invariant: `hold.isHeld` and `hold.lost` tell of a loss before anybody else can get what was held.

use bytes::Bytes;
use lockstep_client::{HoldMonitor, JobRun, Leadership, LockGuard, Mode, PermitGuard, Wait};
use tokio::sync::{Mutex, watch};

use crate::{
    Error, Value,
    call::{Call, Named, Reply, Started, run},
    value::map,
};

pub(super) enum Guard {
    Lock(LockGuard),
    Permits(PermitGuard),
    Lead(Leadership),
    Run(JobRun),
}

/// Calls what all guards have, though no trait.
macro_rules! each {
    ($guard:expr, $it:ident => $body:expr) => {
        match $guard {
            Guard::Lock($it) => $body,
            Guard::Permits($it) => $body,
            Guard::Lead($it) => $body,
            Guard::Run($it) => $body,
        }
    };
}

impl Guard {
    fn describe(&self) -> Value {
        let (name, token, session) = each!(self, it => (it.name(), it.token(), it.session_id()));
        if let Self::Run(run) = self {
            let period = run.period();
            return map! {
                "name": name, "token": token, "session": session, "shared": false,
                "start": period.start, "length": period.length, "skipped": period.skipped,
            };
        }
        let shared = matches!(self, Self::Lock(lock) if lock.mode() == Mode::Shared);
        map! {"name": name, "token": token, "session": session, "shared": shared}
    }
}

struct Hold {
    /// None once it is released.
    guard: Mutex<Option<Guard>>,
    monitor: HoldMonitor,
    /// The answer in which the cluster said that it is no longer held.
    refusal: watch::Sender<Option<Error>>,
}

impl Named for Hold {
    const NAME: &'static str = "lock";
}

pub(super) fn keep(guard: Guard) -> Reply {
    let value = guard.describe();
    let hold = Hold {
        monitor: each!(&guard, it => it.monitor()),
        guard: Mutex::new(Some(guard)),
        refusal: watch::Sender::new(None),
    };
    Reply::object(hold, value)
}

/// Gives, without waiting, whether it is still held. It checks the clock, so it is right after a pause too.
pub(super) fn is_held(call: &mut Call) -> Started {
    let hold = call.this::<Hold>();
    let is_held = hold.is_ok_and(|it| it.monitor.loss().is_none() && it.refusal.borrow().is_none());
    run(async move { Ok(is_held) })
}

/// Fails when it is lost, at once if it was. Gives null when it is released, or its client is closed.
pub(super) fn lost(call: &mut Call) -> Started {
    let hold = call.this::<Hold>()?;
    run(async move {
        if let Some(loss) = hold.monitor.loss() {
            return Err(loss.into());
        }
        let mut refusal = hold.refusal.subscribe();
        let lost = async {
            tokio::select! {
                loss = hold.monitor.lost() => Some(loss.into()),
                Ok(refusal) = refusal.wait_for(Option::is_some) => refusal.clone(),
            }
        };
        hold.while_open(lost).await.flatten().map_or(Ok(()), Err)
    })
}

/// What can be done with a hold that stays.
enum Change {
    Renew,
    Upgrade(Wait),
    Downgrade,
    Proclaim(Bytes),
}

impl Change {
    async fn apply(self, guard: &mut Guard) -> Result<(), Error> {
        match (self, guard) {
            (Self::Renew, Guard::Lock(it)) => it.renew().await?,
            (Self::Renew, Guard::Permits(it)) => it.renew().await?,
            (Self::Renew, Guard::Lead(it)) => it.renew().await?,
            (Self::Upgrade(wait), Guard::Lock(it)) => drop(it.upgrade(wait).await?),
            (Self::Downgrade, Guard::Lock(it)) => drop(it.downgrade().await?),
            (Self::Proclaim(value), Guard::Lead(it)) => it.proclaim(value).await?,
            _ => return Err(Error::invalid("this kind of hold cannot do that")),
        }
        Ok(())
    }

    /// Gives the hold's description, with the token to use from now on.
    fn start(self, call: &Call) -> Started {
        let hold = call.this::<Hold>()?;
        run(async move {
            let change = async {
                let mut guard = hold.guard.lock().await;
                let guard = guard.as_mut().ok_or_else(|| Error::closed(Hold::NAME))?;
                let result = self.apply(guard).await;
                if let (Err(error), false) = (&result, each!(&*guard, it => it.is_held())) {
                    hold.refusal.send_replace(Some(error.clone()));
                }
                result.map(|()| guard.describe())
            };
            hold.wait(change).await
        })
    }
}

/// Confirms with the cluster that it is held. Not for runs. After a cancelled upgrade, this tells how it ended.
pub(super) fn renew(call: &mut Call) -> Started {
    Change::Renew.start(call)
}

/// `timeout?`. Makes a shared lock exclusive.
pub(super) fn upgrade(call: &mut Call) -> Started {
    Change::Upgrade(call.optional("timeout")?.unwrap_or_default()).start(call)
}

/// Makes an exclusive lock shared.
pub(super) fn downgrade(call: &mut Call) -> Started {
    Change::Downgrade.start(call)
}

/// `value`. Publishes another value of the leader.
pub(super) fn proclaim(call: &mut Call) -> Started {
    Change::Proclaim(call.required("value")?).start(call)
}

/// Records that a run's period is done, and releases it.
pub(super) fn complete(call: &mut Call) -> Started {
    end(call, true)
}

/// Releases it, and fails if it was lost before. A run's period stays due. The handle is gone in either case.
pub(super) fn release(call: &mut Call) -> Started {
    end(call, false)
}

fn end(call: &Call, completes: bool) -> Started {
    let (hold, close) = (call.this::<Hold>()?, call.closer());
    run(async move {
        close();
        let guard = hold.guard.lock().await.take();
        match guard.ok_or_else(|| Error::closed(Hold::NAME))? {
            Guard::Lock(it) => drop(it.release().await?),
            Guard::Permits(it) => drop(it.release().await?),
            Guard::Lead(it) => it.resign().await?,
            Guard::Run(it) if completes => it.complete().await?,
            Guard::Run(it) => it.release().await?,
        }
        Ok(())
    })
}
