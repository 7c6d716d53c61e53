//! What a cluster holds and an object of Kubernetes describes, such as a queue: an *external resource*, as Crossplane
//! calls it. One reconcile takes one step: dereference, plan, the step, status.
//!
//! Invariants: a kind says only what its resource is ([`External`]) and how the cluster is asked for it
//! ([`ExternalClient`]); all else is the same for every kind. Only dereference, apply, status and a kind's Secrets
//! talk to anybody.

mod apply;
mod client;
pub mod controller;
mod dereference;
pub mod plan;
mod secrets;
mod status;
pub(crate) mod tenant;

use std::{borrow::Cow, fmt::Debug, time::Duration};

use kube::{
    Resource, ResourceExt as _,
    core::NamespaceResourceScope,
    runtime::{controller::Action as Requeue, events::EventType, reflector::ObjectRef},
};
use serde::de::DeserializeOwned;

use crate::{
    context::Context,
    controller::pace::retry_after,
    controllers::cluster::{WHILE_WELL, keeper, tenants, validate::Problem},
    crd::v1alpha1::{ClusterRef, DeletionPolicy, ExternalStatus, Services},
    events, finalizer,
};
pub use client::ExternalClient;
pub(super) use client::if_found;
pub use dereference::Member;
use dereference::{Object, Read, Seen};
use plan::{Cluster, Observed, Refusal, Step, Wanted};
pub use secrets::{Scene, SecretError};
use status::Verdict;

/// After a step: the next one is taken as soon as its outcome can be seen.
const AFTER_STEP: Duration = Duration::from_millis(100);
/// More steps than any plan takes: what is still not as wanted then will not be by going on.
const STEPS: u32 = 4;
/// While another operator keeps the cluster: longer than its lease lasts unless it is renewed.
const WHILE_KEPT: Duration = Duration::from_secs(30);

/// A kind of object that describes a resource of a cluster.
pub trait External:
    ExternalClient
    + Resource<Scope = NamespaceResourceScope, DynamicType = ()>
    + Clone
    + Debug
    + DeserializeOwned
    + Send
    + Sync
    + 'static
{
    /// The field of its spec that names the resource.
    const NAME_FIELD: &'static str;
    /// The resource grants access, and its Secret follows the cluster's authority.
    const IS_ACCESS: bool = false;
    /// How often a resource that is as wanted is looked at.
    const RECHECK: Duration = WHILE_WELL;

    /// The SyncCluster that has it.
    fn cluster(&self) -> &ClusterRef;
    /// The resource's name in its cluster, as the spec has it.
    fn external_name(&self) -> Cow<'_, str>;
    /// What becomes of the resource when the object is deleted.
    fn deletion_policy(&self) -> DeletionPolicy;
    /// What the operator last said.
    fn status(&self) -> Option<&ExternalStatus>;
    /// What the resource is to be, given its cluster's defaults and what it was `found` to be.
    ///
    /// # Errors
    /// With everything that is wrong with the spec.
    fn define(
        &self,
        services: &Services,
        found: Option<&Self::Definition>,
    ) -> Result<Self::Definition, Vec<Problem>>;
    /// What the spec asks for that this tenant may not have.
    fn trespasses(&self, tenant: &str) -> Vec<Problem>;
    /// Replaces [`Self::RECHECK`] for an object that depends on something that is not watched.
    fn poll_interval(&self) -> Option<Duration> {
        None
    }
    /// The Secret that the operator writes for it.
    fn binding(&self) -> Option<&str> {
        None
    }
    /// Completes a definition with what is in Secrets. Gives the version to note in the status once the cluster has it.
    fn resolve(
        &self,
        _scene: Scene<'_, Self::Definition>,
        _definition: &mut Self::Definition,
    ) -> impl Future<Output = Result<Option<String>, SecretError>> + Send {
        async { Ok(None) }
    }
}

/// Why a reconcile came to no end.
#[derive(Debug, thiserror::Error)]
pub enum ReconcileError {
    /// The API server did not do as asked.
    #[error("Kubernetes refused to {what}: {}", crate::kubernetes::describe(.source))]
    Kubernetes {
        /// What was asked for.
        what: &'static str,
        /// Its answer.
        source: Box<kube::Error>,
    },
    /// The cluster refuses, or does not know whether it was done; the status says so, too.
    #[error("the cluster did not {what}: {}", status.message())]
    Cluster {
        /// What was asked for.
        what: &'static str,
        /// Its answer.
        status: Box<tonic::Status>,
    },
    /// It took too long.
    #[error("not done within {} s", .0.as_secs())]
    Late(Duration),
}

impl ReconcileError {
    /// A stable name, for metrics.
    #[must_use]
    pub const fn category(&self) -> &'static str {
        match self {
            Self::Kubernetes { .. } => "kubernetes",
            Self::Cluster { .. } => "cluster",
            Self::Late(_) => "late",
        }
    }
}

fn kubernetes(what: &'static str) -> impl Fn(kube::Error) -> ReconcileError {
    move |source| ReconcileError::Kubernetes {
        what,
        source: Box::new(source),
    }
}

/// Brings a resource one step nearer to what its object says.
///
/// # Errors
/// If the API server or the cluster do not do as asked. It is tried again then.
pub async fn reconcile<K: External>(
    this: &ObjectRef<K>,
    context: &Context,
) -> Result<Requeue, ReconcileError> {
    let Some(object) = dereference::object(context, this).await? else {
        context.succeeded(this);
        return Ok(Requeue::await_change());
    };
    let done = Box::pin(advance(context, this, &object)).await;
    if let Err(ReconcileError::Kubernetes { source, .. }) = &done
        && finalizer::is_stranded(&context.client, &object.raw.metadata, source).await
    {
        apply::hold(context, &object, false).await?;
        return Ok(Requeue::await_change());
    }
    done
}

async fn advance<K: External>(
    context: &Context,
    this: &ObjectRef<K>,
    object: &Object<K>,
) -> Result<Requeue, ReconcileError> {
    let read = match &object.read {
        Read::Whole(read) => read,
        Read::Broken(why) => return leave(object, why, context).await,
    };
    let seen = dereference::cluster(context, read).await?;
    if let Some(other) = keeper::other(context, seen.keeper.as_deref()).await {
        tracing::debug!(object = %this, other, "other operators keep the cluster");
        return Ok(Requeue::requeue(WHILE_KEPT));
    }
    Box::pin(step(context, this, object, read, seen)).await
}

/// Plans one step, and takes it.
async fn step<K: External>(
    context: &Context,
    this: &ObjectRef<K>,
    object: &Object<K>,
    read: &K,
    seen: Seen<K::Definition>,
) -> Result<Requeue, ReconcileError> {
    let is_tenant = tenant::of(read).is_some();
    let mut wanted = match wanted(read, &seen.services, seen.cluster.definition()) {
        Ok(wanted) => wanted,
        Err(why) => {
            status::write(context, object, Verdict::refused("InvalidSpec", why)).await?;
            return Ok(Requeue::requeue(WHILE_WELL));
        }
    };
    let resolved = resolve(context, read, &seen, &mut wanted).await;
    let observed = Observed {
        cluster: seen.cluster,
        is_held: object.is_held(),
    };
    let is_deleted = matches!(wanted, Wanted::Gone { .. });
    let step = match (plan::plan(&wanted, &observed), &resolved) {
        (Step::Refuse(_), _) if is_deleted && seen.is_namespace_ending => Step::Release,
        // Trouble with a Secret must not keep rights from being taken away.
        (step @ (Step::Hold | Step::Release | Step::Update { .. }), _) if K::IS_ACCESS => step,
        (_, Err(error)) => Step::Refuse(Refusal::NoSecret(error.to_string())),
        (step, Ok(_)) => step,
    };
    match step {
        Step::Done if is_deleted => {
            context.succeeded(this);
            Ok(Requeue::await_change())
        }
        Step::Done => {
            context.succeeded(this);
            status::write(context, object, Verdict::as_wanted(read)).await?;
            Ok(Requeue::requeue(
                read.poll_interval().unwrap_or_else(|| while_well(read)),
            ))
        }
        Step::Refuse(refusal) => {
            let verdict = Verdict::refused(refusal.reason(), refusal.to_string());
            status::write(context, object, verdict).await?;
            let soon = retry_after(context.failed(this));
            // A SyncCluster that comes is an event; a namespace's new label is not.
            let is_told = refusal == Refusal::NoCluster && !is_tenant;
            Ok(Requeue::requeue(if is_told { WHILE_WELL } else { soon }))
        }
        Step::Hold
        | Step::Release
        | Step::Create(_)
        | Step::Update { .. }
        | Step::Delete { .. } => {
            take(
                context,
                object,
                read,
                seen.member.as_ref(),
                step,
                resolved.ok().flatten(),
            )
            .await?;
            after_step(context, this, object).await
        }
    }
}

/// A tenant's user may be evicted, and with `watchNamespaces` it hears nothing of a new authority.
fn while_well<K: External>(object: &K) -> Duration {
    if K::IS_ACCESS && tenant::of(object).is_some() {
        tenants::RECHECK
    } else {
        K::RECHECK
    }
}

/// Carries a step out, and notes a refusal, or the version of the Secret that the cluster now has.
async fn take<K: External>(
    context: &Context,
    object: &Object<K>,
    read: &K,
    member: Option<&Member>,
    step: Step<K::Definition>,
    secret_version: Option<String>,
) -> Result<(), ReconcileError> {
    let defines = matches!(step, Step::Create(_) | Step::Update { .. });
    if defines && K::IS_ACCESS {
        // Access that was granted must be found again, whatever the spec says later.
        status::note(context, object, "name", &name(read)).await?;
    }
    let done = apply::carry_out(context, object, read, member, step).await;
    if let Err(error @ ReconcileError::Cluster { .. }) = &done {
        let verdict = Verdict::refused("ClusterRefuses", error.to_string());
        status::write(context, object, verdict).await?;
    }
    done?;
    match secret_version.filter(|_| defines) {
        Some(version) => status::note(context, object, "secretVersion", &version).await,
        None => Ok(()),
    }
}

/// Lets the kind deal with its Secrets, if its resource is wanted and the cluster answers.
async fn resolve<K: External>(
    context: &Context,
    read: &K,
    seen: &Seen<K::Definition>,
    wanted: &mut Wanted<K::Definition>,
) -> Result<Option<String>, SecretError> {
    let (Wanted::Resource { definition, .. }, Cluster::Answers(found)) = (wanted, &seen.cluster)
    else {
        return Ok(None);
    };
    let scene = Scene {
        client: &context.client,
        cluster: seen.object.as_deref(),
        services: &seen.services,
        has_tls: seen.has_tls,
        found: found.as_ref(),
    };
    Box::pin(read.resolve(scene, definition)).await
}

/// The next step is taken at once, unless so many have led nowhere: otherwise two that undo each other's changes would
/// do so many times a second, for ever.
async fn after_step<K: External>(
    context: &Context,
    this: &ObjectRef<K>,
    object: &Object<K>,
) -> Result<Requeue, ReconcileError> {
    const WHY: &str = "what the operator changes does not stay so: the cluster's nodes may be older than the operator, and not know every setting; or something else changes the object's finalizers";
    let in_vain = context.stepped(this).saturating_sub(STEPS);
    if in_vain == 0 {
        return Ok(Requeue::requeue(AFTER_STEP));
    }
    status::write(context, object, Verdict::refused("NotKept", WHY.to_owned())).await?;
    Ok(Requeue::requeue(retry_after(in_vain)))
}

/// An object that cannot be read: its definition has let something pass, or is newer than this operator. Nothing is
/// done by it, and it may go.
async fn leave<K: External>(
    object: &Object<K>,
    why: &str,
    context: &Context,
) -> Result<Requeue, ReconcileError> {
    if object.raw.metadata.deletion_timestamp.is_some() {
        apply::hold(context, object, false).await?;
        return Ok(Requeue::await_change());
    }
    let why = format!(
        "this operator cannot read the object: {why}. Correct it; or, if the definition is newer than the operator, upgrade that"
    );
    status::write(context, object, Verdict::refused("InvalidSpec", why)).await?;
    Ok(Requeue::requeue(WHILE_WELL))
}

/// The resource's name in its cluster: the one that it was created with, whatever the spec says since.
fn name<K: External>(object: &K) -> Cow<'_, str> {
    let noted = object.status().map(|status| status.name.as_str());
    let noted = noted.filter(|name| !name.is_empty());
    noted.map_or_else(|| object.external_name(), Cow::Borrowed)
}

/// What the object says is to become of its resource.
///
/// # Errors
/// With what is wrong with its spec, in words.
fn wanted<K: External>(
    object: &K,
    services: &Services,
    found: Option<&K::Definition>,
) -> Result<Wanted<K::Definition>, String> {
    let policy = object.deletion_policy();
    let defined = define(object, services, found);
    if object.meta().deletion_timestamp.is_some() {
        let definition = defined.ok();
        return Ok(Wanted::Gone { definition, policy });
    }
    match defined {
        Ok(definition) => Ok(Wanted::Resource { definition, policy }),
        Err(problems) => {
            let why: Vec<String> = problems.iter().map(ToString::to_string).collect();
            Err(why.join("; "))
        }
    }
}

/// What the resource is to be, unless it would have to be another one for that.
fn define<K: External>(
    object: &K,
    services: &Services,
    found: Option<&K::Definition>,
) -> Result<K::Definition, Vec<Problem>> {
    let trespasses = tenant::of(object).map(|tenant| object.trespasses(tenant));
    if let Some(problems) = trespasses.filter(|problems| !problems.is_empty()) {
        return Err(problems);
    }
    let name = name(object);
    if object.external_name() == name {
        return object.define(services, found);
    }
    let remedy = format!(
        "is fixed when it is created, and was {name}: set it back, or create another object for another name"
    );
    let field = K::NAME_FIELD;
    Err(vec![Problem { field, remedy }])
}

/// How a resource names an object as its manager.
fn manager<K: External>(object: &K) -> String {
    let namespace = object.namespace().unwrap_or_default();
    format!("{} {namespace}/{}", K::kind(&()), object.name_any())
}

async fn publish<K: External>(
    context: &Context,
    object: &Object<K>,
    kind: EventType,
    reason: &str,
    note: &str,
) {
    events::publish(&context.recorder, &object.reference(), kind, reason, note).await;
}
