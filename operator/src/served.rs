//! What the API server serves, of what not all serve.
//!
//! Invariant: kinds are asked for, never guessed from a version.

use kube::{
    Client, Discovery,
    core::{ApiResource, GroupVersionKind},
};

/// The group of Lockstep's own kinds.
const LOCKSTEP: &str = "lockstep.dev";
/// The group of what OpenShift assigns users by.
const OPENSHIFT: &str = "security.openshift.io";

/// Where pods are told that the API server is: an address of the family that comes first for all of them.
const API_HOST: &str = "KUBERNETES_SERVICE_HOST";

/// What the API server serves, of what not all serve.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Served {
    /// In which version `PodDisruptionBudget` is served.
    pub budget: BudgetVersion,
    /// Whether a budget has `unhealthyPodEvictionPolicy`, as from Kubernetes 1.27 on. Older ones refuse the field.
    pub evicts_unhealthy_pods: bool,
    /// Whether `PodMonitor` of the Prometheus operator is.
    pub pod_monitor: bool,
    /// Whether `SyncQueue` is. A definition that is missing stops only its own controller.
    pub queues: bool,
    /// Whether `SyncTopic` is.
    pub topics: bool,
    /// Whether `SyncSchedule` is.
    pub schedules: bool,
    /// Whether `SyncCache` is.
    pub caches: bool,
    /// Whether `SyncUser` is.
    pub users: bool,
    /// Whether `SyncBackup` and `SyncBackupSchedule` are.
    pub backups: bool,
    /// Whether `SyncRestore` is.
    pub restores: bool,
    /// Whether the platform gives each namespace users of its own, as OpenShift does, and refuses others.
    pub assigns_users: bool,
    /// Whether pods have IPv6 addresses first: they listen to both families then. Elsewhere a machine may have
    /// no IPv6 at all.
    pub is_ipv6: bool,
}

/// In which version the API server serves `PodDisruptionBudget`.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum BudgetVersion {
    /// Kubernetes 1.21 and newer.
    #[default]
    V1,
    /// Kubernetes up to 1.24.
    V1Beta1,
}

impl BudgetVersion {
    /// `group/version`, of evictions too.
    #[must_use]
    pub const fn api_version(self) -> &'static str {
        match self {
            Self::V1 => "policy/v1",
            Self::V1Beta1 => "policy/v1beta1",
        }
    }

    /// How it is asked for.
    #[must_use]
    pub fn resource(self) -> ApiResource {
        let version = match self {
            Self::V1 => "v1",
            Self::V1Beta1 => "v1beta1",
        };
        ApiResource::from_gvk(&GroupVersionKind::gvk(
            "policy",
            version,
            "PodDisruptionBudget",
        ))
    }
}

/// Asks what the API server serves, of what not all serve.
///
/// # Errors
/// If it does not answer.
pub async fn ask_served(client: &Client) -> Result<Served, kube::Error> {
    let found = Discovery::new(client.clone())
        .filter(&["policy", "monitoring.coreos.com", OPENSHIFT, LOCKSTEP])
        .run()
        .await?;
    let has = |group: &str, version: &str, kind: &str| {
        let group = found.groups().find(|known| known.name() == group);
        group.is_some_and(|group| {
            group
                .versioned_resources(version)
                .iter()
                .any(|(resource, _)| resource.kind == kind)
        })
    };
    let minor = minor(&client.apiserver_version().await?.git_version);
    Ok(Served {
        evicts_unhealthy_pods: minor.is_some_and(|minor| minor >= 27),
        budget: if has("policy", "v1", "PodDisruptionBudget") {
            BudgetVersion::V1
        } else {
            BudgetVersion::V1Beta1
        },
        pod_monitor: has("monitoring.coreos.com", "v1", "PodMonitor"),
        queues: has(LOCKSTEP, "v1alpha1", "SyncQueue"),
        topics: has(LOCKSTEP, "v1alpha1", "SyncTopic"),
        schedules: has(LOCKSTEP, "v1alpha1", "SyncSchedule"),
        caches: has(LOCKSTEP, "v1alpha1", "SyncCache"),
        users: has(LOCKSTEP, "v1alpha1", "SyncUser"),
        backups: has(LOCKSTEP, "v1alpha1", "SyncBackup")
            && has(LOCKSTEP, "v1alpha1", "SyncBackupSchedule"),
        restores: has(LOCKSTEP, "v1alpha1", "SyncRestore"),
        assigns_users: found.has_group(OPENSHIFT),
        is_ipv6: std::env::var(API_HOST).is_ok_and(|host| is_ipv6(&host)),
    })
}

/// Of a version such as `v1.34.1-eks-1a2b3c`.
fn minor(version: &str) -> Option<u32> {
    version.split('.').nth(1)?.parse().ok()
}

fn is_ipv6(host: &str) -> bool {
    host.parse::<std::net::Ipv6Addr>().is_ok()
}

#[cfg(test)]
mod tests {
    #[test]
    fn families_of_addresses() {
        assert!(super::is_ipv6("fd00:10:96::1"));
        assert!(!super::is_ipv6("10.96.0.1"));
        assert!(!super::is_ipv6("api.example.com"));
    }
}
