//! An archive for support: a cluster's objects, events and logs.
//!
//! Invariant: no Secret is read, and fields where people put secrets are redacted. What cannot be read is named in the
//! archive, and withholds nothing else.

use std::{collections::BTreeSet, fs::File, os::unix::fs::OpenOptionsExt as _, path::Path};

use anyhow::Context as _;
use flate2::{Compression, write::GzEncoder};
use k8s_openapi::api::{
    apps::v1::StatefulSet,
    batch::v1::Job,
    core::v1::{Event, PersistentVolumeClaim, Pod, Service},
    networking::v1::NetworkPolicy,
    policy::v1::PodDisruptionBudget,
};
use kube::{
    Api, Client, ResourceExt as _,
    api::{ApiResource, DynamicObject, ListParams, LogParams},
};
use lockstep_operator::{
    controllers::cluster::build::{CLUSTER_LABEL, CONTAINER, INSTANCE_LABEL, SPEC_ANNOTATION},
    crd::v1alpha1::{
        SyncBackup, SyncBackupSchedule, SyncCache, SyncCluster, SyncQueue, SyncRestore,
        SyncSchedule, SyncTopic, SyncUser,
    },
};
use serde_json::{Value, json};

use crate::{find, say};

/// Lines of each log: a few megabytes.
const LOG_LINES: i64 = 10_000;
/// Fields that may hold anything: environment, headers, command lines, addresses, options of volumes.
const FREE_TEXT: [&str; 9] = [
    "args",
    "command",
    "jwksUrl",
    "options",
    "path",
    "podTemplate",
    "repository",
    "value",
    "volumeAttributes",
];
const REDACTED: &str = "REDACTED";

type Archive = tar::Builder<GzEncoder<File>>;

pub(crate) async fn write(
    client: &Client,
    namespace: &str,
    cluster: &str,
    path: &Path,
) -> anyhow::Result<()> {
    let file = File::options()
        .write(true)
        .create_new(true)
        .mode(0o600)
        .open(path);
    let file = file.with_context(|| format!("cannot create {}", path.display()))?;
    let mut archive = tar::Builder::new(GzEncoder::new(file, Compression::default()));
    let version = client.apiserver_version().await;
    let releases = releases(client, namespace, cluster).await;
    let versions = version.map(|found| {
        format!(
            "plugin {}\nKubernetes {}\n{releases}",
            lockstep_operator::VERSION,
            found.git_version
        )
    });
    add(&mut archive, "versions.txt", versions)?;
    let mut uids = BTreeSet::new();
    for kind in kinds() {
        let api: Api<DynamicObject> = Api::namespaced_with(client.clone(), namespace, &kind);
        let listed = api.list(&ListParams::default()).await.map(|listed| {
            let mut objects = listed.items;
            objects.retain(|object| belongs(object, &kind, cluster, &uids));
            uids.extend(objects.iter().filter_map(DynamicObject::uid));
            let mut objects = json!(objects);
            redact(&mut objects);
            format!("{objects:#}\n")
        });
        add(&mut archive, &format!("{}.json", kind.plural), listed)?;
    }
    let pods: Api<Pod> = Api::namespaced(client.clone(), namespace);
    for pod in find::all_pods(&pods, cluster).await.unwrap_or_default() {
        for (previous, ending) in [(false, "log"), (true, "previous.log")] {
            let asked = LogParams {
                container: Some(CONTAINER.to_owned()),
                tail_lines: Some(LOG_LINES),
                previous,
                ..LogParams::default()
            };
            let log = pods.logs(&pod.name_any(), &asked).await;
            if log.is_ok() || !previous {
                add(&mut archive, &format!("{}.{ending}", pod.name_any()), log)?;
            }
        }
    }
    archive.into_inner()?.finish()?;
    say(&format!(
        "wrote {}; it names your locks, queues and users, so read it before you share it",
        path.display()
    ));
    Ok(())
}

/// The lines about the cluster version and the nodes' releases, as far as the status tells them.
async fn releases(client: &Client, namespace: &str, cluster: &str) -> String {
    let clusters: Api<SyncCluster> = Api::namespaced(client.clone(), namespace);
    let found = Box::pin(clusters.get(cluster)).await.ok();
    let status = found.and_then(|found| found.status).unwrap_or_default();
    let versions = [
        ("cluster version", status.cluster_version),
        (
            "available cluster version",
            status.available_cluster_version,
        ),
    ];
    let versions = versions.into_iter();
    let versions = versions.filter_map(|(name, version)| Some(format!("{name} {}\n", version?)));
    let nodes = status.nodes.iter();
    let nodes = nodes.map(|node| format!("{} {}\n", node.name, node.version));
    versions.chain(nodes).collect()
}

/// Events come last: they are chosen by what they are about.
fn kinds() -> [ApiResource; 17] {
    [
        ApiResource::erase::<SyncCluster>(&()),
        ApiResource::erase::<SyncQueue>(&()),
        ApiResource::erase::<SyncTopic>(&()),
        ApiResource::erase::<SyncSchedule>(&()),
        ApiResource::erase::<SyncCache>(&()),
        ApiResource::erase::<SyncUser>(&()),
        ApiResource::erase::<SyncBackup>(&()),
        ApiResource::erase::<SyncBackupSchedule>(&()),
        ApiResource::erase::<SyncRestore>(&()),
        ApiResource::erase::<StatefulSet>(&()),
        ApiResource::erase::<Pod>(&()),
        ApiResource::erase::<PersistentVolumeClaim>(&()),
        ApiResource::erase::<Service>(&()),
        ApiResource::erase::<NetworkPolicy>(&()),
        ApiResource::erase::<PodDisruptionBudget>(&()),
        ApiResource::erase::<Job>(&()),
        ApiResource::erase::<Event>(&()),
    ]
}

fn belongs(
    object: &DynamicObject,
    kind: &ApiResource,
    cluster: &str,
    uids: &BTreeSet<String>,
) -> bool {
    let field = |path| object.data.pointer(path).and_then(Value::as_str);
    let has = |key: &str, value: &str| object.labels().get(key).is_some_and(|found| found == value);
    (kind.kind == "SyncCluster" && object.name_any() == cluster)
        || field("/spec/clusterRef/name") == Some(cluster)
        || field("/involvedObject/uid").is_some_and(|uid| uids.contains(uid))
        || (has("app.kubernetes.io/name", "lockstep")
            && (has(INSTANCE_LABEL, cluster) || has(CLUSTER_LABEL, cluster)))
}

fn redact(value: &mut Value) {
    value.as_array_mut().into_iter().flatten().for_each(redact);
    let Some(fields) = value.as_object_mut() else {
        return;
    };
    fields.remove("managedFields");
    // The last words of a container, or of its probe or hook, which may be a sidecar's.
    let reason = fields
        .get("reason")
        .and_then(Value::as_str)
        .unwrap_or_default();
    if fields.contains_key("exitCode") || reason == "Unhealthy" || reason.contains("Hook") {
        fields.remove("message");
    }
    for (name, value) in fields {
        if FREE_TEXT.contains(&name.as_str()) {
            *value = json!(REDACTED);
        } else if name == "annotations" {
            for (key, value) in value.as_object_mut().into_iter().flatten() {
                if !key.starts_with("lockstep.dev/") || key == SPEC_ANNOTATION {
                    *value = json!(REDACTED);
                }
            }
        } else {
            redact(value);
        }
    }
}

fn add(archive: &mut Archive, name: &str, text: kube::Result<String>) -> std::io::Result<()> {
    let (ending, text) = text.map_or_else(|error| (".error", error.to_string()), |text| ("", text));
    let mut header = tar::Header::new_gnu();
    header.set_size(text.len() as u64);
    header.set_mode(0o600);
    header.set_mtime(jiff::Timestamp::now().as_second().unsigned_abs());
    archive.append_data(
        &mut header,
        format!("lockstep-report/{name}{ending}"),
        text.as_bytes(),
    )
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn planted_secrets_are_redacted() {
        let mut objects = json!([{
            "metadata": {"annotations": {
                "kubectl.kubernetes.io/last-applied-configuration": "planted",
                SPEC_ANNOTATION: "planted", "lockstep.dev/zone": "kept",
            }},
            "spec": {
                "podTemplate": {"anything": "planted"},
                "containers": [{"image": "kept", "args": ["planted"], "env": [{"name": "kept", "value": "planted"}]}],
            },
            "status": {"terminated": {"exitCode": 1, "message": "planted"}, "message": "kept"},
        }]);
        redact(&mut objects);
        let count = |word| objects.to_string().matches(word).count();
        assert_eq!((count("planted"), count("kept")), (0, 4));
    }
}
