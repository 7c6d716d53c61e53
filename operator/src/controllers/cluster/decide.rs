//! The steps of a reconcile between reading and writing: validate, plan, build.
//!
//! Invariant: nothing here talks to anybody.

use std::time::SystemTime;

use tracing::info_span;

use super::{
    autogrow, build, caution,
    certificates::{self, CertificateError, Renewed},
    dereference,
    observed::{Members, Notes},
    plan::{self, Plan, Step},
    planned, relocation,
    stage::Stage,
    validate,
};
use crate::{context::Context, crd::v1alpha1::SyncCluster};

/// What is to be done, and what there is to be.
pub(super) struct Decided {
    pub(super) valid: validate::Valid,
    pub(super) plan: Plan,
    pub(super) objects: build::Objects,
    /// What its Secrets are to hold; none without TLS.
    pub(super) certificates: Option<Result<Renewed, CertificateError>>,
}

/// The steps that are functions: validate, plan, build.
///
/// # Errors
/// With what is wrong with the spec, in words.
pub(super) fn decide(
    cluster: &SyncCluster,
    seen: &dereference::Dereferenced,
    context: &Context,
    unread: Option<&str>,
) -> Result<Decided, String> {
    if let Some(why) = unread {
        return Err(why.to_owned());
    }
    let valid = info_span!("validate")
        .in_scope(|| validate::validate(cluster, seen.founded.as_ref(), &context.default_image));
    let mut valid = valid.map_err(|problems| {
        let why: Vec<String> = problems.iter().map(ToString::to_string).collect();
        why.join("; ")
    })?;
    valid.account_name.clone_from(&seen.account_name);
    valid.is_restoring = seen.restore.is_some();
    valid.has_default_memory = seen.has_default_memory;
    seen.pod_defaults.apply_to(&mut valid);
    autogrow::adjust(&mut valid, &seen.observed);
    valid.desired.moving = relocation::wanted(&valid, &seen.observed);
    valid.has_second_seed = plan::needs_second_seed(&valid.desired, &seen.observed);
    valid.needs_unready_pods = seen.observed.needs_unready_pods();
    let mut plan = info_span!("plan").in_scope(|| plan::plan(&valid.desired, &seen.observed));
    if plan.release.is_outdated() {
        valid.keep_template(seen.template.clone());
    }
    // The plan has judged the StatefulSet of the spec before: a roll may be about to begin.
    let last = seen.last_spec.as_ref();
    let is_new = valid.is_changing_stage || last.is_some_and(|last| *last != valid.spec);
    if plan.step == Step::Done {
        plan.step = last_step(&valid, seen, is_new);
    }
    note_placement(&mut valid, seen, &mut plan);
    plan.step = planned::explain(plan.step, &seen.observed);
    let served = context.served();
    let members = seen.observed.members.as_ref();
    let evictable = members.map_or(1, Members::evictable);
    let pods = plan.replicas.max(valid.desired.nodes);
    let (tls, now) = (valid.tls.as_ref(), SystemTime::now());
    let certificates =
        tls.map(|tls| certificates::renew(&valid, tls, pods, &seen.certificates, now));
    let made = certificates.as_ref().and_then(|made| made.as_ref().ok());
    // No pod that serves in plain text is given up for one that could not start.
    let can_start =
        made.is_some_and(|made| made.unfit.is_none()) && seen.certificates.held.seal.is_some();
    let before = seen
        .founded
        .as_ref()
        .and_then(|founded| Some(founded.tls.as_ref()?.current));
    if !can_start && before == Some(Stage::Plain) && valid.stage == Stage::Accept {
        valid.stage = Stage::Plain;
    }
    let objects = info_span!("build")
        .in_scope(|| build::build(&valid, &plan, served, evictable, &context.keeper, made));
    Ok(Decided {
        objects: objects.map_err(|error| error.to_string())?,
        valid,
        plan,
        certificates,
    })
}

/// What is left when the plan is done. `is_new`: the StatefulSet has yet to get this spec.
fn last_step(valid: &validate::Valid, seen: &dereference::Dereferenced, is_new: bool) -> Step {
    if is_new {
        return Step::Wait(plan::Waiting::TemplateUnseen);
    }
    if let Some(restore) = &seen.restore {
        return restore.step();
    }
    plan::unfinished_resize(&valid.desired, &seen.observed).unwrap_or(Step::Done)
}

/// A cluster in which a node is about to move is not done.
fn note_placement(valid: &mut validate::Valid, seen: &dereference::Dereferenced, plan: &mut Plan) {
    valid.placement = relocation::notes(valid, &seen.observed, plan);
    if plan.step == Step::Done && valid.placement.as_ref().is_some_and(Notes::is_moving) {
        let why = "a node is moving, so that no machine or zone holds a majority".to_owned();
        plan.step = Step::Wait(plan::Waiting::Balancing(vec![why]));
    }
}

/// What the last spec that was valid asks for, if there was one: a cluster whose spec was spoiled is still to
/// be repaired.
pub(super) fn decide_by_last(
    cluster: &SyncCluster,
    seen: &dereference::Dereferenced,
    context: &Context,
) -> Option<Decided> {
    let mut before = cluster.clone();
    before.spec = caution::merge(seen.last_spec.clone()?, &cluster.spec);
    decide(&before, seen, context, None).ok()
}
