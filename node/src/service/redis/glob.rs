//! The patterns of `KEYS` and `SCAN`.
//!
//! Invariant: a pattern is short enough to be matched against every key.

use super::reply::Error;
use crate::service::broker::glob;

/// Longest pattern: the longest key with every byte escaped.
const MAX_PATTERN_BYTES: usize = 2_048;

/// A pattern of bounded length.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Glob<'a>(&'a [u8]);

impl<'a> Glob<'a> {
    pub(crate) const ALL: Self = Self(b"*");

    pub(crate) fn new(pattern: &'a [u8]) -> Result<Self, Error> {
        if pattern.len() > MAX_PATTERN_BYTES {
            return Err(Error::new(format_args!(
                "a pattern may have {MAX_PATTERN_BYTES} bytes"
            )));
        }
        Ok(Self(pattern))
    }

    /// Most steps that matching a text takes.
    pub(crate) const fn cost(self, text: &[u8]) -> usize {
        self.0.len().saturating_mul(text.len())
    }

    /// What every match begins with.
    pub(crate) fn prefix(self) -> &'a [u8] {
        let mut parts = self.0.split(|byte| b"*?[\\".contains(byte));
        parts.next().unwrap_or_default()
    }

    pub(crate) fn matches(self, text: &[u8]) -> bool {
        glob::matches(self.0, text)
    }
}
