//! Tokens that somebody else has issued: Kubernetes, or an OpenID Connect provider.
//!
//! Invariants: a token is verified once a minute, by one call at a time. While its issuer cannot be reached, a token that
//! was valid stays so until it expires, for an hour at most. Names begin with their issuer's prefix, so no issuer can speak
//! for another's users.

mod https;
mod jwt;
mod oidc;
mod service_accounts;

use std::{
    collections::HashMap,
    hash::{BuildHasher as _, RandomState},
    net::IpAddr,
    num::NonZeroU32,
    sync::Arc,
    time::{Duration, Instant},
};

use governor::{DefaultDirectRateLimiter, Quota, RateLimiter};
use lockstep_model::accounts::TokenHash;
use parking_lot::Mutex;
use tonic::Code;

use self::{jwt::Jwt, oidc::Oidc, service_accounts::ServiceAccounts};
use super::{AccessError, gate::Identity, limits::pace};
use crate::{
    error::{fault::Fault, reason::Reason},
    process::config::AuthConfig,
};

/// How long a valid token is not verified again: for so long a deleted pod's token still opens calls.
const VALID_FOR: Duration = Duration::from_secs(60);
/// How long any other verdict stands.
const REFUSED_FOR: Duration = Duration::from_secs(5);
/// Tokens that are remembered: some 300 bytes each.
const MAX_REMEMBERED: usize = 32_768;
/// Reviews a second for one address: strangers must not be able to load the API server through a node.
const REVIEWS_PER_SECOND: NonZeroU32 = NonZeroU32::MIN.saturating_add(49);
/// Addresses share so many budgets, so that a stranger uses up his own and hardly anybody else's.
const BUDGETS: usize = 256;

struct Verdict {
    identity: Result<Identity, Fault>,
    stands_until: Instant,
}

type Slot = Arc<tokio::sync::Mutex<Option<Verdict>>>;

/// See the module.
pub(super) struct Issuers {
    oidc: Option<Oidc>,
    service_accounts: Option<ServiceAccounts>,
    verdicts: Mutex<HashMap<TokenHash, Slot>>,
    budgets: Vec<DefaultDirectRateLimiter>,
    hasher: RandomState,
}

impl Issuers {
    pub(super) fn new(config: &AuthConfig) -> Result<Self, AccessError> {
        let in_pod = |audience| ServiceAccounts::of_pod(audience).ok_or(AccessError::NoKubernetes);
        Ok(Self {
            oidc: config.oidc.clone().map(Oidc::new),
            service_accounts: config
                .service_account_audience
                .clone()
                .map(in_pod)
                .transpose()?,
            verdicts: Mutex::default(),
            budgets: (0..BUDGETS)
                .map(|_| RateLimiter::direct(Quota::per_second(REVIEWS_PER_SECOND)))
                .collect(),
            hasher: RandomState::new(),
        })
    }

    /// Whose a token is; none if it is no JWT.
    pub(super) async fn identify(
        &self,
        token: &str,
        hash: TokenHash,
        from: Option<IpAddr>,
    ) -> Result<Option<Identity>, Fault> {
        let Some(jwt) = Jwt::parse(token) else {
            return Ok(None);
        };
        let slot = self.slot(hash);
        let mut verdict = slot.lock().await;
        if let Some(verdict) = &*verdict
            && Instant::now() < verdict.stands_until
        {
            return verdict.identity.clone().map(Some);
        }
        let earlier = verdict
            .as_ref()
            .and_then(|verdict| verdict.identity.clone().ok());
        let needs_review = !self.oidc.as_ref().is_some_and(|oidc| oidc.has_issued(&jwt));
        if earlier.is_none()
            && needs_review
            && let Some(budget) = self
                .budgets
                .get(self.hasher.hash_one(from) as usize % BUDGETS)
        {
            pace(budget, "reviews of new tokens")?;
        }
        let (identity, stands) = match (self.verify(&jwt, token).await, earlier) {
            (Ok(identity), _) => (Ok(identity), VALID_FOR),
            (Err(fault), Some(earlier))
                if fault.code == Code::Unavailable && !earlier.has_expired() =>
            {
                (Ok(earlier), VALID_FOR)
            }
            (Err(fault), _) => (Err(fault), REFUSED_FOR),
        };
        *verdict = Some(Verdict {
            identity: identity.clone(),
            stands_until: Instant::now() + stands,
        });
        identity.map(Some)
    }

    fn slot(&self, hash: TokenHash) -> Slot {
        let mut verdicts = self.verdicts.lock();
        if !verdicts.contains_key(&hash) && verdicts.len() >= MAX_REMEMBERED {
            let is_valid = |verdict: &Verdict| {
                verdict
                    .identity
                    .as_ref()
                    .is_ok_and(|identity| !identity.has_expired())
            };
            verdicts.retain(|_, slot| {
                slot.try_lock()
                    .map_or(true, |verdict| verdict.as_ref().is_some_and(is_valid))
            });
            if verdicts.len() >= MAX_REMEMBERED / 4 * 3 {
                verdicts.clear();
            }
        }
        Arc::clone(verdicts.entry(hash).or_default())
    }

    async fn verify(&self, jwt: &Jwt<'_>, token: &str) -> Result<Identity, Fault> {
        match (&self.oidc, &self.service_accounts) {
            (Some(oidc), _) if oidc.has_issued(jwt) => oidc.verify(jwt).await,
            (_, Some(accounts)) => accounts.review(jwt, token).await,
            (_, None) => Err(Fault::unauthenticated(
                "the token's issuer is not trusted here: see oidc_issuer and service_account_audience",
            )),
        }
    }
}

/// The cause goes to the log: the caller is not known yet.
fn unreachable(cause: &std::io::Error) -> Fault {
    tracing::warn!(%cause, "the issuer of a token cannot be asked");
    Fault::unavailable(
        Reason::IssuerUnreachable,
        "the token's issuer cannot be asked: try again; the node's log says why",
    )
}

#[cfg(test)]
mod tests;
