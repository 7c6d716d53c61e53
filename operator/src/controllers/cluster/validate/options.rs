//! Checks the optional parts of a spec.
//!
//! Invariant: a setting that would have no effect is refused, not ignored.

use std::{collections::BTreeSet, time::Duration};

use super::{Checker, Stage, bytes, duration};
use crate::{
    crd::v1alpha1::{Rollout, ServiceKind, SyncClusterSpec, TenantQuota},
    secret::is_name,
};

/// Most quotas; the nodes have the same bound.
const MAX_QUOTAS: usize = 1_024;
/// The least quota; likewise.
const MIN_QUOTA_BYTES: u64 = 1 << 20;
/// Longest name of a Kubernetes namespace.
const MAX_NAMESPACE_BYTES: usize = 63;

impl Checker {
    fn require(&mut self, field: &'static str, is_good: bool, remedy: &str) {
        if !is_good {
            self.problem(field, remedy.to_owned());
        }
    }

    pub(super) fn issuer(&mut self, spec: &SyncClusterSpec) {
        let Some(tls) = &spec.tls else { return };
        let named = [
            tls.ca_secret_name.is_some(),
            tls.issuer_ref.is_some(),
            tls.secret_prefix.is_some(),
        ];
        self.require(
            "spec.tls",
            named.into_iter().filter(|is_named| *is_named).count() <= 1,
            "set only one of caSecretName, issuerRef and secretPrefix",
        );
    }

    pub(super) fn auth(&mut self, spec: &SyncClusterSpec, goal: Stage) {
        let Some(auth) = &spec.auth else { return };
        if auth.enabled == Some(false) {
            let is_bare = auth.service_account_tokens.is_none()
                && auth.oidc.is_none()
                && auth.admin_secret_name.is_none();
            self.require(
                "spec.auth.enabled",
                is_bare,
                "must be true for adminSecretName, serviceAccountTokens and oidc",
            );
        } else {
            // While TLS is optional, callers get the credentials that they will need.
            let is_preparing = goal == Stage::Prefer && auth.enabled.is_none();
            self.require(
                "spec.auth",
                goal == Stage::Require || is_preparing,
                "needs TLS: set spec.tls.mode to Required. If a service mesh encrypts, spec.tls.clientPorts.encryptedByMesh then lets clients do without",
            );
        }
    }

    pub(super) fn options(&mut self, spec: &SyncClusterSpec, storage_bytes: u64) {
        if let Some(autogrow) = &spec.storage.autogrow {
            let is_good = bytes(&autogrow.limit).is_some_and(|limit| limit >= storage_bytes);
            self.require(
                "spec.storage.autogrow.limit",
                is_good,
                "must be at least spec.storage.size",
            );
        }
        if let Some(domain) = &spec.service.node_domain {
            let is_good = lockstep_authority::is_host(&format!("pod.{domain}"))
                && spec.service.kind != ServiceKind::NodePort;
            self.require(
                "spec.service.nodeDomain",
                is_good,
                "must be a domain such as locks.example.com, and the type not NodePort",
            );
        }
        if let Some(recovery) = spec.bootstrap.as_ref().map(|bootstrap| &bootstrap.recovery) {
            let ways = [
                recovery.backup_ref.is_some(),
                recovery.source.is_some(),
                recovery.latest.is_some(),
            ];
            self.require(
                "spec.bootstrap.recovery",
                ways.into_iter().filter(|is_set| *is_set).count() == 1,
                "set either backupRef, source or latest",
            );
            if let Some(remedy) = recovery.source.as_ref().and_then(|it| it.store.problem()) {
                self.problem("spec.bootstrap.recovery.source.store", remedy.to_owned());
            }
            if let Some(remedy) = recovery.latest.as_ref().and_then(|it| it.store.problem()) {
                self.problem("spec.bootstrap.recovery.latest.store", remedy.to_owned());
            }
        }
        let is_free = spec
            .inherited_labels
            .keys()
            .all(|key| !key.starts_with("lockstep.dev/"));
        self.require(
            "spec.inheritedLabels",
            is_free,
            "must not begin with lockstep.dev/",
        );
        let selector = spec
            .allowed_namespaces
            .clone()
            .map(kube::core::Selector::try_from);
        if let Some(Err(error)) = selector {
            self.problem("spec.allowedNamespaces", error.to_string());
        }
        self.quotas(spec);
    }

    fn quotas(&mut self, spec: &SyncClusterSpec) {
        const FIELD: &str = "spec.quotas";
        let is_short = spec.quotas.len() <= MAX_QUOTAS;
        self.require(FIELD, is_short, "must have at most 1,024 entries");
        let mut tenants = BTreeSet::new();
        for TenantQuota { tenant, memory } in &spec.quotas {
            if !is_name(tenant) || tenant.contains('.') || tenant.len() > MAX_NAMESPACE_BYTES {
                let remedy = format!("tenant {tenant:?} must be the name of a namespace");
                self.problem(FIELD, remedy);
            } else if !tenants.insert(tenant) {
                self.problem(FIELD, format!("names tenant {tenant} twice: keep one"));
            }
            if bytes(memory).is_none_or(|size| size < MIN_QUOTA_BYTES) {
                let remedy = format!("memory of {tenant} is {memory}; must be at least 1Mi");
                self.problem(FIELD, remedy);
            }
        }
    }

    pub(super) fn roll_delay(&mut self, rollout: &Rollout) -> Duration {
        let delay = rollout
            .delay
            .as_deref()
            .map_or(Some(Duration::ZERO), duration);
        self.require(
            "spec.rollout.delay",
            delay.is_some(),
            "must be a time such as 2m",
        );
        delay.unwrap_or_default()
    }
}
