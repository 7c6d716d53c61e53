//! Which release of the operator keeps a cluster, if there are several.
//!
//! Invariant: two releases that watch the same namespace do not both act on a cluster: they may
//! have different versions or default images, and would keep undoing each other's changes. The
//! release that made the StatefulSet keeps the cluster as long as its lease is held. As among the
//! operators of one release, no clocks are compared.

use k8s_openapi::api::coordination::v1::Lease;
use kube::Api;

use super::build::OPERATOR_ANNOTATION;
use crate::{context::Context, lease::Decision};

/// The operators that keep the cluster, if they are others than these and have not given it up. `keeper` is what
/// the StatefulSet names.
pub(crate) async fn other(context: &Context, keeper: Option<&str>) -> Option<String> {
    let keeper = keeper.filter(|keeper| *keeper != context.keeper)?;
    is_held(context, keeper).await.then(|| keeper.to_owned())
}

/// Is the lease of these operators held? What cannot be read may be.
async fn is_held(context: &Context, keeper: &str) -> bool {
    let Some((namespace, name)) = keeper.split_once('/') else {
        return false;
    };
    let leases: Api<Lease> = Api::namespaced(context.client.clone(), namespace);
    match leases.get_opt(name).await {
        Ok(None) => false,
        Ok(Some(lease)) => {
            let spec = lease.spec.as_ref();
            let renewal = spec.and_then(|spec| spec.renew_time.clone());
            let unchanged = context.memory.unchanged(keeper, renewal);
            crate::lease::decide(spec, "", unchanged) == Decision::Yield
        }
        Err(error) => {
            tracing::warn!(%error, keeper, "the lease of other operators cannot be read");
            true
        }
    }
}

/// What a person may do about it.
pub(super) fn words(other: &str) -> String {
    format!(
        "the operators of the lease {other} keep this cluster, and these do nothing: have one release watch a namespace; or, to have it kept by others, remove the annotation {OPERATOR_ANNOTATION} from its StatefulSet"
    )
}
