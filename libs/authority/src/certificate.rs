//! What a certificate says, and who believes it.
//!
//! Invariant: it is read as nodes read it: whoever is told here that a certificate is good can use it.

use std::time::{Duration, SystemTime, UNIX_EPOCH};

use lockstep_model::subject::Subject;
use rustls::pki_types::{CertificateDer, ServerName, UnixTime, pem::PemObject as _};
use webpki::{ALL_VERIFICATION_ALGS, EndEntityCert, KeyUsage, anchor_from_trusted_cert};
use yasna::ASN1Result;

use crate::{PrivateKey, PublicKey};

/// A certificate, with the intermediate authorities that its holder shows.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Certificate {
    leaf: CertificateDer<'static>,
    intermediates: Vec<CertificateDer<'static>>,
}

impl From<CertificateDer<'static>> for Certificate {
    fn from(leaf: CertificateDer<'static>) -> Self {
        Self {
            leaf,
            intermediates: Vec::new(),
        }
    }
}

impl Certificate {
    /// The first one of a text in PEM. The others are its intermediates.
    #[must_use]
    pub fn read(pem: &str) -> Option<Self> {
        let mut chain = CertificateDer::pem_slice_iter(pem.as_bytes()).map_while(Result::ok);
        Some(Self {
            leaf: chain.next()?,
            intermediates: chain.collect(),
        })
    }

    /// The key that it certifies.
    #[must_use]
    pub fn public_key(&self) -> Option<PublicKey> {
        let read = EndEntityCert::try_from(&self.leaf).ok()?;
        Some(PublicKey(read.subject_public_key_info().to_vec()))
    }

    /// Its own key, if that is among these in PEM.
    #[must_use]
    pub fn key_among(&self, keys: &[u8]) -> Option<PrivateKey> {
        let own = self.public_key()?;
        PrivateKey::read_all(keys).find(|key| key.public() == own)
    }

    /// The name of its subject in DER, to compare with an [issuer](Self::issuer).
    #[must_use]
    pub fn subject(&self) -> Option<Vec<u8>> {
        // Unlike an end entity, a trust anchor may be of version 1.
        let anchor = anchor_from_trusted_cert(&self.leaf).ok()?;
        Some(anchor.subject.to_vec())
    }

    /// The name of its issuer in DER; none for a root, which has issued itself.
    #[must_use]
    pub fn issuer(&self) -> Option<Vec<u8>> {
        let read = EndEntityCert::try_from(&self.leaf).ok()?;
        (read.issuer() != read.subject()).then(|| read.issuer().to_vec())
    }

    /// When it ends.
    #[must_use]
    pub fn expires(&self) -> Option<SystemTime> {
        let ends = expiry(&self.leaf).ok()?;
        Some(UNIX_EPOCH + Duration::from_secs(u64::try_from(ends).ok()?))
    }

    /// Does it speak for this one, and, of a node, at all of these hosts?
    #[must_use]
    pub fn is_of(&self, subject: &Subject, hosts: &[String]) -> bool {
        let Ok(read) = EndEntityCert::try_from(&self.leaf) else {
            return false;
        };
        let is_at = |host: &String| {
            let host = ServerName::try_from(host.as_str());
            host.is_ok_and(|host| read.verify_is_valid_for_subject_name(&host).is_ok())
        };
        read.valid_uri_names().eq([subject.to_string().as_str()]) && hosts.iter().all(is_at)
    }

    /// Is it believed at this time by who believes these authorities, in PEM?
    #[must_use]
    pub fn is_believed(&self, authorities: &str, at: SystemTime) -> bool {
        self.verify(authorities, at, KeyUsage::client_auth())
    }

    /// Like [`Self::is_believed`], when a server shows it.
    #[must_use]
    pub fn may_serve(&self, authorities: &str, at: SystemTime) -> bool {
        self.verify(authorities, at, KeyUsage::server_auth())
    }

    fn verify(&self, authorities: &str, at: SystemTime, usage: KeyUsage) -> bool {
        let Ok(read) = EndEntityCert::try_from(&self.leaf) else {
            return false;
        };
        let authorities: Vec<_> = CertificateDer::pem_slice_iter(authorities.as_bytes())
            .filter_map(Result::ok)
            .collect();
        let anchors: Vec<_> = authorities
            .iter()
            .filter_map(|authority| anchor_from_trusted_cert(authority).ok())
            .collect();
        let at = at.duration_since(UNIX_EPOCH).unwrap_or_default();
        let verified = read.verify_for_usage(
            ALL_VERIFICATION_ALGS,
            &anchors,
            &self.intermediates,
            UnixTime::since_unix_epoch(at),
            usage,
            None,
            None,
        );
        verified.is_ok()
    }
}

/// When a certificate ends, in seconds of Unix time (RFC 5280, section 4.1).
fn expiry(certificate: &[u8]) -> ASN1Result<i64> {
    yasna::parse_der(certificate, |reader| {
        reader.read_sequence(|reader| {
            let ends = reader.next().read_sequence(|reader| {
                // Version, serial number, algorithm and issuer come before.
                for _ in 0..4 {
                    reader.next().read_der()?;
                }
                let ends = reader.next().read_sequence(|reader| {
                    reader.next().read_der()?;
                    let ends = reader.next();
                    if ends.lookahead_tag()? == yasna::tags::TAG_UTCTIME {
                        Ok(ends.read_utctime()?.datetime().unix_timestamp())
                    } else {
                        Ok(ends.read_generalized_time()?.datetime().unix_timestamp())
                    }
                })?;
                // The owner, his key and the extensions come after.
                for _ in 0..3 {
                    reader.next().read_der()?;
                }
                Ok(ends)
            })?;
            reader.next().read_der()?;
            reader.next().read_der()?;
            Ok(ends)
        })
    })
}

/// Can a certificate name this host? It is a name or an address, without a port, without `*`, and without a dot at its
/// end: nobody believes a certificate that has one there.
#[must_use]
pub fn is_host(text: &str) -> bool {
    !text.ends_with('.') && ServerName::try_from(text).is_ok()
}
