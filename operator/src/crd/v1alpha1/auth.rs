//! `spec.auth` and `spec.encryption` of a `SyncCluster`.
//!
//! Invariant: the schema fills in nothing here, so stored objects do not change with the operator.

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

/// How callers prove who they are.
#[derive(Serialize, Deserialize, JsonSchema, Clone, Debug, Default, PartialEq, Eq)]
#[serde(rename_all = "camelCase")]
pub struct Auth {
    /// Whether callers must prove who they are. Default: `true` if the cluster requires TLS, which this needs.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub enabled: Option<bool>,
    /// A Secret whose entry `token` is the administrator's token: `admin.` and 64 random hexadecimal digits.
    /// Default: the operator makes one.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(length(min = 1, max = 253))]
    pub admin_secret_name: Option<String>,
    /// Also accept tokens of Kubernetes ServiceAccounts. The nodes' own ServiceAccount needs the right to create
    /// `tokenreviews`. Default: not accepted.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub service_account_tokens: Option<ServiceAccountTokens>,
    /// Also accept tokens of an OpenID Connect provider. Default: not accepted.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub oidc: Option<Oidc>,
}

/// Which tokens of ServiceAccounts are accepted.
#[derive(Serialize, Deserialize, JsonSchema, Clone, Debug, PartialEq, Eq)]
#[serde(rename_all = "camelCase")]
pub struct ServiceAccountTokens {
    /// The audience that a token must name. Give each cluster its own.
    #[schemars(length(min = 1, max = 253))]
    pub audience: String,
}

/// Which tokens of an OpenID Connect provider are accepted.
#[derive(Serialize, Deserialize, JsonSchema, Clone, Debug, PartialEq, Eq)]
#[serde(rename_all = "camelCase")]
pub struct Oidc {
    /// The issuer that a token must name.
    #[schemars(length(min = 1, max = 2048))]
    pub issuer: String,
    /// The audience that a token must name.
    #[schemars(length(min = 1, max = 253))]
    pub audience: String,
    /// Where the provider publishes its keys: an `https` URL.
    #[schemars(regex(pattern = r"^https://.+$"))]
    pub jwks_url: String,
    /// The claim with a caller's groups, as a name or a JSON pointer. Default `groups`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(length(min = 1, max = 253))]
    pub groups_claim: Option<String>,
    /// A Secret whose `ca.crt` has certified that server. Default: the public CAs.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(length(min = 1, max = 253))]
    pub ca_secret_name: Option<String>,
}

/// Keys that encrypt data.
#[derive(Serialize, Deserialize, JsonSchema, Clone, Debug, PartialEq, Eq)]
#[serde(rename_all = "camelCase")]
pub struct Encryption {
    /// A Secret whose entry `keys` has one key a line, each 64 hexadecimal digits. The first key encrypts. Keep a copy
    /// elsewhere: without it the data is lost.
    #[schemars(length(min = 1, max = 253))]
    pub secret_name: String,
}
