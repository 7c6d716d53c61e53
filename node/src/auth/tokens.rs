//! Tokens that say who calls.
//!
//! Invariant: only hashes are kept, and comparing takes the same time whatever is shown. A token is random,
//! so a fast hash is as good as a slow one.

use std::{collections::HashMap, str::FromStr};

use lockstep_model::{accounts::TokenHash, text::without_comment};
use ring::digest::{SHA256, SHA256_OUTPUT_LEN, digest};
use subtle::ConstantTimeEq as _;

/// The hashes of everybody's tokens. One may have several, so that they can be replaced one after the other.
#[derive(Clone, Debug, Default)]
pub(super) struct Tokens(HashMap<String, Vec<TokenHash>>);

/// A line that is no token's.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error(
    "tokens, line {line}: must be `WHO HASH`, where HASH is the SHA-256 of the token in 64 hexadecimal digits, as \
     `lockstepctl token new` writes it"
)]
pub struct TokensError {
    line: usize,
}

/// The hash of a token.
pub(super) fn hash(token: &str) -> TokenHash {
    let mut hash = [0; SHA256_OUTPUT_LEN];
    hash.copy_from_slice(digest(&SHA256, token.as_bytes()).as_ref());
    TokenHash(hash)
}

/// Compares in constant time.
pub(super) fn are_equal(one: &TokenHash, other: &TokenHash) -> bool {
    one.0.ct_eq(&other.0).into()
}

impl Tokens {
    pub(super) fn hashes(&self) -> impl Iterator<Item = TokenHash> {
        self.0.values().flatten().copied()
    }

    /// Whether somebody has any token.
    pub(super) fn has_any(&self, name: &str) -> bool {
        self.0.contains_key(name)
    }

    /// Whether somebody has the token of this hash.
    pub(super) fn has(&self, name: &str, shown: &TokenHash) -> bool {
        self.0
            .get(name)
            .into_iter()
            .flatten()
            .any(|hash| are_equal(hash, shown))
    }
}

impl FromStr for Tokens {
    type Err = TokensError;

    fn from_str(text: &str) -> Result<Self, TokensError> {
        let mut tokens = Self::default();
        for (at, line) in text.lines().enumerate() {
            let line = without_comment(line);
            if line.is_empty() {
                continue;
            }
            let (name, hash) = entry(line).ok_or(TokensError { line: at + 1 })?;
            tokens.0.entry(name.to_owned()).or_default().push(hash);
        }
        Ok(tokens)
    }
}

fn entry(line: &str) -> Option<(&str, TokenHash)> {
    let mut words = line.split_whitespace();
    let (name, digits, None) = (words.next()?, words.next()?, words.next()) else {
        return None;
    };
    Some((name, TokenHash(hex::FromHex::from_hex(digits).ok()?)))
}
