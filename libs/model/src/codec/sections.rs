//! Optional sections at the end of a snapshot, for state that an older cluster version does not have.
//!
//! Invariant: a section is written only if it holds something, and sections come in ascending order of their tags. So
//! a state that uses nothing new keeps its old bytes, and equal states have equal bytes. No tag is 0, which is padding.

use super::{Decode, DecodeError, Encode, Reader, Sink};

/// Appends a section, unless its value is the default.
pub fn encode<T: Encode + Default + PartialEq>(tag: u8, value: &T, out: &mut dyn Sink) {
    if *value != T::default() {
        out.push(tag);
        value.encode_into(out);
    }
}

/// Reads the section with this tag if it comes next, and otherwise returns the default.
///
/// # Errors
/// If the section is malformed, or holds the default.
pub fn decode<T: Decode + Default + PartialEq>(
    tag: u8,
    input: &mut Reader<'_>,
) -> Result<T, DecodeError> {
    if input.clone().byte() != Ok(tag) {
        return Ok(T::default());
    }
    input.byte()?;
    let value = T::decode_from(input)?;
    if value == T::default() {
        return Err(DecodeError::Inconsistent {
            what: "an empty section",
        });
    }
    Ok(value)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_sections_that_hold_something_take_bytes() {
        let mut out = Vec::new();
        for (tag, value) in [(1, 7_u32), (2, 0), (3, 9)] {
            encode(tag, &value, &mut out);
        }
        assert_eq!(out, [1, 7, 3, 9]);
        let mut input = Reader::new(&out);
        let values = [1, 2, 3, 4].map(|tag| decode::<u32>(tag, &mut input));
        assert_eq!(values, [Ok(7), Ok(0), Ok(9), Ok(0)]);
        assert!(decode::<u32>(1, &mut Reader::new(&[1, 0])).is_err());
    }
}
