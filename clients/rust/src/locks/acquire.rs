//! What all requests for locks share, whatever the lock is used as.
//!
//! Invariant: a request that fails holds nothing, even if its future is dropped half-way.

use std::{collections::BTreeSet, sync::Arc, time::Duration};

use lockstep_model::{
    id::{FencingToken, LockName, Millis, Owner},
    locks::{
        command::{MAX_HOLD_RANGE, MAX_LOCKS_PER_ACQUIRE},
        mode::{MAX_PERMITS, Mode},
    },
    request::MAX_WAIT,
    value::Value,
};
use lockstep_proto::lock::v1::{
    AcquireOperation, LockMode, NoWait, Wait as WireWait, operation::Operation as Work,
    operation_result::Result as Answer, wait::Wait as WireLimit,
};

use crate::{
    error::{AcquireError, Failure, ServerError, unexpected},
    locks::{active_hold::ActiveHold, mode::spec},
    millis::to_millis,
    placement::Key,
    session::{Handle, Hold, SessionState},
};

/// How long a request may wait.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum Wait {
    /// Not at all.
    Try,
    /// At most this long, in whole milliseconds; more than a day means no limit.
    AtMost(Duration),
    /// Until granted, or the session ends.
    #[default]
    Forever,
}

impl Wait {
    pub(crate) fn to_wire(self) -> WireWait {
        WireWait {
            wait: match self {
                Self::Try => Some(WireLimit::NoWait(NoWait {})),
                Self::AtMost(limit) => u64::try_from(limit.as_millis())
                    .ok()
                    .filter(|millis| *millis <= MAX_WAIT.0)
                    .map(|millis| WireLimit::TimeoutMs(millis.max(1))),
                Self::Forever => None,
            },
        }
    }

    /// How long to wait for the answer in all; no limit if the wait has none.
    pub(crate) fn patience(self, request_timeout: Duration) -> Option<Duration> {
        match self {
            Self::Try => Some(request_timeout),
            Self::AtMost(limit) => (limit.as_millis() <= u128::from(MAX_WAIT.0))
                .then_some(limit.saturating_add(request_timeout)),
            Self::Forever => None,
        }
    }
}

/// The terms of a request.
#[derive(Clone, Default)]
pub(crate) struct Terms {
    pub(crate) owner: Option<String>,
    pub(crate) wait: Wait,
    pub(crate) value: Vec<u8>,
    pub(crate) max_hold: Option<Duration>,
}

/// The methods that set the terms of a request.
macro_rules! terms {
    () => {
        /// Who asks, within the session: at most 128 bytes, not beginning with `~`, which is
        /// reserved. With an empty owner each request is an owner of its own. That is the default in a session;
        /// for [`Client::lock`](crate::Client::lock) it is the calling task.
        ///
        /// An owner stands for one thread of control. It may take again what it holds, at once and
        /// under the same token; each guard then releases one hold. Deadlocks are found between
        /// owners: if a thread takes several locks one after another, give all its requests the
        /// same owner. Otherwise nobody can see that the thread that waits for one lock holds
        /// another.
        pub fn owner(mut self, owner: impl Into<String>) -> Self {
            self.terms.owner = Some(owner.into());
            self
        }

        /// Does not wait: fails with [`AcquireError::Unavailable`] if it cannot be granted at once.
        ///
        /// [`AcquireError::Unavailable`]: crate::AcquireError::Unavailable
        pub fn try_(self) -> Self {
            self.wait($crate::Wait::Try)
        }

        /// Waits at most this long, then fails with [`AcquireError::WaitTimeout`].
        ///
        /// [`AcquireError::WaitTimeout`]: crate::AcquireError::WaitTimeout
        pub fn timeout(self, limit: std::time::Duration) -> Self {
            self.wait($crate::Wait::AtMost(limit))
        }

        /// Has the cluster take it back this long after the grant, in case the holder hangs: 100 ms to 366 days.
        /// The guard counts as lost a twentieth earlier. Costs one more commit, and rules out re-entrance.
        pub fn max_hold(mut self, limit: std::time::Duration) -> Self {
            self.terms.max_hold = Some(limit);
            self
        }

        /// How long the request may wait.
        pub fn wait(mut self, wait: $crate::Wait) -> Self {
            self.terms.wait = wait;
            self
        }
    };
}
pub(crate) use terms;

/// What was granted.
pub(crate) struct Granted {
    pub(crate) hold: ActiveHold,
    pub(crate) mode: LockMode,
}

/// Acquires locks, and returns the grants in the order of the names.
#[tracing::instrument(skip_all, fields(otel.kind = "client", lockstep.lock = locks.first().map(|lock| &lock.0)))]
pub(crate) async fn acquire(
    handle: &Arc<Handle>,
    locks: Vec<(String, Mode)>,
    terms: Terms,
) -> Result<Vec<Granted>, AcquireError> {
    let names = names(&locks)?;
    let Terms {
        owner,
        wait,
        value,
        max_hold,
    } = terms;
    if max_hold.is_some_and(|limit| !MAX_HOLD_RANGE.contains(&Millis(to_millis(limit)))) {
        return Err(invalid("the longest hold must be 100 ms to 366 days"));
    }
    Value::new(&value).map_err(invalid)?;
    // Without one, the cluster treats each acquisition as an owner of its own.
    let owner = owner.unwrap_or_default();
    Owner::named(&owner)?;
    // All-or-nothing sets are taken in the order of their names, so the first one decides.
    let Some(first) = names.iter().min().cloned() else {
        return Err(invalid("no lock is asked for: name at least one"));
    };
    let work = Work::Acquire(AcquireOperation {
        locks: locks
            .into_iter()
            .map(|(name, mode)| spec(name, mode))
            .collect(),
        owner,
        wait: Some(wait.to_wire()),
        value,
    });
    let patience = wait.patience(handle.client().request_timeout());
    let reply = handle.submit(work, Key::Lock(first), patience).await?;
    let answer = reply.await?;
    // The answer may have waited for this task to run.
    if let SessionState::Lost(loss) = handle.state() {
        return Err(AcquireError::SessionLost(loss));
    }
    let mut granted: Vec<_> = match answer {
        Answer::Granted(grants) => names
            .into_iter()
            .zip(grants.grants)
            .map(|(name, grant)| {
                let token = FencingToken(grant.token);
                let hold = Hold { name, token };
                Granted {
                    hold: ActiveHold::new(Arc::clone(handle), hold, grant.holds),
                    mode: grant.mode(),
                }
            })
            .collect(),
        Answer::Released(_)
        | Answer::Renewed(_)
        | Answer::Downgraded(_)
        | Answer::Proclaimed(_)
        | Answer::Error(_) => return Err(AcquireError::Other(unexpected("something else"))),
    };
    if let Some(limit) = max_hold {
        for grant in &mut granted {
            Box::pin(grant.hold.limit(limit)).await?;
        }
    }
    Ok(granted)
}

/// As [`acquire`], of one lock.
pub(crate) async fn acquire_one(
    handle: &Arc<Handle>,
    name: String,
    mode: Mode,
    terms: Terms,
) -> Result<Granted, AcquireError> {
    let mut granted = acquire(handle, vec![(name, mode)], terms).await?;
    granted
        .pop()
        .ok_or_else(|| AcquireError::Other(unexpected("no lock")))
}

/// Checks names here, so that the error speaks of the SDK's arguments.
fn names(locks: &[(String, Mode)]) -> Result<Vec<LockName>, AcquireError> {
    let names = locks
        .iter()
        .map(|(name, _)| LockName::new(name))
        .collect::<Result<Vec<_>, _>>()?;
    if names.len() > MAX_LOCKS_PER_ACQUIRE {
        return Err(invalid(format_args!(
            "{} locks are too many for one acquisition: at most {MAX_LOCKS_PER_ACQUIRE}",
            names.len()
        )));
    }
    if names.len() > 1 && names.iter().collect::<BTreeSet<_>>().len() < names.len() {
        return Err(invalid("a lock is named twice: name each once"));
    }
    for (name, mode) in locks {
        match *mode {
            Mode::Permits { count, of } if !(1..=MAX_PERMITS).contains(&of) || count > of => {
                return Err(invalid(format_args!(
                    "{count} of {of} permits of {name:?} cannot be taken: a semaphore has 1 to {MAX_PERMITS}"
                )));
            }
            Mode::Permits { count: 0, .. } => {
                return Err(invalid("no permit is asked for: take at least one"));
            }
            Mode::Meet { parties } if !(1..=MAX_PERMITS).contains(&parties) => {
                return Err(invalid(format_args!(
                    "{parties} parties cannot meet at {name:?}: it takes 1 to {MAX_PERMITS}"
                )));
            }
            Mode::Shared
            | Mode::Exclusive
            | Mode::Permits { .. }
            | Mode::Meet { .. }
            | Mode::Lead => {}
        }
    }
    Ok(names)
}

pub(crate) fn invalid(words: impl ToString) -> AcquireError {
    AcquireError::InvalidArgument {
        message: words.to_string(),
    }
}

impl From<ServerError> for AcquireError {
    fn from(error: ServerError) -> Self {
        Failure::Refused(error).into()
    }
}
