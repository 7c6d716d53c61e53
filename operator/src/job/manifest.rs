//! The manifest of a Job.
//!
//! Invariants: its pod meets the restricted Pod Security Standard, has no token for the API server, and is a client like
//! any other: it gets neither the volumes nor the keys of nodes.

use std::collections::{BTreeMap, BTreeSet};

use k8s_openapi::{
    api::core::v1::ResourceRequirements,
    apimachinery::pkg::apis::meta::v1::{ObjectMeta, OwnerReference},
};
use serde_json::{Value, json};

use super::{Images, Task, inputs::Inputs};
use crate::{
    crd::v1alpha1::{Source, SyncClusterSpec},
    limit_range::{DefaultAmount, LimitRanges, Resource, quantities},
};

/// The container that does the work.
pub(super) const CONTAINER: &str = "transfer";
/// Where the operator's program is copied to: each image has one program, and the Job needs two.
const PROGRAM: &str = "/work/lockstep-operator";
/// The unprivileged user of the images.
const USER: u32 = 65_532;
/// Attempts after the first: enough to outlast an election or a restart.
const RETRIES: u32 = 2;
/// How long a finished Job stays for its logs, in seconds. A restore's stays, or it would start again.
const KEPT_SECONDS: u32 = 3_600;
/// Of each container, one of which runs at a time.
const RESOURCES: [DefaultAmount; 2] = [
    DefaultAmount {
        resource: Resource::Cpu,
        request: 100,
        limit: 500,
    },
    DefaultAmount {
        resource: Resource::Memory,
        request: 128 << 20,
        limit: 512 << 20,
    },
];

/// All that a Job depends on.
pub(crate) struct Order<'a> {
    pub(crate) task: Task,
    /// What it works for.
    pub(crate) object: &'a ObjectMeta,
    pub(crate) owner: Option<OwnerReference>,
    pub(crate) source: &'a Source,
    /// The source of a restore names a folder, of which the latest backup is restored if there is one.
    pub(crate) is_latest: bool,
    /// The options of a restore of chosen queues and namespaces, with their values. None restores everything.
    pub(crate) selection: &'a [(&'static str, String)],
    /// The cluster's name, and its spec if it still exists.
    pub(crate) cluster: (&'a str, Option<&'a SyncClusterSpec>),
    pub(crate) target: Option<Target>,
    pub(crate) timeout_seconds: Option<u32>,
    pub(crate) images: &'a Images,
    /// The platform chooses the user.
    pub(crate) assigns_users: bool,
}

/// How a Job reaches its cluster.
pub(crate) struct Target {
    pub(crate) endpoint: String,
    /// The Secret with its certificate; none without TLS.
    pub(crate) secret: Option<String>,
}

/// The labels of the Jobs of a cluster, and of their pods.
pub(crate) fn selector(cluster: &str) -> BTreeMap<String, String> {
    [
        ("app.kubernetes.io/name", "lockstep"),
        ("app.kubernetes.io/component", "backup"),
        ("lockstep.dev/cluster", cluster),
    ]
    .map(|(key, value)| (key.to_owned(), value.to_owned()))
    .into()
}

impl Order<'_> {
    pub(super) fn manifest(&self, ranges: &LimitRanges, pull_secrets: &[String]) -> Value {
        let (cluster, spec) = self.cluster;
        let mut labels = spec
            .map(|spec| spec.inherited_labels.clone())
            .unwrap_or_default();
        let store = &self.source.store;
        if store
            .azure
            .as_ref()
            .is_some_and(|azure| azure.secret_name.is_none())
        {
            // Azure's webhook gives only pods with this label a token.
            labels.insert("azure.workload.identity/use".to_owned(), true.to_string());
        }
        labels.extend(store.pod_labels.clone());
        labels.extend(selector(cluster));
        // Restored, an unfinished Job would run again.
        labels.insert("velero.io/exclude-from-backup".to_owned(), true.to_string());
        json!({
            "metadata": {
                "name": self.task.job(self.object), "namespace": self.object.namespace,
                "labels": labels, "ownerReferences": self.owner.as_slice(),
            },
            "spec": {
                "backoffLimit": RETRIES,
                "activeDeadlineSeconds": self.timeout_seconds,
                "ttlSecondsAfterFinished": (self.task != Task::Restore).then_some(KEPT_SECONDS),
                "template": {"metadata": {"labels": labels, "annotations": store.pod_annotations}, "spec": self.pod(ranges, pull_secrets)},
            },
        })
    }

    fn pod(&self, ranges: &LimitRanges, pull_secrets: &[String]) -> Value {
        let (_, spec) = self.cluster;
        let user = (!self.assigns_users).then_some(USER);
        let Inputs {
            args,
            env,
            volumes,
            mounts,
        } = self.inputs();
        let confined = json!({
            "allowPrivilegeEscalation": false, "readOnlyRootFilesystem": true, "capabilities": {"drop": ["ALL"]},
        });
        let settings = spec.and_then(|spec| spec.jobs.clone()).unwrap_or_default();
        let given = ResourceRequirements {
            requests: Some(quantities(&settings.resources.requests)),
            limits: Some(quantities(&settings.resources.limits)),
            claims: None,
        };
        let resources = ranges.complete(given, &RESOURCES);
        json!({
            "restartPolicy": "Never",
            "automountServiceAccountToken": false,
            "enableServiceLinks": false,
            "serviceAccountName": self.source.store.service_account_name,
            "imagePullSecrets": self.pull_secrets(pull_secrets),
            "nodeSelector": settings.node_selector,
            "priorityClassName": settings.priority_class_name,
            "tolerations": spec.map(|spec| &spec.tolerations),
            "securityContext": {
                "runAsNonRoot": true, "runAsUser": user, "runAsGroup": user, "fsGroup": user,
                "fsGroupChangePolicy": "OnRootMismatch", "seccompProfile": {"type": "RuntimeDefault"},
            },
            "initContainers": [{
                "name": "install", "image": self.images.operator_image, "args": ["transfer", "install", PROGRAM],
                "volumeMounts": [{"name": "work", "mountPath": "/work"}],
                "securityContext": confined, "resources": resources,
                "terminationMessagePolicy": "FallbackToLogsOnError",
            }],
            "containers": [{
                "name": CONTAINER, "image": self.images.cli_image,
                "command": [PROGRAM, "transfer", self.task.verb()], "args": args, "env": env, "volumeMounts": mounts,
                "securityContext": confined, "resources": resources,
                "terminationMessagePolicy": "FallbackToLogsOnError",
            }],
            "volumes": volumes,
        })
    }

    /// The cluster's and the operator's: the images are the operator's, whichever registry the nodes use.
    fn pull_secrets(&self, of_operator: &[String]) -> Vec<Value> {
        let (_, spec) = self.cluster;
        let own = spec.into_iter().flat_map(|spec| &spec.image_pull_secrets);
        let names: BTreeSet<&String> = own.map(|secret| &secret.name).chain(of_operator).collect();
        names
            .into_iter()
            .map(|name| json!({"name": name}))
            .collect()
    }

    fn inputs(&self) -> Inputs {
        let Source {
            store,
            file,
            sha256,
        } = self.source;
        let mut inputs = Inputs::default();
        inputs.mount("work", "emptyDir", &json!({}));
        inputs.variable("TMPDIR", "/work");
        inputs.option("file", &format!("{}/{file}", store.prefix()));
        if self.is_latest {
            inputs.args.push("--latest".to_owned());
        }
        for (option, value) in self.selection {
            inputs.option(option, value);
        }
        if let Some(sha256) = sha256 {
            inputs.option("sha256", sha256);
        }
        inputs.cloud(store);
        if let Some(volume) = &store.volume {
            let claim = json!({"claimName": volume.claim_name, "readOnly": matches!(self.task, Task::Restore | Task::List)});
            inputs.mount("store", "persistentVolumeClaim", &claim);
            inputs.option("directory", "/store");
        }
        let Some(target) = &self.target else {
            return inputs;
        };
        inputs.variable("LOCKSTEP_ENDPOINTS", &target.endpoint);
        // The addresses that nodes advertise may be for clients outside.
        inputs.variable("LOCKSTEP_ONLY_ENDPOINTS", "true");
        if let Some(secret) = &target.secret {
            inputs.mount("tls", "secret", &json!({"secretName": secret}));
            inputs.variable("LOCKSTEP_CA", "/tls/ca.crt");
            inputs.variable("LOCKSTEP_CERT", "/tls/tls.crt");
            inputs.variable("LOCKSTEP_KEY", "/tls/tls.key");
        }
        if let Some(encryption) = &store.encryption {
            inputs.mount(
                "encryption",
                "secret",
                &json!({"secretName": encryption.secret_name}),
            );
            inputs.option("encryption-key-file", "/encryption/keys");
        }
        inputs
    }
}
