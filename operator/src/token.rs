//! A bearer token: its owner's name, a dot, and 256 random bits; or random text from a secret store.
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
pub(crate) const ID_DIGITS: usize = 16;

/// Lengths of a given token. Nodes accept no shorter one, and it has to fit into a header.
const GIVEN_BYTES: std::ops::RangeInclusive<usize> = 16..=1_024;
/// How references begin that a tool should have replaced with the secret. Whoever reads the manifest would know the token.
const PLACEHOLDERS: [&str; 5] = ["vault:", "<path:", "ref+", "op://", "ENC["];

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

    /// A token as people and secret stores save it, or what is wrong with it.
    pub(crate) fn given(text: &str) -> Result<Self, &'static str> {
        let text = text.trim_start_matches('\u{feff}').trim();
        let is_variable = text.starts_with("${") && text.ends_with('}');
        if is_variable || PLACEHOLDERS.iter().any(|start| text.starts_with(start)) {
            Err("is a placeholder: have your tool replace it with the token")
        } else if serde_json::from_str::<serde_json::Value>(text).is_ok_and(|json| json.is_object())
        {
            Err("is a JSON object: select the property that has the token")
        } else if !text.bytes().all(|byte| byte.is_ascii_graphic())
            || !GIVEN_BYTES.contains(&text.len())
        {
            Err(
                "must be one line of 16 to 1024 ASCII characters without spaces, such as the output of `openssl rand -hex 32`",
            )
        } else {
            Ok(Self(text.to_owned()))
        }
    }

    /// As the password of a URL.
    pub(crate) fn percent_encoded(&self) -> String {
        let encode = |byte: u8| {
            if byte.is_ascii_alphanumeric() || b"-._~".contains(&byte) {
                char::from(byte).to_string()
            } else {
                format!("%{byte:02X}")
            }
        };
        self.0.bytes().map(encode).collect()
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
