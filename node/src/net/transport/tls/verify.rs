//! Whether the node that answers is the one that was called.
//!
//! Invariant: a node is known by the URI in its certificate, not by its address: addresses change hands.

use std::sync::Arc;

use lockstep_model::subject::{Realm, Role, Subject};
use rustls::{
    DigitallySignedStruct, Error, OtherError, RootCertStore, SignatureScheme,
    client::{
        danger::{HandshakeSignatureValid, ServerCertVerified, ServerCertVerifier},
        verify_server_cert_signed_by_trust_anchor,
    },
    crypto::{WebPkiSupportedAlgorithms, verify_tls12_signature, verify_tls13_signature},
    pki_types::{CertificateDer, ServerName, UnixTime},
    server::{ParsedCertificate, danger::ClientCertVerifier},
};

use super::subject_of;

/// Lets nodes of a cluster answer, or only one.
#[derive(Debug)]
pub(super) struct NodeVerifier {
    pub(super) roots: Arc<RootCertStore>,
    /// Knows what is revoked. A node calls with the certificate that it answers with.
    pub(super) callers: Arc<dyn ClientCertVerifier>,
    pub(super) realm: Realm,
    /// The node's name; none: any of the cluster.
    pub(super) expected: Option<String>,
    pub(super) algorithms: WebPkiSupportedAlgorithms,
}

/// Somebody else answers.
#[derive(Debug, thiserror::Error)]
#[error("the certificate of the node that answers is of {found}, but {expected} was called")]
struct WrongNode {
    found: Subject,
    expected: String,
}

impl NodeVerifier {
    /// Verifies a certificate by the authorities, and by whose it is.
    pub(super) fn verify(
        &self,
        certificate: &CertificateDer<'_>,
        between: &[CertificateDer<'_>],
        now: UnixTime,
    ) -> Result<(), Error> {
        let parsed = ParsedCertificate::try_from(certificate)?;
        let algorithms = self.algorithms.all;
        verify_server_cert_signed_by_trust_anchor(&parsed, &self.roots, between, now, algorithms)?;
        self.callers.verify_client_cert(certificate, between, now)?;
        let subject = subject_of(certificate).map_err(other)?;
        self.check(subject).map_err(other)
    }

    fn check(&self, found: Subject) -> Result<(), WrongNode> {
        let is_expected = self
            .expected
            .as_ref()
            .is_none_or(|name| name == found.name());
        if found.realm == self.realm && found.role == Role::Node && is_expected {
            return Ok(());
        }
        let expected = match &self.expected {
            Some(name) => format!("node {name:?} of {}", self.realm),
            None => format!("a node of {}", self.realm),
        };
        Err(WrongNode { found, expected })
    }
}

impl ServerCertVerifier for NodeVerifier {
    fn verify_server_cert(
        &self,
        certificate: &CertificateDer<'_>,
        between: &[CertificateDer<'_>],
        _address: &ServerName<'_>,
        _ocsp: &[u8],
        now: UnixTime,
    ) -> Result<ServerCertVerified, Error> {
        self.verify(certificate, between, now)?;
        Ok(ServerCertVerified::assertion())
    }

    fn verify_tls12_signature(
        &self,
        message: &[u8],
        certificate: &CertificateDer<'_>,
        signature: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        verify_tls12_signature(message, certificate, signature, &self.algorithms)
    }

    fn verify_tls13_signature(
        &self,
        message: &[u8],
        certificate: &CertificateDer<'_>,
        signature: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        verify_tls13_signature(message, certificate, signature, &self.algorithms)
    }

    fn supported_verify_schemes(&self) -> Vec<SignatureScheme> {
        self.algorithms.supported_schemes()
    }
}

fn other(error: impl std::error::Error + Send + Sync + 'static) -> Error {
    Error::Other(OtherError(Arc::new(error)))
}
