//! The settings that protect a node.
//!
//! Invariant: a setting that would silently protect nothing is refused.

use std::{net::SocketAddr, num::NonZeroU32, path::PathBuf};

use super::{Checker, Config, Raw};

/// How far a node has come on the way from plain text to TLS. Nodes that are one step apart work together.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum TlsMode {
    /// Accepts both, and calls its peers in plain text.
    Accept,
    /// Accepts both, and calls its peers with TLS.
    Prefer,
    /// Speaks only TLS with its peers, and accepts both from clients, whose traffic a service mesh encrypts.
    Mesh,
    /// Speaks only TLS.
    Require,
}

/// How a node knows, limits and audits its callers.
#[derive(Clone, Debug, Default)]
pub struct AuthConfig {
    /// Has the files `rights` and `tokens`.
    pub dir: PathBuf,
    /// The audience of ServiceAccounts' tokens; none: they are not accepted.
    pub service_account_audience: Option<String>,
    /// The OpenID Connect provider, if there is one.
    pub oidc: Option<OidcConfig>,
    /// The audit log; none: standard output.
    pub audit_file: Option<PathBuf>,
    /// Every use of names with these prefixes is audited.
    pub audit_prefixes: Vec<String>,
    /// What each caller may use.
    pub limits: CallerLimits,
}

/// An OpenID Connect provider.
#[derive(Clone, Debug)]
pub struct OidcConfig {
    /// The claim `iss` of its tokens.
    pub issuer: String,
    /// What their claim `aud` must have.
    pub audience: String,
    /// Its keys: a file, or an https URL.
    pub jwks: String,
    /// The claim with the caller's groups: a name, or a JSON pointer.
    pub groups_claim: String,
}

/// What one caller may use of one node.
#[derive(Clone, Copy, Debug, Default)]
pub struct CallerLimits {
    /// None: no limit.
    pub requests_per_second: Option<NonZeroU32>,
    /// Open streams.
    pub streams: usize,
    /// Open sessions.
    pub sessions: usize,
    /// Bytes of unanswered requests.
    pub bytes_in_flight: usize,
}

/// Why a node founds no cluster.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[error(
    "this node founds no cluster, because {key} is {address}, which is beyond loopback, and {lack}. Protect the node \
    (docs/operate/security.md), or set insecure to true (--insecure, LOCKSTEP_INSECURE=true)"
)]
pub struct Unprotected {
    key: &'static str,
    address: SocketAddr,
    lack: &'static str,
}

impl Config {
    /// Checks that a new cluster would not be open to the network without its owner's word.
    ///
    /// # Errors
    /// If it would.
    pub fn may_found(&self) -> Result<(), Unprotected> {
        let lack = match (&self.tls_dir, &self.auth, self.tls_mode) {
            _ if self.insecure => return Ok(()),
            (None, None, _) => "neither tls_dir nor auth_dir is set",
            (None, Some(_), _) => "tls_dir is not set",
            (Some(_), None, _) => "auth_dir is not set",
            (Some(_), Some(_), TlsMode::Accept | TlsMode::Prefer) => "tls_mode accepts plain text",
            (Some(_), Some(_), TlsMode::Mesh | TlsMode::Require) => return Ok(()),
        };
        let listeners = [
            ("client_listen", Some(self.client_listen)),
            ("peer_listen", Some(self.peer_listen)),
            ("http_listen", Some(self.http_listen)),
            ("sqs_listen", self.sqs_listen),
            ("redis_listen", self.redis_listen),
        ];
        let open = listeners.into_iter().find_map(|(key, address)| {
            let address = address.filter(|it| !it.ip().to_canonical().is_loopback())?;
            Some(Unprotected { key, address, lack })
        });
        open.map_or(Ok(()), Err)
    }
}

impl Checker {
    pub(super) fn tls(&mut self, raw: &Raw) -> TlsMode {
        if raw.tls_key_file.is_some() && raw.tls_dir.is_none() {
            self.problem("tls_key_file", "has no effect without tls_dir".to_owned());
        }
        match raw.tls_mode.as_str() {
            "accept" => TlsMode::Accept,
            "prefer" => TlsMode::Prefer,
            "mesh" => TlsMode::Mesh,
            "require" => TlsMode::Require,
            other => {
                self.problem(
                    "tls_mode",
                    format!("is {other:?}; must be accept, prefer, mesh or require"),
                );
                TlsMode::Require
            }
        }
    }

    pub(super) fn auth(&mut self, raw: &Raw) -> Option<AuthConfig> {
        let oidc = self.oidc(raw);
        let mut limit = |key, value: u32| {
            self.bound(key, value.into(), 1, u32::MAX.into());
            value as usize
        };
        let limits = CallerLimits {
            requests_per_second: NonZeroU32::new(raw.limit_requests_per_second),
            streams: limit("limit_streams", raw.limit_streams),
            sessions: limit("limit_sessions", raw.limit_sessions),
            bytes_in_flight: limit("limit_mib_in_flight", raw.limit_mib_in_flight)
                .saturating_mul(1 << 20),
        };
        for (key, is_set) in [
            (
                "service_account_audience",
                raw.service_account_audience.is_some(),
            ),
            ("oidc_issuer", oidc.is_some()),
            ("audit_file", raw.audit_file.is_some()),
            ("audit_prefixes", !raw.audit_prefixes.is_empty()),
            (
                "limit_requests_per_second",
                limits.requests_per_second.is_some(),
            ),
        ] {
            if is_set && raw.auth_dir.is_none() {
                self.problem(
                    key,
                    "has no effect unless callers say who they are: set auth_dir".to_owned(),
                );
            }
        }
        Some(AuthConfig {
            dir: raw.auth_dir.clone()?,
            service_account_audience: raw.service_account_audience.clone(),
            oidc,
            audit_file: raw.audit_file.clone(),
            audit_prefixes: raw.audit_prefixes.clone(),
            limits,
        })
    }

    fn oidc(&mut self, raw: &Raw) -> Option<OidcConfig> {
        let (key, remedy) =
            match [&raw.oidc_issuer, &raw.oidc_audience, &raw.oidc_jwks].map(Option::clone) {
                [None, None, None] => return None,
                [_, _, Some(jwks)] if jwks.starts_with("http://") => {
                    ("oidc_jwks", "must be a file or an https URL")
                }
                [Some(issuer), Some(audience), Some(jwks)] => {
                    return Some(OidcConfig {
                        issuer,
                        audience,
                        jwks,
                        groups_claim: raw.oidc_groups_claim.clone(),
                    });
                }
                _ => (
                    "oidc_issuer",
                    "goes with oidc_audience and oidc_jwks: set all three",
                ),
            };
        self.problem(key, remedy.to_owned());
        None
    }
}
