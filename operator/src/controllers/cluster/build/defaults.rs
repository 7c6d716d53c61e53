//! What nodes are told of `spec.queue`, `spec.cache` and `spec.auth`.
//!
//! Invariant: only what is set is in the template, so that a new field restarts no cluster that does not use it.

use k8s_openapi::api::core::v1::EnvVar;

use crate::{
    controllers::cluster::validate::{Valid, bytes, duration},
    crd::v1alpha1::{Auth, WritePolicy},
};

pub(super) fn environment(valid: &Valid) -> impl Iterator<Item = EnvVar> {
    let (queue, cache) = (&valid.spec.queue, &valid.spec.cache);
    let visibility = queue.visibility_timeout.as_deref().and_then(duration);
    let visibility_ms = visibility.map(|time| time.as_millis());
    let message_bytes = queue.max_message_size.as_deref().and_then(bytes);
    let capacity = cache.capacity.as_deref().and_then(bytes);
    let capacity_mib = capacity.map(|bytes| bytes >> 20);
    let policy = cache.defaults.write_policy.map(|policy| match policy {
        WritePolicy::WriteBack => "back",
        WritePolicy::WriteBackLocal => "back-local",
        WritePolicy::WriteThrough => "through",
    });
    let oidc = auth(valid).and_then(|auth| auth.oidc.as_ref());
    let variables = [
        variable("LOCKSTEP_QUEUE_PARTITIONS", queue.partitions),
        variable("LOCKSTEP_QUEUE_VISIBILITY_MS", visibility_ms),
        variable("LOCKSTEP_QUEUE_MAX_DELIVERIES", queue.max_deliveries),
        variable("LOCKSTEP_QUEUE_MAX_MESSAGE_BYTES", message_bytes),
        variable("LOCKSTEP_CACHE_CAPACITY_MIB", capacity_mib),
        variable("LOCKSTEP_CACHE_WRITE_POLICY", policy),
        variable("LOCKSTEP_SERVICE_ACCOUNT_AUDIENCE", audience(valid)),
        variable("LOCKSTEP_OIDC_ISSUER", oidc.map(|oidc| &oidc.issuer)),
        variable("LOCKSTEP_OIDC_AUDIENCE", oidc.map(|oidc| &oidc.audience)),
        variable("LOCKSTEP_OIDC_JWKS", oidc.map(|oidc| &oidc.jwks_url)),
        variable(
            "LOCKSTEP_OIDC_GROUPS_CLAIM",
            oidc.and_then(|oidc| oidc.groups_claim.as_ref()),
        ),
    ];
    variables.into_iter().flatten()
}

/// The audience of ServiceAccount tokens, if nodes review any.
pub(super) fn audience(valid: &Valid) -> Option<&str> {
    Some(&auth(valid)?.service_account_tokens.as_ref()?.audience)
}

/// A node that asks nobody would refuse these settings.
fn auth(valid: &Valid) -> Option<&Auth> {
    valid.spec.auth.as_ref().filter(|_| valid.authenticates())
}

pub(super) fn variable(name: &str, value: Option<impl ToString>) -> Option<EnvVar> {
    Some(EnvVar {
        name: name.to_owned(),
        value: Some(value?.to_string()),
        value_from: None,
    })
}
