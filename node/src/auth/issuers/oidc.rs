//! Tokens of an OpenID Connect provider, verified with its published keys.
//!
//! Invariant: keys come from the configured place alone, never from one that a token names.

use std::{
    env, io,
    time::{Duration, Instant},
};

use serde::Deserialize;
use tokio::sync::Mutex;

use super::{
    https,
    jwt::{Jwk, Jwt},
    unreachable,
};
use crate::{
    auth::gate::{Identity, Proof},
    error::fault::Fault,
    process::{config::OidcConfig, text_file},
};

/// How long keys are used before they are read again: for so long a withdrawn key still counts.
const KEYS_AGE: Duration = Duration::from_secs(300);
/// The least time between two reads, however many tokens name an unknown key.
const PAUSE: Duration = Duration::from_secs(5);
/// Where Debian has the public authorities. `SSL_CERT_FILE` names others.
const AUTHORITIES: &str = "/etc/ssl/certs/ca-certificates.crt";

#[derive(Deserialize)]
struct KeySet {
    keys: Vec<Jwk>,
}

#[derive(Default)]
struct Keys {
    known: Vec<Jwk>,
    tried: Option<Instant>,
    /// Why the last read failed.
    failure: Option<Fault>,
}

/// See the module.
pub(super) struct Oidc {
    config: OidcConfig,
    keys: Mutex<Keys>,
}

impl Oidc {
    pub(super) fn new(config: OidcConfig) -> Self {
        Self {
            config,
            keys: Mutex::default(),
        }
    }

    /// True if the token says so.
    pub(super) fn has_issued(&self, jwt: &Jwt<'_>) -> bool {
        jwt.claims.iss == self.config.issuer
    }

    pub(super) async fn verify(&self, jwt: &Jwt<'_>) -> Result<Identity, Fault> {
        let until = jwt.valid_until(&self.config.audience)?;
        let is_signed = |keys: &Keys| keys.known.iter().any(|key| jwt.is_signed_by(key));
        let mut keys = self.keys.lock().await;
        let age = keys.tried.map_or(Duration::MAX, |tried| tried.elapsed());
        if age > KEYS_AGE || (age > PAUSE && !is_signed(&keys)) {
            match self.read_keys().await {
                Ok(set) => (keys.known, keys.failure) = (set.keys, None),
                Err(error) => keys.failure = Some(unreachable(&error)),
            }
            keys.tried = Some(Instant::now());
        }
        if !is_signed(&keys) {
            let forged = || Fault::unauthenticated("no key of its issuer has signed the token");
            return Err(keys.failure.clone().unwrap_or_else(forged));
        }
        Ok(Identity {
            name: format!("oidc:{}", jwt.claims.sub).into(),
            proof: Proof::Oidc,
            until,
        })
    }

    async fn read_keys(&self) -> io::Result<KeySet> {
        let place = &self.config.jwks;
        if !place.starts_with("https://") {
            let keys = text_file::spawn(text_file::read, place.as_ref()).await?;
            return Ok(serde_json::from_str(&keys)?);
        }
        let authorities = env::var_os("SSL_CERT_FILE").unwrap_or_else(|| AUTHORITIES.into());
        https::ask(
            http::Request::get(place),
            String::new(),
            authorities.as_ref(),
        )
        .await
    }
}
