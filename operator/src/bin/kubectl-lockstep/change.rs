//! Commands that change a SyncCluster's spec.
//!
//! Invariant: they touch no pod. The operator carries the change out, with all of its checks.

use anyhow::Context as _;
use k8s_openapi::jiff::Timestamp;
use kube::{
    Api,
    api::{Patch, PatchParams},
};
use lockstep_operator::crd::v1alpha1::{DesiredState, SyncCluster};
use serde_json::{Value, json};

use crate::{arguments::Switch, say};

/// The annotation that `kubectl rollout restart` sets, too.
const RESTARTED_AT: &str = "kubectl.kubernetes.io/restartedAt";

pub(crate) async fn hibernate(
    clusters: &Api<SyncCluster>,
    cluster: &str,
    switch: Switch,
) -> anyhow::Result<()> {
    let (state, verb) = match switch {
        Switch::On => (DesiredState::Stopped, "stop"),
        Switch::Off => (DesiredState::Running, "start"),
    };
    ask(clusters, cluster, verb, json!({"state": state})).await
}

pub(crate) async fn restart(clusters: &Api<SyncCluster>, cluster: &str) -> anyhow::Result<()> {
    let annotations = json!({RESTARTED_AT: Timestamp::now().to_string()});
    let spec = json!({"podTemplate": {"metadata": {"annotations": annotations}}});
    ask(clusters, cluster, "restart", spec).await
}

async fn ask(
    clusters: &Api<SyncCluster>,
    cluster: &str,
    verb: &str,
    spec: Value,
) -> anyhow::Result<()> {
    let (parameters, patch) = (PatchParams::default(), Patch::Merge(json!({"spec": spec})));
    let patched = clusters.patch_metadata(cluster, &parameters, &patch).await;
    patched.with_context(|| format!("cannot {verb} {cluster}"))?;
    let namespace = clusters.namespace().unwrap_or_default();
    say(&format!(
        "asked the operator to {verb} {cluster}; `kubectl get synccluster {cluster} --namespace {namespace} --watch` follows it"
    ));
    Ok(())
}
