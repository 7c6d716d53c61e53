//! Certificates as they are: what the Secrets of a cluster with TLS hold.
//!
//! Invariant: what is not the cluster's own is not taken for it, but for the authority that its spec names.

use std::collections::BTreeMap;

use k8s_openapi::api::core::v1::Pod as KubePod;
use kube::{Client, ResourceExt as _, runtime::reflector::ObjectRef};
use lockstep_authority::Pair;

use super::{DereferenceError, is_ours, unreadable};
use crate::{
    cluster::{
        build::{AUTHORITIES, TOKEN, authority_secret, client_secret, nodes_secret, speaks_tls},
        certificates::{ADMIN, CLIENTS, Held, OPERATOR, Seen, service_host},
        memory::Memory,
        validate,
    },
    crd::v1alpha1::{SyncCluster, SyncClusterSpec, Tls},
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
    client: &Client,
    cluster: &SyncCluster,
    last: Option<&SyncClusterSpec>,
    speaks_tls: Option<bool>,
    memory: &Memory,
) -> Result<Seen, DereferenceError> {
    let specs = [Some(&cluster.spec), last].into_iter().flatten();
    let wanted: Vec<Tls> = specs
        .filter_map(|spec| validate::tls(spec, speaks_tls))
        .collect();
    if wanted.is_empty() {
        return Ok(Seen::default());
    }
    let vault = Vault {
        client,
        namespace: cluster.namespace().unwrap_or_default(),
        cluster: cluster.name_any(),
        uid: cluster.uid().unwrap_or_default(),
    };
    let unreadable = unreadable("the Secrets with certificates");
    let authorities = vault.authorities(wanted).await.map_err(&unreadable)?;
    let held = vault.held().await.map_err(&unreadable)?;
    let settled = memory.count_settled(&ObjectRef::from_obj(cluster), "certificates", &held);
    Ok(Seen {
        authorities,
        held,
        settled,
    })
}

impl Vault<'_> {
    async fn authorities(&self, wanted: Vec<Tls>) -> kube::Result<BTreeMap<Option<String>, Pair>> {
        let mut authorities = BTreeMap::new();
        for Tls { ca_secret_name, .. } in wanted {
            let found = match &ca_secret_name {
                Some(name) => secret::read(self.client, &self.namespace, name).await?,
                None => self.own(&authority_secret(&self.cluster)).await?,
            };
            if let Some(pair) = found.and_then(|found| pair(&found, "tls")) {
                authorities.insert(ca_secret_name, pair);
            }
        }
        Ok(authorities)
    }

    async fn held(&self) -> kube::Result<Held> {
        let cluster = &self.cluster;
        let nodes = self.own(&nodes_secret(cluster)).await?.unwrap_or_default();
        let mut clients = BTreeMap::new();
        let mut admin_token = None;
        for (name, _) in CLIENTS {
            let found = self.own(&client_secret(cluster, name)).await?;
            if name == ADMIN {
                admin_token = found
                    .as_ref()
                    .and_then(|found| Token::parse(ADMIN, found.get(TOKEN)?));
            }
            if let Some(pair) = found.and_then(|found| pair(&found, "tls")) {
                clients.insert(name.to_owned(), pair);
            }
        }
        let names = nodes.keys().filter_map(|file| file.strip_suffix(".key"));
        let pairs = names.filter_map(|name| Some((name.to_owned(), pair(&nodes, name)?)));
        Ok(Held {
            believed: nodes.get(AUTHORITIES).cloned().unwrap_or_default(),
            nodes: pairs.collect(),
            clients,
            admin_token,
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
    let host = service_host(cluster, namespace);
    Ok(Some(Credentials::new(&own, believed, &host)))
}
