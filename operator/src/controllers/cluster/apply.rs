//! Makes it so: applies every object, and carries out the one action of the plan.
//!
//! Invariants: objects are applied as a whole under the operator's own field manager, the StatefulSet
//! last, so that pods find what they need. Only what the cluster controls is changed or deleted, and it is
//! named by its unique id: an object that merely has the name is left as it is. Everything may be repeated.

mod action;
mod certificates;
mod image_check;
mod placement;
mod volumes;

use std::hash::{DefaultHasher, Hash as _, Hasher as _};

use k8s_openapi::{
    api::{core::v1::Service, networking::v1::NetworkPolicy},
    apimachinery::pkg::apis::meta::v1::ObjectMeta,
};
use kube::{
    Api, Client, Resource, ResourceExt as _,
    api::{DeleteParams, DynamicObject, ListParams, Patch, PatchParams, Preconditions},
    runtime::reflector::ObjectRef,
};
use serde::{Serialize, de::DeserializeOwned};
use serde_json::json;

use super::{
    build::{MANAGER, NODE_SERVICE_LABEL, Objects, VOLUME, pod_monitor_resource},
    certificates::CertificateError,
    dereference::{Dereferenced, is_ours},
    memory::Memory,
    plan::Release,
    validate::Valid,
};
use crate::{managed_fields, served::Served};

pub use action::{ActionError, carry_out};
pub use certificates::retain_authority;
pub use placement::patch_metadata;
use volumes::own_volumes;
pub use volumes::retain_volumes;

/// Its own manager for what it says about volumes, which the StatefulSet's controller makes.
const VOLUME_MANAGER: &str = "lockstep-operator-volumes";

/// Why an object is not as it was built.
#[derive(Debug, thiserror::Error)]
pub enum ApplyError {
    /// The API server, or what it asks, refuses it.
    #[error("cannot apply the {what}: {}", crate::kubernetes::describe(.source))]
    Refused {
        /// What was refused.
        what: &'static str,
        /// The cause.
        source: Box<kube::Error>,
    },
    /// Somebody else's object has its name.
    #[error(
        "there is a {what} {name} that does not belong to this SyncCluster, so it is left as it is: delete or rename it, or switch it off in the spec"
    )]
    Foreign {
        /// What it is.
        what: &'static str,
        /// Its name.
        name: String,
    },
    /// There is nobody who could issue certificates, so those that there are stay.
    #[error("{consequence}{0}", consequence = consequence(.0))]
    Uncertified(#[from] CertificateError),
    /// The administrator's token is not the given one.
    #[error(
        "spec.auth.adminSecretName: the token stays as it is until there is a Secret {0} whose entry `token` is `admin.` and 64 hexadecimal digits"
    )]
    Tokenless(String),
    /// The nodes do not take a quota.
    #[error("spec.quotas is not applied: {0}")]
    Quotas(String),
}

/// A CA that ends soon still issues, and the client ports hold up no other certificate.
const fn consequence(error: &CertificateError) -> &'static str {
    if matches!(
        error,
        CertificateError::CaEnds { .. } | CertificateError::ClientPorts { .. }
    ) {
        return "";
    }
    "certificates cannot be made or renewed: "
}

/// By what cause the API server refuses to make anything in a namespace that is being deleted.
const NAMESPACE_ENDS: &str = "NamespaceTerminating";

/// True if nothing can be created any more, because the namespace is being deleted.
pub(crate) fn is_end_of_namespace(error: &kube::Error) -> bool {
    let kube::Error::Api(answer) = error else {
        return false;
    };
    let mut causes = answer.details.iter().flat_map(|details| &details.causes);
    causes.any(|cause| cause.reason == NAMESPACE_ENDS)
}

impl ApplyError {
    /// True if nothing can be made any more, because the namespace goes, with all that is in it.
    #[must_use]
    pub fn is_end_of_namespace(&self) -> bool {
        matches!(self, Self::Refused { source, .. } if is_end_of_namespace(source))
    }

    /// A stable name.
    #[must_use]
    pub const fn reason(&self) -> &'static str {
        match self {
            Self::Refused { .. } => "ObjectRefused",
            Self::Foreign { .. } => "ForeignObject",
            Self::Uncertified(CertificateError::CaEnds { .. }) => "CaExpiring",
            Self::Uncertified(CertificateError::ClientPorts { .. }) => "ClientPortsCertificate",
            Self::Uncertified(_) => "NoCertificates",
            Self::Tokenless(_) => "NoSecret",
            Self::Quotas(_) => "QuotaRefused",
        }
    }
}

fn refused(what: &'static str) -> impl Fn(kube::Error) -> ApplyError {
    move |source| ApplyError::Refused {
        what,
        source: Box::new(source),
    }
}

/// True if an object has changed since it was seen, or another has its name.
fn is_outdated(error: &kube::Error) -> bool {
    matches!(error, kube::Error::Api(status) if status.code == 409)
}

/// True if an error says that an object is not there.
fn is_gone(error: &kube::Error) -> bool {
    matches!(error, kube::Error::Api(status) if status.code == 404)
}

/// What came of the objects of a cluster that has a StatefulSet.
#[derive(Debug, Default)]
pub struct Applied {
    /// Why objects are missing that the cluster can be kept without.
    pub missing: Vec<ApplyError>,
    /// Why the StatefulSet is as it was before.
    pub unchanged_set: Option<ApplyError>,
}

/// Applies every object. One that is refused does not keep the others from being applied, nor a lost node from being
/// replaced: a webhook may deny a `NetworkPolicy`, and the API server a template of pods.
///
/// # Errors
/// Where there is no StatefulSet yet: with the first object that its pods need, or with itself.
pub async fn apply(
    client: &Client,
    valid: &Valid,
    seen: &Dereferenced,
    objects: Objects,
    release: &Release,
    served: Served,
    memory: &Memory,
) -> Result<Applied, ApplyError> {
    let Objects {
        secrets,
        news,
        certificate,
        service_account: identity,
        peers,
        clients,
        node_services,
        budget,
        network_policy,
        pod_monitor,
        stateful_set,
        image_check,
    } = objects;
    let applier = Applier {
        client,
        valid,
        memory,
    };
    let (name, set) = (valid.name.as_str(), seen.observed.set.as_ref());
    let account = valid.account_name.as_str();
    let peers_name = peers.metadata.name.as_deref().unwrap_or_default();
    let needed = [
        applier.apply("ServiceAccount", account, &identity).await,
        applier
            .apply("Service of the nodes", peers_name, &peers)
            .await,
        applier.apply("Service for clients", name, &clients).await,
    ];
    let mut missing: Vec<ApplyError> = needed.into_iter().filter_map(Result::err).collect();
    if set.is_none() && !missing.is_empty() {
        return Err(missing.swap_remove(0));
    }
    missing.extend(applier.ask_issuer(certificate.as_ref()).await.err());
    missing.extend(applier.apply_secrets(&secrets, &news).await.err());
    missing.extend(applier.keep_node_services(&node_services).await.err());
    missing.extend(applier.apply_budget(&budget, served).await.err());
    missing.extend(applier.keep_policy(network_policy.as_ref()).await.err());
    if served.pod_monitor {
        missing.extend(applier.keep_monitor(pod_monitor.as_ref()).await.err());
    }
    let check = applier.keep_image_check(release.check, &image_check, seen.check_uid.as_ref());
    missing.extend(Box::pin(check).await.err());
    // Without a set the claims stay as they are: their marks may be all that tells which release wrote them.
    let mut unchanged_set = None;
    // One that is being deleted may be gone by now, and would come back with its old claim template.
    let is_going = set.is_some_and(|set| set.is_terminating);
    if let Some(stateful_set) = stateful_set.as_ref().filter(|_| !is_going) {
        unchanged_set = match applier.apply("StatefulSet", name, stateful_set).await {
            Err(error) if set.is_none() => return Err(error),
            applied => applied.err(),
        };
        let record = release.record().filter(|_| unchanged_set.is_none());
        missing.extend(own_volumes(client, valid, seen, record).await.err());
    }
    missing.extend(placement::note(client, valid, seen).await.err());
    Ok(Applied {
        missing,
        unchanged_set,
    })
}

/// The name of a pod's volume claim.
#[must_use]
pub fn claim_name(cluster: &str, ordinal: u32) -> String {
    format!("{VOLUME}-{cluster}-{ordinal}")
}

fn digest(object: &serde_json::Value) -> u64 {
    let mut hasher = DefaultHasher::new();
    object.to_string().hash(&mut hasher);
    hasher.finish()
}

struct Applier<'a> {
    client: &'a Client,
    valid: &'a Valid,
    memory: &'a Memory,
}

impl Applier<'_> {
    async fn apply_budget(&self, budget: &DynamicObject, served: Served) -> Result<(), ApplyError> {
        let resource = served.budget.resource();
        let api = Api::namespaced_with(self.client.clone(), &self.valid.namespace, &resource);
        self.apply_to(
            "PodDisruptionBudget",
            &api,
            &self.valid.account_name,
            budget,
        )
        .await
    }

    async fn keep_policy(&self, wanted: Option<&NetworkPolicy>) -> Result<(), ApplyError> {
        let api = Api::namespaced(self.client.clone(), &self.valid.namespace);
        self.keep("NetworkPolicy", &api, &self.valid.account_name, wanted)
            .await
    }

    async fn keep_monitor(&self, wanted: Option<&DynamicObject>) -> Result<(), ApplyError> {
        let api = Api::namespaced_with(
            self.client.clone(),
            &self.valid.namespace,
            &pod_monitor_resource(),
        );
        self.keep("PodMonitor", &api, &self.valid.name, wanted)
            .await
    }

    /// Applies the Services of single nodes, and deletes those of nodes that have gone.
    async fn keep_node_services(&self, wanted: &[Service]) -> Result<(), ApplyError> {
        const WHAT: &str = "Service of a node";
        let api: Api<Service> = Api::namespaced(self.client.clone(), &self.valid.namespace);
        let own =
            ListParams::default().labels(&format!("{NODE_SERVICE_LABEL}={}", self.valid.name));
        for found in api.list(&own).await.map_err(refused(WHAT))? {
            if wanted
                .iter()
                .all(|service| service.metadata.name != found.metadata.name)
            {
                self.delete(WHAT, &api, &found.name_any()).await?;
            }
        }
        for service in wanted {
            self.apply_to(WHAT, &api, &service.name_any(), service)
                .await?;
        }
        Ok(())
    }

    async fn apply<K>(&self, what: &'static str, name: &str, object: &K) -> Result<(), ApplyError>
    where
        K: Resource<Scope = kube::core::NamespaceResourceScope, DynamicType = ()>
            + Clone
            + std::fmt::Debug
            + Serialize
            + DeserializeOwned,
    {
        let api = Api::<K>::namespaced(self.client.clone(), &self.valid.namespace);
        self.apply_to(what, &api, name, object).await
    }

    /// Applies an object, or deletes the one that is no longer wanted.
    async fn keep<K>(
        &self,
        what: &'static str,
        api: &Api<K>,
        name: &str,
        object: Option<&K>,
    ) -> Result<(), ApplyError>
    where
        K: Resource + Clone + std::fmt::Debug + Serialize + DeserializeOwned,
    {
        match object {
            Some(object) => self.apply_to(what, api, name, object).await,
            None => self.delete(what, api, name).await,
        }
    }

    async fn apply_to<K>(
        &self,
        what: &'static str,
        api: &Api<K>,
        name: &str,
        object: &K,
    ) -> Result<(), ApplyError>
    where
        K: Resource + Clone + std::fmt::Debug + Serialize + DeserializeOwned,
    {
        let Some(found) = self.look(what, api, name).await? else {
            return self.put(what, api, name, object).await.map(drop);
        };
        if !is_ours(&found, &self.valid.name, &self.valid.uid) {
            let name = name.to_owned();
            return Err(ApplyError::Foreign { what, name });
        }
        let version = managed_fields::reclaim(api, MANAGER, &found, object.meta());
        let version = Box::pin(version)
            .await
            .map_err(refused(what))?
            .unwrap_or_default();
        // The unique id keeps another of its name from being taken that has come meanwhile.
        let mut object = serde_json::to_value(object)
            .map_err(|error| refused(what)(kube::Error::SerdeError(error)))?;
        if let Some(metadata) = object.get_mut("metadata") {
            metadata["uid"] = json!(found.uid);
        }
        // Old API servers give an object a new version even if nothing changes. That is an event, which would lead
        // to the next reconcile, for ever.
        let cluster = ObjectRef::new(&self.valid.name).within(&self.valid.namespace);
        let digest = digest(&object);
        if self
            .memory
            .is_applied(&cluster, (what, name), digest, &version)
        {
            return Ok(());
        }
        let version = self.put(what, api, name, &object).await?;
        self.memory.applied(&cluster, (what, name), digest, version);
        Ok(())
    }

    /// The object's version afterwards.
    async fn put<K, P>(
        &self,
        what: &'static str,
        api: &Api<K>,
        name: &str,
        object: &P,
    ) -> Result<String, ApplyError>
    where
        K: Resource + Clone + std::fmt::Debug + DeserializeOwned,
        P: Serialize + std::fmt::Debug,
    {
        let parameters = PatchParams::apply(MANAGER).force();
        api.patch(name, &parameters, &Patch::Apply(object))
            .await
            .map(|object| object.resource_version().unwrap_or_default())
            .map_err(refused(what))
    }

    async fn look<K>(
        &self,
        what: &'static str,
        api: &Api<K>,
        name: &str,
    ) -> Result<Option<ObjectMeta>, ApplyError>
    where
        K: Clone + std::fmt::Debug + DeserializeOwned,
    {
        let found = api.get_metadata_opt(name).await.map_err(refused(what))?;
        Ok(found.map(|found| found.metadata))
    }

    /// Deletes the cluster's own object. Another's of its name is nobody's business here.
    async fn delete<K>(
        &self,
        what: &'static str,
        api: &Api<K>,
        name: &str,
    ) -> Result<(), ApplyError>
    where
        K: Clone + std::fmt::Debug + DeserializeOwned,
    {
        let Some(found) = self.look(what, api, name).await? else {
            return Ok(());
        };
        if !is_ours(&found, &self.valid.name, &self.valid.uid) {
            return Ok(());
        }
        let this = Preconditions {
            uid: found.uid,
            resource_version: None,
        };
        let parameters = DeleteParams::default().preconditions(this);
        match api.delete(name, &parameters).await {
            Ok(_) => Ok(()),
            Err(error) if is_gone(&error) => Ok(()),
            Err(error) => Err(refused(what)(error)),
        }
    }
}
