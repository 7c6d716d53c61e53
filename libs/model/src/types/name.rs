//! Names that people give to what they define: queues, namespaces of the cache, users and roles.
//!
//! Invariant: a [`Name`] is within its bounds wherever it is found.

use std::{fmt, sync::Arc};

use crate::codec::{Decode, DecodeError, Encode, Reader, Sink, check_bounds, put_text};

/// Longest name in bytes: it stands in listings, metrics and names of Kubernetes objects.
pub const MAX_NAME_BYTES: usize = 255;

/// A name: 1 to [`MAX_NAME_BYTES`] bytes of UTF-8 without control characters. Cheap to clone.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct Name(Arc<str>);

/// Why something is no [`Name`].
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum BadName {
    /// Its length is out of its bounds.
    #[error("a name of {len} bytes: give it 1 to {MAX_NAME_BYTES}")]
    Length {
        /// Its length in bytes.
        len: usize,
    },
    /// It has a control character.
    #[error("a name with a control character, such as a line break: leave it out")]
    Control,
}

impl Name {
    /// Checks the bounds.
    ///
    /// # Errors
    /// If the text is empty, over [`MAX_NAME_BYTES`], or has a control character.
    pub fn new(text: &str) -> Result<Self, BadName> {
        match text.len() {
            1..=MAX_NAME_BYTES if text.chars().any(char::is_control) => Err(BadName::Control),
            1..=MAX_NAME_BYTES => Ok(Self(text.into())),
            len => Err(BadName::Length { len }),
        }
    }

    /// The text.
    #[must_use]
    pub fn as_str(&self) -> &str {
        &self.0
    }
}

impl std::borrow::Borrow<str> for Name {
    fn borrow(&self) -> &str {
        &self.0
    }
}

impl fmt::Display for Name {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.0)
    }
}

impl Encode for Name {
    fn encode_into(&self, out: &mut dyn Sink) {
        put_text(out, &self.0);
    }
}

impl Decode for Name {
    fn decode_from(input: &mut Reader<'_>) -> Result<Self, DecodeError> {
        let text = input.text()?;
        check_bounds("name's length", text.len() as u64, 1, MAX_NAME_BYTES as u64)?;
        Self::new(text).map_err(|_| DecodeError::Inconsistent {
            what: "a name with a control character",
        })
    }
}
