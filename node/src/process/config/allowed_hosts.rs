//! The setting `allowed_hosts`: more names by which a node without authentication may be reached.
//!
//! Invariant: no entry matches every name, so the guard against DNS rebinding cannot be turned off.

use std::sync::Arc;

use super::Checker;

/// Host names, and patterns `*.DOMAIN`. Cheap to clone.
#[derive(Clone, Debug, Default)]
pub struct AllowedHosts(Arc<[String]>);

impl AllowedHosts {
    /// Whether an entry matches `host`, which is in lower case and has neither a port nor a final dot.
    #[must_use]
    pub fn contains(&self, host: &str) -> bool {
        self.0.iter().any(|entry| match entry.strip_prefix('*') {
            Some(suffix) => host.ends_with(suffix),
            None => entry == host,
        })
    }
}

impl Checker {
    pub(super) fn allowed_hosts(&mut self, entries: &[String]) -> AllowedHosts {
        let normalized = entries.iter().map(|entry| {
            let name = entry.strip_suffix('.').unwrap_or(entry);
            if !is_host(name.strip_prefix("*.").unwrap_or(name)) {
                let remedy = format!(
                    "has {entry:?}; write names without scheme and port, such as queue.example.com or *.example.com"
                );
                self.problem("allowed_hosts", remedy);
            }
            name.to_ascii_lowercase()
        });
        AllowedHosts(normalized.collect())
    }
}

/// Laxer than DNS, because Docker's networks may have underscores and Kubernetes' namespaces only digits.
fn is_host(text: &str) -> bool {
    let is_allowed = |byte: u8| byte.is_ascii_alphanumeric() || matches!(byte, b'-' | b'_');
    let is_label = |label: &str| !label.is_empty() && label.bytes().all(is_allowed);
    text.split('.').all(is_label) || text.parse::<std::net::IpAddr>().is_ok()
}
