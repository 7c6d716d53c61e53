//! Who may do what, and how much of it.
//!
//! Invariant: every call of every service passes [`Authorizer::admit`], which refuses what [`rpcs`] does not declare.
//! Nothing is allowed that no rule allows, and no rule forbids. Without an `auth_dir`, everybody may do everything.

mod admitted;
mod audit;
mod bounded;
mod caller;
mod checked;
mod gate;
mod issuers;
mod limits;
mod redaction;
mod rights;
pub mod rpcs;
mod rules;
mod scan;
mod tokens;
mod unsent;

use std::{io, path::PathBuf, sync::Arc};

use http::HeaderMap;
pub use lockstep_model::rule::{Service, Verb};
use lockstep_model::{accounts::Accounts, rule::What};
use tokio_util::sync::CancellationToken;
use tonic::body::Body;

pub use self::{
    admitted::{Admitted, Audited},
    caller::Access,
    limits::{Charge, SessionSlot},
    unsent::{LARGE_ANSWER_BYTES, answer_dropped, charged},
};
use self::{
    audit::Event,
    caller::Caller,
    gate::{Gate, Identity, Proof},
    rights::RightsError,
    rpcs::{Rpcs, Undeclared},
    rules::{Files, Rules},
    tokens::TokensError,
};
use crate::{
    error::fault::Fault,
    net::transport::origin::{Origin, Remote},
    process::{config::AuthConfig, reload},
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
    /// A mistake in this program.
    #[error(transparent)]
    Undeclared(#[from] Undeclared),
}

/// Lets calls in. Cheap to clone.
#[derive(Clone)]
pub struct Authorizer {
    rpcs: Arc<Rpcs>,
    gate: Option<Arc<Gate>>,
}

impl Authorizer {
    /// Lets everybody do everything, or with a configuration, what the rules allow.
    ///
    /// # Errors
    /// If the rules cannot be read, or the audit log cannot be written.
    pub fn open(config: Option<&AuthConfig>) -> Result<Self, AccessError> {
        let open = |config: &AuthConfig| Gate::new(config, Rules::new(Files::read(&config.dir)?)?);
        Ok(Self {
            rpcs: Arc::new(Rpcs::declared()?),
            gate: config.map(open).transpose()?.map(Arc::new),
        })
    }

    /// True if callers have to say who they are.
    #[must_use]
    pub const fn authenticates(&self) -> bool {
        self.gate.is_some()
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
                new.accounts = rules.accounts.take();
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
        Some(
            self.gate
                .as_ref()?
                .rules
                .borrow()
                .accounts
                .as_ref()?
                .revision,
        )
    }

    /// Goes by these users and roles, unless newer ones are in use.
    pub(crate) fn adopt(&self, accounts: Accounts) {
        let Some(gate) = &self.gate else { return };
        gate.rules.send_if_modified(|rules| {
            let is_newer = rules
                .accounts
                .as_ref()
                .is_none_or(|used| used.revision < accounts.revision);
            if is_newer {
                rules.accounts = Some(accounts);
            }
            is_newer
        });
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
            proof: Proof::Certificate,
            until: rules::NEVER,
        };
        let from = remote.address;
        let caller = Caller::new(gate, identity, audit::Call { method, from });
        if let Some(known) = caller.known() {
            known.record(event);
        }
    }

    /// Lets a call in, or refuses it.
    ///
    /// # Errors
    /// If the caller is not known, has no right to do this, or is over a limit.
    pub async fn admit(
        &self,
        remote: &Remote,
        request: http::Request<Body>,
    ) -> Result<(http::Request<Body>, Admitted), Fault> {
        let (head, body) = request.into_parts();
        let Some(rpc) = self.rpcs.get(head.uri.path().trim_start_matches('/')) else {
            // Health, reflection, and what does not exist: every method of our services is declared.
            return Ok((http::Request::from_parts(head, body), Admitted::default()));
        };
        let caller = self.caller(remote, &head.headers, rpc.method).await?;
        remote.let_stay();
        admitted::admit(caller, rpc, http::Request::from_parts(head, body)).await
    }

    /// Checks only that a caller is known.
    ///
    /// # Errors
    /// If not.
    pub async fn authenticate(&self, remote: &Remote, headers: &HeaderMap) -> Result<(), Fault> {
        self.caller(remote, headers, "Login").await.map(drop)
    }

    /// Checks that a caller is known, and counts `bytes` against its `share` of the gateway while the result lives.
    ///
    /// # Errors
    /// If it is not known, or has used its share up.
    pub async fn enter_gateway(
        &self,
        remote: &Remote,
        headers: &HeaderMap,
        bytes: usize,
        share: usize,
    ) -> Result<Option<Charge>, Fault> {
        let caller = self.caller(remote, headers, "Gateway").await?;
        caller
            .known()
            .map(|known| known.allowance.gateway(bytes, share))
            .transpose()
    }

    /// Checks that a caller may read the cluster's status and metrics, which have the names of queues.
    ///
    /// # Errors
    /// If the caller is not known, or may not.
    pub async fn may_observe(&self, remote: &Remote, headers: &HeaderMap) -> Result<(), Fault> {
        let caller = self.caller(remote, headers, "Observe").await?;
        caller.may(Service::Cluster, Verb::Read, &What::All)
    }

    async fn caller(
        &self,
        remote: &Remote,
        headers: &HeaderMap,
        method: &'static str,
    ) -> Result<Caller, Fault> {
        let Some(gate) = &self.gate else {
            return Ok(Caller::Anybody);
        };
        let call = audit::Call {
            method,
            from: remote.address,
        };
        let identity = gate.identify(&remote.origin, headers, call).await?;
        Ok(Caller::new(gate, identity, call))
    }
}

#[cfg(test)]
mod tests;
