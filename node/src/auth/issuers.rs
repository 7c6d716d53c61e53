//! Tokens that somebody else has issued: Kubernetes, or an OpenID Connect provider.
//!
//! Invariants: a token is verified once a minute, by one task at a time. While its issuer cannot be reached, a token that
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
use tokio::time::timeout;
use tonic::Code;

use self::{jwt::Jwt, oidc::Oidc, service_accounts::ServiceAccounts};
use super::{AccessError, gate::Identity, limits::pace};
use crate::{
    error::{fault::Fault, reason::Reason},
    process::config::AuthConfig,
};

/// Begins the name of a user of OpenID Connect.
pub(super) const USER_PREFIX: &str = "oidc:";
/// Begins the name of the user that stands for one of its groups.
pub(super) const GROUP_PREFIX: &str = "oidc-group:";

/// How long a valid token is not verified again: for so long a deleted pod's token still opens calls.
const VALID_FOR: Duration = Duration::from_secs(60);
/// How long any other verdict stands.
const REFUSED_FOR: Duration = Duration::from_secs(5);
/// How long a caller waits for a verdict: less than clients give an attempt. Their next attempt finds it.
const CALLER_WAIT: Duration = Duration::from_millis(2_200);
/// How long the issuer is waited for where there is a verdict to fall back on.
const SHORT_WAIT: Duration = Duration::from_millis(1_800);
/// Tokens that are remembered: some 300 bytes each, and the names of their groups.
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
        self: &Arc<Self>,
        token: &str,
        hash: TokenHash,
        from: Option<IpAddr>,
    ) -> Result<Option<Identity>, Fault> {
        let Some(jwt) = Jwt::parse(token).transpose()? else {
            return Ok(None);
        };
        let found = timeout(CALLER_WAIT, self.look_up(jwt, token, self.slot(hash), from)).await;
        found.unwrap_or_else(|_| Err(undecided())).map(Some)
    }

    async fn look_up(
        self: &Arc<Self>,
        jwt: Jwt,
        token: &str,
        slot: Slot,
        from: Option<IpAddr>,
    ) -> Result<Identity, Fault> {
        let mut verdict = slot.lock_owned().await;
        if let Some(verdict) = &*verdict
            && Instant::now() < verdict.stands_until
        {
            return verdict.identity.clone();
        }
        let earlier = verdict
            .as_ref()
            .and_then(|verdict| verdict.identity.clone().ok());
        let needs_review = !self
            .oidc
            .as_ref()
            .is_some_and(|oidc| oidc.has_key_for(&jwt));
        if earlier.is_none()
            && needs_review
            && let Some(budget) = self
                .budgets
                .get(self.hasher.hash_one(from) as usize % BUDGETS)
        {
            pace(budget, "reviews of new tokens")?;
        }
        let (issuers, token) = (Arc::clone(self), token.to_owned());
        // In a task, so that a slow issuer's answer is not lost with the caller.
        let deciding = tokio::spawn(async move {
            let decided = issuers.decide(&jwt, &token, earlier).await;
            verdict.insert(decided).identity.clone()
        });
        deciding.await.unwrap_or_else(|_| Err(undecided()))
    }

    async fn decide(&self, jwt: &Jwt, token: &str, earlier: Option<Identity>) -> Verdict {
        let earlier = earlier.filter(|earlier| !earlier.has_expired());
        let limit = if earlier.is_some() {
            SHORT_WAIT
        } else {
            Duration::MAX
        };
        let verified = timeout(limit, self.verify(jwt, token, earlier.is_some())).await;
        let verified = verified.unwrap_or_else(|late| Err(unreachable(&late.into())));
        let (identity, stands) = match (verified, earlier) {
            (Ok(identity), _) => (Ok(identity), VALID_FOR),
            (Err(fault), Some(earlier)) if fault.code == Code::Unavailable => {
                (Ok(earlier), VALID_FOR)
            }
            (Err(fault), _) => (Err(fault), REFUSED_FOR),
        };
        Verdict {
            identity,
            stands_until: Instant::now() + stands,
        }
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

    async fn verify(&self, jwt: &Jwt, token: &str, was_valid: bool) -> Result<Identity, Fault> {
        match (&self.oidc, &self.service_accounts) {
            (Some(oidc), _) if oidc.has_issued(jwt) => oidc.verify(jwt, was_valid).await,
            (_, Some(accounts)) => accounts.review(jwt, token).await,
            (_, None) => Err(Fault::unauthenticated(
                "the token's issuer is not trusted here: see oidc_issuer and service_account_audience",
            )),
        }
    }
}

fn undecided() -> Fault {
    let words = "the token's issuer is still being asked, because it is slow or the token's key is new: try again";
    Fault::unavailable(Reason::IssuerUnreachable, words)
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
