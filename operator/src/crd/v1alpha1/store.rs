//! Where backups are kept, and which one a new cluster starts from.
//!
//! Invariant: every Secret, claim and ServiceAccount named here is in the namespace of the object that names it.

use std::collections::BTreeMap;

use kube::KubeSchema;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use super::{Encryption, LocalRef};

/// Where backups are kept.
#[derive(KubeSchema, Serialize, Deserialize, Clone, Debug, PartialEq, Eq)]
#[x_kube(validation = Rule::new("[has(self.s3), has(self.azure), has(self.gcs), has(self.volume)].exists_one(it, it)").message("set either s3, azure, gcs or volume"))]
#[serde(rename_all = "camelCase")]
pub struct Store {
    /// A bucket of S3, or of a compatible service.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub s3: Option<Bucket>,
    /// A container of Azure Blob Storage.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub azure: Option<Box<AzureContainer>>,
    /// A bucket of Google Cloud Storage.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub gcs: Option<Box<GcsBucket>>,
    /// A volume.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub volume: Option<StoreVolume>,
    /// The HTTP proxy through which a bucket or container is reached. Default none.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub proxy: Option<Proxy>,
    /// Encrypts backups before they leave their pod. Default: not encrypted.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub encryption: Option<Encryption>,
    /// The ServiceAccount of the pods that use the store, for a cloud's workload identity. Default `default`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(length(min = 1, max = 253))]
    pub service_account_name: Option<String>,
    /// Annotations of the pods that use the store. Keep a service mesh's sidecar out with them, or their Jobs never end.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub pod_annotations: BTreeMap<String, String>,
    /// More labels of these pods.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub pod_labels: BTreeMap<String, String>,
}

impl Store {
    /// What is wrong with it, in case the API server has not checked.
    #[must_use]
    pub fn problem(&self) -> Option<&'static str> {
        let kinds = [
            self.s3.is_some(),
            self.azure.is_some(),
            self.gcs.is_some(),
            self.volume.is_some(),
        ];
        let count = kinds.into_iter().filter(|is_set| *is_set).count();
        (count != 1).then_some("set either s3, azure, gcs or volume")
    }

    /// The folder that holds all its backups, without slashes around it; empty for the top.
    pub(crate) fn prefix(&self) -> &str {
        let s3 = self.s3.as_ref().and_then(|it| it.prefix.as_deref());
        let azure = self.azure.as_ref().and_then(|it| it.prefix.as_deref());
        let gcs = self.gcs.as_ref().and_then(|it| it.prefix.as_deref());
        s3.or(azure).or(gcs).unwrap_or_default().trim_matches('/')
    }
}

/// A bucket.
#[derive(Serialize, Deserialize, JsonSchema, Clone, Debug, PartialEq, Eq)]
#[serde(rename_all = "camelCase")]
pub struct Bucket {
    /// Its name. It must exist.
    #[schemars(length(min = 1, max = 253))]
    pub bucket: String,
    /// A folder in it. Default none.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(length(min = 1, max = 512))]
    pub prefix: Option<String>,
    /// The service, such as `https://s3.example.com`. Default: Amazon's.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(length(max = 2048), regex(pattern = r"^https?://[^@]+$"))]
    pub endpoint: Option<String>,
    /// Its region. Default `us-east-1`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(length(min = 1, max = 253))]
    pub region: Option<String>,
    /// Address the bucket as `BUCKET.HOST` instead of `HOST/BUCKET`. Default `false`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub virtual_hosted: Option<bool>,
    /// Send SHA-256 checksums, which a bucket with Object Lock requires. Default: only to Amazon's service.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub checksums: Option<bool>,
    /// A Secret with `AWS_ACCESS_KEY_ID` and `AWS_SECRET_ACCESS_KEY`; with `AWS_SESSION_TOKEN` if they are temporary, and
    /// `ca.crt` if the endpoint has a private CA. Default: the pod's workload identity.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(length(min = 1, max = 253))]
    pub secret_name: Option<String>,
}

/// A container of Azure Blob Storage.
#[derive(Serialize, Deserialize, JsonSchema, Clone, Debug, PartialEq, Eq)]
#[serde(rename_all = "camelCase")]
pub struct AzureContainer {
    /// The storage account.
    #[schemars(length(max = 24), regex(pattern = r"^[a-z0-9]{3,24}$"))]
    pub account: String,
    /// The container's name. It must exist.
    #[schemars(length(min = 1, max = 63))]
    pub container: String,
    /// A folder in it. Default none.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(length(min = 1, max = 512))]
    pub prefix: Option<String>,
    /// The account's URL. Default `https://ACCOUNT.blob.core.windows.net`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(length(max = 2048), regex(pattern = r"^https?://[^@]+$"))]
    pub endpoint: Option<String>,
    /// A Secret with `AZURE_STORAGE_ACCOUNT_KEY`, and with `ca.crt` if the endpoint has a private CA. Default: Microsoft
    /// Entra Workload ID, as `serviceAccountName`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(length(min = 1, max = 253))]
    pub secret_name: Option<String>,
}

/// A bucket of Google Cloud Storage.
#[derive(Serialize, Deserialize, JsonSchema, Clone, Debug, PartialEq, Eq)]
#[serde(rename_all = "camelCase")]
pub struct GcsBucket {
    /// Its name. It must exist.
    #[schemars(length(min = 1, max = 253))]
    pub bucket: String,
    /// A folder in it. Default none.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(length(min = 1, max = 512))]
    pub prefix: Option<String>,
    /// The service's XML API. Default `https://storage.googleapis.com`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(length(max = 2048), regex(pattern = r"^https?://[^@]+$"))]
    pub endpoint: Option<String>,
    /// A Secret with a service account's key in `key.json`, and with `ca.crt` if the endpoint has a private CA. Default:
    /// GKE's workload identity, as `serviceAccountName`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(length(min = 1, max = 253))]
    pub secret_name: Option<String>,
}

/// An HTTP proxy. Its address is in a Secret because it may hold a password, and because a backup's store cannot change.
#[derive(Serialize, Deserialize, JsonSchema, Clone, Debug, PartialEq, Eq)]
#[serde(rename_all = "camelCase")]
pub struct Proxy {
    /// A Secret with the proxy's `url`, such as `http://USER:PASSWORD@proxy.example.com:3128`, and with `ca.crt` if the
    /// proxy presents certificates of a private CA.
    #[schemars(length(min = 1, max = 253))]
    pub secret_name: String,
}

/// A volume for backups.
#[derive(Serialize, Deserialize, JsonSchema, Clone, Debug, PartialEq, Eq)]
#[serde(rename_all = "camelCase")]
pub struct StoreVolume {
    /// Its PersistentVolumeClaim. It must exist.
    #[schemars(length(min = 1, max = 253))]
    pub claim_name: String,
}

/// What a new cluster starts from.
#[derive(Serialize, Deserialize, JsonSchema, Clone, Debug, PartialEq, Eq)]
#[serde(rename_all = "camelCase")]
pub struct Bootstrap {
    /// A backup. Clients are kept out until it is restored.
    pub recovery: Recovery,
}

/// Names a backup.
#[derive(KubeSchema, Serialize, Deserialize, Clone, Debug, PartialEq, Eq)]
#[x_kube(validation = Rule::new("[has(self.backupRef), has(self.source), has(self.latest)].exists_one(it, it)").message("set either backupRef, source or latest"))]
#[serde(rename_all = "camelCase")]
pub struct Recovery {
    /// A `SyncBackup` in this namespace.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub backup_ref: Option<LocalRef>,
    /// A file in a store, such as a backup from another namespace or another Kubernetes.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub source: Option<Source>,
    /// The latest backup in a store, if there is one; otherwise the cluster starts empty. A store that cannot be read
    /// never counts as empty.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub latest: Option<Box<Latest>>,
}

/// The latest backup of a cluster in a store.
#[derive(Serialize, Deserialize, JsonSchema, Clone, Debug, PartialEq, Eq)]
#[serde(rename_all = "camelCase")]
pub struct Latest {
    /// The store.
    pub store: Store,
    /// The cluster whose backups count, as `NAMESPACE/NAME`. Default: this cluster's own namespace and name.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(
        length(max = 317),
        regex(pattern = r"^[a-z0-9][-a-z0-9]*/[a-z0-9][-.a-z0-9]*$")
    )]
    pub cluster: Option<String>,
}

/// A backup in a store.
#[derive(Serialize, Deserialize, JsonSchema, Clone, Debug, PartialEq, Eq)]
#[serde(rename_all = "camelCase")]
pub struct Source {
    /// The store.
    pub store: Store,
    /// The file in it: `status.file` of its `SyncBackup`.
    #[schemars(length(min = 1, max = 1024))]
    pub file: String,
    /// Its checksum: `status.sha256` of its `SyncBackup`. Default: only the checksums inside the file are verified.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(regex(pattern = r"^[0-9a-f]{64}$"))]
    pub sha256: Option<String>,
}
