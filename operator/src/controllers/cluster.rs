//! One reconcile of a cluster, in six steps: dereference, validate, plan, build, apply, status.
//!
//! Invariant: only dereference, apply and status talk to anybody; the steps between are pure
//! functions. An invalid spec changes nothing: the last valid one applies. A paused cluster is not
//! touched. Both yield to what a user says to protect volumes.

pub mod adoption;
pub mod apply;
mod autogrow;
pub mod build;
mod caution;
pub mod certificates;
mod decide;
pub mod dereference;
mod early_releases;
mod epochs;
mod exposure;
pub mod identity;
pub(crate) mod keeper;
pub mod machines;
pub mod memory;
pub mod observed;
pub mod plan;
mod planned;
pub mod ports;
mod quotas;
mod relocation;
mod report;
pub mod restore;
pub mod stage;
pub mod status;
pub(crate) mod tenants;
mod tolerance;
pub mod validate;

use std::{sync::Arc, time::Duration};

use kube::{
    Resource as _, ResourceExt as _,
    api::ListParams,
    core::error_boundary::InvalidObject,
    runtime::{controller::Action as Requeue, events::EventType, reflector::ObjectRef},
};
use serde_json::json;
use tracing::{Instrument as _, Span, field, info_span};

use crate::{
    context::Context,
    crd::v1alpha1::{SyncCluster, SyncClusterStatus},
    sentinel::Watched,
};
use certificates::{CertificateError, Renewed};
use decide::{Decided, decide, decide_by_last};
use dereference::DereferenceError;
use memory::GROW_AGAIN;
use observed::{Observed, RefusedGrowth};
use plan::{Plan, Step};
use report::{loose, publish, write_status};
use restore::Restore;
use status::Outcome;

/// After an action: what it did is looked at as soon as it can be seen.
const AFTER_ACTION: Duration = Duration::from_millis(500);
/// While something is waited for that makes no event, such as replicas that are moved.
const WHILE_WAITING: Duration = Duration::from_secs(2);
/// While something is refused: it is named, and may have gone away by itself.
const WHILE_REFUSED: Duration = Duration::from_secs(5);
/// After so many reconciles with the same step the pause is doubled.
const OFTEN: u32 = 10;
/// While another operator keeps the cluster: longer than its lease lasts unless it is renewed.
const WHILE_KEPT: Duration = Duration::from_secs(30);
/// The longest pause while something is waited for or refused: one cluster that is stuck, or silent, must not
/// take much from the others.
const WHILE_STUCK: Duration = Duration::from_secs(30);
/// While an object is missing that the cluster can be kept without.
const WHILE_MISSING: Duration = Duration::from_secs(60);
/// While all is well: events and the [`crate::sentinel`] say what changes, so this only heals what
/// was missed. So it is of what a cluster holds, which only its manager changes.
pub(crate) const WHILE_WELL: Duration = Duration::from_secs(3_600);
/// After so many failures in a row to read a cluster, nothing is known about it any more.
const UNREAD: u32 = 3;
/// The nodes refuse a change while their tables or leaders change, so only so many failures in a row are a fault.
const REFUSALS: u32 = 3;
/// How often a spec that is not valid is looked at again: it changes by an event.
const WHILE_INVALID: Duration = Duration::from_secs(600);

/// Why a reconcile came to no end.
#[derive(Debug, thiserror::Error)]
pub enum ReconcileError {
    /// Not everything could be read.
    #[error(transparent)]
    Dereference(#[from] DereferenceError),
    /// The status could not be written.
    #[error("cannot write the status: {0}")]
    Status(#[source] Box<kube::Error>),
    /// Something was not applied or carried out; the status says so too.
    #[error("{0}")]
    Failed(String),
}

impl ReconcileError {
    /// A stable name, for metrics.
    #[must_use]
    pub const fn category(&self) -> &'static str {
        match self {
            Self::Dereference(_) => "dereference",
            Self::Status(_) => "status",
            Self::Failed(_) => "apply",
        }
    }
}

/// Brings a cluster one step nearer to what is wanted. It and each of its steps is a span of a trace.
///
/// # Errors
/// If the API server or the members do not do as asked. It is tried again then.
pub async fn reconcile(
    cluster: Arc<SyncCluster>,
    context: Arc<Context>,
) -> Result<Requeue, ReconcileError> {
    let span = info_span!(
        "reconcile",
        cluster = %cluster.name_any(),
        namespace = cluster.namespace(),
        generation = cluster.metadata.generation,
        step = field::Empty,
        otel.status_code = field::Empty,
        otel.status_description = field::Empty,
    );
    let result = Box::pin(steps(&cluster, &context, None))
        .instrument(span.clone())
        .await;
    match &result {
        Ok(_) => {}
        Err(error) => {
            span.record("otel.status_code", "ERROR");
            span.record("otel.status_description", error.to_string());
        }
    }
    result
}

/// `unread`: why the spec could not be read, if it could not.
async fn steps(
    cluster: &SyncCluster,
    context: &Context,
    unread: Option<&str>,
) -> Result<Requeue, ReconcileError> {
    let this = ObjectRef::from_obj(cluster);
    if cluster.metadata.deletion_timestamp.is_some() {
        // What it owns goes with it, by its owner references.
        context.memory.forget(&this);
        context.sentinel.forget(&this);
        context.metrics.forget(&this);
        return Ok(Requeue::await_change());
    }
    let seen = Box::pin(dereference::dereference(context, cluster));
    let mut seen = match seen.instrument(info_span!("dereference")).await {
        Ok(seen) => seen,
        Err(DereferenceError::Gone) => return Ok(Requeue::await_change()),
        Err(DereferenceError::Superseded) => return Ok(Requeue::requeue(WHILE_REFUSED)),
        Err(error @ DereferenceError::Foreign { .. }) => {
            // No watch reports that somebody else's object is gone.
            let reported = report_invalid(cluster, context, &error.to_string()).await;
            return reported.map(|_| Requeue::requeue(WHILE_REFUSED));
        }
        Err(error) => return report_unread(cluster, context, error).await,
    };
    let sites = seen.observed.placement.sites.values().cloned().collect();
    context.memory.note_sites(&this, sites);
    if let Some(other) = keeper::other(context, seen.keeper.as_deref()).await {
        return Ok(report_other(cluster, context, &other).await);
    }
    if let Err(error) = Box::pin(epochs::note(&context.client, cluster, &seen)).await {
        // A pod that waits for it is not ready, so the cluster is soon looked at again.
        tracing::warn!(%error, "cannot note the volumes' epochs");
    }
    if let Some(requeue) = Box::pin(adoption::advance(cluster, context, &seen)).await? {
        return Ok(requeue);
    }
    seen.observed.planned = planned::track(&context.memory, cluster, &seen.observed);
    let (mut decided, invalid) = match decide(cluster, &seen, context, unread) {
        Ok(decided) => (decided, None),
        Err(why) => match decide_by_last(cluster, &seen, context) {
            Some(decided) => (decided, Some(why)),
            None => return report_invalid(cluster, context, &why).await,
        },
    };
    planned::note(&context.memory, &this, &decided.plan, &seen.observed);
    let (certificates, step) = (&mut decided.certificates, &mut decided.plan.step);
    planned::await_issuer(&context.memory, &this, certificates, step);
    Box::pin(follow(cluster, context, seen, decided, invalid)).await
}

/// Acts on a decision and reports it. `invalid`: why the spec before this one has decided.
async fn follow(
    cluster: &SyncCluster,
    context: &Context,
    seen: dereference::Dereferenced,
    decided: Decided,
    invalid: Option<String>,
) -> Result<Requeue, ReconcileError> {
    let this = ObjectRef::from_obj(cluster);
    let Decided {
        valid,
        plan,
        objects,
        certificates,
    } = decided;
    Span::current().record("step", plan.step.reason());
    let done = Box::pin(act(context, cluster, &valid, &seen, objects, &plan)).await;
    let is_paused = valid.desired.state == plan::RunState::Paused;
    let trust = trust_revision(
        certificates.as_ref(),
        &seen,
        done.missing.is_empty() && !is_paused,
    );
    if let Some(Ok(made)) = certificates.as_ref().filter(|_| !is_paused) {
        exposure::warn_of_missing_root(context, cluster, &made.held).await;
    }
    let mut done = done.with(certificates);
    if done.is_namespace_ending {
        // Kubernetes deletes one object after another, and the SyncCluster may be the last.
        return Ok(Requeue::requeue(WHILE_MISSING));
    }
    let owes_quotas = !is_paused && Box::pin(quotas::apply(&valid, &seen, &mut done.missing)).await;
    let outcome = Outcome::Valid {
        valid: &valid,
        observed: &seen.observed,
        plan: &plan,
        failure: done.lasting_failure(context.failures(&this)),
        missing: &done.missing,
        invalid: invalid.as_deref(),
        trust: trust.as_deref(),
    };
    write_status(cluster, context, &outcome).await?;
    report::count_majorities(context, &this, &seen.observed);
    exposure::warn(context, cluster, &valid).await;
    let has_tenants = !is_paused && Box::pin(tenants::evict(&context.client, &valid, &seen)).await;
    context.sentinel.watch(
        this.clone(),
        Watched::new(
            valid.name.clone(),
            seen.doors,
            seen.observed.identity.id().cloned(),
            seen.observed.members.as_ref(),
        ),
    );
    if let Some(failure) = done.failure {
        return Err(ReconcileError::Failed(failure));
    }
    let again = context.memory.repeated(&this, plan.step.reason());
    let at_most = done.at_most(&valid, &seen.observed, has_tenants || owes_quotas);
    let at_most = at_most.min(relocation::recheck(&valid, &seen.observed));
    Ok(Requeue::requeue(pause(&plan.step, again).min(at_most)))
}

/// Users copy what the Secrets hold, so they are told of nothing that may not have been written.
fn trust_revision(
    made: Option<&Result<Renewed, CertificateError>>,
    seen: &dereference::Dereferenced,
    is_written: bool,
) -> Option<String> {
    let made = made?.as_ref().ok().filter(|_| is_written);
    let held = made.map_or(&seen.certificates.held, |made| &made.held);
    Some(held.trust_revision())
}

/// What came of the objects and the action.
#[derive(Debug, Default)]
struct Done {
    /// Objects that the cluster has to do without for now.
    missing: Vec<apply::ApplyError>,
    /// Why the action, or what it needs, was not carried out.
    failure: Option<String>,
    /// That failure is the nodes' answer.
    is_refused_by_nodes: bool,
    /// The namespace is being deleted.
    is_namespace_ending: bool,
    /// A new authority is being introduced, step by step.
    is_authority_changing: bool,
}

impl Done {
    /// With what came of the certificates.
    fn with(mut self, certificates: Option<Result<Renewed, CertificateError>>) -> Self {
        match certificates {
            Some(Err(error)) => self.missing.push(error.into()),
            Some(Ok(renewed)) => {
                self.is_authority_changing = renewed.is_underway;
                let problems = renewed
                    .unfit
                    .into_iter()
                    .chain(renewed.warning)
                    .chain(renewed.client_ports_error);
                self.missing.extend(problems.map(Into::into));
                self.missing
                    .extend(renewed.tokenless.map(apply::ApplyError::Tokenless));
            }
            None => {}
        }
        self
    }

    /// The failure, unless the next attempt may well succeed. `before`: how many reconciles in a row have failed.
    fn lasting_failure(&self, before: u32) -> Option<&str> {
        let is_early = self.is_refused_by_nodes && before.saturating_add(1) < REFUSALS;
        self.failure.as_deref().filter(|_| !is_early)
    }

    /// The longest until the cluster is looked at again.
    fn at_most(&self, valid: &validate::Valid, observed: &Observed, has_tenants: bool) -> Duration {
        // No event tells that a webhook has changed its mind, nor that volumes may grow by now.
        if !self.missing.is_empty() {
            WHILE_MISSING
        } else if autogrow::is_pending(valid, observed) {
            autogrow::SETTLE
        } else if valid.client_ports().secret_name.is_some() {
            certificates::client_ports::RECHECK
        } else if has_tenants {
            tenants::RECHECK
        } else if observed.refused_growth.is_some() {
            GROW_AGAIN
        } else if self.is_authority_changing {
            certificates::SPREAD
        } else {
            Duration::MAX
        }
    }
}

/// How long until the cluster is looked at again, if nothing happens before; `again` is how often the step has
/// been the same: what does not come about is looked at less and less.
fn pause(step: &Step, again: u32) -> Duration {
    let first = match step {
        Step::Act(_) => AFTER_ACTION,
        Step::Wait(waiting) if waiting.is_final() => return WHILE_WELL,
        Step::Wait(_) => WHILE_WAITING,
        Step::Refuse(plan::Refusal::Paused) | Step::Done => return WHILE_WELL,
        Step::Refuse(_) => WHILE_REFUSED,
    };
    let factor = 2_u32.saturating_pow((again / OFTEN).min(10));
    first.saturating_mul(factor).min(WHILE_STUCK.max(first))
}

/// Applies the objects and carries out the action. While the cluster is paused, it only retains volumes.
async fn act(
    context: &Context,
    cluster: &SyncCluster,
    valid: &validate::Valid,
    seen: &dereference::Dereferenced,
    objects: build::Objects,
    plan: &Plan,
) -> Done {
    if plan.step == Step::Refuse(plan::Refusal::Paused) {
        return retain(context, valid, seen).await;
    }
    let served = context.served();
    let applied = apply::apply(
        &context.client,
        valid,
        seen,
        objects,
        &plan.release,
        served,
        &context.memory,
    );
    let applied = Box::pin(applied.instrument(info_span!("apply"))).await;
    let apply::Applied {
        missing,
        unchanged_set,
    } = match applied {
        Ok(applied) => applied,
        Err(error) => {
            return Done {
                failure: Some(error.to_string()),
                is_namespace_ending: error.is_end_of_namespace(),
                ..Done::default()
            };
        }
    };
    let mut errors = missing.iter().chain(&unchanged_set);
    if errors.any(apply::ApplyError::is_end_of_namespace) {
        return Done {
            is_namespace_ending: true,
            ..Done::default()
        };
    }
    for error in &missing {
        tracing::warn!(cluster = %cluster.name_any(), namespace = %valid.namespace, %error, "an object is missing");
    }
    let unchanged_set = unchanged_set.map(|error| error.to_string());
    let mut is_refused_by_nodes = false;
    let failure = match (&plan.step, &seen.restore) {
        (Step::Wait(plan::Waiting::Restoring), Some(Restore::Due(source))) => {
            let started = restore::start(context, cluster, valid, &seen.volumes, source).await;
            started.err().map(|error| error.to_string())
        }
        (Step::Act(action), _) if unchanged_set.is_none() || !action.needs_set() => {
            let error = carry_out(context, cluster, valid, seen, action).await;
            is_refused_by_nodes = matches!(error, Some(apply::ActionError::Members(_)));
            error.map(|error| error.to_string())
        }
        _ => None,
    };
    Done {
        missing,
        failure: failure.or(unchanged_set),
        is_refused_by_nodes,
        ..Done::default()
    }
}

/// All that is done for a paused cluster.
async fn retain(
    context: &Context,
    valid: &validate::Valid,
    seen: &dereference::Dereferenced,
) -> Done {
    let retained = apply::retain_volumes(&context.client, valid, seen).await;
    let retained = retained.and(apply::retain_authority(&context.client, valid).await);
    Done {
        missing: retained.err().into_iter().collect(),
        ..Done::default()
    }
}

/// Carries the action out, and says so in an event. Gives why it was not, if it was not.
async fn carry_out(
    context: &Context,
    cluster: &SyncCluster,
    valid: &validate::Valid,
    seen: &dereference::Dereferenced,
    action: &plan::Action,
) -> Option<apply::ActionError> {
    tracing::info!(cluster = %cluster.name_any(), namespace = %valid.namespace, reason = action.reason(), %action, "acting");
    context.metrics.action(action.reason());
    let done = apply::carry_out(&context.client, valid, seen, context.served(), action);
    let span = info_span!("act", action = action.reason());
    let failure = match done.instrument(span).await {
        Ok(()) => {
            let note = action.to_string();
            publish(context, cluster, EventType::Normal, action.reason(), &note).await;
            return None;
        }
        // The budget has just grown, or somebody else drains: it is asked again at once.
        Err(error @ apply::ActionError::BudgetSpent(_)) => {
            tracing::info!(%error, "not yet");
            return None;
        }
        Err(error) => error,
    };
    if let plan::Action::GrowVolumes { bytes, .. } = action {
        let why = failure.to_string();
        let refused = RefusedGrowth { bytes: *bytes, why };
        let this = ObjectRef::from_obj(cluster);
        context.memory.growth_refused(&this, refused);
    }
    Some(failure)
}

/// Other operators keep the cluster: an event says so.
async fn report_other(cluster: &SyncCluster, context: &Context, other: &str) -> Requeue {
    let why = keeper::words(other);
    tracing::warn!(cluster = %cluster.name_any(), namespace = ?cluster.namespace(), why);
    publish(context, cluster, EventType::Warning, "OtherOperator", &why).await;
    Requeue::requeue(WHILE_KEPT)
}

/// What there is could not be read: of a cluster of which this is so for some time nothing is known any more.
async fn report_unread(
    cluster: &SyncCluster,
    context: &Context,
    error: DereferenceError,
) -> Result<Requeue, ReconcileError> {
    let failures = context.failures(&ObjectRef::from_obj(cluster));
    if failures.saturating_add(1) >= UNREAD {
        let why = error.to_string();
        write_status(cluster, context, &Outcome::Unread(&why)).await?;
    }
    Err(error.into())
}

/// Nothing is touched; the status and an event say why.
async fn report_invalid(
    cluster: &SyncCluster,
    context: &Context,
    why: &str,
) -> Result<Requeue, ReconcileError> {
    write_status(cluster, context, &Outcome::Invalid(why)).await?;
    Ok(Requeue::requeue(WHILE_INVALID))
}

/// A cluster whose spec cannot be read: the definition has let something pass, or is newer than this
/// operator. It is kept by the last one that could; the status and an event say why.
///
/// # Errors
/// If the API server does not do as asked.
pub async fn report_unreadable(
    unread: &InvalidObject,
    context: &Context,
) -> Result<Requeue, ReconcileError> {
    let name = unread.metadata.name.clone().unwrap_or_default();
    let namespace = unread.metadata.namespace.clone().unwrap_or_default();
    let only = ListParams::default().fields(&format!("metadata.name={name}"));
    let found = loose(context, &namespace).list(&only).await;
    let found = found.map_err(|error| ReconcileError::Status(Box::new(error)))?;
    let Some(found) = found.items.into_iter().next() else {
        return Ok(Requeue::await_change());
    };
    // What cannot be read is its spec; the rest is enough to keep it as it last was.
    let status: Option<SyncClusterStatus> = found
        .data
        .get("status")
        .and_then(|status| serde_json::from_value(status.clone()).ok());
    let spec = caution::readable(found.data.get("spec"));
    let rest = json!({
        "apiVersion": SyncCluster::api_version(&()), "kind": SyncCluster::kind(&()),
        "metadata": found.metadata, "spec": spec, "status": status,
    });
    let cluster: SyncCluster =
        serde_json::from_value(rest).map_err(|error| ReconcileError::Failed(error.to_string()))?;
    let why = format!(
        "this operator cannot read the object: {}. Correct it; or, if the definition is newer than the operator, upgrade that",
        unread.error
    );
    Box::pin(steps(&cluster, context, Some(&why))).await
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use super::{
        WHILE_REFUSED, WHILE_STUCK, WHILE_WELL, pause,
        plan::{Refusal, Step},
    };

    #[test]
    fn what_stays_stuck_is_looked_at_less_and_less() {
        let silent = Step::Refuse(Refusal::MembersSilent);
        assert_eq!(pause(&silent, 0), WHILE_REFUSED);
        let pauses: Vec<Duration> = (0..200).map(|again| pause(&silent, again)).collect();
        assert!(pauses.is_sorted());
        assert_eq!(pauses.last(), Some(&WHILE_STUCK));
        assert_eq!(pause(&Step::Done, 1_000), WHILE_WELL);
    }
}
