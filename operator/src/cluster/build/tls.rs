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

use super::{Valid, metadata};
use crate::{
    cluster::certificates::{ADMIN, CLIENTS, Held, Renewed, service_host},
    hex::hex,
};

/// A certificate in a Secret, as Kubernetes and cert-manager name it.
const CERTIFICATE: &str = "tls.crt";
/// Its key.
const KEY: &str = "tls.key";
/// The authorities that are believed.
pub(crate) const AUTHORITIES: &str = "ca.crt";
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
const TLS_MOUNT: &str = "/etc/lockstep-tls";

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

/// Does the node in such a pod speak TLS?
#[must_use]
pub fn speaks_tls(pod: &PodSpec) -> bool {
    let mut volumes = pod.volumes.iter().flatten();
    volumes.any(|volume| volume.name == TLS_VOLUME)
}

/// The Secrets, the authority's first: what it has issued is worth nothing without it.
pub(super) fn secrets(valid: &Valid, made: &Renewed) -> Vec<Secret> {
    let Held {
        believed,
        nodes,
        clients,
        admin_token,
    } = &made.held;
    let authority = made.authority.iter().map(|pair| {
        let name = authority_secret(&valid.name);
        secret(valid, name, TYPE, files(pair, "tls"))
    });
    let nodes = nodes.iter().flat_map(|(name, pair)| files(pair, name));
    let hashes = admin_token
        .iter()
        .map(|token| format!("{ADMIN} {}\n", hex(&token.sha256())));
    let shared = [
        (TOKENS.to_owned(), hashes.collect()),
        (AUTHORITIES.to_owned(), believed.clone()),
        (RIGHTS.to_owned(), rights(valid)),
    ];
    let nodes = secret(
        valid,
        nodes_secret(&valid.name),
        "Opaque",
        nodes.chain(shared),
    );
    let clients = clients.iter().map(|(name, pair)| {
        let believed = (AUTHORITIES.to_owned(), believed.clone());
        let token = admin_token.as_ref().filter(|_| name == ADMIN);
        let token = token.map(|token| (TOKEN.to_owned(), token.reveal().to_owned()));
        let data = files(pair, "tls")
            .into_iter()
            .chain([believed])
            .chain(token);
        secret(valid, client_secret(&valid.name, name), TYPE, data)
    });
    authority.chain([nodes]).chain(clients).collect()
}

fn files(pair: &Pair, name: &str) -> [(String, String); 2] {
    [
        (format!("{name}.crt"), pair.certificate.clone()),
        (format!("{name}.key"), pair.key.clone()),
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
    CLIENTS
        .iter()
        .filter(|(_, verb)| *verb == "admin" || !valid.is_restoring)
        .fold(String::new(), |mut rights, (name, verb)| {
            // A text takes whatever is written to it.
            let _ = writeln!(rights, "{name} * {verb} *");
            rights
        })
}

pub(super) fn volume(valid: &Valid) -> Option<Volume> {
    valid.tls.as_ref().map(|_| Volume {
        name: TLS_VOLUME.to_owned(),
        secret: Some(SecretVolumeSource {
            secret_name: Some(nodes_secret(&valid.name)),
            ..SecretVolumeSource::default()
        }),
        ..Volume::default()
    })
}

pub(super) fn mount(valid: &Valid) -> Option<VolumeMount> {
    valid.tls.as_ref().map(|_| VolumeMount {
        name: TLS_VOLUME.to_owned(),
        mount_path: TLS_MOUNT.to_owned(),
        read_only: Some(true),
        ..VolumeMount::default()
    })
}

/// Where the node finds its certificate, and who may do what.
pub(super) fn environment(valid: &Valid) -> Vec<EnvVar> {
    let settings: &[&str] = match valid.tls {
        Some(_) if valid.authenticates() => &["LOCKSTEP_TLS_DIR", "LOCKSTEP_AUTH_DIR"],
        Some(_) => &["LOCKSTEP_TLS_DIR"],
        None => &[],
    };
    let settings = settings.iter().map(|name| EnvVar {
        name: (*name).to_owned(),
        value: Some(TLS_MOUNT.to_owned()),
        value_from: None,
    });
    settings.collect()
}

/// How Prometheus scrapes a node: as the client whose Secret is beside it.
pub(super) fn scrape(valid: &Valid) -> Value {
    if valid.tls.is_none() {
        return json!({"port": "http", "path": "/metrics"});
    }
    let name = client_secret(&valid.name, "client");
    let from = |key: &str| json!({"name": name, "key": key});
    json!({"port": "http", "path": "/metrics", "scheme": "https", "tlsConfig": {
        "serverName": service_host(&valid.name, &valid.namespace),
        "ca": {"secret": from(AUTHORITIES)},
        "cert": {"secret": from(CERTIFICATE)},
        "keySecret": from(KEY),
    }})
}
