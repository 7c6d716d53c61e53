//! The access key id that goes with a token, for clients of SQS. The token is their secret access key.
//!
//! ```text
//! LOCKSTEP | in hexadecimal digits: the token's id (8 bytes) | the token, encrypted with its own SHA-256 as the key
//! ```
//!
//! To check a signature, a node needs the token, but stores only its hash. With that hash it decrypts the id that comes
//! with each request. This is convergent encryption, and the key stream is HMAC-SHA-256 in counter mode.
//!
//! Invariants: the token follows neither from the id alone nor from the hash alone. An id opens only to the token that
//! has the hash, so whoever knows the hash cannot make one up. The format never changes: users have stored their ids.

use std::fmt;

use lockstep_model::accounts::TokenHash;
use ring::{
    digest::{SHA256, SHA256_OUTPUT_LEN, digest},
    hmac,
};
use subtle::ConstantTimeEq as _;

/// Tells an id from a token, and from the placeholders that SDKs are given.
const PREFIX: &str = "LOCKSTEP";
/// Keeps the key stream apart from any other use of the hash.
const LABEL: &[u8] = b"lockstep access key id";
/// The beginning of the hash that is public: see [`TokenHash::id`].
const TOKEN_ID_BYTES: usize = 8;

/// An SQS access key id: a token's id, and the token encrypted with its own hash.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct AccessKeyId {
    token_id: Vec<u8>,
    encrypted: Vec<u8>,
}

impl AccessKeyId {
    /// The id of a token. It is always the same.
    #[must_use]
    pub fn of(token: &str) -> Self {
        let hash = digest(&SHA256, token.as_bytes());
        Self {
            token_id: hash.as_ref().iter().copied().take(TOKEN_ID_BYTES).collect(),
            encrypted: apply_key_stream(hash.as_ref(), token.as_bytes()),
        }
    }

    /// None unless the text has the form of an id.
    #[must_use]
    pub fn parse(text: &str) -> Option<Self> {
        let bytes = hex::decode(text.strip_prefix(PREFIX)?).ok()?;
        let (token_id, encrypted) = bytes.split_at_checked(TOKEN_ID_BYTES)?;
        Some(Self {
            token_id: token_id.to_vec(),
            encrypted: encrypted.to_vec(),
        })
    }

    /// The lowest and the highest hash that its token may have.
    #[must_use]
    pub fn hashes(&self) -> std::ops::RangeInclusive<TokenHash> {
        let filled = |rest| {
            let mut hash = [rest; SHA256_OUTPUT_LEN];
            for (byte, known) in hash.iter_mut().zip(&self.token_id) {
                *byte = *known;
            }
            TokenHash(hash)
        };
        filled(0)..=filled(u8::MAX)
    }

    /// Its token, if that has this hash.
    #[must_use]
    pub fn open(&self, hash: &TokenHash) -> Option<String> {
        let token = apply_key_stream(&hash.0, &self.encrypted);
        // This comes first, so that the time taken tells nothing about what a changed id decrypts to.
        let is_genuine = digest(&SHA256, &token).as_ref().ct_eq(&hash.0);
        String::from_utf8(bool::from(is_genuine).then_some(token)?).ok()
    }
}

impl fmt::Display for AccessKeyId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let [token_id, encrypted] = [&self.token_id, &self.encrypted].map(hex::encode_upper);
        write!(f, "{PREFIX}{token_id}{encrypted}")
    }
}

/// Encrypts, or decrypts.
fn apply_key_stream(hash: &[u8], text: &[u8]) -> Vec<u8> {
    let key = hmac::Key::new(hmac::HMAC_SHA256, hash);
    let mut result = Vec::with_capacity(text.len());
    for (chunk, counter) in text.chunks(SHA256_OUTPUT_LEN).zip(0_u32..) {
        let block = hmac::sign(&key, &[LABEL, &counter.to_be_bytes()].concat());
        result.extend(chunk.iter().zip(block.as_ref()).map(|(a, b)| a ^ b));
    }
    result
}
