//! Numbers as Redis reads and writes them.
//!
//! Invariant: an integer has one spelling, so `INCR` refuses `+1`, `01` and ` 1`.

use super::reply::Error;

/// The decimals that `INCRBYFLOAT` keeps, as in Redis.
const DECIMALS: usize = 17;
/// Longest text of a float: the digits of the largest one, with a margin.
const MAX_FLOAT_BYTES: usize = 512;
/// Up to this, Redis writes a whole score with all its digits.
const MAX_WHOLE: f64 = (1_u64 << 62) as f64;

/// None unless the text is the canonical spelling of an `i64`.
pub(crate) fn integer(text: &[u8]) -> Option<i64> {
    let is_canonical = matches!(text, [b'0'] | [b'1'..=b'9', ..] | [b'-', b'1'..=b'9', ..]);
    let text = str::from_utf8(text).ok().filter(|_| is_canonical)?;
    text.parse().ok()
}

/// An argument that must be an integer.
pub(crate) fn argument(text: &[u8]) -> Result<i64, Error> {
    integer(text).ok_or(Error::NOT_INTEGER)
}

/// An integer argument whose sign gives a direction or a mode.
pub(crate) fn negatable(text: &[u8]) -> Result<i64, Error> {
    let (number, max) = (argument(text)?, i64::MAX);
    match number {
        i64::MIN => Err(Error::new(format_args!(
            "value is out of range, value must between -{max} and {max}"
        ))),
        _ => Ok(number),
    }
}

/// An argument that must be an integer of at least `min`.
pub(crate) fn at_least(min: usize, text: &[u8], complaint: &str) -> Result<usize, Error> {
    let number = integer(text).and_then(|number| usize::try_from(number).ok());
    number
        .filter(|number| *number >= min)
        .ok_or_else(|| Error::new(complaint))
}

/// How many elements to pop.
pub(crate) fn count(text: &[u8]) -> Result<usize, Error> {
    at_least(0, text, "value is out of range, must be positive")
}

pub(crate) fn magnitude(number: i64) -> usize {
    usize::try_from(number.unsigned_abs()).unwrap_or(usize::MAX)
}

/// A score, a weight or a timeout. None also if it is too large or too small for an `f64`.
pub(crate) fn double(text: &[u8]) -> Option<f64> {
    let number = parse_double(text)?;
    let mut mantissa = text.iter().take_while(|byte| !matches!(byte, b'e' | b'E'));
    let is_out_of_range =
        (number == 0.0 || number.is_infinite()) && mantissa.any(|byte| matches!(byte, b'1'..=b'9'));
    (!is_out_of_range).then_some(number)
}

/// A bound of a range, as C's `strtod` reads it: spaces may precede it, and no text is zero.
pub(crate) fn lenient_double(text: &[u8]) -> Option<f64> {
    match text {
        [] => Some(0.0),
        text => parse_double(text.trim_ascii_start()),
    }
}

fn parse_double(text: &[u8]) -> Option<f64> {
    // Most scores are whole. The cast rounds as the parser of floats does.
    if let Some(whole) = integer(text) {
        return Some(whole as f64);
    }
    let number: f64 = str::from_utf8(text).ok()?.parse().ok()?;
    (!number.is_nan()).then_some(number)
}

/// A number of `INCRBYFLOAT`. Redis adds in `long double`, which gives 0.3 for 0.1 + 0.2; `f64` would not, so numbers
/// below 10^21 are added as decimals.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Float {
    binary: f64,
    decimal: Option<i128>,
}

impl Float {
    pub(crate) fn parse(text: &[u8]) -> Option<Self> {
        let text = str::from_utf8(text)
            .ok()
            .filter(|text| text.len() <= MAX_FLOAT_BYTES)?;
        let binary = text.parse().ok().filter(|binary: &f64| !binary.is_nan())?;
        let decimal = fixed_point(text).or_else(|| fixed_point(&binary.to_string()));
        Some(Self { binary, decimal })
    }

    pub(crate) const fn is_finite(self) -> bool {
        self.binary.is_finite()
    }

    /// The text of the sum.
    pub(crate) fn plus(self, other: Self) -> Result<String, Error> {
        let both = self.decimal.zip(other.decimal);
        if let Some(sum) = both.and_then(|(one, other)| one.checked_add(other)) {
            let digits = format!("{:0width$}", sum.unsigned_abs(), width = DECIMALS + 1);
            let (whole, fraction) = digits.split_at(digits.len() - DECIMALS);
            let sign = if sum < 0 { "-" } else { "" };
            return Ok(trimmed(&format!("{sign}{whole}.{fraction}")).to_owned());
        }
        let sum = self.binary + other.binary;
        let text = sum.is_finite().then(|| sum.to_string());
        text.ok_or(Error::fixed("ERR increment would produce NaN or Infinity"))
    }
}

/// In units of the last decimal. None if the text has an exponent, or is too large.
fn fixed_point(text: &str) -> Option<i128> {
    let (whole, fraction) = text.split_once('.').unwrap_or((text, ""));
    if text.contains(['e', 'E']) {
        return None;
    }
    let fraction = fraction.get(..DECIMALS).unwrap_or(fraction);
    format!("{whole}{fraction:0<DECIMALS$}").parse().ok()
}

/// Without the zeros at the end of a fraction.
fn trimmed(text: &str) -> &str {
    if text.contains('.') {
        text.trim_end_matches('0').trim_end_matches('.')
    } else {
        text
    }
}

/// A score, or a number that a script passes to a command: the fewest digits that read back as it.
pub(crate) fn shortest(number: f64) -> String {
    // Most scores are whole, and integers print many times faster. Negative zero keeps its sign.
    if number.to_bits() == 0 || (number.fract() == 0.0 && (1.0..=MAX_WHOLE).contains(&number.abs()))
    {
        return (number as i64).to_string();
    }
    let scientific = format!("{number:e}");
    let Some((mantissa, exponent)) = scientific.split_once('e') else {
        return scientific.to_lowercase();
    };
    let exponent: i64 = exponent.parse().unwrap_or_default();
    let digits = mantissa.bytes().filter(u8::is_ascii_digit).count() as i64;
    // Redis writes up to seven zeros after the digits, six decimals, or any decimals of a number near one.
    match digits - 1 - exponent {
        -7..=6 => number.to_string(),
        7.. if exponent.abs() < 4 => number.to_string(),
        _ => format!("{mantissa}e{exponent:+}"),
    }
}

/// C's `%.<digits>g`.
pub(crate) fn general(number: f64, digits: u8) -> String {
    // Most scores are whole, and integers print many times faster.
    let printed_whole = 1.0..10_f64.powi(digits.min(18).into());
    // Negative zero keeps its sign.
    if number.to_bits() == 0 || (number.fract() == 0.0 && printed_whole.contains(&number.abs())) {
        return (number as i64).to_string();
    }
    let decimals = digits.saturating_sub(1);
    let scientific = format!("{number:.*e}", usize::from(decimals));
    let Some((mantissa, exponent)) = scientific.split_once('e') else {
        return scientific.to_lowercase();
    };
    let exponent: i32 = exponent.parse().unwrap_or_default();
    match usize::try_from(i32::from(decimals) - exponent) {
        Ok(decimals) if exponent >= -4 => trimmed(&format!("{number:.decimals$}")).to_owned(),
        Ok(_) | Err(_) => format!("{}e{exponent:+03}", trimmed(mantissa)),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn whole_numbers_are_read_and_written_as_floats_are() {
        for text in [
            "0",
            "-0",
            "+7",
            "-7",
            "9007199254740993",
            "9223372036854775807",
        ] {
            let parsed = double(text.as_bytes()).map(f64::to_bits);
            assert_eq!(parsed, text.parse().ok().map(f64::to_bits), "{text}");
        }
        assert_eq!(
            [0.0, -0.0, -7.0].map(|it| general(it, 17)),
            ["0", "-0", "-7"]
        );
    }
}
