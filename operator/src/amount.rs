//! Sizes and durations as users of Kubernetes write them.
//!
//! Invariant: nothing is guessed: a text that is not understood gives `None`.

use std::time::Duration;

/// Kubernetes caps quantities at this.
const MAX_BYTES: u128 = i64::MAX as u128;
/// Most digits that are read: more than Kubernetes keeps, and few enough for 128 bits.
const MAX_DIGITS: usize = 28;

/// What a suffix stands for: a power of two, and a power of ten.
fn scale(suffix: &str) -> Option<(u32, i32)> {
    const BINARY: [&str; 6] = ["Ki", "Mi", "Gi", "Ti", "Pi", "Ei"];
    const DECIMAL: [&str; 10] = ["n", "u", "m", "", "k", "M", "G", "T", "P", "E"];
    let binary = (1..).zip(BINARY).find(|(_, name)| *name == suffix);
    let decimal = (-3..).zip(DECIMAL).find(|(_, name)| *name == suffix);
    match (binary, decimal) {
        (Some((power, _)), _) => Some((10 * power, 0)),
        (None, Some((power, _))) => Some((0, 3 * power)),
        (None, None) => Some((
            0,
            suffix.strip_prefix(['e', 'E'])?.parse::<i16>().ok()?.into(),
        )),
    }
}

/// A quantity of Kubernetes in bytes, rounded up: `10Gi`, `1.5G`, `1e9`, `1181116006400m`. None if it is negative, or
/// more than Kubernetes can hold.
#[must_use]
pub fn bytes(text: &str) -> Option<u64> {
    scaled(text, 0)
}

/// A quantity in thousandths, rounded up.
pub(crate) fn thousandths(text: &str) -> Option<u64> {
    scaled(text, 3)
}

/// A quantity times ten to this power.
fn scaled(text: &str, power: i32) -> Option<u64> {
    let text = text.strip_prefix('+').unwrap_or(text);
    let suffix = text.trim_start_matches(|sign: char| sign.is_ascii_digit() || sign == '.');
    let number = text.strip_suffix(suffix)?;
    let (whole, part) = number.split_once('.').unwrap_or((number, ""));
    if whole.len() + part.len() > MAX_DIGITS {
        return None;
    }
    let (twos, tens) = scale(suffix)?;
    let digits = format!("{whole}{part}")
        .parse::<u128>()
        .ok()?
        .checked_mul(1 << twos)?;
    let tens = tens + power - i32::try_from(part.len()).ok()?;
    let factor = 10_u128.checked_pow(tens.unsigned_abs())?;
    let bytes = if tens < 0 {
        digits.div_ceil(factor)
    } else {
        digits.checked_mul(factor)?
    };
    u64::try_from(bytes).ok().filter(|_| bytes <= MAX_BYTES)
}

/// A quantity for so many whole bytes, in the largest binary unit that divides them.
#[must_use]
pub fn quantity(bytes: u64) -> String {
    let mut units = [("Ti", 40), ("Gi", 30), ("Mi", 20), ("Ki", 10)].into_iter();
    match units.find(|(_, shift)| bytes > 0 && bytes.trailing_zeros() >= *shift) {
        Some((unit, shift)) => format!("{}{unit}", bytes >> shift),
        None => bytes.to_string(),
    }
}

/// A time: `0`, `30s`, `1h30m`.
#[must_use]
pub fn duration(text: &str) -> Option<Duration> {
    if text == "0" {
        return Some(Duration::ZERO);
    }
    let mut total = 0_u64;
    let mut rest = text;
    while !rest.is_empty() {
        let (number, after) = rest.split_at(rest.find(|sign: char| !sign.is_ascii_digit())?);
        let mut signs = after.chars();
        let seconds = match signs.next()? {
            's' => 1,
            'm' => 60,
            'h' => 3_600,
            _ => return None,
        };
        total = total.checked_add(number.parse::<u64>().ok()?.checked_mul(seconds)?)?;
        rest = signs.as_str();
    }
    (!text.is_empty()).then_some(Duration::from_secs(total))
}
