//! The pods' service account.
//!
//! Invariant: the operator gives it no rights. Its token is mounted only where nodes review their callers' tokens.

use k8s_openapi::api::core::v1::ServiceAccount;

use super::{Valid, metadata};

pub(super) fn service_account(valid: &Valid) -> ServiceAccount {
    let annotations = &valid.spec.service_account.annotations;
    let mut metadata = metadata(valid, valid.account_name.clone());
    metadata.annotations = (!annotations.is_empty()).then(|| annotations.clone());
    ServiceAccount {
        metadata,
        automount_service_account_token: Some(false),
        ..ServiceAccount::default()
    }
}
