//! What a request's headers say: the action, who calls, and how the caller reaches this node.
//!
//! Invariant: the signature is not checked, because that would need the secret and nodes keep only hashes. The caller's
//! proof is a bearer token or a certificate, as in gRPC.

use axum::http::{HeaderMap, Method, header, request::Parts, uri::Authority};

use super::{
    ACCOUNT, Call,
    error::{Error, Kind, quoted},
    request::Action,
};
use crate::net::transport::origin::Origin;

/// The media type of requests and responses.
pub(super) const JSON: &str = "application/x-amz-json-1.0";
/// For ARNs, where a request names no region.
const DEFAULT_REGION: &str = "us-east-1";
/// Longest region: more than twice AWS's longest.
const MAX_REGION_BYTES: usize = 32;
/// Longest host with its port, as DNS allows: a list has it a thousand times.
const MAX_HOST_BYTES: usize = 260;

fn text<'a>(headers: &'a HeaderMap, name: &str) -> Option<&'a str> {
    let value = headers.get(name)?.to_str().ok();
    value.filter(|value| !value.is_empty())
}

/// The action that a request asks for. A page of another site cannot set its header without asking first.
pub(super) fn action(head: &Parts) -> Result<Action, Error> {
    let target = text(&head.headers, "x-amz-target").filter(|_| head.method == Method::POST);
    let Some(target) = target else {
        return Err(Kind::UnsupportedProtocol.because(
            "Lockstep serves only the JSON protocol of SQS: update the AWS SDK to a release from 2024 or later.",
        ));
    };
    let name = target.strip_prefix("AmazonSQS.").unwrap_or_default();
    let unserved = |instead: &str| {
        Kind::UnsupportedOperation.because(format!("Lockstep does not serve {name}: {instead}."))
    };
    Action::named(name).ok_or_else(|| match name {
        "AddPermission" | "RemovePermission" => unserved("grant rights with `lockstepctl role`"),
        "StartMessageMoveTask" | "CancelMessageMoveTask" | "ListMessageMoveTasks" => {
            unserved("send dead letters back with `lockstepctl queue redrive`")
        }
        _ => Kind::InvalidAction.because(format!("{} is not an action of SQS.", quoted(target))),
    })
}

/// What is used of a request's signature.
#[derive(Debug, PartialEq, Eq)]
pub(super) struct Credentials<'a> {
    pub(super) token: Option<&'a str>,
    pub(super) region: &'a str,
}

impl<'a> Credentials<'a> {
    /// The token is the session token. Without one it is the access key id, unless there is a client certificate: an SDK
    /// always sends some key.
    pub(super) fn of(headers: &'a HeaderMap, origin: &Origin) -> Self {
        // Credential=KEY/DATE/REGION/sqs/aws4_request
        let scope = text(headers, "authorization")
            .and_then(|value| value.split_once("Credential="))
            .and_then(|(_, rest)| rest.split([',', ' ']).next());
        let mut parts = scope.unwrap_or_default().rsplitn(5, '/');
        let (region, key) = (parts.nth(2), parts.nth(1));
        let key = key.filter(|_| !matches!(origin, Origin::Certified(_)));
        let is_region = |region: &&str| {
            (1..=MAX_REGION_BYTES).contains(&region.len())
                && region
                    .bytes()
                    .all(|byte| byte.is_ascii_alphanumeric() || byte == b'-')
        };
        Self {
            token: text(headers, "x-amz-security-token").or(key),
            region: region.filter(is_region).unwrap_or(DEFAULT_REGION),
        }
    }
}

impl Call<'_> {
    /// A queue's URL, by the way that the caller came: some SDKs send their requests there.
    pub(super) fn url(&self, name: &str) -> String {
        let headers = &self.head.headers;
        let host = text(headers, header::HOST.as_str())
            .filter(|host| host.len() <= MAX_HOST_BYTES && host.parse::<Authority>().is_ok());
        let is_secure = self.remote.origin != Origin::Unasked
            || text(headers, "x-forwarded-proto") == Some("https");
        let scheme = if is_secure { "https" } else { "http" };
        format!(
            "{scheme}://{}/{ACCOUNT}/{name}",
            host.unwrap_or("localhost")
        )
    }
}
