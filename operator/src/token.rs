//! A bearer token: its owner's name, a dot, and 256 random bits.
//!
//! Invariant: a token is in no debug output, and nodes get only its hash.

use std::fmt;

use ring::{
    digest::{SHA256, digest},
    rand::{SecureRandom as _, SystemRandom},
};

/// Random bytes in a token.
const BYTES: usize = 32;
/// Digits of the hash by which nodes name a token.
const ID_DIGITS: usize = 16;

/// A token.
#[derive(Clone, PartialEq, Eq, Hash)]
pub struct Token(String);

/// No token can be made.
#[derive(Debug, thiserror::Error)]
#[error("the system's random number generator failed")]
pub struct NoRandomness;

/// 256 random bits, in hexadecimal digits.
pub(crate) fn random_digits() -> Result<String, NoRandomness> {
    let mut random = [0; BYTES];
    SystemRandom::new()
        .fill(&mut random)
        .map_err(|_| NoRandomness)?;
    Ok(hex::encode(random))
}

impl Token {
    pub(crate) fn new(owner: &str) -> Result<Self, NoRandomness> {
        Ok(Self(format!("{owner}.{}", random_digits()?)))
    }

    /// None unless the text is a token of this owner.
    pub(crate) fn parse(owner: &str, text: &str) -> Option<Self> {
        let digits = text.strip_prefix(owner)?.strip_prefix('.')?;
        let is_token =
            digits.len() == 2 * BYTES && digits.bytes().all(|digit| digit.is_ascii_hexdigit());
        is_token.then(|| Self(text.to_owned()))
    }

    pub(crate) fn reveal(&self) -> &str {
        &self.0
    }

    pub(crate) fn sha256(&self) -> Vec<u8> {
        digest(&SHA256, self.0.as_bytes()).as_ref().to_vec()
    }

    pub(crate) fn id(&self) -> String {
        hex::encode(self.sha256()).chars().take(ID_DIGITS).collect()
    }
}

impl fmt::Debug for Token {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        out.debug_tuple("Token").field(&self.id()).finish()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_token_is_its_owners_alone() {
        let token = Token::new("shop.web").unwrap();
        assert_eq!(
            Token::parse("shop.web", token.reveal()),
            Some(token.clone())
        );
        assert_eq!(Token::parse("shop", token.reveal()), None);
        assert_eq!(Token::parse("shop", "shop.1234"), None);
        assert!(!format!("{token:?}").contains(token.reveal()));
    }
}
