//! Warns of a cluster that lets strangers in, or whose users cannot verify it.
//!
//! Invariant: it does so once for each spec or CA, so an idle cluster costs no request.

use kube::runtime::events::EventType;

use super::{certificates::Held, publish, stage::Stage, validate::Valid};
use crate::{context::Context, crd::v1alpha1::SyncCluster};

pub(super) async fn warn(context: &Context, cluster: &SyncCluster, valid: &Valid) {
    let status = cluster.status.as_ref();
    let observed = status.and_then(|status| status.observed_generation);
    if valid.authenticates() || observed == cluster.metadata.generation {
        return;
    }
    let remedy = match valid.stage {
        Stage::Require => "spec.auth.enabled is true",
        Stage::Plain | Stage::Accept | Stage::Prefer => "all nodes run with spec.tls.mode Required",
    };
    let why = format!("NOT SECURE: whoever reaches this cluster may do everything, until {remedy}");
    tracing::warn!(cluster = %valid.name, namespace = %valid.namespace, why);
    publish(context, cluster, EventType::Warning, "NotSecure", &why).await;
}

/// `held` is what the Secrets hold now. This is no fault, because Lockstep's own clients need no root.
pub(super) async fn warn_of_missing_root(context: &Context, cluster: &SyncCluster, held: &Held) {
    const WHY: &str = "users' Secrets lack the root of the cluster's CA, so clients that use OpenSSL refuse the nodes: \
        add the root to ca.crt in the Secret of spec.tls.caSecretName, or of the client of spec.tls.secretPrefix. With \
        spec.tls.issuerRef, give the issuer its whole chain, and renew the Certificate";
    let status = cluster.status.as_ref();
    let is_known = status.is_some_and(|status| {
        status.observed_generation == cluster.metadata.generation
            && status.trust_revision == held.trust_revision()
    });
    if !is_known && held.lacks_root() {
        publish(context, cluster, EventType::Warning, "NoRootCa", WHY).await;
    }
}
