//! Tokens of an OpenID Connect provider, verified with its published keys.
//!
//! Invariant: keys come from the configured place alone, never from one that a token names.

use std::{
    io,
    sync::Arc,
    time::{Duration, Instant},
};

use serde::Deserialize;
use serde_json::Value;
use tokio::{
    sync::{Notify, watch},
    time::{sleep, timeout},
};
use tokio_util::task::AbortOnDropHandle;

use super::{
    SHORT_WAIT, https,
    jwt::{Jwk, Jwt},
    unreachable,
};
use crate::{
    auth::gate::{Identity, Proof},
    error::fault::Fault,
    net::transport::tls::public_authorities,
    process::{config::OidcConfig, text_file},
};

/// How long keys are used before they are read again: for so long a withdrawn key still counts.
const KEYS_AGE: Duration = Duration::from_secs(300);
/// The least time between two reads, however many tokens name an unknown key.
const PAUSE: Duration = Duration::from_secs(5);

#[derive(Deserialize)]
struct KeySet {
    keys: Vec<Jwk>,
}

#[derive(Default)]
struct Keys {
    known: Vec<Jwk>,
    /// When the last finished read began.
    tried: Option<Instant>,
    /// Why the last read failed.
    failure: Option<Fault>,
}

/// See the module.
pub(super) struct Oidc {
    config: OidcConfig,
    keys: watch::Receiver<Keys>,
    /// Asks for a read ahead of time.
    refresh: Arc<Notify>,
    _reader: AbortOnDropHandle<()>,
}

impl Oidc {
    /// Starts reading the keys in the background.
    pub(super) fn new(config: OidcConfig) -> Self {
        let (sender, keys) = watch::channel(Keys::default());
        let refresh = Arc::<Notify>::default();
        let reader = keep_current(config.jwks.clone(), sender, Arc::clone(&refresh));
        Self {
            config,
            keys,
            refresh,
            _reader: AbortOnDropHandle::new(tokio::spawn(reader)),
        }
    }

    /// True if the token says so.
    pub(super) fn has_issued(&self, jwt: &Jwt) -> bool {
        jwt.claims.iss == self.config.issuer
    }

    /// True if the keys at hand are enough to verify the token.
    pub(super) fn has_key_for(&self, jwt: &Jwt) -> bool {
        self.has_issued(jwt) && self.keys.borrow().verify(jwt)
    }

    /// If no key fits a token that `was_valid`, its key was withdrawn. Any other may have a new key, and waits for a read.
    pub(super) async fn verify(&self, jwt: &Jwt, was_valid: bool) -> Result<Identity, Fault> {
        jwt.check_header()?;
        let until = jwt.valid_until(&self.config.audience)?;
        if !was_valid && !self.has_key_for(jwt) {
            self.wait_for_key(jwt).await;
        }
        let keys = self.keys.borrow();
        if !keys.verify(jwt) {
            let forged = || {
                Fault::unauthenticated(
                    "no key of its issuer has signed the token: check oidc_jwks, or get a new token",
                )
            };
            return Err(keys
                .failure
                .clone()
                .filter(|_| !was_valid)
                .unwrap_or_else(forged));
        }
        Ok(Identity {
            name: format!("{}{}", super::USER_PREFIX, jwt.claims.sub).into(),
            groups: groups(&jwt.payload, &self.config.groups_claim),
            proof: Proof::Oidc,
            until,
        })
    }

    async fn wait_for_key(&self, jwt: &Jwt) {
        let (asked, mut keys) = (Some(Instant::now()), self.keys.clone());
        // A wrong signature under a known id is hardly ever a new key, so its caller gets a final answer.
        let is_known = keys.borrow().known.iter().any(|key| jwt.names(key));
        let limit = if is_known { SHORT_WAIT } else { Duration::MAX };
        self.refresh.notify_one();
        let read = keys.wait_for(|keys| keys.tried >= asked || keys.verify(jwt));
        drop(timeout(limit, read).await);
    }
}

impl Keys {
    fn verify(&self, jwt: &Jwt) -> bool {
        self.known.iter().any(|key| jwt.is_signed_by(key))
    }
}

/// The users that stand for a token's groups. Some issuers write a single group as a string.
fn groups(payload: &Value, claim: &str) -> Arc<[String]> {
    let found = payload.get(claim).or_else(|| payload.pointer(claim));
    let list = found.and_then(Value::as_array).into_iter().flatten();
    let names = list.chain(found).filter_map(Value::as_str);
    // A user's name is one word.
    names
        .map(|name| {
            format!(
                "{}{}",
                super::GROUP_PREFIX,
                name.replace('%', "%25").replace(' ', "%20")
            )
        })
        .collect()
}

async fn keep_current(place: String, keys: watch::Sender<Keys>, refresh: Arc<Notify>) {
    loop {
        let began = Instant::now();
        let read = read_keys(&place).await;
        keys.send_modify(|keys| {
            keys.tried = Some(began);
            match read {
                Ok(set) => (keys.known, keys.failure) = (set.keys, None),
                Err(error) => keys.failure = Some(unreachable(&error)),
            }
        });
        sleep(PAUSE.saturating_sub(began.elapsed())).await;
        let _either_way = timeout(KEYS_AGE.saturating_sub(PAUSE), refresh.notified()).await;
    }
}

async fn read_keys(place: &str) -> io::Result<KeySet> {
    if !place.starts_with("https://") {
        let keys = text_file::spawn(text_file::read, place.as_ref()).await;
        let keys = keys.map_err(|error| io::Error::other(format!("{place}: {error}")))?;
        return Ok(serde_json::from_str(&keys)?);
    }
    https::ask(
        http::Request::get(place),
        String::new(),
        &public_authorities(),
    )
    .await
}
