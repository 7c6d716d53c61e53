//! The pod that runs `lockstep-node recover` on the remaining volumes.
//!
//! Invariant: it has the image, the user and the keys of a node, but not the labels that select nodes. Its
//! name is fixed, so two recoveries cannot run at once.

use anyhow::Context as _;
use k8s_openapi::api::core::v1::{
    Container, PersistentVolumeClaimVolumeSource, Pod, PodSpec, PodStatus, PodTemplateSpec, Volume,
    VolumeMount,
};
use kube::{
    Api,
    api::{DeleteParams, LogParams, ObjectMeta, PostParams},
};
use lockstep_operator::controllers::cluster::build::{
    CONTAINER, INSTANCE_LABEL, MANAGED_BY_LABEL, VOLUME,
};

use super::{gone, until};

/// Whether it has succeeded, and what it has printed.
pub(super) async fn run(
    pods: &Api<Pod>,
    cluster: &str,
    template: &PodTemplateSpec,
    survivors: &[String],
    yes: bool,
) -> anyhow::Result<(bool, String)> {
    let name = format!("{cluster}-recover");
    let mut pod = Box::<Pod>::default();
    pod.metadata = metadata(template);
    pod.metadata.name = Some(name.clone());
    pod.spec = template
        .spec
        .as_ref()
        .and_then(|nodes| spec(nodes, survivors, yes));
    let created = pods.create(&PostParams::default(), &pod).await.map(drop);
    created.with_context(|| {
        format!("cannot create the pod {name}; delete it if an earlier attempt has left it")
    })?;
    let what =
        format!("the pod {name} has ended; it needs a machine that can mount all these volumes");
    let has_succeeded = until(&what, async || {
        Ok(pods.get(&name).await?.status.and_then(outcome))
    })
    .await?;
    let own = LogParams {
        container: Some(CONTAINER.to_owned()),
        ..LogParams::default()
    };
    let said = pods.logs(&name, &own).await?;
    gone(
        pods.delete(&name, &DeleteParams::default().grace_period(0))
            .await,
    )?;
    Ok((has_succeeded, said))
}

/// Whether the recovery has succeeded, once it has ended. An injected sidecar may keep the pod running.
fn outcome(status: PodStatus) -> Option<bool> {
    let mut containers = status.container_statuses.into_iter().flatten();
    let own = containers.find(|container| container.name == CONTAINER);
    match own.and_then(|own| own.state?.terminated) {
        Some(end) => Some(end.exit_code == 0),
        None => (status.phase.as_deref() == Some("Failed")).then_some(false),
    }
}

/// The nodes' labels and annotations, which an admission policy may demand of every pod.
fn metadata(template: &PodTemplateSpec) -> ObjectMeta {
    let mut metadata = template.metadata.clone().unwrap_or_default();
    let labels = metadata.labels.get_or_insert_default();
    labels.remove(INSTANCE_LABEL);
    labels.remove(MANAGED_BY_LABEL);
    labels.insert(
        "app.kubernetes.io/component".to_owned(),
        "recovery".to_owned(),
    );
    // Kubernetes refuses a profile for a container that the pod lacks.
    metadata
        .annotations
        .get_or_insert_default()
        .retain(|key, _| {
            key.strip_prefix("container.apparmor.security.beta.kubernetes.io/")
                .is_none_or(|container| container == CONTAINER)
        });
    metadata
}

fn spec(template: &PodSpec, survivors: &[String], yes: bool) -> Option<PodSpec> {
    let node = template
        .containers
        .iter()
        .find(|container| container.name == CONTAINER)?;
    let mut volumes = template.volumes.clone().unwrap_or_default();
    let mut mounts = node.volume_mounts.clone().unwrap_or_default();
    mounts.retain(|mount| mount.name != VOLUME);
    let mut args = vec!["recover".to_owned()];
    args.extend(yes.then(|| "--yes".to_owned()));
    for pod in survivors {
        let name = format!("{VOLUME}-{pod}");
        args.push(format!("--data-dir=/{name}/data"));
        mounts.push(VolumeMount {
            name: name.clone(),
            mount_path: format!("/{name}"),
            ..VolumeMount::default()
        });
        let claim = PersistentVolumeClaimVolumeSource {
            claim_name: name.clone(),
            read_only: None,
        };
        volumes.push(Volume {
            name,
            persistent_volume_claim: Some(claim),
            ..Volume::default()
        });
    }
    Some(PodSpec {
        containers: vec![Container {
            args: Some(args),
            volume_mounts: Some(mounts),
            startup_probe: None,
            liveness_probe: None,
            readiness_probe: None,
            ..node.clone()
        }],
        init_containers: None,
        topology_spread_constraints: None,
        restart_policy: Some("Never".to_owned()),
        volumes: Some(volumes),
        ..template.clone()
    })
}
