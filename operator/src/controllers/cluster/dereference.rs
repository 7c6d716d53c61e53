//! Reads everything that a decision depends on.
//!
//! Invariant: all of it is read from the API server and from the members at the time, and nothing from
//! a cache, because volumes are deleted by it. Pods are read before volumes, so that every pod that is
//! seen has had its volume asked for.

mod belongings;
mod founded;
mod placement;
mod pod_defaults;
mod pods;
mod releases;
mod secrets;
mod tls;

use std::collections::BTreeMap;

use k8s_openapi::{
    api::{
        apps::v1::StatefulSet,
        core::v1::{
            PersistentVolumeClaim, Pod as KubePod, PodTemplateSpec, Service, ServiceAccount,
        },
    },
    apimachinery::pkg::apis::meta::v1::ObjectMeta,
};
use kube::{Api, Client, ResourceExt as _, core::PartialObjectMeta, runtime::reflector::ObjectRef};

use super::{
    adoption::Adoption,
    build::{
        ACCOUNT_ANNOTATION, CLUSTER_ID_ANNOTATION, INSTANCE_LABEL, LEAVING_ANNOTATION,
        MANAGED_BY_LABEL, MANAGER, NODE_ID_ANNOTATION, OPERATOR_ANNOTATION, REPLICAS_ANNOTATION,
        REPLICATION_FACTOR_ANNOTATION, RETIRING_ANNOTATION, SPEC_ANNOTATION,
        STORAGE_CLASS_ANNOTATION, has_second_seed, peers_name, selector,
    },
    certificates,
    identity::{ClusterId, Electorate},
    machines::Unzoned,
    observed::{Claim, Observed, Ordinal, Set},
    restore::{self, Restore},
    validate::{Founded, bytes},
};
use crate::{
    context::Context,
    crd::v1alpha1::{SyncCluster, SyncClusterSpec},
    members::{self, Address, Credentials, Door},
};
use belongings::belongings;
use founded::{founded, has_default_memory};
use pod_defaults::PodDefaults;
use pods::Sight;
pub(crate) use secrets::credentials;

/// Everything that was read.
#[derive(Debug)]
pub struct Dereferenced {
    /// As plain data.
    pub observed: Observed,
    /// What is for ever, if the cluster was made.
    pub founded: Option<Founded>,
    /// See [`Valid::has_default_memory`](super::validate::Valid::has_default_memory).
    pub has_default_memory: bool,
    /// See [`Valid::account_name`](super::validate::Valid::account_name).
    pub account_name: String,
    /// The StatefulSet's unique id, if there is one.
    pub set_uid: Option<String>,
    /// Its pods' template.
    pub template: Option<PodTemplateSpec>,
    /// The unique id of the pod that checks an image, if there is one.
    pub check_uid: Option<String>,
    /// The version of the SyncCluster whose annotations were read.
    pub cluster_version: String,
    /// Where nodes may be asked, the ready ones first.
    pub doors: Vec<Door>,
    /// Where members of this cluster have answered.
    pub addresses: Vec<Address>,
    /// Whose volumes are deleted with the cluster.
    pub owned_claims: Vec<u32>,
    /// The volume claims as they are.
    pub volumes: BTreeMap<Ordinal, PersistentVolumeClaim>,
    /// What is left of the restore that the cluster starts from.
    pub restore: Option<Restore>,
    /// What shows that objects were restored.
    pub adoption: Adoption,
    /// Pods that are yet to be told their machines' zones.
    pub unzoned: Vec<Unzoned>,
    /// Which operators keep the cluster, if any do.
    pub keeper: Option<String>,
    /// The last spec that was valid, as it was noted at the StatefulSet.
    pub last_spec: Option<SyncClusterSpec>,
    /// What its Secrets hold, if it has or is to have TLS.
    pub certificates: certificates::Seen,
    /// What its pods get where the spec says nothing.
    pub(crate) pod_defaults: PodDefaults,
}

/// Why not everything could be read.
#[derive(Debug, thiserror::Error)]
pub enum DereferenceError {
    /// The API server did not answer as it should.
    #[error("cannot read {what}: {}", crate::kubernetes::describe(.source))]
    Unreadable {
        /// What was asked for.
        what: &'static str,
        /// Why not.
        source: Box<kube::Error>,
    },
    /// The SyncCluster is gone, or another one has its name.
    #[error("the SyncCluster is gone")]
    Gone,
    /// The watch has yet to bring the newest spec, which may say to leave alone what this one would delete.
    #[error("the SyncCluster has a newer spec")]
    Superseded,
    /// There is an object of that name that is not this cluster's.
    #[error(
        "there is a {kind} {name} already that does not belong to this SyncCluster: create the cluster under another name, or delete that object if nothing uses it"
    )]
    Foreign {
        /// What it is.
        kind: &'static str,
        /// Its name.
        name: String,
    },
}

fn unreadable(what: &'static str) -> impl Fn(kube::Error) -> DereferenceError {
    move |source| DereferenceError::Unreadable {
        what,
        source: Box::new(source),
    }
}

/// Reads everything.
///
/// # Errors
/// If something cannot be read, or a name is taken.
pub async fn dereference(
    context: &Context,
    cluster: &SyncCluster,
) -> Result<Dereferenced, DereferenceError> {
    let (client, memory, name) = (&context.client, &context.memory, cluster.name_any());
    let namespace = cluster.namespace().unwrap_or_default();
    let uid = cluster.metadata.uid.clone().unwrap_or_default();
    let live = live(client, cluster).await?;
    let (set, account_name) = own_set(client, &namespace, &name, &uid).await?;
    let set = set.as_ref();
    let own = belongings(client, &namespace, cluster, set).await?;
    let (pods, volumes) = (own.pods, own.volumes);
    let shown = credentials(client, &namespace, &name, &pods).await;
    let shown = shown.map_err(unreadable("the operator's certificate"))?;
    let doors = doors(&pods, &name, shown.as_ref());
    let founded = founded(&name, set, &pods, &volumes);
    let offers = tls::offers(set, &pods);
    let last_spec = set.and_then(last_spec);
    let last = last_spec.as_ref();
    let adoption = Adoption::read(&live.metadata, set);
    let restore = restore::observe(client, cluster, last, set, &volumes, &adoption);
    let restore = Box::pin(restore).await;
    let pinned = noted_cluster(&live);
    let answers = members::ask(&doors, &name, pinned.as_ref()).await;
    let heard = members::hear(answers, &name, pinned.as_ref(), electorate(cluster, set));
    let by_ordinal = by_ordinal(&pods, &name);
    let this = ObjectRef::from_obj(cluster);
    let sight = Sight::new(client, &this, memory);
    let mut observed_pods = sight.pods(&by_ordinal, &volumes).await;
    let uncreated = sight.uncreated(set, &mut observed_pods).await;
    let owned = volumes.iter().filter(|(_, claim)| is_owned(*claim, &uid));
    let claims = observe_claims(&volumes, set, &by_ordinal);
    let (releases, check_uid) = releases::read(&sight, cluster, set, &volumes).await?;
    let (placement, unzoned) = placement::read(client, &live, cluster, set, &by_ordinal).await;
    Ok(Dereferenced {
        pod_defaults: PodDefaults::read(context, cluster, &account_name).await?,
        account_name,
        adoption,
        check_uid,
        certificates: secrets::read(&sight, cluster, last, founded.as_ref(), offers, &pods).await?,
        founded,
        has_default_memory: has_default_memory(set, &pods, &volumes),
        set_uid: set.and_then(|set| set.metadata.uid.clone()),
        template: set.and_then(|set| Some(set.spec.as_ref()?.template.clone())),
        owned_claims: owned.map(|(ordinal, _)| *ordinal).collect(),
        restore: restore.map_err(unreadable("the state of the restore"))?,
        unzoned,
        keeper: set.and_then(|set| annotated(set, OPERATOR_ANNOTATION)),
        last_spec,
        observed: Observed {
            set: set.map(observe_set),
            steady: sight.steady(&observed_pods, &claims),
            pods: observed_pods,
            uncreated,
            planned: BTreeMap::new(),
            claims,
            foreign_claims: own.foreign,
            refused_growth: memory.refused_growth(sight.cluster),
            identity: heard.identity,
            strangers: heard.strangers,
            members: heard.members,
            releases,
            placement,
        },
        cluster_version: live.metadata.resource_version.unwrap_or_default(),
        volumes,
        doors,
        addresses: heard.addresses,
    })
}

fn by_ordinal<'a>(pods: &'a [KubePod], cluster: &str) -> BTreeMap<Ordinal, &'a KubePod> {
    let numbered = |pod: &'a KubePod| Some((members::ordinal(&pod.name_any(), cluster)?, pod));
    pods.iter().filter_map(numbered).collect()
}

/// What the API server says of the SyncCluster itself, now: which cluster is believed depends on it.
async fn live(
    client: &Client,
    cluster: &SyncCluster,
) -> Result<PartialObjectMeta<SyncCluster>, DereferenceError> {
    let namespace = cluster.namespace().unwrap_or_default();
    let clusters: Api<SyncCluster> = Api::namespaced(client.clone(), &namespace);
    let live = clusters.get_metadata_opt(&cluster.name_any()).await;
    let live = live.map_err(unreadable("the SyncCluster"))?;
    let live = live.filter(|live| {
        live.metadata.uid == cluster.metadata.uid && live.metadata.deletion_timestamp.is_none()
    });
    let live = live.ok_or(DereferenceError::Gone)?;
    if live.metadata.generation > cluster.metadata.generation {
        return Err(DereferenceError::Superseded);
    }
    Ok(live)
}

/// The StatefulSet, if there is one, and the name of the ServiceAccount. Without a set, checks that nothing is in its way.
async fn own_set(
    client: &Client,
    namespace: &str,
    name: &str,
    uid: &str,
) -> Result<(Option<StatefulSet>, String), DereferenceError> {
    let sets: Api<StatefulSet> = Api::namespaced(client.clone(), namespace);
    let set = sets.get_opt(name).await;
    let set = set.map_err(unreadable("the StatefulSet"))?;
    match &set {
        Some(set) if !is_ours(&set.metadata, name, uid) => Err(DereferenceError::Foreign {
            kind: "StatefulSet",
            name: name.to_owned(),
        }),
        Some(found) => {
            let account = annotated(found, ACCOUNT_ANNOTATION).unwrap_or_else(|| name.to_owned());
            Ok((set, account))
        }
        None => Ok((None, refuse_foreign(client, namespace, name, uid).await?)),
    }
}

/// Those whose answers say which cluster it is.
fn electorate(cluster: &SyncCluster, set: Option<&StatefulSet>) -> Electorate {
    let observed = set.map(observe_set);
    let founded = set.and_then(|set| annotated(set, REPLICATION_FACTOR_ANNOTATION));
    Electorate {
        pods: observed.map_or(cluster.spec.nodes, |set| {
            set.recorded.unwrap_or(set.replicas)
        }),
        founders: founded.unwrap_or(cluster.spec.replication_factor),
    }
}

pub(super) fn is_labelled(object: &impl kube::ResourceExt, cluster: &str) -> bool {
    let labels = object.labels();
    let mut wanted = selector(cluster).into_iter();
    wanted.all(|(key, value)| labels.get(&key) == Some(&value))
}

fn last_spec(set: &StatefulSet) -> Option<SyncClusterSpec> {
    serde_json::from_str(set.annotations().get(SPEC_ANNOTATION)?).ok()
}

/// What a cluster's pods cannot do without has to be its own before the first of them is made. Returns the name of
/// its ServiceAccount.
async fn refuse_foreign(
    client: &Client,
    namespace: &str,
    cluster: &str,
    uid: &str,
) -> Result<String, DereferenceError> {
    let peers = peers_name(cluster);
    let services: Api<Service> = Api::namespaced(client.clone(), namespace);
    let accounts: Api<ServiceAccount> = Api::namespaced(client.clone(), namespace);
    let found = [
        ("Service", cluster, services.get_metadata_opt(cluster).await),
        ("Service", &peers, services.get_metadata_opt(&peers).await),
    ];
    for (kind, name, found) in found {
        refuse(kind, name, cluster, uid, found)?;
    }
    let mut name = cluster.to_owned();
    let mut account = accounts.get_metadata_opt(&name).await;
    // Installed charts keep their objects' names, so it is the cluster that takes others.
    if matches!(&account, Ok(Some(found)) if is_from_chart(found)) {
        name.push_str("-nodes");
        account = accounts.get_metadata_opt(&name).await;
    }
    refuse("ServiceAccount", &name, cluster, uid, account)?;
    Ok(name)
}

fn is_from_chart(account: &PartialObjectMeta<ServiceAccount>) -> bool {
    let application = account.labels().get("app.kubernetes.io/name");
    application.is_some_and(|name| name == "lockstep-operator")
}

fn refuse<K>(
    kind: &'static str,
    name: &str,
    cluster: &str,
    uid: &str,
    found: kube::Result<Option<PartialObjectMeta<K>>>,
) -> Result<(), DereferenceError> {
    match found.map_err(unreadable("the objects of the cluster's name"))? {
        Some(found) if !is_ours(&found.metadata, cluster, uid) => Err(DereferenceError::Foreign {
            kind,
            name: name.to_owned(),
        }),
        Some(_) | None => Ok(()),
    }
}

/// True if the cluster is the object's controller: being one of several owners is not enough, for those who are
/// not the controller leave it alone. Or if nobody is, and it has our labels: so it is left by a deletion of
/// the SyncCluster that orphans what belongs to it.
pub(super) fn is_ours(object: &ObjectMeta, cluster: &str, uid: &str) -> bool {
    let owners = object.owner_references.iter().flatten();
    let mut controllers = owners.filter(|owner| owner.controller == Some(true));
    if let Some(owner) = controllers.next() {
        return owner.uid == uid;
    }
    let labelled = |key: &str, value: &str| {
        let labels = object.labels.as_ref();
        labels
            .and_then(|labels| labels.get(key))
            .map(String::as_str)
            == Some(value)
    };
    labelled(MANAGED_BY_LABEL, MANAGER) && labelled(INSTANCE_LABEL, cluster)
}

fn is_owned(object: &impl kube::ResourceExt, uid: &str) -> bool {
    object
        .owner_references()
        .iter()
        .any(|owner| owner.uid == uid)
}

pub(super) fn annotated<T: std::str::FromStr>(
    object: &impl kube::ResourceExt,
    key: &str,
) -> Option<T> {
    object.annotations().get(key)?.parse().ok()
}

fn noted_cluster(object: &impl kube::ResourceExt) -> Option<ClusterId> {
    ClusterId::parse(object.annotations().get(CLUSTER_ID_ANNOTATION)?)
}

fn storage_template(set: &StatefulSet) -> Option<&PersistentVolumeClaim> {
    set.spec.as_ref()?.volume_claim_templates.as_ref()?.first()
}

/// What a claim asks for, as Kubernetes spells it.
fn size(claim: &PersistentVolumeClaim) -> Option<&str> {
    let requests = claim.spec.as_ref()?.resources.as_ref()?.requests.as_ref()?;
    Some(&requests.get("storage")?.0)
}

fn storage_class(claim: &PersistentVolumeClaim) -> Option<String> {
    claim.spec.as_ref()?.storage_class_name.clone()
}

/// Where it is not noted, the template has to tell.
fn requested_class(set: &StatefulSet) -> Option<String> {
    let noted = set.annotations().get(STORAGE_CLASS_ANNOTATION);
    noted
        .and_then(|json| serde_json::from_str(json).ok())
        .unwrap_or_else(|| storage_template(set).and_then(storage_class))
}

/// What a claim asks for, in bytes.
pub(super) fn requested(claim: &PersistentVolumeClaim) -> Option<u64> {
    bytes(size(claim)?)
}

fn capacity(claim: &PersistentVolumeClaim) -> Option<u64> {
    bytes(&claim.status.as_ref()?.capacity.as_ref()?.get("storage")?.0)
}

fn observe_set(set: &StatefulSet) -> Set {
    let spec = set.spec.as_ref();
    let status = set.status.as_ref();
    let pod = spec.and_then(|spec| spec.template.spec.as_ref());
    Set {
        replicas: spec
            .and_then(|spec| u32::try_from(spec.replicas?).ok())
            .unwrap_or(0),
        recorded: annotated(set, REPLICAS_ANNOTATION),
        revision: status
            .and_then(|status| status.update_revision.clone())
            .unwrap_or_default(),
        image: releases::noted_image(set).unwrap_or_else(|| releases::node_image(pod)),
        is_current: status.is_some_and(|status| {
            status.observed_generation == set.metadata.generation
                && status.update_revision.is_some()
        }),
        storage_bytes: storage_template(set).and_then(requested).unwrap_or(0),
        storage_class: requested_class(set),
        has_second_seed: pod.is_some_and(has_second_seed),
        leaving: annotated(set, LEAVING_ANNOTATION),
        is_terminating: set.metadata.deletion_timestamp.is_some(),
    }
}

fn observe_claims(
    volumes: &BTreeMap<Ordinal, PersistentVolumeClaim>,
    set: Option<&StatefulSet>,
    pods: &BTreeMap<Ordinal, &KubePod>,
) -> BTreeMap<Ordinal, Claim> {
    let claims = volumes.iter().map(|(ordinal, claim)| {
        let pod = pods.get(ordinal).copied();
        (*ordinal, observe_claim(claim, set, pod))
    });
    claims.collect()
}

/// A pod that is newer than the condition has had its restart, and another would not help.
fn awaits_restart(claim: &PersistentVolumeClaim, pod: &KubePod) -> bool {
    let conditions = claim.status.iter().flat_map(|status| &status.conditions);
    conditions.flatten().any(|condition| {
        let since = &condition.last_transition_time;
        condition.type_ == "FileSystemResizePending"
            && condition.status == "True"
            && (since.is_none() || pod.metadata.creation_timestamp <= *since)
    })
}

fn observe_claim(
    claim: &PersistentVolumeClaim,
    set: Option<&StatefulSet>,
    pod: Option<&KubePod>,
) -> Claim {
    let capacity = capacity(claim);
    let has_source = claim.spec.as_ref().is_some_and(|spec| {
        spec.volume_name.is_some()
            || spec.selector.is_some()
            || spec.data_source.is_some()
            || spec.data_source_ref.is_some()
    });
    Claim {
        name: claim.name_any(),
        uid: claim.metadata.uid.clone().unwrap_or_default(),
        // What cannot be read is beyond all sizes, and so is never enlarged.
        requested_bytes: requested(claim).unwrap_or(u64::MAX),
        awaits_restart: pod.is_some_and(|pod| awaits_restart(claim, pod)),
        is_blank: capacity.is_none() && !has_source,
        capacity_bytes: capacity.unwrap_or(0),
        class: storage_class(claim),
        predates_set: set.is_none_or(|set| claim.creation_timestamp() <= set.creation_timestamp()),
        is_retiring: claim.annotations().contains_key(RETIRING_ANNOTATION),
        is_terminating: claim.metadata.deletion_timestamp.is_some(),
        node_id: annotated(claim, NODE_ID_ANNOTATION),
        cluster: noted_cluster(claim),
    }
}

/// Where pods that run may be asked, the ready ones first, and what is shown to those that speak TLS.
pub(crate) fn doors(
    pods: &[KubePod],
    cluster: &str,
    credentials: Option<&Credentials>,
) -> Vec<Door> {
    let mut found: Vec<(bool, Ordinal, String)> = pods
        .iter()
        .filter_map(|pod| {
            let ordinal = members::ordinal(&pod.name_any(), cluster)?;
            let status = pod.status.as_ref()?;
            let is_ready = status
                .conditions
                .iter()
                .flatten()
                .any(|condition| condition.type_ == "Ready" && condition.status == "True");
            Some((!is_ready, ordinal, status.pod_ip.clone()?))
        })
        .collect();
    found.sort();
    let doors = found.into_iter();
    doors
        .map(|(_, ordinal, host)| Door {
            ordinal,
            address: Address::new(host, credentials.cloned()),
        })
        .collect()
}

#[cfg(test)]
mod tests;
