//! The pod that runs `lockstep-node recover` on the remaining volumes.
//!
//! Invariant: it has the image, the user and the keys of a node, but not its labels, so nothing takes it for one. Its
//! name is fixed, so two recoveries cannot run at once.

use anyhow::Context as _;
use k8s_openapi::api::core::v1::{
    Container, PersistentVolumeClaimVolumeSource, Pod, PodSpec, Volume, VolumeMount,
};
use kube::{
    Api,
    api::{DeleteParams, LogParams, PostParams},
};
use lockstep_operator::controllers::cluster::build::{CONTAINER, VOLUME};

use super::{gone, until};

/// Whether it has succeeded, and what it has printed.
pub(super) async fn run(
    pods: &Api<Pod>,
    cluster: &str,
    template: &PodSpec,
    survivors: &[String],
    yes: bool,
) -> anyhow::Result<(bool, String)> {
    let name = format!("{cluster}-recover");
    let mut pod = Box::<Pod>::default();
    pod.metadata.name = Some(name.clone());
    pod.spec = spec(template, survivors, yes);
    let created = pods.create(&PostParams::default(), &pod).await.map(drop);
    created.with_context(|| {
        format!("cannot create the pod {name}; delete it if an earlier attempt has left it")
    })?;
    let what =
        format!("the pod {name} has ended; it needs a machine that can mount all these volumes");
    let phase = until(&what, async || {
        let phase = pods
            .get(&name)
            .await?
            .status
            .and_then(|status| status.phase);
        Ok(phase.filter(|phase| phase == "Succeeded" || phase == "Failed"))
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
    Ok((phase == "Succeeded", said))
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
