//! Authenticated encryption of values, for a node's disk and for backups.
//!
//! ```text
//! key id (8 bytes) | salt (24) | AES-256-GCM ciphertext | tag (16)
//! ```
//!
//! Invariants: each value has a key of its own, derived from a random salt with HKDF-SHA-256 (RFC 5869). So no nonce is
//! used twice, even by a machine that was cloned, and GCM's bounds on a key (NIST SP 800-38D) are never reached. A value
//! opens only in the context that it was sealed in.

mod access_key;
mod pages;

use std::{
    fmt, io, iter,
    path::{Path, PathBuf},
    str::FromStr,
};

use ring::{
    aead::{AES_256_GCM, Aad, LessSafeKey, Nonce},
    digest::{SHA256, digest},
    hkdf::{HKDF_SHA256, Prk},
    rand::{SystemRandom, generate},
};

pub use self::{
    access_key::AccessKeyId,
    pages::{PAGES_HEAD_BYTES, Pages},
};

const ID_BYTES: usize = 8;
const SALT_BYTES: usize = 24;
const TAG_BYTES: usize = 16;

/// Names a key without giving it away.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct KeyId([u8; ID_BYTES]);

impl fmt::Display for KeyId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{:016x}", u64::from_be_bytes(self.0))
    }
}

#[derive(Clone)]
struct Key {
    secret: [u8; 32],
    id: KeyId,
    source: Prk,
}

/// The key that seals, and older ones that still open. As text: one a line, in 64 hexadecimal digits, the current first.
#[derive(Clone)]
pub struct Keyring {
    current: Key,
    older: Vec<Key>,
}

/// Why there are no keys.
#[derive(Debug, thiserror::Error)]
pub enum KeyFileError {
    /// The file cannot be read.
    #[error("the key file {} cannot be read: {source}", path.display())]
    Unreadable {
        /// The file.
        path: PathBuf,
        /// The cause.
        source: io::Error,
    },
    /// It is empty, or a line is no key.
    #[error(
        "a key file has one key a line, in 64 hexadecimal digits: `lockstepctl encryption keygen` makes one"
    )]
    Malformed,
}

/// A value cannot be sealed.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[error("nothing can be encrypted, because the system's random number generator failed")]
pub struct SealError;

/// Why a value does not open.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum OpenError {
    /// None of the keys has sealed it.
    #[error("it is encrypted with key {0}, which the key file lacks")]
    UnknownKey(KeyId),
    /// It is not what was sealed in this context.
    #[error("it fails authentication: it was changed, or moved from another place")]
    Forged,
}

impl Key {
    fn new(secret: [u8; 32]) -> Self {
        let hash = digest(&SHA256, &[b"lockstep key id".as_slice(), &secret].concat());
        let id = KeyId(hash.as_ref().first_chunk().copied().unwrap_or_default());
        Self {
            secret,
            id,
            source: Prk::new_less_safe(HKDF_SHA256, &secret),
        }
    }

    fn parse(line: &str) -> Option<Self> {
        hex::FromHex::from_hex(line).ok().map(Self::new)
    }

    /// The key and nonce of one value.
    fn derive(&self, salt: &[u8; SALT_BYTES]) -> Option<(LessSafeKey, Nonce)> {
        let key = self.expand(b"lockstep envelope 1", salt)?;
        Some((key, Nonce::assume_unique_for_key([0; 12])))
    }

    fn expand(&self, purpose: &[u8], salt: &[u8; SALT_BYTES]) -> Option<LessSafeKey> {
        let info = [purpose, salt];
        let key = self.source.expand(&info, &AES_256_GCM).ok()?;
        Some(LessSafeKey::new(key.into()))
    }
}

impl Keyring {
    /// One new key.
    #[must_use]
    pub fn generate() -> Self {
        Self {
            current: Key::new(rand::random()),
            older: Vec::new(),
        }
    }

    /// Reads a key file.
    ///
    /// # Errors
    /// If it is missing or malformed.
    pub fn read(path: &Path) -> Result<Self, KeyFileError> {
        let text = lockstep_text_io::file::read(path);
        text.map_err(|source| KeyFileError::Unreadable {
            path: path.to_owned(),
            source,
        })?
        .parse()
    }

    /// These keys, behind a new current one.
    #[must_use]
    pub fn rotated(&self) -> Self {
        Self {
            older: self.keys().cloned().collect(),
            ..Self::generate()
        }
    }

    /// The id of the key that seals.
    #[must_use]
    pub const fn id(&self) -> KeyId {
        self.current.id
    }

    /// The keys themselves, as a key file has them.
    #[must_use]
    pub fn expose(&self) -> String {
        self.keys()
            .map(|key| hex::encode(key.secret) + "\n")
            .collect()
    }

    /// Appends the sealed value to `out`; it is 48 bytes longer.
    ///
    /// # Errors
    /// If the system gives no random numbers.
    pub fn seal(&self, context: &[u8], value: &[u8], out: &mut Vec<u8>) -> Result<(), SealError> {
        let salt = generate::<[u8; 32]>(&SystemRandom::new())
            .map_err(|_| SealError)?
            .expose();
        let salt = salt.first_chunk().ok_or(SealError)?;
        let (key, nonce) = self.current.derive(salt).ok_or(SealError)?;
        out.reserve_exact(ID_BYTES + SALT_BYTES + value.len() + TAG_BYTES);
        out.extend_from_slice(&self.id().0);
        out.extend_from_slice(salt);
        let start = out.len();
        out.extend_from_slice(value);
        let tag =
            key.seal_in_place_separate_tag(nonce, Aad::from(context), out.split_at_mut(start).1);
        out.extend_from_slice(tag.map_err(|_| SealError)?.as_ref());
        Ok(())
    }

    /// The value, and the id of the key that has sealed it.
    ///
    /// # Errors
    /// See [`OpenError`].
    pub fn open(&self, context: &[u8], sealed: &[u8]) -> Result<(Vec<u8>, KeyId), OpenError> {
        let (id, rest) = sealed.split_first_chunk().ok_or(OpenError::Forged)?;
        let (salt, rest) = rest.split_first_chunk().ok_or(OpenError::Forged)?;
        let id = KeyId(*id);
        let (key, nonce) = self.key(id)?.derive(salt).ok_or(OpenError::Forged)?;
        let mut value = rest.to_vec();
        let opened = key.open_in_place(nonce, Aad::from(context), &mut value);
        let length = opened.map_err(|_| OpenError::Forged)?.len();
        value.truncate(length);
        Ok((value, id))
    }

    fn key(&self, id: KeyId) -> Result<&Key, OpenError> {
        let key = self.keys().find(|key| key.id == id);
        key.ok_or(OpenError::UnknownKey(id))
    }

    fn keys(&self) -> impl Iterator<Item = &Key> {
        iter::once(&self.current).chain(&self.older)
    }
}

impl FromStr for Keyring {
    type Err = KeyFileError;

    fn from_str(text: &str) -> Result<Self, KeyFileError> {
        let mut keys = text.split_whitespace().map(Key::parse);
        let (current, older) = keys
            .next()
            .flatten()
            .zip(keys.collect())
            .ok_or(KeyFileError::Malformed)?;
        Ok(Self { current, older })
    }
}

impl PartialEq for Keyring {
    fn eq(&self, other: &Self) -> bool {
        self.keys()
            .map(|key| key.id)
            .eq(other.keys().map(|key| key.id))
    }
}

impl fmt::Debug for Keyring {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "Keyring({})", self.id())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_value_opens_only_unchanged_in_its_context_with_its_key() {
        let keys = Keyring::generate();
        let (mut sealed, mut again) = (Vec::new(), Vec::new());
        keys.seal(b"here", b"value", &mut sealed).unwrap();
        keys.seal(b"here", b"value", &mut again).unwrap();
        assert_ne!(sealed, again);
        let later: Keyring = keys.rotated().expose().parse().unwrap();
        assert_eq!(
            later.open(b"here", &sealed),
            Ok((b"value".to_vec(), keys.id()))
        );
        assert_eq!(keys.open(b"there", &sealed), Err(OpenError::Forged));
        assert_eq!(
            Keyring::generate().open(b"here", &sealed),
            Err(OpenError::UnknownKey(keys.id()))
        );
        for bit in 0..sealed.len() * 8 {
            let mut flipped = sealed.clone();
            flipped[bit / 8] ^= 1 << (bit % 8);
            assert!(
                keys.open(b"here", &flipped).is_err()
                    && keys.open(b"here", &sealed[..bit / 8]).is_err()
            );
        }
    }

    #[test]
    fn half_a_key_is_none() {
        let key = "0f".repeat(32);
        for text in [
            "",
            &key[1..],
            &format!("{key}0"),
            &format!("{key}\n0f"),
            &"é".repeat(32),
        ] {
            assert!(text.parse::<Keyring>().is_err(), "{text}");
        }
    }
}
