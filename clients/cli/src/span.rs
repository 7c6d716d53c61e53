//! Durations as people write and read them.
//!
//! Invariant: [`show`] rounds to what is short; [`parse`] is exact.

use std::time::{Duration, SystemTime};

/// The units and their milliseconds, the largest first.
const UNITS: [(&str, u64); 5] = [
    ("d", 86_400_000),
    ("h", 3_600_000),
    ("m", 60_000),
    ("s", 1_000),
    ("ms", 1),
];

/// Reads `500ms`, `10s`, `2m`, `1h`, `30d`, or several with the largest unit first, as in `1h30m`; more than zero.
pub(crate) fn parse(text: &str) -> Result<Duration, String> {
    match millis(text) {
        Some(0) => Err(format!("{text:?} is too short: it takes at least 1ms")),
        Some(millis) => Ok(Duration::from_millis(millis)),
        None => Err(format!(
            "{text:?} is not a duration: write 500ms, 10s, 2m, 1h30m or 30d"
        )),
    }
}

/// As [`parse`], for a setting that `0s` turns off.
pub(crate) fn parse_or_zero(text: &str) -> Result<Duration, String> {
    match millis(text) {
        Some(0) => Ok(Duration::ZERO),
        Some(_) | None => parse(text),
    }
}

fn millis(mut text: &str) -> Option<u64> {
    let (mut units, mut sum) = (UNITS.iter(), 0_u64);
    loop {
        let (number, rest) = text.split_at(text.find(|c: char| !c.is_ascii_digit())?);
        let next = rest.find(|c: char| c.is_ascii_digit());
        let (unit, rest) = rest.split_at(next.unwrap_or(rest.len()));
        let (_, millis) = units.find(|(name, _)| *name == unit)?;
        sum = sum.checked_add(number.parse::<u64>().ok()?.checked_mul(*millis)?)?;
        if rest.is_empty() {
            return Some(sum);
        }
        text = rest;
    }
}

/// Reads how long a session may live without contact: 1 s to 1 h.
pub(crate) fn parse_ttl(text: &str) -> Result<Duration, String> {
    let ttl = parse(text)?;
    if (Duration::from_secs(1)..=Duration::from_secs(3_600)).contains(&ttl) {
        Ok(ttl)
    } else {
        Err(format!("{text} is out of bounds: it takes 1s to 1h"))
    }
}

/// Writes the two largest units at most: `850ms`, `12s`, `3m05s`, `2h10m`, `4d03h`.
pub(crate) fn show(span: Duration) -> String {
    let seconds = span.as_secs();
    match seconds {
        0 => format!("{}ms", span.as_millis()),
        1..60 => format!("{seconds}s"),
        60..3_600 => format!("{}m{:02}s", seconds / 60, seconds % 60),
        3_600..86_400 => format!("{}h{:02}m", seconds / 3_600, seconds % 3_600 / 60),
        86_400.. => format!("{}d{:02}h", seconds / 86_400, seconds % 86_400 / 3_600),
    }
}

/// How long ago, by this machine's clock; a time to come is no time ago.
pub(crate) fn show_age(since: SystemTime) -> String {
    show(since.elapsed().unwrap_or_default())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn spans_are_read_exactly() {
        for (text, millis) in [
            ("500ms", 500),
            ("10s", 10_000),
            ("2m", 120_000),
            ("1h", 3_600_000),
            ("30d", 2_592_000_000),
            ("1h30m", 5_400_000),
            ("5m00s", 300_000),
            ("1m1ms", 60_001),
        ] {
            assert_eq!(parse(text), Ok(Duration::from_millis(millis)), "{text}");
        }
        for text in [
            "",
            "10",
            "s",
            "0s",
            "1.5s",
            "-1s",
            "10 s",
            "99999999999999999999s",
            "1y",
            "1h30",
            "30m1h",
            "1s1s",
            "999999999999d",
        ] {
            assert!(parse(text).is_err(), "{text:?}");
        }
    }

    #[test]
    fn a_session_lives_a_second_to_an_hour() {
        assert!(
            ["1s", "60m", "1h"]
                .iter()
                .all(|text| parse_ttl(text).is_ok())
        );
        assert!(
            ["999ms", "61m", "2h"]
                .iter()
                .all(|text| parse_ttl(text).is_err())
        );
    }

    #[test]
    fn spans_are_shown_short() {
        for (millis, text) in [
            (0, "0ms"),
            (999, "999ms"),
            (59_999, "59s"),
            (185_000, "3m05s"),
            (7_800_000, "2h10m"),
            (356_400_000, "4d03h"),
        ] {
            assert_eq!(show(Duration::from_millis(millis)), text);
            assert_eq!(parse(text).is_ok(), millis > 0, "{text}");
        }
    }
}
