//! Who may do what, and how much of it.
//!
//! Invariant: every operation runs inside a [`Call`], which exists only if its caller has the right that the operation
//! declares. Nothing is allowed that no rule allows, and no rule forbids. Without an `auth_dir`, everybody may do everything.

mod audit;
mod call;
mod caller;
mod declaration;
mod gate;
mod issuers;
mod lapse;
mod lease;
mod limits;
mod losses;
mod maker;
mod redaction;
mod request_id;
mod rights;
mod rules;
mod signer;
mod tokens;

use std::{io, path::PathBuf, sync::Arc, time::Duration};

use http::{HeaderMap, header::AUTHORIZATION};
use lockstep_model::accounts::Accounts;
pub use lockstep_model::rule::{Service, Verb};
use tokio_util::sync::CancellationToken;

pub(crate) use self::signer::Signer;
use self::{
    audit::Event,
    caller::Known,
    gate::{Gate, Identity, Proof, bearer},
    rights::RightsError,
    rules::{Files, Rules},
    tokens::TokensError,
};
pub use self::{
    call::{AuthorizedStream, Call, Failure, Responses},
    caller::{Access, AuditGuard, Caller},
    declaration::{DESCRIPTORS, Declaration, Need, Scope, Shape},
    lapse::Right,
    lease::Urgency,
    limits::{Charge, LARGE_ANSWER_BYTES, SessionSlot, answer_dropped, charged},
    losses::Losses,
    request_id::NumberedRequest,
};
use crate::{
    error::fault::Fault,
    net::transport::origin::{Origin, Remote},
    process::{
        boot_time::BootTime,
        config::{AllowedHosts, AuthConfig},
        reload,
    },
};

/// Why a node cannot judge calls.
#[derive(Debug, thiserror::Error)]
pub enum AccessError {
    /// A file cannot be read.
    #[error("auth_dir: {} cannot be read: {source}; it must have a file `rights`, and may have `tokens`", path.display())]
    Unreadable {
        /// The file.
        path: PathBuf,
        /// The cause.
        source: io::Error,
    },
    /// A line of `rights` is wrong.
    #[error("auth_dir: {0}")]
    Rights(#[from] RightsError),
    /// A line of `tokens` is wrong.
    #[error("auth_dir: {0}")]
    Tokens(#[from] TokensError),
    /// The audit log cannot be opened.
    #[error(
        "audit_file cannot be written: {0}; name a file in a directory that the node may write to"
    )]
    Audit(#[source] io::Error),
    /// There is no Kubernetes to ask.
    #[error(
        "service_account_audience is set, but KUBERNETES_SERVICE_HOST or KUBERNETES_SERVICE_PORT is not: run the node in a pod"
    )]
    NoKubernetes,
}

/// Identifies callers. Cheap to clone.
#[derive(Clone)]
pub struct Authorizer {
    gate: Option<Arc<Gate>>,
    allowed_hosts: AllowedHosts,
}

impl Authorizer {
    /// Lets everybody do everything, or with a configuration, what the rules allow.
    ///
    /// # Errors
    /// If the rules cannot be read, or the audit log cannot be written.
    pub fn open(
        config: Option<&AuthConfig>,
        allowed_hosts: AllowedHosts,
    ) -> Result<Self, AccessError> {
        let open = |config: &AuthConfig| Gate::new(config, Rules::new(Files::read(&config.dir)?)?);
        Ok(Self {
            gate: config.map(open).transpose()?.map(Arc::new),
            allowed_hosts,
        })
    }

    /// More host names that the node answers to if it does not authenticate.
    pub(crate) const fn allowed_hosts(&self) -> &AllowedHosts {
        &self.allowed_hosts
    }

    /// True if callers have to say who they are.
    #[must_use]
    pub const fn authenticates(&self) -> bool {
        self.gate.is_some()
    }

    /// Whether a caller with these [principals](Caller::principals) has a right now, for work that outlasts its call.
    pub(crate) fn allows(
        &self,
        principals: &[String],
        service: Service,
        verb: Verb,
        name: &str,
    ) -> bool {
        let what = lockstep_model::rule::What::Name(name.as_bytes());
        self.gate.as_ref().is_none_or(|gate| {
            let rules = gate.rules.borrow();
            let mut own = rules.of(principals.iter().map(String::as_str));
            own.any(|rule| rule.allows(service, verb, &what))
        })
    }

    /// Follows the directory until cancelled.
    pub async fn follow(self, stop: CancellationToken) {
        let Some(gate) = self.gate else {
            return stop.cancelled().await;
        };
        let (dir, used) = (gate.dir.clone(), gate.rules.borrow().files.clone());
        let read = move || Files::read(&dir);
        let take = |files: Files| {
            let mut new = Rules::new(files)?;
            gate.rules.send_modify(|rules| {
                new.set_accounts(rules.accounts.take());
                *rules = new;
            });
            Ok(())
        };
        reload::keep_current("rights and tokens", used, read, take, stop).await;
    }

    /// Writes what the audit log still holds.
    pub async fn flush(&self) {
        if let Some(gate) = &self.gate {
            gate.audit.flush().await;
        }
    }

    /// The revision of the users and roles in use; none before the first have come.
    pub(crate) fn revision(&self) -> Option<u64> {
        self.gate.as_ref()?.rules.borrow().revision()
    }

    /// Goes by these users and roles, unless newer ones are in use. The question for them was `sent` then.
    pub(crate) fn adopt(&self, accounts: Accounts, sent: BootTime) {
        let Some(gate) = &self.gate else { return };
        gate.rules.send_if_modified(|rules| {
            let used = rules.accounts.as_ref();
            if used.is_some_and(|used| used.revision >= accounts.revision) {
                return false;
            }
            // Another node may have a revision that this one has skipped.
            let none = Accounts::default();
            let used = used.unwrap_or(&none);
            if accounts.revision - used.revision > 1 || rules::takes_away(used, &accounts) {
                gate.lease.note_reduction();
            }
            rules.set_accounts(Some(accounts));
            true
        });
        gate.lease.renew(sent);
    }

    /// Notes that the periodic read of the users and roles is due.
    pub(crate) fn count_read(&self) {
        if let Some(gate) = &self.gate {
            gate.lease.count_read();
        }
    }

    /// False if the users and roles in use may be out of date.
    pub(crate) fn has_lease(&self) -> bool {
        self.gate.as_ref().is_none_or(|gate| gate.lease.is_valid())
    }

    /// For how long a silent node may still allow what the users and roles in use have taken away.
    pub(crate) fn left_to_older_tables(&self) -> Duration {
        let gate = self.gate.as_ref();
        gate.map_or(Duration::ZERO, |gate| gate.lease.left_to_others())
    }

    /// The rights that have ended, and are not settled yet.
    pub(crate) async fn losses(&self) -> Option<Losses<'_>> {
        Losses::of(self.gate.as_ref()?).await
    }

    /// Resolves at the first change of the rules after this call.
    pub(crate) fn next_change(&self) -> impl Future<Output = ()> + use<> {
        let changes = self.gate.as_ref().map(|gate| gate.rules.subscribe());
        async move {
            if let Some(mut changes) = changes
                && changes.changed().await.is_ok()
            {
                return;
            }
            std::future::pending::<()>().await;
        }
    }

    /// Audits that the holder of a certificate was refused on the peer port.
    pub(crate) fn record_refused_peer(&self, remote: &Remote, method: &'static str) {
        let right = audit::Right {
            service: "peer",
            verb: Verb::Use.as_str(),
            names: None,
        };
        self.record_peer(remote, method, Event::Denied(right));
    }

    /// Audits that a node has joined.
    pub(crate) fn record_join(&self, remote: &Remote, name: &str, peer_address: &str) {
        let request = serde_json::json!({"name": name, "peerAddress": peer_address});
        let outcome = audit::OK.to_owned();
        self.record_peer(remote, "Join", Event::Administered { request, outcome });
    }

    fn record_peer(&self, remote: &Remote, method: &'static str, event: Event<'_>) {
        let (Some(gate), Origin::Certified(subject)) = (&self.gate, &remote.origin) else {
            return;
        };
        // The whole URI, because a node and a client may have the same name.
        let identity = Identity {
            name: subject.to_string().into(),
            groups: Arc::default(),
            proof: Proof::Certificate,
            until: rules::NEVER,
        };
        Known::new(gate, identity, remote.address).record(method, event);
    }

    /// Finds out who calls: by the token if there is one, else by the connection's certificate. A failure is audited as
    /// one of `method`.
    ///
    /// # Errors
    /// If the caller is not known, or speaks plain text on a TLS port.
    pub async fn identify(
        &self,
        remote: &Remote,
        token: Option<&str>,
        method: &'static str,
    ) -> Result<Caller, Fault> {
        remote.origin.is_private()?;
        let (from, mut known) = (remote.address, None);
        if let Some(gate) = &self.gate {
            let call = audit::Call { method, from };
            let identity = gate.identify(&remote.origin, token, call).await?;
            known = Some(Known::new(gate, identity, from));
        }
        remote.let_stay();
        Ok(Caller::new(known, remote))
    }

    /// The same, with the bearer token in the headers of an HTTP or gRPC request.
    ///
    /// # Errors
    /// As [`Self::identify`].
    pub async fn identify_bearer(
        &self,
        remote: &Remote,
        headers: &HeaderMap,
        method: &'static str,
    ) -> Result<Caller, Fault> {
        let header = headers.get(AUTHORIZATION);
        let token = header.map(|header| bearer(header.to_str().unwrap_or_default()));
        let mut caller = self.identify(remote, token, method).await?;
        caller.request_id = headers.get(request_id::HEADER).cloned();
        caller.deadline = request_id::deadline(headers)?;
        Ok(caller)
    }

    /// Checks only that a caller is known.
    ///
    /// # Errors
    /// If not.
    pub async fn authenticate(&self, remote: &Remote, headers: &HeaderMap) -> Result<(), Fault> {
        let caller = self.identify_bearer(remote, headers, "Login").await;
        caller.map(drop)
    }

    /// Checks that a caller may read the cluster's status and metrics, which have the names of queues.
    ///
    /// # Errors
    /// If the caller is not known, or may not.
    pub async fn may_observe(&self, remote: &Remote, headers: &HeaderMap) -> Result<(), Fault> {
        let caller = self.identify_bearer(remote, headers, "Observe").await?;
        let access = caller.access(Service::Cluster, "Observe");
        access.may_with_all(Service::Cluster, Verb::Read)
    }
}

#[cfg(test)]
pub(crate) mod tests;
