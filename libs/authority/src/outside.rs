//! TLS with servers that are no nodes, such as a Redis.
//!
//! Invariant: such a server is believed by the certificates given for it alone.

use std::{io, sync::Arc};

use rustls::{
    CertificateError, ClientConfig, DigitallySignedStruct, Error, RootCertStore, SignatureScheme,
    SupportedProtocolVersion,
    client::{
        WebPkiServerVerifier,
        danger::{HandshakeSignatureValid, ServerCertVerified, ServerCertVerifier},
        verify_server_name,
    },
    crypto::{CryptoProvider, ring},
    pki_types::{CertificateDer, PrivateKeyDer, ServerName, UnixTime, pem::PemObject as _},
    server::ParsedCertificate,
    sign::{CertifiedKey, SingleCertAndKey},
};

/// How TLS is spoken with such a server.
#[derive(Clone, Copy)]
pub struct OutsideTls<'a> {
    /// Certificates in PEM: one is the server's own, or has signed it.
    pub authorities: &'a str,
    /// A client certificate and its private key, in PEM; empty if there is none.
    pub identity: &'a str,
}

/// The authorities of certificates in PEM; none if one of them is none, or there is none.
#[must_use]
pub fn authorities(pem: &str) -> Option<RootCertStore> {
    let mut roots = RootCertStore::empty();
    for authority in CertificateDer::pem_slice_iter(pem.as_bytes()) {
        roots.add(authority.ok()?).ok()?;
    }
    (!roots.is_empty()).then_some(roots)
}

/// Reads a client certificate, its chain and its private key from PEM.
///
/// # Errors
/// With what is wrong; that never quotes the text.
pub fn client_identity(pem: &str) -> Result<CertifiedKey, &'static str> {
    let chain: Result<Vec<_>, _> = CertificateDer::pem_slice_iter(pem.as_bytes()).collect();
    let chain = chain.ok().filter(|chain| !chain.is_empty());
    let chain = chain.ok_or("must be a certificate in PEM")?;
    let key = PrivateKeyDer::from_pem_slice(pem.as_bytes()).ok();
    let key = key.and_then(|key| provider().key_provider.load_private_key(key).ok());
    let key = key.ok_or("needs its private key in PEM, without a passphrase")?;
    // Looked for, not parsed: OpenSSL issues and accepts X.509 v1, which rustls cannot read.
    if let (Some(own), Some(public)) = (chain.first(), key.public_key())
        && !own.windows(public.len()).any(|part| *part == *public)
    {
        return Err("does not belong to the private key");
    }
    Ok(CertifiedKey::new(chain, key))
}

/// The usual checks, and beyond them a server whose own certificate is among the trusted ones. A self-signed
/// certificate is usually marked as a CA and often has no subject alternative name; either fails the usual checks.
#[derive(Debug)]
struct Pinning {
    usual: Arc<WebPkiServerVerifier>,
    pinned: Vec<CertificateDer<'static>>,
}

impl ServerCertVerifier for Pinning {
    fn verify_server_cert(
        &self,
        own: &CertificateDer<'_>,
        chain: &[CertificateDer<'_>],
        name: &ServerName<'_>,
        ocsp: &[u8],
        now: UnixTime,
    ) -> Result<ServerCertVerified, Error> {
        let verdict = self.usual.verify_server_cert(own, chain, name, ocsp, now);
        // The dates are checked before everything else.
        let is_out_of_date = matches!(
            verdict,
            Err(Error::InvalidCertificate(
                CertificateError::Expired
                    | CertificateError::ExpiredContext { .. }
                    | CertificateError::NotValidYet
                    | CertificateError::NotValidYetContext { .. }
            ))
        );
        if verdict.is_ok() || is_out_of_date || !self.pinned.iter().any(|pinned| pinned == own) {
            return verdict;
        }
        match verify_server_name(&ParsedCertificate::try_from(own)?, name) {
            Err(Error::InvalidCertificate(CertificateError::NotValidForNameContext {
                presented,
                ..
            })) if presented.is_empty() => Ok(ServerCertVerified::assertion()),
            named => named.map(|()| ServerCertVerified::assertion()),
        }
    }

    fn verify_tls12_signature(
        &self,
        message: &[u8],
        own: &CertificateDer<'_>,
        signature: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        self.usual.verify_tls12_signature(message, own, signature)
    }

    fn verify_tls13_signature(
        &self,
        message: &[u8],
        own: &CertificateDer<'_>,
        signature: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        self.usual.verify_tls13_signature(message, own, signature)
    }

    fn supported_verify_schemes(&self) -> Vec<SignatureScheme> {
        self.usual.supported_verify_schemes()
    }
}

#[expect(deprecated, reason = "ring is the only provider of the workspace")]
pub(crate) fn provider() -> Arc<CryptoProvider> {
    Arc::new(ring::default_provider())
}

/// The configuration of a client of such a server.
///
/// # Errors
/// If a certificate or the key cannot be read.
pub fn client_config(
    tls: OutsideTls<'_>,
    versions: &[&'static SupportedProtocolVersion],
) -> io::Result<ClientConfig> {
    let roots = authorities(tls.authorities);
    let roots = roots.ok_or_else(|| io::Error::other("the CA file holds no certificates"))?;
    let usual = WebPkiServerVerifier::builder_with_provider(Arc::new(roots), provider()).build();
    let pinned = CertificateDer::pem_slice_iter(tls.authorities.as_bytes());
    let verifier = Pinning {
        usual: usual.map_err(io::Error::other)?,
        pinned: pinned.flatten().collect(),
    };
    let config = ClientConfig::builder_with_provider(provider())
        .with_protocol_versions(versions)
        .map_err(io::Error::other)?
        .dangerous()
        .with_custom_certificate_verifier(Arc::new(verifier));
    let config = if tls.identity.is_empty() {
        config.with_no_client_auth()
    } else {
        let identity = client_identity(tls.identity).map_err(io::Error::other)?;
        config.with_client_cert_resolver(Arc::new(SingleCertAndKey::from(identity)))
    };
    Ok(config)
}
