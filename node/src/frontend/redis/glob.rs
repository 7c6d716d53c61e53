//! The patterns of `KEYS` and `SCAN`: `*`, `?`, `[a-c]`, `[^a]`, and `\` to escape.
//!
//! Invariant: matching takes at most the product of both lengths in steps, and no recursion.

use super::reply::Error;

/// Longest pattern: the longest key with every byte escaped.
const MAX_PATTERN_BYTES: usize = 2_048;

/// A pattern of bounded length.
#[derive(Clone, Copy, Debug)]
pub(super) struct Glob<'a>(&'a [u8]);

impl<'a> Glob<'a> {
    pub(super) const ALL: Self = Self(b"*");

    pub(super) fn new(pattern: &'a [u8]) -> Result<Self, Error> {
        if pattern.len() > MAX_PATTERN_BYTES {
            return Err(Error::new(format_args!(
                "a pattern may have {MAX_PATTERN_BYTES} bytes"
            )));
        }
        Ok(Self(pattern))
    }

    /// Most steps that matching a text takes.
    pub(super) const fn cost(self, text: &[u8]) -> usize {
        self.0.len().saturating_mul(text.len())
    }

    /// What every match begins with.
    pub(super) fn prefix(self) -> &'a [u8] {
        let mut parts = self.0.split(|byte| b"*?[\\".contains(byte));
        parts.next().unwrap_or_default()
    }

    pub(super) fn matches(self, mut text: &[u8]) -> bool {
        let mut pattern = self.0;
        // What follows the last star, and where in the text that was tried. Earlier stars never need another try.
        let mut star = None;
        loop {
            if let [b'*', rest @ ..] = pattern {
                pattern = rest;
                star = Some((rest, text));
                continue;
            }
            let [byte, tail @ ..] = text else {
                return pattern.is_empty();
            };
            if let Some(rest) = step(pattern, *byte) {
                (pattern, text) = (rest, tail);
            } else if let Some((rest, [_, later @ ..])) = star {
                (pattern, text) = (rest, later);
                star = Some((rest, later));
            } else {
                return false;
            }
        }
    }
}

/// The rest of the pattern, if its first element matches the byte.
fn step(pattern: &[u8], byte: u8) -> Option<&[u8]> {
    match pattern {
        [] => None,
        [b'?', rest @ ..] => Some(rest),
        [b'[', b'^', class @ ..] => in_class(class, byte, false),
        [b'[', class @ ..] => in_class(class, byte, true),
        [b'\\', literal, rest @ ..] | [literal, rest @ ..] => (*literal == byte).then_some(rest),
    }
}

fn in_class(mut class: &[u8], byte: u8, wanted: bool) -> Option<&[u8]> {
    let mut found = false;
    loop {
        let (from, to, rest) = match class {
            [] => return (found == wanted).then_some(class),
            [b']', rest @ ..] => return (found == wanted).then_some(rest),
            [b'\\', literal, rest @ ..] => (literal, literal, rest),
            [from, b'-', to, rest @ ..] => (from.min(to), from.max(to), rest),
            [literal, rest @ ..] => (literal, literal, rest),
        };
        found |= (*from..=*to).contains(&byte);
        class = rest;
    }
}
