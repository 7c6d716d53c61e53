//! Carries out the one step of a plan.
//!
//! Invariant: a step that was carried out, or half carried out, may be carried out again.

use kube::{
    api::{Patch, PatchParams},
    runtime::events::EventType,
};
use serde_json::json;

use super::{
    External, Member, ReconcileError, dereference::Object, kubernetes, manager, name, plan::Step,
    publish,
};
use crate::{context::Context, controllers::cluster::build::MANAGER, finalizer};

/// Carries a step out, and says so in an event where it changes the resource.
pub(super) async fn carry_out<K: External>(
    context: &Context,
    object: &Object<K>,
    read: &K,
    member: Option<&Member>,
    step: Step<K::Definition>,
) -> Result<(), ReconcileError> {
    let (name, this) = (&*name(read), manager(read));
    let cluster = &read.cluster().name;
    let (what, reason, done) = match (step, member) {
        (Step::Hold, _) => return hold(context, object, true).await,
        (Step::Release, _) => return hold(context, object, false).await,
        (Step::Create(definition), Some(member)) => {
            let done = K::define_at(member, name, &this, &definition, None).await;
            ("create it", "Created", done)
        }
        (
            Step::Update {
                revision,
                definition,
            },
            Some(member),
        ) => {
            let done = K::define_at(member, name, &this, &definition, Some(revision)).await;
            ("change it", "Updated", done)
        }
        (Step::Delete { if_empty }, Some(member)) => {
            let done = K::delete_at(member, name, &this, if_empty).await;
            ("delete it", "Deleted", done)
        }
        (Step::Refuse(_) | Step::Done, _) | (_, None) => return Ok(()),
    };
    done.map_err(|status| ReconcileError::Cluster {
        what,
        status: Box::new(status),
    })?;
    tracing::info!(name, manager = this, cluster, reason);
    context.metrics.action(reason);
    let note = format!("{name} in cluster {cluster}");
    publish(context, object, EventType::Normal, reason, &note).await;
    Ok(())
}

/// Has the object wait for the operator when it is deleted, or not.
pub(super) async fn hold<K: External>(
    context: &Context,
    object: &Object<K>,
    is_held: bool,
) -> Result<(), ReconcileError> {
    let metadata = &object.raw.metadata;
    let patch = json!({"metadata": finalizer::metadata(metadata, is_held)});
    let parameters = PatchParams {
        field_manager: Some(MANAGER.to_owned()),
        ..PatchParams::default()
    };
    let name = metadata.name.as_deref().unwrap_or_default();
    let (api, patch) = (object.api(context), Patch::Merge(&patch));
    match api.patch_metadata(name, &parameters, &patch).await {
        Ok(_) => Ok(()),
        // It is gone, or has changed: that is looked at anew.
        Err(kube::Error::Api(answer)) if matches!(answer.code, 404 | 409) => Ok(()),
        Err(error) => Err(kubernetes("change the finalizers of the object")(error)),
    }
}
