//! The Redis behind a namespace: where it is, and how to be let in.
//!
//! Invariant: the password and the private key are shown to nobody: neither in logs nor in answers.

use std::fmt;

use crate::{
    codec::{Decode, DecodeError, Encode, Reader, Sink, check_bounds, fields, put, put_text},
    collections::allocation::block,
};

/// Longest URL, password, prefix, identity or list of authorities in bytes: some certificates.
pub const MAX_REDIS_TEXT: usize = 16 << 10;

/// Stands for a secret that a backup has left out. It is a text rather than a tag, so that the format stays, and
/// every `lockstepctl` that knows it can verify and restore such a backup.
const WITHHELD: &str = "\0withheld from an unencrypted backup\0";

/// See the module.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub struct Redis {
    /// `redis://[USER@]HOST[:PORT][/DATABASE]`; with TLS `rediss://...`.
    pub url: Text,
    /// Empty: none.
    pub password: Password,
    /// With TLS: who must have signed the server's certificate, as certificates in PEM.
    pub authorities: Text,
    /// With TLS: a client certificate and its private key, in PEM. Empty: none.
    pub identity: Password,
    /// What the names of all keys begin with there.
    pub prefix: Text,
}

impl Redis {
    /// Bytes that it is encoded in, about.
    pub(super) fn weight(&self) -> usize {
        self.lengths().sum()
    }

    /// Bytes of memory that its texts take.
    pub(super) fn memory(&self) -> u64 {
        self.lengths().map(block).sum()
    }

    fn lengths(&self) -> impl Iterator<Item = usize> {
        let texts = [
            &self.url,
            &self.password.0,
            &self.authorities,
            &self.identity.0,
            &self.prefix,
        ];
        texts.into_iter().map(|text| text.0.len())
    }

    /// The same, with a mark in the place of the password and of the identity, if it has them.
    #[must_use]
    pub fn without_secrets(&self) -> Self {
        let withheld = |secret: &Password| match secret.is_empty() {
            true => Password::default(),
            false => Password(Text(WITHHELD.to_owned())),
        };
        Self {
            password: withheld(&self.password),
            identity: withheld(&self.identity),
            ..self.clone()
        }
    }

    /// True if it has a password or an identity, and not only their marks.
    #[must_use]
    pub fn has_secrets(&self) -> bool {
        *self != self.without_secrets()
    }

    /// True if it cannot be used until its owner gives the password or the identity again.
    #[must_use]
    pub fn lacks_secrets(&self) -> bool {
        self.password.is_withheld() || self.identity.is_withheld()
    }

    /// Writes an optional one. One with an identity has a tag of its own.
    pub(super) fn encode_optional(redis: Option<&Self>, out: &mut dyn Sink) {
        let Some(Self {
            url,
            password,
            authorities,
            identity,
            prefix,
        }) = redis
        else {
            return out.push(0);
        };
        match identity.is_empty() {
            true => put(out, 1, &[url, password, authorities, prefix]),
            false => put(out, 2, &[url, password, authorities, prefix, identity]),
        }
    }

    /// Reads what [`Self::encode_optional`] wrote.
    pub(super) fn decode_optional(input: &mut Reader<'_>) -> Result<Option<Self>, DecodeError> {
        let has_identity = match input.byte()? {
            0 => return Ok(None),
            1 => false,
            2 => true,
            tag => return Err(DecodeError::UnknownTag { what: "Redis", tag }),
        };
        let mut redis = Self {
            url: Decode::decode_from(input)?,
            password: Decode::decode_from(input)?,
            authorities: Decode::decode_from(input)?,
            prefix: Decode::decode_from(input)?,
            identity: Password::default(),
        };
        if has_identity {
            redis.identity = Decode::decode_from(input)?;
            let length = redis.identity.reveal().len() as u64;
            check_bounds("length of an identity", length, 1, MAX_REDIS_TEXT as u64)?;
        }
        Ok(Some(redis))
    }
}

/// A text of up to [`MAX_REDIS_TEXT`] bytes.
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash)]
pub struct Text(String);

impl Text {
    /// Checks the length; none if it is too long.
    #[must_use]
    pub fn new(text: String) -> Option<Self> {
        (text.len() <= MAX_REDIS_TEXT).then_some(Self(text))
    }

    /// The text.
    #[must_use]
    pub fn as_str(&self) -> &str {
        &self.0
    }
}

/// A password, or another secret: it has no readable form.
#[derive(Clone, Default, PartialEq, Eq, Hash)]
pub struct Password(Text);

impl Password {
    /// That of this text.
    #[must_use]
    pub const fn new(text: Text) -> Self {
        Self(text)
    }

    /// To be sent to the Redis that it belongs to, and nowhere else.
    #[must_use]
    pub fn reveal(&self) -> &str {
        self.0.as_str()
    }

    /// True if there was one, which a backup has left out.
    #[must_use]
    pub fn is_withheld(&self) -> bool {
        self.reveal() == WITHHELD
    }

    /// True if there is none.
    #[must_use]
    pub const fn is_empty(&self) -> bool {
        self.0.0.is_empty()
    }
}

impl fmt::Debug for Password {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(if self.is_empty() { "none" } else { "***" })
    }
}

impl Encode for Text {
    fn encode_into(&self, out: &mut dyn Sink) {
        put_text(out, &self.0);
    }
}

impl Decode for Text {
    fn decode_from(input: &mut Reader<'_>) -> Result<Self, DecodeError> {
        let text = input.text()?;
        let most = MAX_REDIS_TEXT as u64;
        check_bounds("length of a setting of Redis", text.len() as u64, 0, most)?;
        Ok(Self(text.to_owned()))
    }
}

fields!(Password(text));

#[cfg(test)]
mod tests {
    use super::*;

    /// Definitions are written to logs where something is wrong with them.
    #[test]
    fn a_password_is_not_shown() {
        let text = |text: &str| Text::new(text.to_owned()).unwrap();
        let redis = Redis {
            url: text("redis://cache"),
            password: Password::new(text("secret")),
            authorities: Text::default(),
            identity: Password::new(text("secret key")),
            prefix: text("sessions:"),
        };
        assert!(!format!("{redis:?}").contains("secret"));
    }
}
