//! Finds panics in what a program wrote. A node survives most of its panics, or is killed before it is missed.
//!
//! Invariant: only the panics that `LOCKSTEP_BREAK` asks for are passed over.

/// What Rust's runtime writes to stderr, as plain text whatever the format of the node's own log.
const MARKERS: [&str; 2] = [" panicked at ", " has overflowed its stack"];
/// How the message of a panic begins that `LOCKSTEP_BREAK` has asked for.
const WANTED: &str = "a test breaks ";

/// The place of the first panic, and the first line of its message.
pub(super) fn first_panic(output: &[u8]) -> Option<String> {
    let output = String::from_utf8_lossy(output);
    let messages = output.lines().skip(1).chain([""]);
    let (place, message) = output.lines().zip(messages).find(|(place, message)| {
        MARKERS.iter().any(|marker| place.contains(marker)) && !message.starts_with(WANTED)
    })?;
    Some(format!("{place} {message}").trim_end().to_owned())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_panic_is_found_but_a_wanted_one() {
        let place = "thread 'main' (7) panicked at node/src/a.rs:1:2:";
        let overflow = "thread 'main' (7) has overflowed its stack";
        let json = r#"{"level":"ERROR","message":"the storage panicked: a test breaks it"}"#;
        let wanted = format!("{place}\na test breaks the storage\n{json}\n");
        for (log, expected) in [
            (wanted.clone(), None),
            (
                format!("{wanted}\n{place}\noops\n{json}\n"),
                Some(format!("{place} oops")),
            ),
            (format!("{json}\n{place}"), Some(place.to_owned())),
            (format!("{overflow}\n"), Some(overflow.to_owned())),
        ] {
            assert_eq!(first_panic(log.as_bytes()), expected, "{log}");
        }
    }
}
