//! The id of a stream's entry.
//!
//! Invariant: the id that is generated after another is greater, whatever the clock says.

use std::{fmt, ops::RangeInclusive};

use super::layout::numbers;
use crate::codec::{Decode, DecodeError, Encode, Reader, fields};

/// Written `MS-SEQUENCE`.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct StreamId {
    /// Usually a Unix time in milliseconds.
    pub ms: u64,
    /// Counts within that.
    pub sequence: u64,
}

fields!(StreamId { ms, sequence });

impl StreamId {
    /// No entry has it.
    pub const MIN: Self = Self::new(0, 0);
    /// No entry can follow it.
    pub const MAX: Self = Self::new(u64::MAX, u64::MAX);

    /// Of its two parts.
    #[must_use]
    pub const fn new(ms: u64, sequence: u64) -> Self {
        Self { ms, sequence }
    }

    /// Reads `MS-SEQUENCE`, or `MS` alone, which gets this sequence.
    #[must_use]
    pub fn parse(text: &[u8], missing_sequence: u64) -> Option<Self> {
        let number = |digits: &str| digits.trim_ascii_start().parse::<u64>().ok();
        let text = str::from_utf8(text).ok()?;
        Some(match text.split_once('-') {
            Some((ms, sequence)) => Self::new(number(ms)?, number(sequence)?),
            None => Self::new(number(text)?, missing_sequence),
        })
    }

    /// The least greater one.
    #[must_use]
    pub fn next(self) -> Option<Self> {
        self.as_number().checked_add(1).map(Self::from_number)
    }

    /// The greatest smaller one.
    #[must_use]
    pub fn previous(self) -> Option<Self> {
        self.as_number().checked_sub(1).map(Self::from_number)
    }

    /// The id that follows this one at a Unix time. A clock that is behind only counts the sequence up.
    #[must_use]
    pub fn generate_next(self, unix_ms: u64) -> Option<Self> {
        Some(self.next()?.max(Self::new(unix_ms, 0)))
    }

    /// All greater ones.
    #[must_use]
    pub fn above(self) -> RangeInclusive<Self> {
        self.next()
            .map_or(Self::MAX..=Self::MIN, |first| first..=Self::MAX)
    }

    /// From the end of a record's name.
    pub(super) fn from_name(name: &[u8]) -> Self {
        let [ms, sequence] = numbers(name);
        Self { ms, sequence }
    }

    fn as_number(self) -> u128 {
        (u128::from(self.ms) << u64::BITS) | u128::from(self.sequence)
    }

    const fn from_number(number: u128) -> Self {
        Self::new((number >> u64::BITS) as u64, number as u64)
    }
}

impl fmt::Display for StreamId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}-{}", self.ms, self.sequence)
    }
}
