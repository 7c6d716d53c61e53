//! Reads what a decision depends on: the object, its SyncCluster, and the resource.
//!
//! Invariant: all of it is read at the time, because resources are deleted by it. Nobody is believed who is not of the
//! very cluster that is pinned at the SyncCluster: every request names it. The nodes of a cluster that is not available
//! are not asked: its own reconcile does that, and a hundred queues of a silent cluster would wait for it otherwise, and
//! hold up those of the others.

use k8s_openapi::api::{
    apps::v1::StatefulSet,
    core::v1::{ObjectReference, Pod},
};
use kube::{
    Api, Resource as _, ResourceExt as _,
    api::{ApiResource, DynamicObject, ListParams},
    core::Selector,
    runtime::reflector::ObjectRef,
};
use tonic::transport::Channel;

use super::{External, ReconcileError, kubernetes, manager, plan::Cluster, tenant};
use crate::{
    context::Context,
    controllers::cluster::{
        build::{CLUSTER_ID_ANNOTATION, OPERATOR_ANNOTATION, selector},
        dereference::{credentials, doors},
        identity::ClusterId,
        tenants::{Standing, standing},
    },
    crd::v1alpha1::{ConditionKind, Services, SyncCluster, SyncClusterStatus},
    finalizer, members,
    secret::is_name,
};

/// An object as it is.
pub(super) struct Object<K> {
    pub(super) raw: DynamicObject,
    pub(super) read: Read<K>,
}

/// An object, or why it cannot be read.
pub(super) enum Read<K> {
    Whole(K),
    Broken(String),
}

impl<K: External> Object<K> {
    pub(super) fn is_held(&self) -> bool {
        finalizer::is_held(&self.raw.metadata)
    }

    pub(super) fn reference(&self) -> ObjectReference {
        self.raw.object_ref(&ApiResource::erase::<K>(&()))
    }

    /// Objects of its kind and namespace, whether or not they can be read.
    pub(super) fn api(&self, context: &Context) -> Api<DynamicObject> {
        loose::<K>(context, &self.raw.namespace().unwrap_or_default())
    }
}

fn loose<K>(context: &Context, namespace: &str) -> Api<DynamicObject>
where
    K: kube::Resource<DynamicType = ()>,
{
    Api::namespaced_with(
        context.client.clone(),
        namespace,
        &ApiResource::erase::<K>(&()),
    )
}

/// The object; none if it is gone.
pub(super) async fn object<K: External>(
    context: &Context,
    this: &ObjectRef<K>,
) -> Result<Option<Object<K>>, ReconcileError> {
    let namespace = this.namespace.as_deref().unwrap_or_default();
    let found = loose::<K>(context, namespace).get_opt(&this.name).await;
    let found = found.map_err(kubernetes("read the object"))?;
    Ok(found.map(|raw| Object {
        read: match raw.clone().try_parse() {
            Ok(read) => Read::Whole(read),
            Err(error) => Read::Broken(error.to_string()),
        },
        raw,
    }))
}

/// A node that has answered, of a known cluster.
#[derive(Clone, Debug)]
pub struct Member {
    channel: Channel,
    cluster: ClusterId,
}

impl Member {
    /// To the node.
    #[must_use]
    pub fn channel(&self) -> Channel {
        self.channel.clone()
    }

    /// A request that other clusters' nodes refuse.
    pub fn request<T>(&self, message: T) -> tonic::Request<T> {
        members::request(&self.cluster, message)
    }
}

/// What was seen of a cluster and a resource.
pub(super) struct Seen<D> {
    pub(super) cluster: Cluster<D>,
    /// The SyncCluster, if all of it can be read.
    pub(super) object: Option<Box<SyncCluster>>,
    /// Who has answered.
    pub(super) member: Option<Member>,
    /// Which operators keep the cluster, if any do.
    pub(super) keeper: Option<String>,
    /// The cluster's defaults and limits.
    pub(super) services: Services,
    /// The object is a tenant's, whose namespace is being deleted.
    pub(super) is_namespace_ending: bool,
    pub(super) has_tls: bool,
}

impl<D> Seen<D> {
    fn only(cluster: Cluster<D>) -> Self {
        Self {
            cluster,
            object: None,
            member: None,
            keeper: None,
            services: Services::default(),
            is_namespace_ending: false,
            has_tls: false,
        }
    }
}

/// Why the cluster does not serve, if its status says that it does not.
fn unavailable(cluster: &DynamicObject) -> Option<String> {
    let status = cluster.data.get("status")?.clone();
    let status: SyncClusterStatus = serde_json::from_value(status).ok()?;
    let mut conditions = status.conditions.into_iter();
    let found = conditions.find(|condition| condition.kind == ConditionKind::Available)?;
    (found.status == "False").then_some(found.message)
}

/// Asks the object's cluster for its resource.
pub(super) async fn cluster<K: External>(
    context: &Context,
    object: &K,
) -> Result<Seen<K::Definition>, ReconcileError> {
    let (name, namespace) = (&object.cluster().name, tenant::cluster_namespace(object));
    let tenant = tenant::of(object);
    if !is_name(name) || !is_name(namespace) {
        return Ok(Seen::only(Cluster::Gone));
    }
    let found = match loose::<SyncCluster>(context, namespace).get_opt(name).await {
        // This operator does not watch that namespace.
        Err(kube::Error::Api(answer)) if answer.code == 403 && tenant.is_some() => None,
        found => found.map_err(kubernetes("read the SyncCluster"))?,
    };
    let Some(found) = found.filter(|found| found.metadata.deletion_timestamp.is_none()) else {
        return Ok(Seen::only(Cluster::Gone));
    };
    let spec = found.data.get("spec").cloned().unwrap_or_default();
    let services = serde_json::from_value::<Services>(spec);
    let allowed = services
        .as_ref()
        .ok()
        .map(|read| read.allowed_namespaces.clone());
    let allowed = allowed.filter(|allowed| {
        allowed
            .clone()
            .is_none_or(|named| Selector::try_from(named).is_ok())
    });
    // While the spec does not say who is admitted, tenants wait: they are neither served nor let go.
    let is_unclear = tenant.is_some() && allowed.is_none();
    let allowed = allowed.unwrap_or_else(|| Some(Selector::default().into()));
    let standing = match tenant {
        Some(tenant) => standing(&context.client, tenant, allowed.as_ref()).await,
        None => Ok(Standing::Admitted),
    };
    let standing = standing.map_err(kubernetes("read the namespace"))?;
    if standing == Standing::Barred {
        return Ok(Seen::only(Cluster::Gone));
    }
    let mut seen = if is_unclear {
        Seen::only(Cluster::Silent("its spec is invalid".to_owned()))
    } else {
        ask(context, object, &found).await?
    };
    seen.object = found.try_parse::<SyncCluster>().ok().map(Box::new);
    seen.is_namespace_ending = standing == Standing::Ending;
    match services {
        Ok(services) => seen.services = services,
        Err(_) if is_unclear => {}
        Err(error) => seen.cluster = Cluster::Silent(format!("its spec cannot be read: {error}")),
    }
    Ok(seen)
}

/// Asks the nodes of the SyncCluster that was `found`.
async fn ask<K: External>(
    context: &Context,
    object: &K,
    found: &DynamicObject,
) -> Result<Seen<K::Definition>, ReconcileError> {
    let (client, name) = (context.client.clone(), &object.cluster().name);
    let namespace = found.namespace().unwrap_or_default();
    let pinned = found.annotations().get(CLUSTER_ID_ANNOTATION);
    let Some(id) = pinned.and_then(|id| ClusterId::parse(id)) else {
        let why = "it has not been founded yet".to_owned();
        return Ok(Seen::only(Cluster::Silent(why)));
    };
    let unavailable = unavailable(found);
    let sets: Api<StatefulSet> = Api::namespaced(client.clone(), &namespace);
    let set = sets.get_metadata_opt(name).await;
    let set = set.map_err(kubernetes("read the StatefulSet"))?;
    let keeper = set.and_then(|set| set.annotations().get(OPERATOR_ANNOTATION).cloned());
    if let Some(why) = unavailable {
        return Ok(Seen {
            keeper,
            ..Seen::only(Cluster::Silent(why))
        });
    }
    let labels = selector(name).into_iter();
    let labels: Vec<String> = labels
        .map(|(key, value)| format!("{key}={value}"))
        .collect();
    let mine = ListParams::default().labels(&labels.join(","));
    let pods: Api<Pod> = Api::namespaced(client.clone(), &namespace);
    let pods = pods
        .list(&mine)
        .await
        .map_err(kubernetes("read the pods"))?;
    let shown = credentials(&client, &namespace, name, &pods.items).await;
    let shown = shown.map_err(kubernetes("read the operator's certificate"))?;
    let doors = doors(&pods.items, name, shown.as_ref()).into_iter();
    let mut why = "no pod has an address".to_owned();
    for door in doors.take(members::ASKED) {
        let Some(channel) = door.address.channel(members::DEADLINE) else {
            continue;
        };
        let member = Member {
            channel,
            cluster: id.clone(),
        };
        match K::look(&member, &super::name(object), &manager(object)).await {
            Ok(resource) => {
                return Ok(Seen {
                    member: Some(member),
                    has_tls: shown.is_some(),
                    keeper,
                    ..Seen::only(Cluster::Answers(resource))
                });
            }
            Err(status) => why = format!("{name}-{} says: {}", door.ordinal, status.message()),
        }
    }
    Ok(Seen {
        keeper,
        ..Seen::only(Cluster::Silent(why))
    })
}
