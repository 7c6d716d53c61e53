//! A caller, and what it may do.
//!
//! Invariant: rules are asked as they are now. A caller whose token has expired or was revoked may do nothing.

use std::sync::{
    Arc,
    atomic::{AtomicBool, Ordering},
};

use lockstep_model::{
    SessionId,
    rule::{Rule, Service, Verb, What},
};
use tonic::Request;

use super::{
    audit::{Call, Event, Right},
    gate::{Gate, Identity, Proof, not_ready},
    limits::{Allowance, Charge, SessionSlot},
    rules::Rules,
};
use crate::error::fault::Fault;

/// Whoever makes a call.
#[derive(Clone)]
pub(super) enum Caller {
    /// The node does not ask who calls.
    Anybody,
    Known(Arc<Known>),
}

/// A caller that has proven who it is.
pub(super) struct Known {
    pub(super) identity: Identity,
    pub(super) gate: Arc<Gate>,
    pub(super) allowance: Arc<Allowance>,
    call: Call,
}

impl Known {
    /// Fails once the proof has expired or was revoked. The client may have a newer one, so it is told to come again.
    pub(super) fn check_proof(&self, rules: &Rules) -> Result<(), Fault> {
        let is_revoked = match &self.identity.proof {
            Proof::Token(hash) => {
                rules.expiry(&self.identity.name, hash) != Some(self.identity.until)
            }
            Proof::Certificate | Proof::ServiceAccount | Proof::Oidc => false,
        };
        if is_revoked || self.identity.has_expired() {
            let words =
                "the token of this call has expired or was revoked: call again with a valid one";
            return Err(Fault::unavailable("REAUTHENTICATE", words));
        }
        Ok(())
    }

    pub(super) fn record(&self, event: Event<'_>) {
        let (identity, share) = (Some(&self.identity), &self.allowance.audit);
        self.gate.audit.record(self.call, identity, share, event);
    }

    pub(super) fn may(&self, service: Service, verb: Verb, what: &What<'_>) -> Result<(), Fault> {
        let (name, rules) = (&self.identity.name, self.gate.rules.borrow());
        self.check_proof(&rules)?;
        let right = || Right {
            service: service.as_str(),
            verb: verb.as_str(),
            names: what.pattern(),
        };
        if rules.of(name).any(|rule| rule.allows(service, verb, what)) {
            if self.gate.audit.follows(service, what) {
                self.record(Event::Allowed(right()));
            }
            return Ok(());
        }
        if rules.accounts.is_none() {
            return Err(not_ready());
        }
        self.record(Event::Denied(right()));
        let Right {
            service,
            verb,
            names,
        } = right();
        let names = names.as_deref().unwrap_or("<names>");
        Err(Fault::permission_denied(format!(
            "{name:?} may not {verb} this: it lacks the rule `{service} {verb} {names}`"
        )))
    }
}

impl Caller {
    pub(super) fn new(gate: &Arc<Gate>, identity: Identity, call: Call) -> Self {
        let allowance = gate.limits.of(&identity.name);
        Self::Known(Arc::new(Known {
            identity,
            gate: Arc::clone(gate),
            allowance,
            call,
        }))
    }

    pub(super) const fn known(&self) -> Option<&Arc<Known>> {
        match self {
            Self::Anybody => None,
            Self::Known(known) => Some(known),
        }
    }

    pub(super) fn may(&self, service: Service, verb: Verb, what: &What<'_>) -> Result<(), Fault> {
        self.known()
            .map_or(Ok(()), |known| known.may(service, verb, what))
    }
}

/// The rights and limits of a caller, for a handler that checks what the message alone does not tell.
#[derive(Clone)]
pub struct Access {
    pub(super) caller: Caller,
    pub(super) service: Service,
    pub(super) taken: Arc<AtomicBool>,
}

impl Access {
    /// Whoever makes this call. A call whose handler does not ask is refused.
    ///
    /// # Errors
    /// If the call did not come through [`super::Authorizer::admit`].
    pub fn of<T>(request: &Request<T>) -> Result<Self, Fault> {
        let access = request.extensions().get::<Self>().cloned();
        let access = access.ok_or_else(unguarded)?;
        access.taken.store(true, Ordering::Relaxed);
        Ok(access)
    }

    /// The caller's name; none if the node does not ask.
    #[must_use]
    pub fn name(&self) -> Option<&Arc<str>> {
        self.caller.known().map(|known| &known.identity.name)
    }

    /// How the node knows the caller, and the caller's rules.
    #[must_use]
    pub fn describe(&self) -> (&'static str, Vec<Rule>) {
        self.caller.known().map_or(("none", Vec::new()), |known| {
            let rules = known
                .gate
                .rules
                .borrow()
                .of(&known.identity.name)
                .cloned()
                .collect();
            (known.identity.proof.as_str(), rules)
        })
    }

    /// Checks that the caller may do so with all these names.
    ///
    /// # Errors
    /// If not.
    pub fn may<'a>(
        &self,
        verb: Verb,
        names: impl IntoIterator<Item = &'a str>,
    ) -> Result<(), Fault> {
        names.into_iter().try_for_each(|name| {
            self.caller
                .may(self.service, verb, &What::Name(name.as_bytes()))
        })
    }

    /// Whether the caller may be shown this. Nothing is audited: it has not asked for it.
    #[must_use]
    pub fn may_see(&self, what: &What<'_>) -> bool {
        self.caller.known().is_none_or(|known| {
            let rules = known.gate.rules.borrow();
            let mut own = rules.of(&known.identity.name);
            own.any(|rule| rule.allows(self.service, Verb::Read, what))
        })
    }

    /// Checks that the caller may administer everything that the service has.
    ///
    /// # Errors
    /// If not.
    pub fn may_administer(&self) -> Result<(), Fault> {
        self.caller.may(self.service, Verb::Admin, &What::All)
    }

    /// Checks that the caller may do so with everything that another service has.
    ///
    /// # Errors
    /// If not.
    pub fn may_with_all(&self, service: Service, verb: Verb) -> Result<(), Fault> {
        self.caller.may(service, verb, &What::All)
    }

    /// Audits an attempt to use or close another client's session.
    pub fn record_foreign_session(&self, allowed: bool, owner: &str) {
        if let Some(known) = self.caller.known() {
            known.record(Event::ForeignSession { allowed, owner });
        }
    }

    /// Counts a request on a stream against the caller's rate, and its bytes for as long as the result lives.
    ///
    /// # Errors
    /// If the caller is over either limit.
    pub fn charge(&self, request: &impl prost::Message) -> Result<Option<Charge>, Fault> {
        let charge = |known: &Arc<Known>| {
            known.allowance.request()?;
            known.allowance.bytes(request.encoded_len())
        };
        self.caller.known().map(charge).transpose()
    }

    /// Counts one more stream for as long as the result lives.
    ///
    /// # Errors
    /// If the caller has too many.
    pub fn stream(&self) -> Result<Option<Charge>, Fault> {
        self.caller
            .known()
            .map(|known| known.allowance.stream())
            .transpose()
    }

    /// Counts one more watch of the cache for as long as the result lives.
    ///
    /// # Errors
    /// If the caller has `most` of them.
    pub fn cache_watch(&self, most: usize) -> Result<Option<Charge>, Fault> {
        self.caller
            .known()
            .map(|known| known.allowance.cache_watch(most))
            .transpose()
    }

    /// Takes a place for a new session. If the caller has none left, `is_over` is asked about older ones.
    ///
    /// # Errors
    /// If the caller has too many.
    pub async fn session_slot<F: Future<Output = bool>>(
        &self,
        session: SessionId,
        is_over: impl Fn(SessionId) -> F,
    ) -> Result<Option<SessionSlot>, Fault> {
        match self.caller.known() {
            Some(known) => known.allowance.session(session, is_over).await.map(Some),
            None => Ok(None),
        }
    }
}

/// The call's handler has not checked what it should have.
pub(super) fn unguarded() -> Fault {
    Fault::permission_denied(
        "nobody has checked whether you may do this: that is a mistake in this node",
    )
}
