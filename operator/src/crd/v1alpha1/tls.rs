//! `spec.tls` of a `SyncCluster`.
//!
//! Invariant: a cluster whose spec says nothing about it stays as it was created, so that another default changes no
//! cluster that there is.

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

/// Most names that are added to the nodes' certificates: all of them are sent with every handshake.
pub const MAX_HOSTS: usize = 32;

/// Certificates for nodes and clients.
#[derive(Serialize, Deserialize, JsonSchema, Clone, Debug, Default, PartialEq, Eq)]
#[serde(rename_all = "camelCase")]
pub struct Tls {
    /// `Required` (default): every port speaks only TLS. `Optional`: plain text too, and nobody is asked who they
    /// are; for the time in which clients move. `Disabled`: plain text. A change restarts the nodes one at a time, up
    /// to three times.
    #[serde(default)]
    pub mode: TlsMode,
    /// The Secret with the authority that issues the certificates: `tls.crt` and `tls.key` (PKCS #8), as
    /// cert-manager writes them for a `Certificate` with `isCA`. Default: the operator makes an authority.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(length(min = 1, max = 253))]
    pub ca_secret_name: Option<String>,
    /// An issuer of cert-manager, which is asked for an intermediate CA. Instead of `caSecretName`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub issuer_ref: Option<IssuerRef>,
    /// Take finished certificates from Secrets, and issue none. Their names are this prefix followed by each pod's
    /// name, `operator`, `admin` and `client`. Instead of `caSecretName`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(length(min = 1, max = 200))]
    pub secret_prefix: Option<String>,
    /// More names and addresses at which clients reach the nodes, such as a load balancer's, without ports.
    /// At most 32. The services' names within Kubernetes are always valid. Without authentication, also with the mode
    /// `Disabled`, these are the nodes' `allowed_hosts`, and a change restarts them.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    #[schemars(length(max = 32))]
    pub hosts: Vec<String>,
    /// Spares clients the cluster's CA on the gRPC, HTTP, SQS and Redis ports.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub client_ports: Option<ClientPorts>,
}

/// What the client ports offer besides TLS with the cluster's CA.
#[derive(Serialize, Deserialize, JsonSchema, Clone, Debug, Default, PartialEq, Eq)]
#[serde(rename_all = "camelCase")]
pub struct ClientPorts {
    /// A Secret with your own certificate for these ports: `tls.crt`, `tls.key`, and `ca.crt` unless its CA is public.
    /// It is read every minute, and a renewal restarts nothing.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(length(min = 1, max = 253))]
    pub secret_name: Option<String>,
    /// The DNS name in users' Secrets. That certificate must cover it, and it must lead to the client Service.
    /// Default: `NAME.NAMESPACE.svc`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(length(min = 1, max = 253))]
    pub host: Option<String>,
    /// Declares that a service mesh encrypts clients' traffic. These ports then also accept tokens in plain text, and
    /// users' Secrets get URLs without TLS. A change restarts the nodes one at a time. Default `false`.
    #[serde(default)]
    pub encrypted_by_mesh: bool,
}

impl Tls {
    /// The Secret with the owner's certificate for the client ports.
    #[must_use]
    pub fn client_ports_secret(&self) -> Option<&String> {
        self.client_ports.as_ref()?.secret_name.as_ref()
    }

    /// The Secret in which somebody else keeps the authority of this cluster.
    #[must_use]
    pub fn given_authority(&self, cluster: &str) -> Option<String> {
        let issued = self
            .issuer_ref
            .as_ref()
            .map(|_| format!("{cluster}-issued-ca"));
        issued.or_else(|| self.ca_secret_name.clone())
    }
}

/// An issuer of cert-manager.
#[derive(Serialize, Deserialize, JsonSchema, Clone, Debug, PartialEq, Eq)]
pub struct IssuerRef {
    /// Its name.
    #[schemars(length(min = 1, max = 253))]
    pub name: String,
    /// `Issuer` (default), `ClusterIssuer`, or the kind of an external issuer.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub kind: Option<String>,
    /// Its API group. Default: `cert-manager.io`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub group: Option<String>,
}

/// Whether connections are encrypted.
#[derive(Serialize, Deserialize, JsonSchema, Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum TlsMode {
    /// All of them, and both ends prove who they are.
    #[default]
    Required,
    /// Those between nodes, and those of clients that want it.
    Optional,
    /// None.
    Disabled,
}
