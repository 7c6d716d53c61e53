//! The authority of a cluster, and the certificates that it issues to nodes and clients.
//!
//! Invariant: whom a certificate speaks for stands in its one URI, and what it may be used for follows from that. A key
//! that is made here goes to whoever asked for it, and to nobody else.

mod certificate;
#[cfg(feature = "foreign")]
mod issuer_name;
mod key;
pub mod outside;
mod revocation;

use std::{
    fmt,
    time::{Duration, SystemTime},
};

use lockstep_model::subject::{Realm, Role, Subject};
use rcgen::{
    BasicConstraints, CertificateParams, DistinguishedName, DnType, ExtendedKeyUsagePurpose, IsCa,
    Issuer, KeyPair, KeyUsagePurpose, PKCS_ECDSA_P256_SHA256, SanType,
};

pub use certificate::{Certificate, is_host};
pub use key::{PrivateKey, PublicKey};

/// Certificates are valid from this long ago: clocks differ.
const HEAD_START: Duration = Duration::from_secs(3_600);

/// A certificate and its private key, in PEM.
#[derive(Clone, PartialEq, Eq, Hash)]
pub struct Pair {
    /// The certificate.
    pub certificate: String,
    /// The key, as PKCS #8.
    pub key: String,
}

impl fmt::Debug for Pair {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let certificate = &self.certificate;
        f.debug_struct("Pair")
            .field("certificate", certificate)
            .finish_non_exhaustive()
    }
}

/// Why there is no certificate.
#[derive(Debug, thiserror::Error)]
pub enum AuthorityError {
    /// The authority's own certificate is none.
    #[cfg(feature = "foreign")]
    #[error("the CA's certificate cannot be read: {0}")]
    Certificate(#[source] rcgen::Error),
    /// The authority's key is none.
    #[error(
        "the CA's private key cannot be used: {0}; it must be PKCS #8 in PEM (`BEGIN PRIVATE KEY`)"
    )]
    Key(#[source] rcgen::Error),
    /// A node is asked for at an address that is none.
    #[error("{0}: give host names or IP addresses")]
    Host(#[source] rcgen::Error),
    /// Something else.
    #[error("no certificate can be made: {0}")]
    Other(#[from] rcgen::Error),
}

/// Who issues certificates.
#[derive(Debug)]
pub struct Authority(
    Issuer<'static, KeyPair>,
    /// The subject of its certificate in DER, if another tool may have made that.
    #[cfg(feature = "foreign")]
    Option<Vec<u8>>,
);

impl Authority {
    /// Makes the certificate and the key of a new authority, valid from now on until then.
    ///
    /// # Errors
    /// If the system gives no random numbers.
    pub fn found(realm: &Realm, until: SystemTime) -> Result<Pair, AuthorityError> {
        certify(realm, &new_key()?, until)
    }

    /// The one of a cluster that was [founded](Self::found) here, by its key.
    ///
    /// # Errors
    /// If the key is none.
    pub fn of(realm: &Realm, key: &str) -> Result<Self, AuthorityError> {
        let key = KeyPair::from_pem(key).map_err(AuthorityError::Key)?;
        Ok(Self(
            Issuer::new(authority(realm)?, key),
            #[cfg(feature = "foreign")]
            None,
        ))
    }

    /// The one with this certificate and key, whoever has made them.
    ///
    /// # Errors
    /// If they are not what they should be.
    #[cfg(feature = "foreign")]
    pub fn open(pair: &Pair) -> Result<Self, AuthorityError> {
        let key = KeyPair::from_pem(&pair.key).map_err(AuthorityError::Key)?;
        let issuer = Issuer::from_ca_cert_pem(&pair.certificate, key);
        Ok(Self(
            issuer.map_err(AuthorityError::Certificate)?,
            issuer_name::subject(&pair.certificate),
        ))
    }

    /// A new certificate for the same key: what was issued before is believed by it, too.
    ///
    /// # Errors
    /// If there can be none.
    pub fn renew(&self, realm: &Realm, until: SystemTime) -> Result<Pair, AuthorityError> {
        certify(realm, self.0.key(), until)
    }

    /// Makes a certificate and its key. Nodes are reached at `hosts`, and at this machine.
    ///
    /// # Errors
    /// If a host is none.
    pub fn issue(
        &self,
        subject: &Subject,
        hosts: &[String],
        until: SystemTime,
    ) -> Result<Pair, AuthorityError> {
        let mut params = leaf(subject, hosts)?;
        limit(&mut params, until);
        let key = new_key()?;
        Ok(Pair {
            certificate: self.finish(&params.signed_by(&key, &self.0)?),
            key: key.serialize_pem(),
        })
    }

    /// Like [`Self::issue`], for a key that its holder has made. Gives the certificate in PEM.
    ///
    /// # Errors
    /// If a host or the key is none.
    #[cfg(feature = "foreign")]
    pub fn sign(
        &self,
        subject: &Subject,
        hosts: &[String],
        key: &PublicKey,
        until: SystemTime,
    ) -> Result<String, AuthorityError> {
        let mut params = leaf(subject, hosts)?;
        limit(&mut params, until);
        // By default the serial number follows from the key, which may be certified more than once.
        let mut serial = [1; 16];
        let [_, random @ ..] = &mut serial;
        let filled = outside::provider().secure_random.fill(random);
        filled.map_err(|_| rcgen::Error::RingUnspecified)?;
        params.serial_number = Some(serial.to_vec().into());
        let key = rcgen::SubjectPublicKeyInfo::from_der(&key.0)?;
        Ok(self.finish(&params.signed_by(&key, &self.0)?))
    }

    /// An issued certificate in PEM.
    fn finish(&self, issued: &rcgen::Certificate) -> String {
        #[cfg(feature = "foreign")]
        if let Some(name) = &self.1
            && let Some(renamed) = issuer_name::replace(issued.der(), name, self.0.key())
        {
            return renamed;
        }
        issued.pem()
    }
}

fn certify(realm: &Realm, key: &KeyPair, until: SystemTime) -> Result<Pair, AuthorityError> {
    let mut params = authority(realm)?;
    limit(&mut params, until);
    Ok(Pair {
        certificate: params.self_signed(key)?.pem(),
        key: key.serialize_pem(),
    })
}

/// An authority's own certificate, but for its time. Made from the realm alone, so that it can be made again to issue.
fn authority(realm: &Realm) -> Result<CertificateParams, AuthorityError> {
    let mut params = CertificateParams::default();
    params.distinguished_name = common_name(&format!("Lockstep authority {}", realm.cluster()));
    params.subject_alt_names = vec![uri(&realm.to_string())?];
    params.is_ca = IsCa::Ca(BasicConstraints::Constrained(0));
    params.key_usages = vec![KeyUsagePurpose::KeyCertSign, KeyUsagePurpose::CrlSign];
    Ok(params)
}

/// A node's or client's certificate, but for its time.
fn leaf(subject: &Subject, hosts: &[String]) -> Result<CertificateParams, AuthorityError> {
    let hosts: Vec<String> = match subject.role {
        Role::Node => ["localhost", "127.0.0.1", "::1"]
            .into_iter()
            .map(str::to_owned)
            .chain(hosts.iter().map(|host| host.trim().to_owned()))
            .collect(),
        Role::Client => Vec::new(),
    };
    let mut params = CertificateParams::new(hosts).map_err(AuthorityError::Host)?;
    params.subject_alt_names.push(uri(&subject.to_string())?);
    params.distinguished_name = common_name(subject.name());
    params.use_authority_key_identifier_extension = true;
    params.key_usages = vec![KeyUsagePurpose::DigitalSignature];
    params.extended_key_usages = vec![ExtendedKeyUsagePurpose::ClientAuth];
    if subject.role == Role::Node {
        params
            .extended_key_usages
            .push(ExtendedKeyUsagePurpose::ServerAuth);
    }
    Ok(params)
}

/// For people: programs read the URI.
fn common_name(name: &str) -> DistinguishedName {
    /// The most that the field may have (RFC 5280, appendix A).
    const MOST: usize = 64;
    let mut names = DistinguishedName::new();
    names.push(
        DnType::CommonName,
        name.chars().take(MOST).collect::<String>(),
    );
    names
}

fn uri(text: &str) -> Result<SanType, rcgen::Error> {
    Ok(SanType::URI(text.try_into()?))
}

fn limit(params: &mut CertificateParams, until: SystemTime) {
    params.not_before = (SystemTime::now() - HEAD_START).into();
    params.not_after = until.into();
}

/// Of the curve that is fastest to sign and to check with: every handshake does both.
fn new_key() -> Result<KeyPair, rcgen::Error> {
    KeyPair::generate_for(&PKCS_ECDSA_P256_SHA256)
}

#[cfg(test)]
mod tests;
