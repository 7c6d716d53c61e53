//! What the Secrets of a cluster's nodes and clients hold.
//!
//! Invariant: no key is in any debug output.

use std::{collections::BTreeMap, fmt};

use lockstep_authority::Pair;
use ring::digest::{SHA256, digest};

use super::{OPERATOR, chain, client_ports::ClientPortsState};
use crate::token::Token;

/// What the Secrets of nodes and clients hold.
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash)]
pub struct Held {
    /// Whom nodes and clients believe: certificates of authorities in PEM.
    pub believed: String,
    /// The CAs above those, up to their roots, in PEM. Only clients trust them.
    pub issuers: String,
    /// By pod.
    pub nodes: BTreeMap<String, NodeCertificate>,
    /// By name.
    pub clients: BTreeMap<String, Pair>,
    /// For the console: browsers have no client certificate.
    pub admin_token: Option<Token>,
    /// For Prometheus.
    pub monitor_token: Option<Token>,
    /// Encrypts the nodes' keys on their volumes, so that a stolen disk is no way into the cluster.
    pub seal: Option<Key>,
    /// What the client ports offer besides.
    pub client_ports: ClientPortsState,
}

/// A node's certificate.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub struct NodeCertificate {
    /// In PEM, followed by its intermediates.
    pub certificate: String,
    /// None if the node has made its own.
    pub key: Option<Key>,
}

/// A key as text.
#[derive(Clone, PartialEq, Eq, Hash)]
pub struct Key(pub String);

impl fmt::Debug for Key {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Key").finish_non_exhaustive()
    }
}

impl Held {
    /// Changes when other authorities are trusted, another one issues, or users get other addresses.
    pub(in crate::controllers::cluster) fn trust_revision(&self) -> String {
        let operator = self.clients.get(OPERATOR);
        let certificate = operator.map_or("", |pair| &pair.certificate);
        self.revision(&format!("{certificate}{}", self.issuers))
    }

    /// True if clients get no root for one of the CAs, so that OpenSSL refuses the nodes.
    pub(in crate::controllers::cluster) fn lacks_root(&self) -> bool {
        chain::lacks_root(&format!("{}{}", self.believed, self.issuers))
    }

    /// Changes when a pod gets another certificate or other authorities, or Prometheus another token: scrapes fail until
    /// the node knows it.
    pub(super) fn pod_revision(&self, pod: &str) -> Option<String> {
        let certificate = &self.nodes.get(pod)?.certificate;
        let monitor = self.monitor_token.as_ref();
        let hash = monitor.map(|token| hex::encode(token.sha256()));
        Some(self.revision(&format!("{certificate}{}", hash.unwrap_or_default())))
    }

    fn revision(&self, certificate: &str) -> String {
        let ports: String = self.client_ports.public_entries().into_values().collect();
        let identity = self.client_ports.identity();
        let sum = digest(
            &SHA256,
            format!("{}{certificate}{ports}{identity}", self.believed).as_bytes(),
        );
        format!("{:.16}", hex::encode(sum.as_ref()))
    }
}
