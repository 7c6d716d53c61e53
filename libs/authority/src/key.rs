//! Keys that their holders make themselves.
//!
//! Invariant: an authority needs only the public half, and the private one is in no debug output.

use std::fmt;

use rcgen::{KeyPair, PublicKeyData as _};
use rustls::pki_types::{PrivateKeyDer, pem::PemObject as _};

use crate::{AuthorityError, new_key};

/// The public half of a key: a `SubjectPublicKeyInfo` (RFC 5280, section 4.1) in DER.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct PublicKey(pub(crate) Vec<u8>);

impl PublicKey {
    /// That of a text in PEM, if it can be certified.
    #[cfg(feature = "foreign")]
    #[must_use]
    pub fn read(pem: &str) -> Option<Self> {
        let key = rcgen::SubjectPublicKeyInfo::from_pem(pem).ok()?;
        Some(Self(key.subject_public_key_info()))
    }
}

/// A private key.
pub struct PrivateKey(KeyPair);

impl PrivateKey {
    /// Makes a new one.
    ///
    /// # Errors
    /// If the system gives no random numbers.
    pub fn generate() -> Result<Self, AuthorityError> {
        Ok(Self(new_key()?))
    }

    /// All keys of a text in PEM that are PKCS #8, in their order.
    pub fn read_all(pem: &[u8]) -> impl Iterator<Item = Self> {
        PrivateKeyDer::pem_slice_iter(pem)
            .map_while(Result::ok)
            .filter_map(|der| KeyPair::try_from(&der).ok().map(Self))
    }

    /// Its public half.
    #[must_use]
    pub fn public(&self) -> PublicKey {
        PublicKey(self.0.subject_public_key_info())
    }

    /// Its public half, in PEM.
    #[must_use]
    pub fn public_pem(&self) -> String {
        self.0.public_key_pem()
    }

    /// The key itself, in PEM.
    #[must_use]
    pub fn expose(&self) -> String {
        self.0.serialize_pem()
    }
}

impl fmt::Debug for PrivateKey {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("PrivateKey").finish_non_exhaustive()
    }
}
