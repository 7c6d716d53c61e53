//! Where certificates are: the Secrets, and how pods get theirs.
//!
//! Invariants: the authority's key is mounted nowhere, and clients' keys are in no node's pod. What Secrets hold is in no
//! template, so new certificates restart nobody.

use std::fmt::Write as _;

use k8s_openapi::api::core::v1::{
    EnvVar, PodSpec, Secret, SecretVolumeSource, Volume, VolumeMount,
};
use lockstep_authority::Pair;
use serde_json::{Value, json};

use super::{ARGO_CD_ANNOTATIONS, CONTAINER, Valid, defaults::variable, metadata};
use crate::{
    controllers::cluster::{
        certificates::{
            ADMIN, CLIENTS, Held, MONITOR, OPERATOR, Renewed, internal_host, service_host,
        },
        stage::Stage,
    },
    crd::v1alpha1::ReclaimPolicy,
    secret::Files,
    token::Token,
};

/// A certificate in a Secret, as Kubernetes and cert-manager name it.
const CERTIFICATE: &str = "tls.crt";
/// Its key.
const KEY: &str = "tls.key";
/// The authorities that are believed.
pub(crate) const AUTHORITIES: &str = "ca.crt";
/// In the operator's Secret: the CAs above those, which it hands on to users.
pub(crate) const ISSUERS: &str = "issuers.pem";
/// Who may do what, beside the nodes' certificates.
const RIGHTS: &str = "rights";
/// The hashes of tokens, beside them too.
const TOKENS: &str = "tokens";
/// A client's token.
pub(crate) const TOKEN: &str = "token";
/// The type of Secrets with one certificate.
const TYPE: &str = "kubernetes.io/tls";
/// The volume with the nodes' certificates; its name is not one that a user would take.
const TLS_VOLUME: &str = "lockstep-tls";
/// Where that is.
pub(super) const TLS_MOUNT: &str = "/etc/lockstep-tls";
/// The key that encrypts the nodes' own keys, in that volume.
pub(crate) const SEAL: &str = "seal";
/// A node's own keys, in memory that the containers of a pod share. An emptyDir would make `kubectl drain` and the cluster
/// autoscaler refuse the pod.
pub(super) const KEY_FILE: &str = "/dev/shm/lockstep-tls-keys";
/// Tells a node its stage.
const MODE: &str = "LOCKSTEP_TLS_MODE";
/// The mode of a node at the last stage whose clients may speak plain text.
const MESH: &str = "mesh";

/// The Secret with the authority that the operator has made.
#[must_use]
pub fn authority_secret(cluster: &str) -> String {
    format!("{cluster}-ca")
}

/// The Secret with the nodes' certificates. They share it, because all pods have one template.
#[must_use]
pub fn nodes_secret(cluster: &str) -> String {
    format!("{cluster}-nodes-tls")
}

/// The Secret with a client's certificate.
#[must_use]
pub fn client_secret(cluster: &str, client: &str) -> String {
    format!("{cluster}-{client}-tls")
}

/// The Secret with the certificate and the token that may do everything.
#[must_use]
pub fn admin_secret(cluster: &str) -> String {
    client_secret(cluster, ADMIN)
}

/// The Secret with the token for Prometheus.
pub(crate) fn monitor_secret(cluster: &str) -> String {
    format!("{cluster}-monitor-token")
}

/// Is a cluster with such a pod called with TLS?
#[must_use]
pub fn speaks_tls(pod: &PodSpec) -> bool {
    stage_of(pod).is_called_with_tls()
}

/// What the node in such a pod speaks.
pub(crate) fn stage_of(pod: &PodSpec) -> Stage {
    let mut volumes = pod.volumes.iter().flatten();
    if !volumes.any(|volume| volume.name == TLS_VOLUME) {
        return Stage::Plain;
    }
    let mut lenient = [Stage::Accept, Stage::Prefer].into_iter();
    lenient
        .find(|stage| mode(*stage) == mode_of(pod))
        .unwrap_or(Stage::Require)
}

/// Whether the node in such a pod refuses plain text from clients.
pub(crate) fn requires_tls(pod: &PodSpec) -> bool {
    stage_of(pod) == Stage::Require && mode_of(pod) != Some(MESH)
}

fn mode_of(pod: &PodSpec) -> Option<&str> {
    let node = pod
        .containers
        .iter()
        .filter(|container| container.name == CONTAINER);
    let mut variables = node.flat_map(|node| &node.env).flatten();
    let found = variables.find(|variable| variable.name == MODE);
    found?.value.as_deref()
}

/// The node's `tls_mode`.
const fn mode(stage: Stage) -> Option<&'static str> {
    match stage {
        Stage::Plain => None,
        Stage::Accept => Some("accept"),
        Stage::Prefer => Some("prefer"),
        Stage::Require => Some("require"),
    }
}

/// The Secrets, the authority's first: what it has issued is worth nothing without it.
pub(super) fn secrets(valid: &Valid, made: &Renewed) -> Vec<Secret> {
    let Held {
        believed,
        issuers,
        nodes,
        clients,
        admin_token,
        monitor_token,
        seal,
        client_ports,
    } = &made.held;
    let authority = made.authority.iter().map(|pair| authority(valid, pair));
    let nodes = nodes.iter().flat_map(|(pod, node)| {
        let key = node
            .key
            .iter()
            .map(move |key| (format!("{pod}.key"), key.0.clone()));
        key.chain([(format!("{pod}.crt"), node.certificate.clone())])
    });
    let seal = seal.iter().map(|key| (SEAL.to_owned(), key.0.clone()));
    let hashes = [(ADMIN, admin_token), (MONITOR, monitor_token)]
        .into_iter()
        .filter_map(|(name, token)| Some((name, token.as_ref()?.sha256())))
        .map(|(name, hash)| format!("{name} {}\n", hex::encode(hash)));
    let shared = [
        (TOKENS.to_owned(), hashes.collect()),
        (AUTHORITIES.to_owned(), believed.clone()),
        (RIGHTS.to_owned(), rights(valid)),
    ];
    let nodes = secret(
        valid,
        nodes_secret(&valid.name),
        "Opaque",
        nodes
            .chain(shared)
            .chain(seal)
            .chain(client_ports.node_entries(valid)),
    );
    let trusted = format!("{believed}{issuers}{}", client_ports.authorities);
    let clients = clients.iter().map(|(name, pair)| {
        let mut data = Files::from(files(pair));
        // The operator trusts only the cluster's CA, and hands the others on to users.
        if name == OPERATOR {
            data.extend(client_ports.public_entries());
            data.extend((!issuers.is_empty()).then(|| (ISSUERS.to_owned(), issuers.clone())));
            data.insert(AUTHORITIES.to_owned(), believed.clone());
        } else {
            data.insert(AUTHORITIES.to_owned(), trusted.clone());
        }
        let token = admin_token.as_ref().filter(|_| name == ADMIN);
        let token = token.map(|token| (TOKEN.to_owned(), token.reveal().to_owned()));
        data.extend(token);
        secret(valid, client_secret(&valid.name, name), TYPE, data)
    });
    let monitor = monitor_token
        .iter()
        .map(|token| monitor(valid, token, &trusted));
    authority
        .chain([nodes])
        .chain(clients)
        .chain(monitor)
        .collect()
}

fn monitor(valid: &Valid, token: &Token, trusted: &str) -> Secret {
    let data = [(TOKEN, token.reveal()), (AUTHORITIES, trusted)];
    let data = data.map(|(name, text)| (name.to_owned(), text.to_owned()));
    secret(valid, monitor_secret(&valid.name), "Opaque", data)
}

fn authority(valid: &Valid, pair: &Pair) -> Secret {
    let mut secret = secret(valid, authority_secret(&valid.name), TYPE, files(pair));
    let notes = ARGO_CD_ANNOTATIONS.map(|(key, value)| (key.to_owned(), value.to_owned()));
    secret.metadata.annotations = Some(notes.into());
    // Clients trust it, so it stays with the volumes. The next cluster of this name knows it by its labels.
    if valid.spec.storage.reclaim_policy == ReclaimPolicy::Retain {
        secret.metadata.owner_references = Some(Vec::new());
    }
    secret
}

fn files(pair: &Pair) -> [(String, String); 2] {
    [
        (CERTIFICATE.to_owned(), pair.certificate.clone()),
        (KEY.to_owned(), pair.key.clone()),
    ]
}

fn secret(
    valid: &Valid,
    name: String,
    kind: &str,
    data: impl IntoIterator<Item = (String, String)>,
) -> Secret {
    Secret {
        metadata: metadata(valid, name),
        type_: Some(kind.to_owned()),
        data: Some(crate::secret::data(data)),
        ..Secret::default()
    }
}

/// What the clients may do, as nodes read it. Programs may do nothing until a restore has ended.
fn rights(valid: &Valid) -> String {
    let monitor = format!("{MONITOR} cluster read *\n");
    CLIENTS
        .iter()
        .filter(|(_, verb)| *verb == "admin" || !valid.is_restoring)
        .fold(monitor, |mut rights, (name, verb)| {
            // A text takes whatever is written to it.
            let _ = writeln!(rights, "{name} * {verb} *");
            rights
        })
}

pub(super) fn volume(valid: &Valid) -> Option<Volume> {
    valid.has_tls().then(|| Volume {
        name: TLS_VOLUME.to_owned(),
        secret: Some(SecretVolumeSource {
            secret_name: Some(nodes_secret(&valid.name)),
            ..SecretVolumeSource::default()
        }),
        ..Volume::default()
    })
}

pub(super) fn mount(valid: &Valid) -> Option<VolumeMount> {
    valid.has_tls().then(|| VolumeMount {
        name: TLS_VOLUME.to_owned(),
        mount_path: TLS_MOUNT.to_owned(),
        read_only: Some(true),
        ..VolumeMount::default()
    })
}

/// Where the node finds its certificate and its key, and who may do what.
pub(super) fn environment(valid: &Valid) -> impl Iterator<Item = EnvVar> {
    let has_tls = valid.has_tls();
    let is_given = valid.tls.iter().any(|tls| tls.secret_prefix.is_some());
    let is_mesh = valid.stage == Stage::Require && valid.client_ports().encrypted_by_mesh;
    let variables = [
        variable("LOCKSTEP_TLS_DIR", has_tls.then_some(TLS_MOUNT)),
        variable("LOCKSTEP_TLS_KEY_FILE", has_tls.then_some(KEY_FILE)),
        variable(
            MODE,
            if is_mesh {
                Some(MESH)
            } else {
                mode(valid.stage)
            },
        ),
        variable(
            "LOCKSTEP_AUTH_DIR",
            valid.authenticates().then_some(TLS_MOUNT),
        ),
        // The operator cannot replace the certificate of a pod that goes and comes back.
        variable("LOCKSTEP_MAY_REJOIN", is_given.then_some("true")),
        // A new cluster lacks TLS or authentication only if its spec turns them off.
        variable(
            "LOCKSTEP_INSECURE",
            (!valid.authenticates()).then_some("true"),
        ),
    ];
    variables.into_iter().flatten()
}

/// How Prometheus scrapes a node: with a token that can read no data. A node that does not authenticate ignores it.
pub(super) fn scrape(valid: &Valid) -> Value {
    if !valid.stage.is_called_with_tls() {
        return json!({"port": "http", "path": "/metrics"});
    }
    let name = monitor_secret(&valid.name);
    let host = match valid.client_ports().secret_name {
        Some(_) => internal_host(&valid.name, &valid.namespace),
        None => service_host(&valid.name, &valid.namespace),
    };
    let from = |key: &str| json!({"name": name, "key": key});
    json!({
        "port": "http", "path": "/metrics", "scheme": "https",
        "authorization": {"credentials": from(TOKEN)},
        "tlsConfig": {"serverName": host, "ca": {"secret": from(AUTHORITIES)}},
    })
}
