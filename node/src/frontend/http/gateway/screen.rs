//! What is checked of a JSON text before it is parsed.
//!
//! Invariant: a text that passes has a bounded number of values, and no number that parsing would round or clamp.

use super::refusal::excerpt;
use crate::error::fault::Fault;

/// Values in a request, each of which takes some hundred bytes once it is parsed: more than a full publish has.
pub(super) const MAX_VALUES: usize = 100_000;

/// Whatever else is wrong with the text is left to the parser.
pub(super) fn check(text: &[u8]) -> Result<(), Fault> {
    let (mut values, mut is_quoted, mut rest) = (0, false, text);
    while let Some((byte, mut after)) = rest.split_first() {
        match byte {
            b'"' => is_quoted = !is_quoted,
            b'\\' if is_quoted => after = after.get(1..).unwrap_or_default(),
            // Each value follows one of these.
            b'{' | b'[' | b',' if !is_quoted => values += 1,
            b'-' | b'0'..=b'9' if !is_quoted => {
                let is_part = |byte: &&u8| byte.is_ascii_digit() || b"+-.eE".contains(byte);
                let number;
                (number, after) = rest.split_at(rest.iter().take_while(is_part).count());
                check_number(&String::from_utf8_lossy(number))?;
            }
            _ => {}
        }
        if values > MAX_VALUES {
            let words = format!("must have at most {MAX_VALUES} values: send less at a time");
            return Err(Fault::invalid("body", words));
        }
        rest = after;
    }
    Ok(())
}

/// The parser reads all but plain 64-bit integers as doubles, and casts those.
fn check_number(text: &str) -> Result<(), Fault> {
    if text.parse::<i64>().is_ok() || text.parse::<u64>().is_ok() {
        return Ok(());
    }
    let Ok(double) = serde_json::from_str::<f64>(text) else {
        return Ok(());
    };
    let read = double as i128;
    // The parser takes these two for the largest signed and unsigned integer.
    let is_clamped = read == 1 << 63 || read == 1 << 64;
    if double.fract() != 0.0 || integer(text) == Some(read) && !is_clamped {
        return Ok(());
    }
    let words = format!(
        "the number {} cannot be read exactly: write an integer of at most 64 bits, in plain digits",
        excerpt(text)
    );
    Err(Fault::invalid("body", words))
}

/// The exact value of a JSON number, if it is an integer of 128 bits.
fn integer(text: &str) -> Option<i128> {
    let (mantissa, exponent) = text.split_once(['e', 'E']).unwrap_or((text, "0"));
    let (whole, fraction) = mantissa.split_once('.').unwrap_or((mantissa, ""));
    let all = [whole, fraction].concat();
    let digits = all.trim_end_matches('0');
    if matches!(digits, "" | "-") {
        return Some(0);
    }
    let shift = (all.len() - digits.len()) as i128 - fraction.len() as i128;
    let exponent = exponent.parse::<i128>().ok()?.checked_add(shift)?;
    let scale = 10_i128.checked_pow(u32::try_from(exponent).ok()?)?;
    digits.parse::<i128>().ok()?.checked_mul(scale)
}
