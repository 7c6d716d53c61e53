//! What a request's headers say: the action, who calls, and how the caller reaches this node.
//!
//! Invariant: a token that travels in the request is the caller's proof, whatever the signature is. An access key id
//! proves nothing until its [signature](super::signature) is checked.

use axum::http::{HeaderMap, Method, header, request::Parts, uri::Authority};
use lockstep_envelope::AccessKeyId;

use super::{
    ACCOUNT, Call,
    error::{Error, Kind},
    message, query,
    request::Action,
};
use crate::net::transport::origin::Origin;

/// For ARNs, where a request names no region.
const DEFAULT_REGION: &str = "us-east-1";
/// Longest region: more than twice AWS's longest.
const MAX_REGION_BYTES: usize = 32;
/// Longest trace header that is kept: four times what X-Ray allows.
const MAX_TRACE_BYTES: usize = 1 << 10;
/// Longest host with its port, as DNS allows: a list has it a thousand times.
const MAX_HOST_BYTES: usize = 260;

pub(super) fn text<'a>(headers: &'a HeaderMap, name: &str) -> Option<&'a str> {
    let value = headers.get(name)?.to_str().ok();
    value.filter(|value| !value.is_empty())
}

/// The two encodings of SQS.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Protocol {
    /// `X-Amz-Target: AmazonSQS.Action`, and JSON both ways.
    Json,
    /// A form in the URL or the body, and XML in return.
    Query,
}

impl Protocol {
    pub(super) fn of(head: &Parts) -> Self {
        target(head).map_or(Self::Query, |_| Self::Json)
    }

    /// The media type of responses.
    pub(super) const fn media_type(self) -> &'static str {
        match self {
            Self::Json => "application/x-amz-json-1.0",
            Self::Query => "text/xml",
        }
    }

    /// True if a response can hold this text unchanged. Native producers may send what XML cannot.
    pub(super) fn carries(self, text: &str) -> bool {
        self == Self::Json || message::is_allowed(text)
    }
}

fn target(head: &Parts) -> Option<&str> {
    text(&head.headers, "x-amz-target").filter(|_| head.method == Method::POST)
}

/// The action of a request in the JSON protocol; none in the query protocol.
pub(super) fn action(head: &Parts) -> Result<Option<Action>, Error> {
    if head.method != Method::POST && head.method != Method::GET {
        return Err(Kind::InvalidAction.because("A request to SQS must be a GET or a POST."));
    }
    let name = target(head).map(|target| target.strip_prefix("AmazonSQS.").unwrap_or(target));
    name.map(Action::named).transpose()
}

/// Refuses what a page of any site could have a browser send, as a form or an image, with the browser's place in the
/// network and its client certificate. A page cannot add a signature or `X-Amz-Target` without asking first.
pub(super) fn refuse_cross_site(headers: &HeaderMap) -> Result<(), Error> {
    let begins =
        |name, prefix: &str| text(headers, name).is_some_and(|value| value.starts_with(prefix));
    // An image from a plain HTTP address comes with neither of the first two.
    let is_browser = headers.contains_key("origin")
        || headers.contains_key("sec-fetch-site")
        || begins("user-agent", "Mozilla/");
    if is_browser && !begins("authorization", "AWS") {
        return Err(Kind::AccessDenied.because(
            "Any site could have forged this request of a browser: use an AWS SDK, which adds an Authorization header.",
        ));
    }
    Ok(())
}

/// How a request says who calls, beside its connection's certificate.
#[derive(Debug, PartialEq, Eq)]
pub(super) enum Credential {
    /// The token itself.
    Token(String),
    /// Names the token that the request is signed with.
    AccessKey(AccessKeyId),
}

impl Credential {
    /// The session token comes first. An access key id that is not one of ours is taken for a token, unless there is a
    /// client certificate: an SDK always sends some key.
    pub(super) fn of(head: &Parts, origin: &Origin) -> Option<Self> {
        let session_token = text(&head.headers, "x-amz-security-token")
            .map(str::to_owned)
            .or_else(|| query::url_parameter(&head.uri, "X-Amz-Security-Token"));
        if let Some(token) = session_token {
            return Some(Self::Token(token));
        }
        let credential = signature_field(head, "Credential")?;
        let key = credential.rsplitn(5, '/').nth(4)?;
        match AccessKeyId::parse(key) {
            Some(key) => Some(Self::AccessKey(key)),
            None if matches!(origin, Origin::Certified(_)) => None,
            None => Some(Self::Token(key.to_owned())),
        }
    }
}

/// The header `Authorization`, if it has the signature. Otherwise that is in a presigned URL, or nowhere.
pub(super) fn authorization(head: &Parts) -> Option<&str> {
    text(&head.headers, "authorization").filter(|value| value.contains("Credential="))
}

/// `Signature`, `SignedHeaders`, or `Credential`, which is `KEY/DATE/REGION/sqs/aws4_request`.
pub(super) fn signature_field(head: &Parts, name: &str) -> Option<String> {
    let Some(header) = authorization(head) else {
        return query::url_parameter(&head.uri, &format!("X-Amz-{name}"));
    };
    let mut fields = header.split([',', ' ']);
    let value = fields.find_map(|field| field.strip_prefix(name)?.strip_prefix('='));
    value.map(str::to_owned)
}

/// The region that the request is signed for.
pub(super) fn region(head: &Parts) -> String {
    let credential = signature_field(head, "Credential").unwrap_or_default();
    let region = credential.rsplit('/').nth(2).filter(|region| {
        (1..=MAX_REGION_BYTES).contains(&region.len())
            && region
                .bytes()
                .all(|byte| byte.is_ascii_alphanumeric() || byte == b'-')
    });
    region.unwrap_or(DEFAULT_REGION).to_owned()
}

impl Call<'_> {
    /// The trace that an agent has added to the request.
    pub(super) fn trace_header(&self) -> Option<&str> {
        text(&self.head.headers, "x-amzn-trace-id").filter(|trace| trace.len() <= MAX_TRACE_BYTES)
    }

    /// A queue's URL, by the way that the caller came: some SDKs send their requests there.
    pub(super) fn url(&self, name: &str) -> String {
        let headers = &self.head.headers;
        let host = text(headers, header::HOST.as_str())
            .filter(|host| host.len() <= MAX_HOST_BYTES && host.parse::<Authority>().is_ok());
        let is_secure =
            self.remote.origin.has_tls() || text(headers, "x-forwarded-proto") == Some("https");
        let scheme = if is_secure { "https" } else { "http" };
        format!(
            "{scheme}://{}/{ACCOUNT}/{name}",
            host.unwrap_or("localhost")
        )
    }
}
