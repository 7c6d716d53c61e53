//! Bytes as hexadecimal digits.
//!
//! Invariant: the digits are lower-case, as nodes and `sha256sum` write them.

pub(crate) fn hex(bytes: &[u8]) -> String {
    let digits = bytes.iter().flat_map(|byte| [byte >> 4, byte & 0xf]);
    digits
        .filter_map(|digit| char::from_digit(digit.into(), 16))
        .collect()
}
