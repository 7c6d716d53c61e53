//! Warns of a cluster that lets strangers in.
//!
//! Invariant: it does so once for each spec, so an idle cluster costs no request.

use kube::runtime::events::EventType;

use super::{plan::Plan, publish, stage::Stage, validate::Valid};
use crate::{context::Context, crd::v1alpha1::SyncCluster};

pub(super) async fn warn(context: &Context, cluster: &SyncCluster, valid: &Valid, plan: &Plan) {
    let status = cluster.status.as_ref();
    let observed = status.and_then(|status| status.observed_generation);
    // That an image has no TLS is known only after its check.
    let is_revealed =
        plan.release.is_first() && status.is_none_or(|status| status.cluster_version.is_none());
    if valid.authenticates() || (observed == cluster.metadata.generation && !is_revealed) {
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
