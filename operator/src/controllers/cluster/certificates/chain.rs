//! The CAs above the cluster's own, up to the root. Clients need them, because OpenSSL accepts only a chain that ends in a
//! root.
//!
//! Invariant: only clients get them. Nodes and the operator don't trust them, so whatever else these CAs issue gives no
//! access.

use lockstep_authority::Certificate;
use lockstep_model::text::decode_pem;
use rustls::pki_types::{CertificateDer, pem::PemObject as _};

use super::client_ports::to_pem;
use crate::{controllers::cluster::build::AUTHORITIES, secret::Files};

/// Most CAs that are passed on: enough for an old and a new chain. Users' pods may get them all in one variable.
const MAX_ISSUERS: usize = 12;

/// A CA's certificate, and the names that link it to others.
struct Link {
    pem: String,
    subject: Option<Vec<u8>>,
    /// None for a root.
    issuer: Option<Vec<u8>>,
}

impl Link {
    fn has_issued(&self, other: &Self) -> bool {
        other.issuer.is_some() && other.issuer == self.subject
    }
}

/// Skips whatever is not a certificate, such as a key.
fn links(pem: &str) -> Vec<Link> {
    let all = CertificateDer::pem_slice_iter(pem.as_bytes()).map_while(Result::ok);
    all.map(|der| {
        let pem = to_pem(&der);
        let read = Certificate::from(der);
        Link {
            pem,
            subject: read.subject(),
            issuer: read.issuer(),
        }
    })
    .collect()
}

/// The certificates in a Secret of cert-manager's shape: `tls.crt` has the intermediates, and `ca.crt` the root.
pub(super) fn offered(files: &Files) -> String {
    let entries = ["tls.crt", AUTHORITIES].into_iter();
    let texts = entries.filter_map(|name| files.get(name));
    let texts = texts.map(|text| decode_pem(text.as_bytes()).unwrap_or_default());
    texts.collect::<Vec<_>>().join("\n") + "\n"
}

/// Those `candidates` that stand above the `believed` CAs. All three are in PEM.
pub(super) fn issuers(believed: &str, candidates: &str) -> String {
    let (mut chain, mut rest) = (links(believed), links(candidates));
    let mut found = String::new();
    for _ in 0..MAX_ISSUERS {
        let is_next = |candidate: &Link| {
            chain.iter().any(|link| candidate.has_issued(link))
                && chain.iter().all(|link| link.pem != candidate.pem)
        };
        let Some(at) = rest.iter().position(is_next) else {
            break;
        };
        let next = rest.remove(at);
        found.push_str(&next.pem);
        chain.push(next);
    }
    found
}

/// True if one of these CAs, in PEM, is neither a root nor issued by another of them.
pub(super) fn lacks_root(authorities: &str) -> bool {
    let all = links(authorities);
    let mut issued = all.iter().filter(|link| link.issuer.is_some());
    issued.any(|link| !all.iter().any(|other| other.has_issued(link)))
}
