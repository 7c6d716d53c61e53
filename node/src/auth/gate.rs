//! Authentication: finds out who calls.
//!
//! Invariant: a token decides if there is one, else the certificate. Failed logins are bounded, but the bound never keeps
//! out a valid certificate or static token.

use std::{path::PathBuf, sync::Arc};

use governor::{DefaultDirectRateLimiter, RateLimiter};
use lockstep_model::{Timestamp, accounts::TokenHash, subject::Role};
use tokio::sync::{Mutex, watch};
use tonic::Code;

use super::{
    AccessError,
    audit::{Audit, Call, Event, Share},
    issuers::Issuers,
    lease::{Lease, ran_out},
    limits::{AUDITED_REFUSALS, Limits, pace},
    rules::{NEVER, Rules},
    tokens,
};
use crate::{
    error::{fault::Fault, reason::Reason},
    net::transport::origin::Origin,
    process::{clock, config::AuthConfig},
    telemetry::metrics,
};

/// Who a caller is.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct Identity {
    pub(super) name: Arc<str>,
    /// The users whose rules apply too.
    pub(super) groups: Arc<[String]>,
    pub(super) proof: Proof,
    /// When the proof expires.
    pub(super) until: Timestamp,
}

/// How the node knows.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Proof {
    Certificate,
    Token(TokenHash),
    ServiceAccount,
    Oidc,
}

impl Proof {
    pub(super) const fn as_str(self) -> &'static str {
        match self {
            Self::Certificate => "certificate",
            Self::Token(_) => "token",
            Self::ServiceAccount => "service-account",
            Self::Oidc => "oidc",
        }
    }
}

impl Identity {
    /// Its own name, and those of its groups.
    pub(super) fn names(&self) -> impl Iterator<Item = &str> {
        std::iter::once(&*self.name).chain(self.groups.iter().map(String::as_str))
    }

    pub(super) fn has_expired(&self) -> bool {
        self.until != NEVER && clock::now() >= self.until
    }
}

/// All that a node has if it asks who calls.
pub(super) struct Gate {
    pub(super) dir: PathBuf,
    pub(super) rules: watch::Sender<Rules>,
    /// Of the users and roles in `rules`.
    pub(super) lease: Lease,
    /// The last rules whose [losses](super::Losses) were dealt with.
    pub(super) settled: Mutex<Rules>,
    pub(super) audit: Audit,
    pub(super) limits: Limits,
    issuers: Arc<Issuers>,
    failures: DefaultDirectRateLimiter,
    /// Of all callers that are not known.
    strangers: Share,
}

impl Gate {
    pub(super) fn new(config: &AuthConfig, rules: Rules) -> Result<Self, AccessError> {
        Ok(Self {
            dir: config.dir.clone(),
            settled: Mutex::new(rules.clone()),
            rules: watch::Sender::new(rules),
            lease: Lease::default(),
            audit: Audit::open(config).map_err(AccessError::Audit)?,
            limits: Limits::new(config.limits),
            issuers: Arc::new(Issuers::new(config)?),
            failures: RateLimiter::direct(AUDITED_REFUSALS),
            strangers: Share::default(),
        })
    }

    pub(super) async fn identify(
        &self,
        origin: &Origin,
        token: Option<&str>,
        call: Call,
    ) -> Result<Identity, Fault> {
        self.lease.tried().await;
        let found = match token {
            Some(token) => self.by_token(token, call).await,
            None => by_certificate(origin),
        };
        found.map_err(|fault| self.note_refusal(call, fault))
    }

    /// Audits a failed login. Returns what its caller is told: the same, unless too many logins fail.
    pub(super) fn note_refusal(&self, call: Call, fault: Fault) -> Fault {
        if fault.code != Code::Unauthenticated {
            return fault;
        }
        if let Err(too_many) = pace(&self.failures, "failed logins") {
            metrics::get().audit_dropped.inc();
            return too_many;
        }
        let why = &fault.message;
        let event = Event::Unauthenticated { why };
        self.audit.record(call, None, &self.strangers, event);
        fault
    }

    /// The refusal of a credential that this node does not find, which may be for lack of current users.
    pub(super) fn unknown(&self, has_accounts: bool, words: &str) -> Fault {
        if !has_accounts {
            not_ready()
        } else if self.lease.is_valid() {
            Fault::unauthenticated(words)
        } else {
            ran_out()
        }
    }

    async fn by_token(&self, token: &str, call: Call) -> Result<Identity, Fault> {
        let hash = tokens::hash(token);
        let (owner, has_accounts) = {
            let rules = self.rules.borrow();
            let owner = rules.owner(token, &hash);
            (
                owner.map(|(name, until)| (Arc::<str>::from(name), until)),
                rules.accounts.is_some(),
            )
        };
        let identity = match owner {
            Some((name, until)) => Identity {
                name,
                groups: Arc::default(),
                proof: Proof::Token(hash),
                until,
            },
            None => match Box::pin(self.issuers.identify(
                token,
                hash,
                call.from.map(|from| from.ip()),
            ))
            .await?
            {
                Some(identity) => identity,
                None => {
                    let words = "the token is not known here: it may be misspelt, or was revoked";
                    return Err(self.unknown(has_accounts, words));
                }
            },
        };
        if identity.has_expired() {
            return Err(Fault::unauthenticated(
                "the token has expired: get a new one",
            ));
        }
        Ok(identity)
    }
}

/// The token in a header; empty if there is none.
pub(super) fn bearer(header: &str) -> &str {
    match header.split_once(' ') {
        Some((kind, token)) if kind.eq_ignore_ascii_case("bearer") => token.trim(),
        Some(_) | None => "",
    }
}

fn by_certificate(origin: &Origin) -> Result<Identity, Fault> {
    let words = match origin {
        Origin::Certified(subject) if subject.role == Role::Client => {
            // The transport closes the connection when the certificate expires.
            return Ok(Identity {
                name: subject.name().into(),
                groups: Arc::default(),
                proof: Proof::Certificate,
                until: NEVER,
            });
        }
        Origin::Certified(subject) => format!("{subject} is no client"),
        Origin::Stranger(words) => words.to_string(),
        Origin::Unasked | Origin::Plain | Origin::Mesh | Origin::Anonymous => {
            "you did not say who you are".to_owned()
        }
    };
    Err(Fault::unauthenticated(format!(
        "{words}: give the client a token, or a certificate and its key (for lockstepctl: --token-file, or --cert and --cert-key)"
    )))
}

/// A refusal would be premature: the users that the cluster has may allow it.
pub(super) fn not_ready() -> Fault {
    let words = "this node has not read the cluster's users yet, and its auth_dir does not allow this: try again, or another node";
    Fault::unavailable(Reason::RightsNotReady, words)
}
