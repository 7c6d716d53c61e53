//! Certificates as JSON.
//!
//! Invariant: as in [`super`].

use serde::Serialize;

/// `certs show`.
#[derive(Debug, Serialize)]
pub(crate) struct CertificateList {
    pub(crate) certificates: Vec<Certificate>,
}

/// One of `certs show`.
#[derive(Debug, Serialize)]
pub(crate) struct Certificate {
    pub(crate) file: String,
    /// The URIs in it: whom it speaks for.
    pub(crate) subject: String,
    /// The host names in it.
    pub(crate) hosts: Vec<String>,
    pub(crate) expires_at_ms: u64,
}
