//! The one action of a plan.
//!
//! Invariant: an action that was carried out, or half carried out, may be carried out again.

use k8s_openapi::api::{
    apps::v1::StatefulSet,
    core::v1::{PersistentVolumeClaim, Pod},
};
use kube::{
    Api, Client,
    api::{DeleteParams, Patch, PatchParams, Preconditions, PropagationPolicy},
};
use serde::de::DeserializeOwned;
use serde_json::json;

use super::{VOLUME_MANAGER, claim_name, is_gone, is_outdated};
use crate::{
    controllers::cluster::{
        build::{CLUSTER_ID_ANNOTATION, MANAGER, NODE_ID_ANNOTATION, RETIRING_ANNOTATION},
        dereference::{Dereferenced, requested},
        identity::ClusterId,
        plan::Action,
        validate::{Valid, quantity},
    },
    crd::v1alpha1::SyncCluster,
    members::{self, Addressees, Change, ChangeError},
    served::Served,
};

/// Why an action was not carried out.
#[derive(Debug, thiserror::Error)]
pub enum ActionError {
    /// The API server refuses.
    #[error("Kubernetes refused to {what}: {}", crate::kubernetes::describe(.source))]
    Refused {
        /// What was asked for.
        what: &'static str,
        /// Its answer.
        source: Box<kube::Error>,
    },
    /// The members refuse.
    #[error(transparent)]
    Members(#[from] ChangeError),
    /// Another eviction is under way.
    #[error(
        "pod {0} is not evicted now, because the PodDisruptionBudget does not allow another one to be away"
    )]
    BudgetSpent(String),
    /// The API server accepts a size, and stores another.
    #[error(
        "the claim {0} does not keep the size that it is given: see whether an admission webhook changes it"
    )]
    SizeNotKept(String),
}

fn refused(what: &'static str) -> impl Fn(kube::Error) -> ActionError {
    move |source| ActionError::Refused {
        what,
        source: Box::new(source),
    }
}

/// Carries an action out.
///
/// # Errors
/// If Kubernetes or the members refuse; it is decided anew then.
pub async fn carry_out(
    client: &Client,
    valid: &Valid,
    seen: &Dereferenced,
    served: Served,
    action: &Action,
) -> Result<(), ActionError> {
    let hands = Hands {
        client,
        valid,
        seen,
    };
    match action {
        // The StatefulSet was applied with the new number.
        Action::Resize { .. } | Action::UndoScale { .. } | Action::StopAll(_) => Ok(()),
        Action::RaiseVersion { to, .. } => hands.change(Change::RaiseVersion(*to)).await,
        Action::Drain { node, .. } => hands.change(Change::Drain(*node)).await,
        Action::Activate { node, .. } | Action::Reinstate { node, .. } => {
            hands.change(Change::Activate(*node)).await
        }
        Action::Replace { node, volume, .. } => {
            if let Some(ordinal) = volume {
                hands
                    .mark_volume(*ordinal, NODE_ID_ANNOTATION, Some(*node))
                    .await?;
            }
            hands.change(Change::Replace(*node)).await
        }
        Action::RetireVolume { node, ordinal, .. } => hands.retire_volume(*ordinal, *node).await,
        Action::KeepVolume { node, ordinal } => hands.keep_volume(*ordinal, *node).await,
        Action::Remove { node, .. } => hands.change(Change::Remove(*node)).await,
        Action::PinCluster(id) => hands.pin(id).await,
        Action::DiscardVolume {
            ordinal,
            claim_uid,
            pod_uid,
        } => {
            hands
                .discard_volume(*ordinal, claim_uid, pod_uid.as_deref())
                .await
        }
        Action::ReleasePod {
            ordinal,
            uid,
            version,
        } => hands.release_pod(*ordinal, uid, version).await,
        Action::RestartPod {
            ordinal,
            uid,
            node,
            asks_budget,
            is_healthy,
        } => {
            let budget = asks_budget.then_some(served);
            hands
                .restart_pod(*ordinal, uid, *node, budget, *is_healthy)
                .await
        }
        Action::GrowVolumes { ordinals, bytes } => hands.grow_volumes(ordinals, *bytes).await,
        Action::RecreateSet => {
            let sets: Api<StatefulSet> = hands.api();
            let orphan = DeleteParams {
                propagation_policy: Some(PropagationPolicy::Orphan),
                preconditions: Some(only(seen.set_uid.as_deref().unwrap_or_default())),
                ..DeleteParams::default()
            };
            delete(&sets, &valid.name, orphan, "make the StatefulSet anew").await
        }
    }
}

/// The one that was seen, and no other of its name.
fn only(uid: &str) -> Preconditions {
    Preconditions {
        uid: Some(uid.to_owned()),
        resource_version: None,
    }
}

/// Deletes an object, on conditions.
async fn delete<K>(
    api: &Api<K>,
    name: &str,
    parameters: DeleteParams,
    what: &'static str,
) -> Result<(), ActionError>
where
    K: Clone + std::fmt::Debug + DeserializeOwned,
{
    match api.delete(name, &parameters).await {
        Ok(_) => Ok(()),
        Err(error) if is_gone(&error) => Ok(()),
        Err(error) => Err(refused(what)(error)),
    }
}

struct Hands<'a> {
    client: &'a Client,
    valid: &'a Valid,
    seen: &'a Dereferenced,
}

impl Hands<'_> {
    fn api<K>(&self) -> Api<K>
    where
        K: kube::Resource<Scope = kube::core::NamespaceResourceScope, DynamicType = ()>,
    {
        Api::namespaced(self.client.clone(), &self.valid.namespace)
    }

    fn pod_name(&self, ordinal: u32) -> String {
        format!("{}-{ordinal}", self.valid.name)
    }

    async fn change(&self, change: Change) -> Result<(), ActionError> {
        let revision = self
            .seen
            .observed
            .members
            .as_ref()
            .map_or(0, |members| members.revision);
        let to = self.members(change.what())?;
        Ok(members::change(to, change, revision).await?)
    }

    /// The members that may be asked to do something.
    fn members(&self, what: &'static str) -> Result<Addressees<'_>, ChangeError> {
        let cluster = self.seen.observed.identity.id();
        Ok(Addressees {
            addresses: &self.seen.addresses,
            cluster: cluster.ok_or(ChangeError::NobodyReached(what))?,
        })
    }

    /// Notes at the SyncCluster which cluster it is, unless somebody has changed it meanwhile.
    async fn pin(&self, id: &ClusterId) -> Result<(), ActionError> {
        let patch = json!({"metadata": {
            "uid": self.valid.uid,
            "resourceVersion": self.seen.cluster_version,
            "annotations": {CLUSTER_ID_ANNOTATION: id.to_string()},
        }});
        let clusters: Api<SyncCluster> = self.api();
        let parameters = PatchParams {
            field_manager: Some(MANAGER.to_owned()),
            ..PatchParams::default()
        };
        let name = &self.valid.name;
        let patch = Patch::Merge(&patch);
        match clusters.patch_metadata(name, &parameters, &patch).await {
            Ok(_) => Ok(()),
            Err(error) if is_gone(&error) || is_outdated(&error) => Ok(()),
            Err(error) => Err(refused("note the id of the cluster")(error)),
        }
    }

    async fn delete_pod(&self, ordinal: u32, parameters: DeleteParams) -> Result<(), ActionError> {
        let pods: Api<Pod> = self.api();
        delete(&pods, &self.pod_name(ordinal), parameters, "delete a pod").await
    }

    /// Deletes a pod, unless it has changed since it was seen as `version`.
    async fn release_pod(&self, ordinal: u32, uid: &str, version: &str) -> Result<(), ActionError> {
        let unchanged = Preconditions {
            resource_version: Some(version.to_owned()),
            ..only(uid)
        };
        let parameters = DeleteParams::default().preconditions(unchanged);
        match self.delete_pod(ordinal, parameters).await {
            Err(ActionError::Refused { source, .. }) if is_outdated(&source) => Ok(()),
            done => done,
        }
    }

    /// Has a node hand its leads over, and its pod go: under the budget, if that counts it.
    async fn restart_pod(
        &self,
        ordinal: u32,
        uid: &str,
        node: u64,
        budget: Option<Served>,
        is_healthy: bool,
    ) -> Result<(), ActionError> {
        if let Some(served) = budget {
            // Leads that were handed over for nothing would be handed over every few seconds.
            self.evict(ordinal, uid, served, true).await?;
        }
        // Nobody can take over from a shard's only replica.
        if self.valid.desired.replication_factor > 1 {
            match members::transfer_leaders(self.members("hand leads over")?, node).await {
                Ok(()) => {}
                Err(error) if is_healthy => return Err(error.into()),
                Err(error) => {
                    tracing::warn!(%error, node, "an unhealthy node restarts without a handover");
                }
            }
        }
        match budget {
            Some(served) => self.evict(ordinal, uid, served, false).await,
            None => {
                let parameters = DeleteParams::default().preconditions(only(uid));
                self.delete_pod(ordinal, parameters).await
            }
        }
    }

    /// Deletes a volume, and then the pod on it without waiting for its machine: that may be away and
    /// never confirm, and what it does there, it does without its vote.
    async fn discard_volume(
        &self,
        ordinal: u32,
        claim_uid: &str,
        pod_uid: Option<&str>,
    ) -> Result<(), ActionError> {
        let claims: Api<PersistentVolumeClaim> = self.api();
        let name = claim_name(&self.valid.name, ordinal);
        let observed = &self.seen.observed;
        let claim = observed.claims.get(&ordinal);
        // A claim that had no volume may have got one since, and data.
        let is_blank = claim.is_some_and(|claim| claim.is_blank);
        let blank = self.seen.volumes.get(&ordinal).filter(|_| is_blank);
        let parameters = DeleteParams::default().preconditions(Preconditions {
            resource_version: blank.and_then(|claim| claim.metadata.resource_version.clone()),
            ..only(claim_uid)
        });
        match delete(&claims, &name, parameters, "delete a volume").await {
            Err(ActionError::Refused { source, .. }) if is_outdated(&source) => return Ok(()),
            done => done?,
        }
        let Some(uid) = pod_uid else { return Ok(()) };
        // A drained node still has clients, and gets the time to send them elsewhere.
        let is_graceful = claim.is_some_and(|claim| claim.is_retiring)
            && observed
                .pods
                .get(&ordinal)
                .is_some_and(|pod| pod.phase.serves());
        let parameters = DeleteParams {
            grace_period_seconds: (!is_graceful).then_some(0),
            ..DeleteParams::default()
        };
        self.delete_pod(ordinal, parameters.preconditions(only(uid)))
            .await
    }

    async fn retire_volume(&self, ordinal: u32, node: u64) -> Result<(), ActionError> {
        self.mark_volume(ordinal, RETIRING_ANNOTATION, Some(node))
            .await?;
        self.change(Change::Drain(node)).await
    }

    async fn keep_volume(&self, ordinal: u32, node: u64) -> Result<(), ActionError> {
        self.change(Change::Activate(node)).await?;
        self.mark_volume(ordinal, RETIRING_ANNOTATION, None).await
    }

    /// Notes a node in an annotation of a claim, or removes the annotation.
    async fn mark_volume(
        &self,
        ordinal: u32,
        key: &str,
        node: Option<u64>,
    ) -> Result<(), ActionError> {
        let Some(claim) = self.seen.observed.claims.get(&ordinal) else {
            return Ok(());
        };
        let node = node.map(|node| node.to_string());
        let patch = json!({"metadata": {"uid": claim.uid, "annotations": {key: node}}});
        let claims: Api<PersistentVolumeClaim> = self.api();
        let parameters = PatchParams {
            field_manager: Some(VOLUME_MANAGER.to_owned()),
            ..PatchParams::default()
        };
        match claims
            .patch(
                &claim_name(&self.valid.name, ordinal),
                &parameters,
                &Patch::Merge(&patch),
            )
            .await
        {
            Ok(_) => Ok(()),
            Err(error) if is_gone(&error) => Ok(()),
            Err(error) => Err(refused("mark a volume")(error)),
        }
    }

    /// Tries all, and gives the first error.
    async fn grow_volumes(&self, ordinals: &[u32], bytes: u64) -> Result<(), ActionError> {
        let mut grown = Ok(());
        for ordinal in ordinals {
            grown = grown.and(self.grow_volume(*ordinal, bytes).await);
        }
        grown
    }

    async fn grow_volume(&self, ordinal: u32, bytes: u64) -> Result<(), ActionError> {
        let patch = json!({"spec": {"resources": {"requests": {"storage": quantity(bytes)}}}});
        let claims: Api<PersistentVolumeClaim> = self.api();
        let parameters = PatchParams {
            field_manager: Some(VOLUME_MANAGER.to_owned()),
            ..PatchParams::default()
        };
        let name = claim_name(&self.valid.name, ordinal);
        let claim = claims
            .patch(&name, &parameters, &Patch::Merge(&patch))
            .await;
        // Otherwise this would be the plan's step for ever, and nothing would be repaired.
        if requested(&claim.map_err(refused("enlarge a volume"))?) != Some(bytes) {
            return Err(ActionError::SizeNotKept(name));
        }
        Ok(())
    }

    /// Evicts a pod, so that the budget counts it, whoever else evicts at the same time; or only asks
    /// whether it could be.
    async fn evict(
        &self,
        ordinal: u32,
        uid: &str,
        served: Served,
        is_trial: bool,
    ) -> Result<(), ActionError> {
        const WHAT: &str = "evict a pod";
        let pod = self.pod_name(ordinal);
        let eviction = json!({
            "apiVersion": served.budget.api_version(),
            "kind": "Eviction",
            "metadata": {"name": pod, "namespace": self.valid.namespace},
            "deleteOptions": {
                "preconditions": {"uid": uid},
                "dryRun": if is_trial { json!(["All"]) } else { json!([]) },
            },
        });
        let path = format!(
            "/api/v1/namespaces/{}/pods/{pod}/eviction",
            self.valid.namespace
        );
        let request = http::Request::post(path)
            .header(http::header::CONTENT_TYPE, "application/json")
            .body(eviction.to_string().into_bytes())
            .map_err(|error| refused(WHAT)(kube::Error::HttpError(error)))?;
        match self.client.request::<serde_json::Value>(request).await {
            Ok(_) => Ok(()),
            Err(error) if is_gone(&error) => Ok(()),
            Err(kube::Error::Api(status)) if status.code == 429 => {
                Err(ActionError::BudgetSpent(pod))
            }
            Err(error) => Err(refused(WHAT)(error)),
        }
    }
}
