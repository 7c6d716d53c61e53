//! What cert-manager is asked for: an intermediate authority for one cluster.
//!
//! Invariant: nodes trust that authority and not its issuer, so nobody else who may use the issuer can pose as a node.

use kube::core::{ApiResource, DynamicObject, GroupVersionKind};
use serde_json::json;

use super::{Valid, metadata};

/// A year.
const DURATION: &str = "8760h";
/// 120 days: longer than anything lasts that the authority issues.
const RENEW_BEFORE: &str = "2880h";

/// How cert-manager's `Certificate` is asked for.
pub(crate) fn certificate_resource() -> ApiResource {
    ApiResource::from_gvk(&GroupVersionKind::gvk(
        "cert-manager.io",
        "v1",
        "Certificate",
    ))
}

/// None without `spec.tls.issuerRef`.
pub(super) fn certificate(valid: &Valid) -> Option<DynamicObject> {
    let tls = valid.tls.as_ref()?;
    let (issuer, name) = (tls.issuer_ref.as_ref()?, tls.given_authority(&valid.name)?);
    let mut object = DynamicObject::new(&name, &certificate_resource());
    // The key stays at a renewal, as that of the operator's own authority does: what it has issued remains valid.
    object.data = json!({"spec": {
        "secretName": name,
        "isCA": true,
        "commonName": format!("Lockstep {}", valid.name),
        "duration": DURATION,
        "renewBefore": RENEW_BEFORE,
        "usages": ["cert sign", "crl sign", "digital signature"],
        "privateKey": {"algorithm": "ECDSA", "size": 256, "encoding": "PKCS8", "rotationPolicy": "Never"},
        "issuerRef": issuer,
    }});
    object.metadata = metadata(valid, name);
    Some(object)
}
