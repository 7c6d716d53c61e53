//! Settles what a restored SyncCluster runs on, before anything is applied: its old volumes, or new ones.
//!
//! Invariants: the pinned id is dropped only if no volume is left, or if the object was restored, has never heard its cluster
//! since, and all pods agree on another. Nothing here deletes anything.

use std::time::Duration;

use k8s_openapi::api::apps::v1::StatefulSet;
use kube::{
    ResourceExt as _,
    api::{ObjectMeta, Patch, PatchParams},
    runtime::{controller::Action as Requeue, events::EventType, reflector::ObjectRef},
};
use serde_json::{Value, json};

use super::{
    AFTER_ACTION, ReconcileError, WHILE_STUCK, WHILE_WAITING,
    build::{
        CLUSTER_ID_ANNOTATION, INSTANCE_LABEL, ORIGIN_ANNOTATION, RESTORING_ANNOTATION,
        TLS_ANNOTATION,
    },
    certificates::CLIENTS,
    dereference::Dereferenced,
    identity::{ClusterId, Identity},
    observed::Observed,
    report::{loose, publish, write_status},
    status::{ADOPTING, Outcome},
};
use crate::{
    context::Context,
    crd::v1alpha1::{DesiredState, SyncCluster},
    kubernetes,
};

/// How long a restored object waits for the claims and Secrets that are restored with it, before new ones take their names.
pub(crate) const GRACE_PERIOD: Duration = Duration::from_secs(30);
/// On a restored SyncCluster, until its nodes have answered: one of the next two values.
const ANNOTATION: &str = "lockstep.dev/adopting";
const UNCONFIRMED: &str = "Unconfirmed";
const NEW_VOLUMES: &str = "NewVolumes";

/// What the SyncCluster and its StatefulSet show of a restore.
#[derive(Debug)]
pub struct Adoption {
    state: Option<String>,
    is_set_owned: bool,
    is_set_restoring: bool,
    /// The namespace in the addresses that the StatefulSet gives its pods.
    set_namespace: Option<String>,
}

impl Adoption {
    pub(super) fn read(cluster: &ObjectMeta, set: Option<&StatefulSet>) -> Self {
        Self {
            state: cluster
                .annotations
                .as_ref()
                .and_then(|all| all.get(ANNOTATION).cloned()),
            is_set_owned: set.is_some_and(|set| !set.owner_references().is_empty()),
            is_set_restoring: set
                .is_some_and(|set| set.annotations().contains_key(RESTORING_ANNOTATION)),
            set_namespace: set.and_then(advertised_namespace),
        }
    }

    /// The volumes were empty, whatever the annotations of the StatefulSet and the claims say.
    pub(super) fn has_new_volumes(&self) -> bool {
        self.state.as_deref() == Some(NEW_VOLUMES)
    }
}

fn advertised_namespace(set: &StatefulSet) -> Option<String> {
    let containers = &set.spec.as_ref()?.template.spec.as_ref()?.containers;
    let mut variables = containers.iter().flat_map(|one| one.env.iter().flatten());
    let address = variables.find(|one| one.name == "LOCKSTEP_PEER_ADVERTISE")?;
    let (host, _) = address.value.as_ref()?.rsplit_once(".svc:")?;
    Some(host.rsplit_once('.')?.1.to_owned())
}

enum Step {
    /// Remember that the object was restored: its missing status shows that only once.
    Mark,
    Wait,
    /// The volumes are those of this other `NAMESPACE/NAME`.
    Refuse(String),
    DropId {
        /// There are volumes, and they were empty.
        has_new_volumes: bool,
    },
    Unmark,
}

/// `waited`: for how long this operator has known the object.
fn plan(cluster: &SyncCluster, seen: &Dereferenced, waited: Duration) -> Option<Step> {
    let (adoption, observed) = (&seen.adoption, &seen.observed);
    let is_pinned = matches!(observed.identity, Identity::Pinned(_));
    let (is_marked, is_heard) = (adoption.state.is_some(), observed.members.is_some());
    let is_early = waited < GRACE_PERIOD && !adoption.is_set_owned && is_incomplete(cluster, seen);
    // The CRD gives a new object a status, but no conditions.
    let is_new = cluster
        .status
        .as_ref()
        .is_none_or(|status| status.conditions.is_empty());
    if is_pinned && !is_marked && is_new && (is_early || !is_heard) {
        return Some(Step::Mark);
    }
    if cluster.spec.state == DesiredState::Paused {
        return None;
    }
    if let Some(origin) = other_origin(cluster, seen) {
        return Some(Step::Refuse(origin));
    }
    if !is_pinned {
        return None;
    }
    if is_marked && is_early {
        return Some(Step::Wait);
    }
    if is_heard {
        let is_noted = seen.restore.is_none() || adoption.is_set_restoring;
        return (is_marked && is_noted).then_some(Step::Unmark);
    }
    let is_empty = observed.claims.is_empty()
        && observed.pods.is_empty()
        && observed.set.as_ref().is_none_or(|set| set.replicas == 0);
    if is_empty && cluster.spec.state == DesiredState::Running {
        return Some(Step::DropId {
            has_new_volumes: false,
        });
    }
    let id = unanimous(observed).filter(|_| is_marked)?;
    // Claims that know this id have served under it: only the SyncCluster is out of date.
    let has_new_volumes = observed
        .claims
        .values()
        .all(|claim| claim.cluster.as_ref() != Some(id));
    Some(Step::DropId { has_new_volumes })
}

/// Whether a claim or Secret is missing that cannot be made again as it was.
fn is_incomplete(cluster: &SyncCluster, seen: &Dereferenced) -> bool {
    let secrets = &seen.certificates;
    let had_tls = seen
        .volumes
        .values()
        .any(|claim| claim.annotations().contains_key(TLS_ANNOTATION));
    let has_secrets = secrets.held.seal.is_some()
        && secrets.held.clients.len() == CLIENTS.len()
        && (secrets.authority.is_some() || !secrets.given.is_empty());
    seen.volumes.len() < cluster.spec.nodes as usize || (had_tls && !has_secrets)
}

/// The other cluster that every pod answers for.
fn unanimous(observed: &Observed) -> Option<&ClusterId> {
    let id = &observed.strangers.first()?.cluster;
    let agreeing = observed.strangers.iter().filter(|pod| pod.cluster == *id);
    (agreeing.count() == observed.set.as_ref()?.replicas as usize).then_some(id)
}

/// Where the volumes have served, if not here. If they do not note it, their StatefulSet has to tell.
fn other_origin(cluster: &SyncCluster, seen: &Dereferenced) -> Option<String> {
    let name = cluster.name_any();
    let here = format!("{}/{name}", cluster.namespace()?);
    let of_set = seen
        .adoption
        .set_namespace
        .as_ref()
        .filter(|_| !seen.adoption.is_set_owned);
    seen.volumes.values().find_map(|claim| {
        let notes = claim.annotations();
        notes.get(CLUSTER_ID_ANNOTATION)?;
        let noted = notes.get(ORIGIN_ANNOTATION).cloned();
        noted
            .or_else(|| Some(format!("{}/{name}", of_set?)))
            .filter(|origin| *origin != here)
    })
}

/// Takes the next step, if there is one. The reconcile ends then.
pub(super) async fn advance(
    cluster: &SyncCluster,
    context: &Context,
    seen: &Dereferenced,
) -> Result<Option<Requeue>, ReconcileError> {
    let this = ObjectRef::from_obj(cluster);
    let waited = context
        .memory
        .count_settled(&this, "adoption", &cluster.metadata.uid);
    let annotations = match plan(cluster, seen, waited) {
        None => return Ok(None),
        Some(Step::Mark) => json!({ANNOTATION: UNCONFIRMED}),
        Some(Step::Unmark) => json!({ANNOTATION: null}),
        Some(Step::Wait) => {
            let why = format!(
                "this object was restored: waiting up to {} s for its volume claims and Secrets",
                GRACE_PERIOD.as_secs()
            );
            write_status(cluster, context, &Outcome::Adopting(&why)).await?;
            return Ok(Some(Requeue::requeue(WHILE_WAITING)));
        }
        Some(Step::Refuse(origin)) => {
            let why = format!(
                "the volumes come from the SyncCluster {origin}, and hold its addresses and identity, so they cannot run here. Restore them under that namespace and name. Or set spec.bootstrap to a backup, and delete these copies: kubectl --namespace {} delete statefulset,pod,pvc --selector app.kubernetes.io/name=lockstep,{INSTANCE_LABEL}={}",
                cluster.namespace().unwrap_or_default(),
                cluster.name_any()
            );
            write_status(cluster, context, &Outcome::VolumesMoved(&why)).await?;
            return Ok(Some(Requeue::requeue(WHILE_STUCK)));
        }
        Some(Step::DropId { has_new_volumes }) => {
            let why = "no volume holds the cluster that this object had, so it gets a new id";
            // Unavailable first: a queue or a user that is created now would make the cluster refuse its backup.
            if cluster
                .status
                .as_ref()
                .is_none_or(|status| status.phase != ADOPTING)
            {
                write_status(cluster, context, &Outcome::Adopting(why)).await?;
                return Ok(Some(Requeue::requeue(AFTER_ACTION)));
            }
            publish(context, cluster, EventType::Warning, "NewClusterId", why).await;
            json!({CLUSTER_ID_ANNOTATION: null, ANNOTATION: has_new_volumes.then_some(NEW_VOLUMES)})
        }
    };
    annotate(cluster, context, &seen.cluster_version, &annotations).await?;
    Ok(Some(Requeue::requeue(AFTER_ACTION)))
}

async fn annotate(
    cluster: &SyncCluster,
    context: &Context,
    version: &str,
    annotations: &Value,
) -> Result<(), ReconcileError> {
    let patch =
        Patch::Merge(json!({"metadata": {"resourceVersion": version, "annotations": annotations}}));
    let clusters = loose(context, &cluster.namespace().unwrap_or_default());
    match clusters
        .patch_metadata(&cluster.name_any(), &PatchParams::default(), &patch)
        .await
    {
        Ok(_) => Ok(()),
        // It is gone, or has changed: the next reconcile decides again.
        Err(kube::Error::Api(answer)) if matches!(answer.code, 404 | 409) => Ok(()),
        Err(error) => Err(ReconcileError::Failed(format!(
            "cannot annotate the SyncCluster: {}",
            kubernetes::describe(&error)
        ))),
    }
}
