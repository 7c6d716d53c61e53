//! A caller, and what it may do.
//!
//! Invariant: rules are asked as they are now. A caller whose token has expired or was revoked may do nothing.

use std::{net::SocketAddr, ops::Deref, sync::Arc};

use http::HeaderValue;
use lockstep_model::{
    SessionId,
    rule::{Rule, Service, Verb, What},
};
use prost::Message;
use serde_json::Value;
use tonic::Code;

use super::{
    audit::{Call, Event, Right},
    call::Failure,
    declaration::Declaration,
    gate::{Gate, Identity, Proof, not_ready},
    limits::{Allowance, Charge, SessionSlot},
    redaction::shorten,
    request_id::NumberedRequest,
    rules::Rules,
};
use crate::{
    error::{fault::Fault, reason::Reason},
    net::transport::origin::{Budget, Remote},
};

/// A request that gives something back is never refused for its size if it is no larger.
const FREE_BYTES: usize = 1 << 10;

/// Whoever makes a call. It may live as long as its connection, and is cheap to clone.
///
/// Each method that returns a [`Charge`] fails if the caller is over that limit. What it counts stays counted while the
/// charge lives. There is no charge if the node does not ask who calls.
#[derive(Clone)]
pub struct Caller {
    /// None if the node does not ask who calls.
    known: Option<Arc<Known>>,
    budget: Arc<Budget>,
    address: Option<SocketAddr>,
    is_audited: bool,
    /// The header by which it has numbered its request.
    pub(super) request_id: Option<HeaderValue>,
    /// When it gives its request up.
    pub deadline: Option<crate::net::peer::clocks::ClockReading>,
}

/// A caller that has proven who it is.
pub(super) struct Known {
    pub(super) identity: Identity,
    pub(super) gate: Arc<Gate>,
    pub(super) allowance: Arc<Allowance>,
    from: Option<SocketAddr>,
}

impl Known {
    pub(super) fn new(gate: &Arc<Gate>, identity: Identity, from: Option<SocketAddr>) -> Self {
        Self {
            allowance: gate.limits.of(&identity.name),
            identity,
            gate: Arc::clone(gate),
            from,
        }
    }

    /// Fails once the proof has expired or was revoked. The client may have a newer one, so it is told to come again.
    fn check_proof(&self, rules: &Rules) -> Result<(), Fault> {
        let is_revoked = match &self.identity.proof {
            Proof::Token(hash) => {
                rules.expiry(&self.identity.name, hash) != Some(self.identity.until)
            }
            Proof::Certificate | Proof::ServiceAccount | Proof::Oidc => false,
        };
        if is_revoked || self.identity.has_expired() {
            let words =
                "the token of this call has expired or was revoked: call again with a valid one";
            return Err(Fault::unavailable(Reason::Reauthenticate, words));
        }
        Ok(())
    }

    pub(super) fn record(&self, method: &'static str, event: Event<'_>) {
        let from = self.from;
        let (identity, share) = (Some(&self.identity), &self.allowance.audit);
        self.gate
            .audit
            .record(Call { method, from }, identity, share, event);
    }

    fn may(
        &self,
        method: &'static str,
        service: Service,
        verb: Verb,
        what: &What<'_>,
    ) -> Result<(), Fault> {
        let (name, rules) = (&self.identity.name, self.gate.rules.borrow());
        self.check_proof(&rules)?;
        let right = || Right {
            service: service.as_str(),
            verb: verb.as_str(),
            names: what.pattern(),
        };
        if rules
            .of(self.identity.names())
            .any(|rule| rule.allows(service, verb, what))
        {
            if self.gate.audit.follows(service, what) {
                self.record(method, Event::Allowed(right()));
            }
            return Ok(());
        }
        if rules.accounts.is_none() {
            return Err(not_ready());
        }
        self.record(method, Event::Denied(right()));
        let Right {
            service,
            verb,
            names,
        } = right();
        let rule = match names {
            Some(names) => format!("the rule `{service} {verb} {names}`"),
            None => format!("a rule that begins with `{service} {verb}`"),
        };
        Err(Fault::permission_denied(format!(
            "{name:?} may not do this: it lacks {rule}"
        )))
    }
}

impl Caller {
    pub(super) fn new(known: Option<Known>, remote: &Remote) -> Self {
        Self {
            known: known.map(Arc::new),
            budget: Arc::clone(&remote.budget),
            address: remote.address,
            is_audited: false,
            request_id: None,
            deadline: None,
        }
    }

    pub(super) fn known(&self) -> Option<&Known> {
        self.known.as_deref()
    }

    /// The id that it has given a request, if the operation goes by one.
    pub(super) fn number(
        &self,
        declaration: &Declaration,
        request: &impl Message,
    ) -> Result<Option<NumberedRequest>, Fault> {
        let (header, path) = (self.request_id.as_ref(), declaration.path);
        let user = self.name().map_or("", AsRef::as_ref);
        let parse = |header| NumberedRequest::parse(header, user, path, &request.encode_to_vec());
        let header = header.filter(|_| declaration.is_deduplicated);
        header.map(parse).transpose()
    }

    /// Has all its calls audited like administration.
    #[must_use]
    pub const fn audited(mut self) -> Self {
        self.is_audited = true;
        self
    }

    /// Where it is connected from.
    #[must_use]
    pub const fn address(&self) -> Option<SocketAddr> {
        self.address
    }

    pub(super) const fn is_audited(&self) -> bool {
        self.is_audited
    }

    /// What its connection has left for streams inside of streams.
    #[must_use]
    pub const fn budget(&self) -> &Arc<Budget> {
        &self.budget
    }

    /// Its name; none if the node does not ask.
    #[must_use]
    pub fn name(&self) -> Option<&Arc<str>> {
        self.known().map(|known| &known.identity.name)
    }

    /// The `TENANT` of a caller named `TENANT.USER` or `system:serviceaccount:TENANT:USER`, if one of its rules for the
    /// service is for names that begin with `TENANT.`. It only helps to resolve names, and grants nothing.
    #[must_use]
    pub fn tenant(&self, service: Service) -> Option<&str> {
        let known = self.known()?;
        let tenant = lockstep_model::tenant::of_user(&known.identity.name)?;
        let rules = known.gate.rules.borrow();
        let has_rule = rules.of(known.identity.names()).any(|rule| {
            let [.., names] = rule.words();
            names
                .split_once('.')
                .is_some_and(|(first, _)| first == tenant)
                && rule.allows(service, Verb::Describe, &What::Something)
        });
        has_rule.then_some(tenant)
    }

    /// Its name and those of its groups; none if the node does not ask.
    #[must_use]
    pub fn principals(&self) -> Vec<String> {
        self.known().map_or_else(Vec::new, |known| {
            known.identity.names().map(str::to_owned).collect()
        })
    }

    /// How the node knows the caller, and the caller's rules.
    #[must_use]
    pub fn describe(&self) -> (&'static str, Vec<Rule>) {
        self.known().map_or(("none", Vec::new()), |known| {
            let rules = known.gate.rules.borrow();
            let own = rules.of(known.identity.names()).cloned().collect();
            (known.identity.proof.as_str(), own)
        })
    }

    /// Checks that its token is still valid.
    ///
    /// # Errors
    /// If it has expired or was revoked.
    pub fn check_proof(&self) -> Result<(), Fault> {
        self.known().map_or(Ok(()), |known| {
            known.check_proof(&known.gate.rules.borrow())
        })
    }

    /// Its rights in one service. The audit log shows them as used by `method`.
    #[must_use]
    pub fn access(&self, service: Service, method: &'static str) -> Access {
        Access {
            caller: self.clone(),
            service,
            method,
        }
    }

    fn take(
        &self,
        charge: impl FnOnce(&Allowance) -> Result<Charge, Fault>,
    ) -> Result<Option<Charge>, Fault> {
        let known = self.known();
        known.map(|known| charge(&known.allowance)).transpose()
    }

    /// Counts a call against the rate, and among the open calls or streams. It needs no request, so a front end can
    /// refuse a call before it reads one.
    pub fn admit(&self, declaration: &Declaration) -> Result<Option<Charge>, Fault> {
        self.take(|allowance| {
            if declaration.is_paced {
                allowance.request()?;
            }
            match (declaration.shape.streams_responses, declaration.is_paced) {
                (true, _) => allowance.stream(),
                (false, true) => allowance.call(),
                (false, false) => allowance.unpaced_call(),
            }
        })
    }

    /// As [`Self::admit`], for an [optional stream](lockstep_proto::OPTIONAL_STREAM).
    pub fn admit_optional(&self, declaration: &Declaration) -> Result<Option<Charge>, Fault> {
        self.take(|allowance| {
            if declaration.is_paced {
                allowance.request()?;
            }
            allowance.optional_stream()
        })
    }

    /// Counts the bytes of an operation's only request.
    pub fn hold_request(
        &self,
        declaration: &Declaration,
        bytes: usize,
    ) -> Result<Option<Charge>, Fault> {
        if !declaration.is_paced && bytes <= FREE_BYTES {
            return Ok(None);
        }
        self.hold_bytes(bytes)
    }

    /// Counts a request on a stream against the rate, and its bytes.
    pub fn charge(&self, request: &impl Message) -> Result<Option<Charge>, Fault> {
        match self.known {
            Some(_) => self.charge_bytes(request.encoded_len()),
            None => Ok(None),
        }
    }

    /// Counts a request of this size against the rate, and its bytes.
    pub fn charge_bytes(&self, bytes: usize) -> Result<Option<Charge>, Fault> {
        self.take(|allowance| allowance.request().and_then(|()| allowance.bytes(bytes)))
    }

    /// Counts bytes of requests in flight.
    pub fn hold_bytes(&self, bytes: usize) -> Result<Option<Charge>, Fault> {
        self.take(|allowance| allowance.bytes(bytes))
    }

    /// Counts a message on a stream while it arrives.
    pub fn hold_arriving(&self, bytes: usize) -> Result<Option<Charge>, Fault> {
        self.take(|allowance| allowance.arriving(bytes))
    }

    /// Counts a response that the connection has not taken yet.
    pub fn hold_unsent(&self, bytes: usize) -> Result<Option<Charge>, Fault> {
        self.take(|allowance| allowance.unsent(bytes))
    }

    /// Counts bytes against its `share` of the gateway.
    pub fn hold_in_gateway(&self, bytes: usize, share: usize) -> Result<Option<Charge>, Fault> {
        self.take(|allowance| allowance.gateway(bytes, share))
    }

    /// Counts one more stream.
    pub fn stream(&self) -> Result<Option<Charge>, Fault> {
        self.take(Allowance::stream)
    }

    /// Counts one more watch of the cache, of which it may have `most`.
    pub fn cache_watch(&self, most: usize) -> Result<Option<Charge>, Fault> {
        self.take(|allowance| allowance.cache_watch(most))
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
        match self.known() {
            Some(known) => known.allowance.session(session, is_over).await.map(Some),
            None => Ok(None),
        }
    }
}

/// A caller's rights in one service.
#[derive(Clone)]
pub struct Access {
    caller: Caller,
    service: Service,
    method: &'static str,
}

impl Deref for Access {
    type Target = Caller;

    fn deref(&self) -> &Caller {
        &self.caller
    }
}

impl Access {
    pub(super) fn check(&self, verb: Verb, what: &What<'_>) -> Result<(), Fault> {
        self.known().map_or(Ok(()), |known| {
            known.may(self.method, self.service, verb, what)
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
        let mut names = names.into_iter();
        names.try_for_each(|name| self.check(verb, &What::Name(name.as_bytes())))
    }

    /// Whether the caller may be shown this name, with its settings and counts. Nothing is audited: it has not asked for it.
    #[must_use]
    pub fn may_see(&self, what: &What<'_>) -> bool {
        self.allows(Verb::Describe, what)
    }

    /// Whether a rule allows this. Nothing is audited.
    #[must_use]
    pub fn allows(&self, verb: Verb, what: &What<'_>) -> bool {
        self.known().is_none_or(|known| {
            let rules = known.gate.rules.borrow();
            let mut own = rules.of(known.identity.names());
            own.any(|rule| rule.allows(self.service, verb, what))
        })
    }

    /// Which names with this prefix the caller may see: patterns as in rules, in order and without overlap.
    #[must_use]
    pub fn readable(&self, prefix: &str) -> Vec<String> {
        if self.may_see(&What::Prefix(prefix.as_bytes())) {
            return vec![format!("{prefix}*")];
        }
        let (_, rules) = self.describe();
        let rules = rules
            .iter()
            .filter(|rule| rule.allows(self.service, Verb::Describe, &What::Something));
        let mut patterns: Vec<&str> = rules.map(Rule::words).map(|[.., names]| names).collect();
        patterns.retain(|pattern| stem(pattern).starts_with(prefix));
        patterns.sort_by_key(|&pattern| (stem(pattern), !pattern.ends_with('*')));
        patterns.dedup_by(|later, kept| {
            later == kept || (kept.ends_with('*') && stem(later).starts_with(stem(kept)))
        });
        patterns.into_iter().map(str::to_owned).collect()
    }

    /// Checks that the caller may administer everything that the service has.
    ///
    /// # Errors
    /// If not.
    pub fn may_administer(&self) -> Result<(), Fault> {
        self.check(Verb::Admin, &What::All)
    }

    /// Checks that the caller may do so with everything that a service has.
    ///
    /// # Errors
    /// If not.
    pub fn may_with_all(&self, service: Service, verb: Verb) -> Result<(), Fault> {
        self.access(service, self.method).check(verb, &What::All)
    }

    /// The caller's rights on locks, in the same call.
    #[must_use]
    pub fn of_locks(&self) -> Self {
        self.access(Service::Lock, self.method)
    }

    /// Audits an attempt to use or close another client's session.
    pub fn record_foreign_session(&self, allowed: bool, owner: &str) {
        if let Some(known) = self.known() {
            known.record(self.method, Event::ForeignSession { allowed, owner });
        }
    }

    /// Audits administration once it ends. The `request` must hold no value, message or secret.
    pub fn audit(&self, request: impl FnOnce() -> Value) -> AuditGuard {
        AuditGuard(self.caller.known.clone().map(|known| {
            Box::new(Administration {
                known,
                method: self.method,
                request: request(),
                outcome: Code::Unknown,
            })
        }))
    }
}

/// A pattern without its wildcard.
fn stem(pattern: &str) -> &str {
    pattern.strip_suffix('*').unwrap_or(pattern)
}

/// Writes a line of the audit log when it is dropped. Without [`Self::finish`], the outcome is `Unknown`.
#[must_use]
pub struct AuditGuard(Option<Box<Administration>>);

struct Administration {
    known: Arc<Known>,
    method: &'static str,
    request: Value,
    outcome: Code,
}

impl AuditGuard {
    pub(super) const NONE: Self = Self(None);

    /// Writes the line with this outcome.
    pub fn finish<T, E: Failure>(self, result: &Result<T, E>) {
        if let Some(mut administration) = self.0 {
            administration.outcome = result.as_ref().err().map_or(Code::Ok, Failure::code);
        }
    }
}

impl Drop for Administration {
    fn drop(&mut self) {
        let (mut request, outcome) = (self.request.take(), format!("{:?}", self.outcome));
        shorten(&mut request);
        let event = Event::Administered { request, outcome };
        self.known.record(self.method, event);
    }
}
