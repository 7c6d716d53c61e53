//! What keeps other sites out of the gateway, the console and the SQS port.
//!
//! Invariants: every answer carries the headers that keep a browser from running, framing or guessing anything. Where
//! callers are not authenticated, a node answers only to names that no outsider can own and to its `allowed_hosts`, so a
//! page whose host name suddenly leads here (DNS rebinding) learns nothing. Where they are, such a page has no token.

use std::net::IpAddr;

use axum::{
    extract::{Request, State},
    http::{HeaderName, HeaderValue, header, uri::Authority},
    middleware::Next,
    response::{IntoResponse as _, Response},
};
use tonic::Code;

use super::refusal::{Refusal, excerpt};
use crate::{
    auth::Authorizer,
    error::{fault::Fault, reason::Reason},
    service::context::EntryPoint,
};

/// On every answer. Forms are handled by the pages, so none is ever sent.
const HEADERS: [(HeaderName, &str); 5] = [
    (
        header::CONTENT_SECURITY_POLICY,
        "default-src 'self'; base-uri 'none'; form-action 'none'; frame-ancestors 'none'; object-src 'none'",
    ),
    (header::X_CONTENT_TYPE_OPTIONS, "nosniff"),
    (header::X_FRAME_OPTIONS, "DENY"),
    (header::REFERRER_POLICY, "no-referrer"),
    (
        HeaderName::from_static("cross-origin-resource-policy"),
        "same-origin",
    ),
];

/// Knows by which names the console may be reached.
#[derive(Clone)]
pub(crate) struct HostCheck {
    entry: EntryPoint,
    authorizer: Authorizer,
}

impl HostCheck {
    pub(crate) fn new(entry: EntryPoint, authorizer: Authorizer) -> Self {
        Self { entry, authorizer }
    }

    pub(crate) fn admit(&self, host: Option<&HeaderValue>) -> Result<(), Fault> {
        // Browsers always name the host.
        let Some(host) = host else { return Ok(()) };
        let host = host.to_str().unwrap_or_default();
        if self.authorizer.authenticates()
            || is_private(host)
            || self.is_allowed(host)
            || self.is_advertised(host)
        {
            return Ok(());
        }
        let name = name_of(host);
        let host = excerpt(name.as_deref().unwrap_or(host));
        let words = format!(
            "{host} is no name of this cluster: add it to the nodes' setting allowed_hosts (on Kubernetes: \
             spec.tls.hosts), connect by an IP address, or turn authentication on (auth_dir)"
        );
        Err(Fault::new(Code::PermissionDenied, Reason::OtherHost, words))
    }

    fn is_allowed(&self, host: &str) -> bool {
        name_of(host).is_some_and(|name| self.authorizer.allowed_hosts().contains(&name))
    }

    /// True if a node says that it is reached so.
    fn is_advertised(&self, host: &str) -> bool {
        let (Some(host), Ok(router)) = (name_of(host), self.entry.router()) else {
            return false;
        };
        let nodes = router.directory().nodes();
        let mut addresses = nodes
            .iter()
            .flat_map(|node| [&node.client_address, &node.peer_address]);
        addresses.any(|address| name_of(address).as_ref() == Some(&host))
    }
}

/// The host without its port and final dot, in lower case.
fn name_of(address: &str) -> Option<String> {
    let authority: Authority = address.parse().ok()?;
    let host = authority.host().trim_start_matches('[');
    let host = host.strip_suffix('.').unwrap_or(host);
    Some(host.trim_end_matches(']').to_ascii_lowercase())
}

/// True for what no stranger can have lead here: addresses, and names that are not in the public DNS.
fn is_private(host: &str) -> bool {
    let Some(host) = name_of(host) else {
        return false;
    };
    host.parse::<IpAddr>().is_ok()
        || !host.contains('.')
        || host.ends_with(".localhost")
        || host.ends_with(".svc")
        || host.ends_with(".cluster.local")
}

/// Refuses requests that came by a stranger's name.
pub(crate) async fn guard(
    State(host_check): State<HostCheck>,
    request: Request,
    next: Next,
) -> Response {
    let answer = match host_check.admit(request.headers().get(header::HOST)) {
        Ok(()) => next.run(request).await,
        Err(fault) => Refusal::from(fault).into_response(),
    };
    protect(answer).await
}

/// Adds the headers that every answer has.
pub(crate) async fn protect(mut answer: Response) -> Response {
    for (name, value) in HEADERS {
        answer
            .headers_mut()
            .insert(name, HeaderValue::from_static(value));
    }
    answer
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_names_that_no_stranger_can_own_are_private() {
        for host in [
            "127.0.0.1:7402",
            "[::1]:7402",
            "10.1.2.3",
            "localhost:7402",
            "LocalHost",
            "app.localhost:1",
            "node-1:7402",
            "lockstep.default.svc:7402",
            "lockstep-0.lockstep.default.svc.cluster.local:7402",
        ] {
            assert!(is_private(host), "{host}");
        }
        for host in [
            "example.com",
            "127.0.0.1.example.com:7402",
            "localhost.example.com",
            "evil.svc.example",
            "",
            "a b",
        ] {
            assert!(!is_private(host), "{host}");
        }
    }
}
