//! Every object that a cluster owns.
//!
//! Invariants: pure, so the same cluster gives the same objects; and [`Objects`] is taken apart
//! without `..` where it is applied, so that an object cannot be forgotten. No field is used that
//! Kubernetes 1.20 does not know, unless a user sets it, because server-side apply refuses those.

mod access;
mod allowed_hosts;
mod budget;
mod cert_manager;
mod defaults;
mod encryption;
pub(crate) mod image_check;
mod keygen;
mod network;
mod oidc;
mod overlay;
mod pod;
mod separation;
mod service;
mod stateful_set;
mod tls;

use std::collections::BTreeMap;

use k8s_openapi::{
    api::{
        apps::v1::StatefulSet,
        core::v1::{Pod, Secret, Service, ServiceAccount},
        networking::v1::NetworkPolicy,
    },
    apimachinery::pkg::apis::meta::v1::{LabelSelector, ObjectMeta, OwnerReference},
};
use kube::{Resource as _, core::DynamicObject};

use super::{certificates::Renewed, plan::Plan, ports::CLIENT_PORT, validate::Valid};
use crate::{crd::v1alpha1::SyncCluster, served::Served};

pub(crate) use cert_manager::certificate_resource;
pub(crate) use encryption::encrypts;
pub(crate) use keygen::KEYGEN;
pub(crate) use network::pod_monitor_resource;
pub(super) use pod::has_second_seed;
pub(crate) use tls::{AUTHORITIES, ISSUERS, SEAL, TOKEN, monitor_secret, requires_tls, stage_of};
pub use tls::{admin_secret, authority_secret, client_secret, nodes_secret, speaks_tls};

/// The container that is a node.
pub const CONTAINER: &str = "lockstep";
/// The volume that keeps a node's data: the first part of its claims' names.
pub const VOLUME: &str = "data";
/// The label by which all that a cluster owns is found.
pub const INSTANCE_LABEL: &str = "app.kubernetes.io/instance";
/// On the StatefulSet: [`Valid::account_name`], if that is not the cluster's name.
pub const ACCOUNT_ANNOTATION: &str = "lockstep.dev/service-account";
/// Says who keeps an object.
pub const MANAGED_BY_LABEL: &str = "app.kubernetes.io/managed-by";
/// The value of [`MANAGED_BY_LABEL`], and the operator's field manager.
pub const MANAGER: &str = "lockstep-operator";
/// On a StatefulSet: the namespace and the name of the lease of the operators that keep it.
pub const OPERATOR_ANNOTATION: &str = "lockstep.dev/operator";
/// On a StatefulSet: the last spec that was valid, as JSON.
pub const SPEC_ANNOTATION: &str = "lockstep.dev/spec";
/// On a StatefulSet and its claims: the data shards that the cluster was made with.
pub const SHARDS_ANNOTATION: &str = "lockstep.dev/shards";
/// On a StatefulSet and its claims: the `lockShards` that the cluster was made with, if it had any.
pub const LOCK_SHARDS_ANNOTATION: &str = "lockstep.dev/lock-shards";
/// On a StatefulSet and its claims: the replication factor that the cluster was made with.
pub const REPLICATION_FACTOR_ANNOTATION: &str = "lockstep.dev/replication-factor";
/// On a StatefulSet and its claims: see [`Valid::has_default_memory`].
pub const DEFAULT_MEMORY_ANNOTATION: &str = "lockstep.dev/default-memory";
/// On a StatefulSet: see [`super::observed::Set::recorded`].
pub const REPLICAS_ANNOTATION: &str = "lockstep.dev/replicas";
/// On a StatefulSet: see [`super::observed::Set::leaving`].
pub const LEAVING_ANNOTATION: &str = "lockstep.dev/leaving";
/// On a StatefulSet: the class that it was created for, as JSON. A webhook may have put another into its claim template.
pub const STORAGE_CLASS_ANNOTATION: &str = "lockstep.dev/storage-class";
/// On a claim: see [`super::observed::Claim::is_retiring`].
pub const RETIRING_ANNOTATION: &str = "lockstep.dev/retiring";
/// On a SyncCluster: the id of the cluster, pinned by the operator, and changed by a person after a recovery. On a
/// claim: see [`super::observed::Claim::cluster`].
pub const CLUSTER_ID_ANNOTATION: &str = "lockstep.dev/cluster-id";
/// On a pod: the zone of its machine, empty if that names none. The node cannot read its machine's labels.
pub const ZONE_ANNOTATION: &str = "lockstep.dev/zone";
/// On a pod: the name of its machine, by which the nodes spread replicas.
pub const MACHINE_ANNOTATION: &str = "lockstep.dev/machine";
/// At a pod: its unique id, that of its claim, and the claim's [`EPOCH_ANNOTATION`] when the pod was new.
pub const VOLUME_ANNOTATION: &str = "lockstep.dev/volume";
/// At a claim: the cluster and node on it, and the highest epoch that the node has reported.
pub const EPOCH_ANNOTATION: &str = "lockstep.dev/epoch";
/// On a pod beyond `spec.nodes`. It is about to leave, so the scheduler does not count it when it spreads the others.
pub const EXTRA_LABEL: &str = "lockstep.dev/extra";
/// On a SyncCluster: see [`super::observed::Notes`].
pub const PLACEMENT_ANNOTATION: &str = "lockstep.dev/placement";
/// On a pod: changes with its certificates. A kubelet refreshes the files of a changed pod at once, not in a minute.
pub const CERTIFICATES_ANNOTATION: &str = "lockstep.dev/certificates";
/// On a claim: see [`super::observed::Claim::node_id`].
pub const NODE_ID_ANNOTATION: &str = "lockstep.dev/node-id";
/// On a claim whose node speaks TLS: a new SyncCluster on retained volumes goes on as they were.
pub const TLS_ANNOTATION: &str = "lockstep.dev/tls";
/// On a claim: the `NAMESPACE/NAME` of the SyncCluster that it has served.
pub const ORIGIN_ANNOTATION: &str = "lockstep.dev/origin";
/// On a claim whose node encrypts its data.
pub const ENCRYPTED_ANNOTATION: &str = "lockstep.dev/encrypted";
/// On a StatefulSet and its claims, until the backup that they start from is restored.
pub const RESTORING_ANNOTATION: &str = "lockstep.dev/restoring";
/// On a StatefulSet and its claims: see [`super::observed::Record::version`].
pub const CLUSTER_VERSION_ANNOTATION: &str = "lockstep.dev/cluster-version";
/// On a StatefulSet and its claims: see [`super::observed::Record::image`]. On a pod: its image before any webhook.
pub const IMAGE_ANNOTATION: &str = "lockstep.dev/image";
/// On a StatefulSet and its claims: see [`super::observed::Record::migrating_from`].
pub const MIGRATING_ANNOTATION: &str = "lockstep.dev/migrating-from";
/// On the pod that checks an image: the generation of the spec that it was made for.
pub const GENERATION_ANNOTATION: &str = "lockstep.dev/generation";
/// On pods that work for a cluster and are not its nodes: the name of that cluster.
pub const CLUSTER_LABEL: &str = "lockstep.dev/cluster";
/// On the Service of one node: the name of its cluster.
pub const NODE_SERVICE_LABEL: &str = "lockstep.dev/node-service";

/// On the CA's Secret and the claims, which may have no owner. Argo CD 2 takes such an object for part of the Application
/// that [`INSTANCE_LABEL`] names, and would prune it, or delete it with the Application.
pub(super) const ARGO_CD_ANNOTATIONS: [(&str, &str); 2] = [
    ("argocd.argoproj.io/compare-options", "IgnoreExtraneous"),
    (
        "argocd.argoproj.io/sync-options",
        "Prune=false,Delete=false",
    ),
];

/// Every object that a cluster owns.
#[derive(Clone, Debug)]
pub struct Objects {
    /// Certificates, the authority's first; none without TLS, or where nobody can issue any.
    pub secrets: Vec<Secret>,
    /// The pods that get a new [`CERTIFICATES_ANNOTATION`], with its value.
    pub news: BTreeMap<String, String>,
    /// What cert-manager is asked for; none if not wanted.
    pub certificate: Option<DynamicObject>,
    /// The pods' identity, which may do nothing.
    pub service_account: ServiceAccount,
    /// The names of the nodes.
    pub peers: Service,
    /// Where clients connect.
    pub clients: Service,
    /// Where clients reach single nodes; none if not wanted.
    pub node_services: Vec<Service>,
    /// How many nodes may be evicted at a time.
    pub budget: DynamicObject,
    /// Who may connect; none if not wanted.
    pub network_policy: Option<NetworkPolicy>,
    /// What Prometheus is told; none if not wanted or not served.
    pub pod_monitor: Option<DynamicObject>,
    /// The nodes; none while no image may run.
    pub stateful_set: Option<StatefulSet>,
    /// The pod that checks the wanted image, for when the plan starts it.
    pub image_check: Box<Pod>,
}

/// Why there are no objects.
#[derive(Debug, thiserror::Error)]
pub enum BuildError {
    /// What is laid over the pods' template makes no template.
    #[error("spec.podTemplate: merged into the template, it is not a valid pod: {0}")]
    Overlay(#[from] serde_json::Error),
    /// What is laid over the pods' template takes away what the operator needs.
    #[error(
        "spec.podTemplate: changes {0}, which the operator relies on: leave it out, or use the field of spec that is for it"
    )]
    Essential(String),
    /// What is laid over the pods' template has a field that pods do not have.
    #[error(
        "spec.podTemplate{0} is not a field of a pod template: correct its spelling or its place"
    )]
    Unknown(String),
}

/// Builds every object; `evictable` is how many nodes others may evict, `keeper` whose they are, and `certificates`
/// what the Secrets are to hold, if it is known.
///
/// # Errors
/// If `spec.podTemplate` does not fit.
pub fn build(
    valid: &Valid,
    plan: &Plan,
    served: Served,
    evictable: u32,
    keeper: &str,
    certificates: Option<&Renewed>,
) -> Result<Objects, BuildError> {
    let template = pod::template(valid, plan.release.image.as_ref(), served)?;
    Ok(Objects {
        image_check: Box::new(image_check::pod(valid, &template)),
        secrets: certificates.map_or_else(Vec::new, |made| tls::secrets(valid, made)),
        news: certificates
            .map(|made| made.news.clone())
            .unwrap_or_default(),
        certificate: cert_manager::certificate(valid),
        service_account: access::service_account(valid),
        peers: service::peers(valid),
        clients: service::clients(valid),
        node_services: service::nodes(valid, plan.replicas.max(valid.desired.nodes)),
        budget: budget::budget(valid, served, evictable),
        network_policy: (valid.spec.network_policy.enabled || valid.is_restoring)
            .then(|| network::policy(valid, keeper)),
        pod_monitor: (served.pod_monitor && valid.spec.monitoring.pod_monitor)
            .then(|| network::pod_monitor(valid)),
        stateful_set: plan
            .release
            .image
            .is_some()
            .then(|| stateful_set::stateful_set(valid, plan, template, keeper)),
    })
}

/// The name of the service that names the nodes.
#[must_use]
pub fn peers_name(cluster: &str) -> String {
    format!("{cluster}-peers")
}

/// The name by which a pod is reached.
#[must_use]
pub fn pod_host(valid: &Valid, pod: &str) -> String {
    format!("{pod}.{}.{}.svc", peers_name(&valid.name), valid.namespace)
}

/// The name by which clients outside reach a pod, if it has one.
pub(super) fn external_host(valid: &Valid, pod: &str) -> Option<String> {
    Some(format!(
        "{pod}.{}",
        valid.spec.service.node_domain.as_ref()?
    ))
}

/// Where clients connect.
#[must_use]
pub fn endpoint(valid: &Valid) -> String {
    format!("{}.{}.svc:{CLIENT_PORT}", valid.name, valid.namespace)
}

/// The labels that select a cluster's pods.
#[must_use]
pub fn selector(cluster: &str) -> BTreeMap<String, String> {
    [
        ("app.kubernetes.io/name", "lockstep"),
        ("app.kubernetes.io/component", "node"),
        (INSTANCE_LABEL, cluster),
    ]
    .map(|(key, value)| (key.to_owned(), value.to_owned()))
    .into()
}

/// The labels of everything that a cluster owns.
fn labels(valid: &Valid) -> BTreeMap<String, String> {
    let mut labels = valid.spec.inherited_labels.clone();
    labels.extend(selector(&valid.name));
    labels.insert(MANAGED_BY_LABEL.to_owned(), MANAGER.to_owned());
    labels
}

/// Whose an object is: deleted with it. The owner's deletion is not blocked until then, which would take a
/// right to its finalizers that nothing else needs.
#[must_use]
pub fn owner(name: &str, uid: &str) -> OwnerReference {
    OwnerReference {
        api_version: SyncCluster::api_version(&()).into_owned(),
        kind: SyncCluster::kind(&()).into_owned(),
        name: name.to_owned(),
        uid: uid.to_owned(),
        controller: Some(true),
        block_owner_deletion: None,
    }
}

fn metadata(valid: &Valid, name: String) -> ObjectMeta {
    ObjectMeta {
        name: Some(name),
        namespace: Some(valid.namespace.clone()),
        labels: Some(labels(valid)),
        owner_references: Some(vec![owner(&valid.name, &valid.uid)]),
        ..ObjectMeta::default()
    }
}

/// A list as Kubernetes has it: left out if it is empty.
fn non_empty<T: Clone>(items: &[T]) -> Option<Vec<T>> {
    (!items.is_empty()).then(|| items.to_vec())
}

fn label_selector(cluster: &str) -> LabelSelector {
    LabelSelector {
        match_labels: Some(selector(cluster)),
        match_expressions: None,
    }
}

#[cfg(test)]
mod tests;
