//! What controllers of all kinds share: how many objects are reconciled at a time, of which namespaces, and when again.
//!
//! Invariant: it is the same for every kind.

use std::time::Duration;

use kube::{Api, Client, runtime::controller::Config};

/// Objects of a kind that are reconciled at the same time: mostly they wait for answers, those of a silent cluster
/// for seconds, so that many such leave room for the others.
pub(super) const CONCURRENCY: u16 = 32;
/// How long a reconcile may take: leads that are handed over slowly, and then some. It may end anywhere, and
/// a connection that hangs must not keep a cluster from being kept.
pub(crate) const LONGEST: Duration = Duration::from_secs(120);
/// Changes that come in a burst are looked at once.
pub(super) const DEBOUNCE: Duration = Duration::from_millis(200);
/// How long a failing cluster waits at first; doubled each time.
const FIRST_RETRY: Duration = Duration::from_secs(1);
/// How long it waits at most.
pub(super) const LAST_RETRY: Duration = Duration::from_secs(30);

/// How many objects are reconciled at the same time, and how soon.
pub(crate) fn config() -> Config {
    let config = Config::default();
    config.concurrency(CONCURRENCY).debounce(DEBOUNCE)
}

/// Objects of a namespace, or of all.
pub(crate) fn api<K>(client: &Client, scope: Option<&str>) -> Api<K>
where
    K: kube::Resource<Scope = kube::core::NamespaceResourceScope, DynamicType = ()>,
{
    match scope {
        Some(namespace) => Api::namespaced(client.clone(), namespace),
        None => Api::all(client.clone()),
    }
}

/// How long to wait after so many failures in a row.
pub(crate) fn retry_after(failures: u32) -> Duration {
    let factor = 2_u32.saturating_pow(failures.saturating_sub(1).min(10));
    FIRST_RETRY.saturating_mul(factor).min(LAST_RETRY)
}
