//! Certificates as they are: what the Secrets of a cluster with TLS hold.
//!
//! Invariant: what is not the cluster's own is not taken for it, but for the Secrets that its spec names.

use std::collections::BTreeMap;

use k8s_openapi::api::core::v1::Pod as KubePod;
use kube::{Client, ResourceExt as _};
use lockstep_authority::PublicKey;

use super::{DereferenceError, Sight, is_ours, unreadable};
use crate::{
    controllers::cluster::{
        build::{
            AUTHORITIES, ISSUERS, SEAL, TOKEN, authority_secret, client_secret, monitor_secret,
            nodes_secret, requires_tls, speaks_tls,
        },
        certificates::{
            ADMIN, CLIENTS, Held, Key, MONITOR, NodeCertificate, OPERATOR, Seen,
            client_ports::ClientPortsState, internal_host,
        },
        validate::{self, Founded},
    },
    crd::v1alpha1::{MAX_NODES, SyncCluster, SyncClusterSpec},
    members::Credentials,
    secret::{self, Files, files, get, pair},
    token::Token,
};

/// Whose Secrets are read.
struct Vault<'a> {
    client: &'a Client,
    namespace: String,
    cluster: String,
    uid: String,
}

/// All that a cluster has which has TLS, or is to have it, by its spec or by the last one that was valid.
pub(super) async fn read(
    sight: &Sight<'_>,
    cluster: &SyncCluster,
    last: Option<&SyncClusterSpec>,
    founded: Option<&Founded>,
    offers: BTreeMap<String, PublicKey>,
    pods: &[KubePod],
) -> Result<Seen, DereferenceError> {
    let specs = [Some(&cluster.spec), last].into_iter().flatten();
    let mut specs: Vec<_> = specs
        .filter(|spec| validate::tls(spec, founded).is_some())
        .collect();
    specs.dedup();
    if specs.is_empty() {
        return Ok(Seen::default());
    }
    let vault = Vault {
        client: sight.client,
        namespace: cluster.namespace().unwrap_or_default(),
        cluster: cluster.name_any(),
        uid: cluster.uid().unwrap_or_default(),
    };
    let unreadable = unreadable("the Secrets with certificates");
    let mut given = BTreeMap::new();
    for spec in specs {
        given.extend(vault.given(spec).await.map_err(&unreadable)?);
    }
    let own = vault.own(&authority_secret(&vault.cluster)).await;
    let authority = own.map_err(&unreadable)?.and_then(|own| pair(&own, "tls"));
    let held = vault.held().await.map_err(&unreadable)?;
    let settled = sight
        .memory
        .count_settled(sight.cluster, "certificates", &held);
    Ok(Seen {
        authority,
        given,
        offers,
        held,
        settled,
        some_pod_requires_tls: pods
            .iter()
            .filter_map(|pod| pod.spec.as_ref())
            .any(requires_tls),
    })
}

impl Vault<'_> {
    /// The Secrets that a spec names, by name.
    async fn given(&self, spec: &SyncClusterSpec) -> kube::Result<BTreeMap<String, Files>> {
        let (cluster, tls) = (&self.cluster, spec.tls.clone().unwrap_or_default());
        let admin = spec
            .auth
            .as_ref()
            .and_then(|auth| auth.admin_secret_name.clone());
        let mut names: Vec<String> = admin
            .into_iter()
            .chain(tls.given_authority(cluster))
            .chain(tls.client_ports_secret().cloned())
            .collect();
        let mut given = BTreeMap::new();
        if let Some(prefix) = &tls.secret_prefix {
            names.extend(CLIENTS.map(|(name, _)| format!("{prefix}{name}")));
            // Beyond `spec.nodes` too: nodes that are leaving still need theirs.
            for ordinal in 0..MAX_NODES {
                let name = format!("{prefix}{cluster}-{ordinal}");
                let Some(found) = secret::read(self.client, &self.namespace, &name).await? else {
                    break;
                };
                given.insert(name, found);
            }
        }
        for name in names {
            let found = secret::read(self.client, &self.namespace, &name).await?;
            given.extend(found.map(|found| (name, found)));
        }
        Ok(given)
    }

    async fn held(&self) -> kube::Result<Held> {
        let cluster = &self.cluster;
        let nodes = self.own(&nodes_secret(cluster)).await?.unwrap_or_default();
        let mut clients = BTreeMap::new();
        let (mut admin_token, mut issuers) = (None, None);
        for (name, _) in CLIENTS {
            let found = self.own(&client_secret(cluster, name)).await?;
            if name == ADMIN {
                admin_token = found
                    .as_ref()
                    .and_then(|found| Token::parse(ADMIN, found.get(TOKEN)?));
            }
            if name == OPERATOR {
                issuers = found.as_ref().and_then(|found| found.get(ISSUERS).cloned());
            }
            if let Some(pair) = found.and_then(|found| pair(&found, "tls")) {
                clients.insert(name.to_owned(), pair);
            }
        }
        let monitor = self.own(&monitor_secret(cluster)).await?;
        let certificates = nodes.iter().filter(|(file, _)| *file != AUTHORITIES);
        let certificates = certificates.filter_map(|(file, certificate)| {
            let (pod, certificate) = (file.strip_suffix(".crt")?, certificate.clone());
            let key = nodes.get(&format!("{pod}.key")).cloned().map(Key);
            Some((pod.to_owned(), NodeCertificate { certificate, key }))
        });
        Ok(Held {
            believed: nodes.get(AUTHORITIES).cloned().unwrap_or_default(),
            issuers: issuers.unwrap_or_default(),
            nodes: certificates.collect(),
            seal: nodes.get(SEAL).cloned().map(Key),
            clients,
            admin_token,
            monitor_token: monitor.and_then(|found| Token::parse(MONITOR, found.get(TOKEN)?)),
            client_ports: ClientPortsState::read(&nodes),
        })
    }

    /// What a Secret of the cluster holds.
    async fn own(&self, name: &str) -> kube::Result<Option<Files>> {
        let found = get(self.client, &self.namespace, name).await?;
        let own = found.filter(|found| is_ours(&found.metadata, &self.cluster, &self.uid));
        Ok(own.map(files))
    }
}

/// What the operator shows these pods of a cluster; none if they speak plain text.
pub(crate) async fn credentials(
    client: &Client,
    namespace: &str,
    cluster: &str,
    pods: &[KubePod],
) -> kube::Result<Option<Credentials>> {
    let mut specs = pods.iter().filter_map(|pod| pod.spec.as_ref());
    if !specs.any(speaks_tls) {
        return Ok(None);
    }
    let name = client_secret(cluster, OPERATOR);
    let found = secret::read(client, namespace, &name)
        .await?
        .unwrap_or_default();
    let (Some(own), Some(believed)) = (pair(&found, "tls"), found.get(AUTHORITIES)) else {
        return Ok(None);
    };
    let host = internal_host(cluster, namespace);
    Ok(Some(Credentials::new(&own, believed, &host)))
}
