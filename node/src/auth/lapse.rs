//! A right that is still needed after it was checked: by a stream, or by a call that waits.
//!
//! Invariant: a right is checked again whenever the rules change, and when the caller's token expires.

use std::{future::pending, sync::Arc, time::Duration};

use lockstep_model::rule::{Verb, What};
use tokio::{sync::watch, time::sleep};
use tonic::Status;

use super::{
    caller::Access,
    gate::Proof,
    lease::Urgency,
    rules::{NEVER, Rules},
};
use crate::{
    error::{fault::Fault, reason::Reason},
    process::clock,
};

/// Tokens expire by the wall clock, which may step while a timer runs. So the clock is read at least this often.
const LONGEST_SLEEP: Duration = Duration::from_secs(60);

/// See the module. Make it before the first check, so that no change falls between the two. The default never lapses.
#[derive(Clone, Default)]
pub struct Right(Option<Box<Watched>>);

type Check = dyn Fn(&Access) -> Result<(), Fault> + Send + Sync;

#[derive(Clone)]
struct Watched {
    changes: watch::Receiver<Rules>,
    access: Access,
    check: Arc<Check>,
}

impl Right {
    /// The right that `check` asks for.
    #[must_use]
    pub fn new(
        access: &Access,
        check: impl Fn(&Access) -> Result<(), Fault> + Send + Sync + 'static,
    ) -> Self {
        Self(access.known().map(|known| {
            Box::new(Watched {
                changes: known.gate.rules.subscribe(),
                access: access.clone(),
                check: Arc::new(check),
            })
        }))
    }

    /// The right to use all these names.
    #[must_use]
    pub fn to_use<'a>(access: &Access, names: impl IntoIterator<Item = &'a str>) -> Self {
        Self::on_names(access, Verb::Use, names)
    }

    /// The right to do this with all these names.
    #[must_use]
    pub fn on_names<'a>(
        access: &Access,
        verb: Verb,
        names: impl IntoIterator<Item = &'a str>,
    ) -> Self {
        if access.known().is_none() {
            return Self::default();
        }
        let names: Vec<String> = names.into_iter().map(str::to_owned).collect();
        Self::new(access, move |access| {
            access.may(verb, names.iter().map(String::as_str))
        })
    }

    /// Runs `work`, and drops it as soon as the right lapses. Its result waits for the node's [lease](super::lease).
    ///
    /// # Errors
    /// Then, and if the work fails.
    pub async fn during<T>(
        mut self,
        work: impl Future<Output = Result<T, Fault>> + Unpin,
    ) -> Result<T, Fault> {
        if self.0.is_none() {
            return work.await;
        }
        let done = tokio::select! {
            biased;
            fault = Box::pin(self.lapsed()) => Err(fault),
            result = work => result,
        }?;
        if let Some(watched) = &self.0 {
            watched.access.leased(Urgency::Ordinary).await;
        }
        self.recheck().map(|()| done)
    }

    /// The same for the work of a stream, which may have done a part by then.
    ///
    /// # Errors
    /// As [`Self::during`].
    pub async fn during_stream<T>(
        mut self,
        work: impl Future<Output = Result<T, Status>> + Unpin,
    ) -> Result<T, Status> {
        tokio::select! {
            biased;
            fault = Box::pin(self.lapsed()) => Err(broken_off(fault)),
            result = work => result,
        }
    }

    /// Waits until the caller no longer has the right, and says why. Cancel safe.
    pub async fn lapsed(&mut self) -> Fault {
        loop {
            if let Err(fault) = self.recheck() {
                return fault;
            }
            self.next_check().await;
        }
    }

    /// True if the caller has the right, by a copy of the users that is recent enough.
    #[must_use]
    pub fn holds(&self) -> bool {
        self.0.as_ref().is_none_or(|watched| {
            watched.access.check_lease(Urgency::Vital).is_ok()
                && (watched.check)(&watched.access).is_ok()
        })
    }

    /// Checks the right again if the rules have changed, or the token has expired.
    ///
    /// # Errors
    /// If it has lapsed since the last time.
    pub fn recheck(&mut self) -> Result<(), Fault> {
        let Some(watched) = &mut self.0 else {
            return Ok(());
        };
        let known = watched.access.known();
        if !watched.changes.has_changed().unwrap_or_default()
            && !known.is_some_and(|known| known.identity.has_expired())
        {
            return Ok(());
        }
        watched.changes.mark_unchanged();
        (watched.check)(&watched.access)
    }

    /// Resolves when [`Self::recheck`] may have something to do.
    pub(super) fn next_check(&self) -> impl Future<Output = ()> + Send + use<> {
        let watched = self.0.as_ref().and_then(|watched| {
            let until = watched.access.known()?.identity.until;
            Some((watched.changes.clone(), until))
        });
        async move {
            let Some((mut changes, until)) = watched else {
                return pending().await;
            };
            let expiry = async {
                if until == NEVER {
                    return pending().await;
                }
                let left = Duration::from_millis(until.since(clock::now()).0);
                sleep(left.min(LONGEST_SLEEP)).await;
            };
            tokio::select! {
                Ok(()) = changes.changed() => {}
                () = expiry => {}
            }
        }
    }
}

/// The end of a stream whose right has lapsed. It is no denial, because something may have been done.
pub(super) fn broken_off(fault: Fault) -> Status {
    Fault::unavailable(Reason::Reauthenticate, fault.message).into()
}

impl Access {
    /// True if no rule lets the caller do this with the name. A caller whose token has only lapsed may come back with another.
    #[must_use]
    pub fn is_denied(&self, verb: Verb, name: &str) -> bool {
        !self.allows(verb, &What::Name(name.as_bytes()))
    }

    /// Waits until no rule lets the caller use one of these names.
    pub async fn denied(&self, names: &[&str]) {
        let Some(known) = self.known() else {
            return pending().await;
        };
        let mut changes = known.gate.rules.subscribe();
        while !names.iter().any(|name| self.is_denied(Verb::Use, name)) {
            // It cannot fail, because the sender is borrowed.
            let _ = changes.changed().await;
        }
    }

    /// True if its name does not tell its rights, because its token may name groups.
    #[must_use]
    pub fn may_have_groups(&self) -> bool {
        self.known()
            .is_some_and(|known| known.identity.proof == Proof::Oidc)
    }
}
