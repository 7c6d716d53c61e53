//! Certificate revocation lists (RFC 5280, section 5).
//!
//! Invariant: a list names every certificate that it is given, or is not made.

use std::time::{Duration, SystemTime};

use rcgen::{CertificateRevocationListParams, KeyIdMethod, RevokedCertParams, SerialNumber};
use rustls::pki_types::{CertificateDer, pem::PemObject as _};
use webpki::EndEntityCert;

use crate::{Authority, AuthorityError};

/// A list stands until it is replaced: longer than any certificate is valid.
const LIFE: Duration = Duration::from_secs(3_660 * 86_400);

impl Authority {
    /// The list that revokes these certificates, both in PEM.
    ///
    /// # Errors
    /// If one of them cannot be read.
    pub fn revocation_list(&self, certificates: &[u8]) -> Result<String, AuthorityError> {
        let now = SystemTime::now();
        let revoked = CertificateDer::pem_slice_iter(certificates).map(|certificate| {
            let serial_number = SerialNumber::from_slice(
                EndEntityCert::try_from(&certificate.ok()?).ok()?.serial(),
            );
            Some(RevokedCertParams {
                serial_number,
                revocation_time: now.into(),
                reason_code: None,
                invalidity_date: None,
            })
        });
        let revoked_certs = revoked
            .collect::<Option<Vec<_>>>()
            .ok_or(rcgen::Error::CouldNotParseCertificate)?;
        let list = CertificateRevocationListParams {
            this_update: now.into(),
            next_update: (now + LIFE).into(),
            crl_number: (revoked_certs.len() as u64).into(),
            issuing_distribution_point: None,
            revoked_certs,
            key_identifier_method: KeyIdMethod::Sha256,
        };
        Ok(list.signed_by(&self.0)?.pem()?)
    }
}
