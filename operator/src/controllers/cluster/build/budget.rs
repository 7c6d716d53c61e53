//! How many nodes may be evicted at a time.
//!
//! Invariant: one while every shard survives the loss of any one node, and none otherwise: while
//! replicas catch up or are being replaced, another drain could take the majority. If no node
//! answers it is one, so that machines can be drained. It is never two, which could be a majority
//! of three. While the operator itself has taken a pod away nobody else may take another, because
//! it evicts pods under the same budget. Unready pods are exempt, unless a majority depends on them.

use kube::core::DynamicObject;
use serde_json::json;

use super::{Valid, label_selector, metadata};
use crate::served::Served;

pub(super) fn budget(valid: &Valid, served: Served, evictable: u32) -> DynamicObject {
    let mut object = DynamicObject::new(&valid.account_name, &served.budget.resource());
    object.metadata = metadata(valid, valid.account_name.clone());
    let selector = label_selector(&valid.name);
    let spec = if served.evicts_unhealthy_pods && !valid.needs_unready_pods {
        // By default, a pod that crashes would keep its machine from being drained.
        json!({"maxUnavailable": evictable, "selector": selector, "unhealthyPodEvictionPolicy": "AlwaysAllow"})
    } else {
        json!({"maxUnavailable": evictable, "selector": selector})
    };
    object.data = json!({"spec": spec});
    object
}
