//! Text from outside: files as editors save them, and users' strings on their way to a terminal.
//!
//! Invariant: a file gives the same text whatever its byte order mark and line endings, or an error that names the
//! cause. Message bodies and values are bytes, and are never decoded here.

use std::{borrow::Cow, fmt::Write as _};

use encoding_rs::UTF_8;

/// Most characters of a line of an error, and of a text in a log: room for several names of the greatest length.
pub const MAX_LINE_CHARS: usize = 4_096;
/// The byte order mark.
const BOM: char = '\u{feff}';

/// Bytes are not text: they are in another encoding, or binary data.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[error(
    "line {line} is not text in UTF-8, or in UTF-16 with a byte order mark: save the file as UTF-8"
)]
pub struct NotText {
    /// The first such line, from 1.
    line: usize,
}

/// The text of a file in UTF-8, or in UTF-16 with a byte order mark. Its lines end with LF.
///
/// # Errors
/// If it is malformed, or has a NUL.
pub fn decode(bytes: &[u8]) -> Result<String, NotText> {
    to_text(bytes, false)
}

/// Like [`decode`], for PEM. Its parsers skip a block in silence unless the `BEGIN` starts a line, and what stands
/// between blocks may be in any code page.
///
/// # Errors
/// If it is malformed UTF-16, or has a NUL.
pub fn decode_pem(bytes: &[u8]) -> Result<String, NotText> {
    let text = to_text(bytes, true)?;
    // `cat` joins the lines if the first file has no final newline.
    let text = text
        .replace(BOM, "")
        .replace("-----BEGIN ", "\n-----BEGIN ");
    let lines = text.lines().map(str::trim).filter(|line| !line.is_empty());
    Ok(lines.flat_map(|line| [line, "\n"]).collect())
}

/// Text in the encoding of the file with these bytes, to be appended to it.
#[must_use]
pub fn encode_like(file: &[u8], text: &str) -> Vec<u8> {
    match file {
        [0xff, 0xfe, ..] => text.encode_utf16().flat_map(u16::to_le_bytes).collect(),
        [0xfe, 0xff, ..] => text.encode_utf16().flat_map(u16::to_be_bytes).collect(),
        _ => text.as_bytes().to_vec(),
    }
}

fn to_text(bytes: &[u8], allow_code_pages: bool) -> Result<String, NotText> {
    let (text, encoding, had_errors) = UTF_8.decode(bytes);
    let is_malformed = had_errors && !(allow_code_pages && encoding == UTF_8);
    let text = normalize(&text);
    // A NUL is well-formed, but no text has one. ASCII in a wider encoding would pass without this.
    let is_bad = |c| c == '\0' || (is_malformed && c == char::REPLACEMENT_CHARACTER);
    match text.lines().position(|line| line.contains(is_bad)) {
        Some(before) => Err(NotText { line: before + 1 }),
        None => Ok(text),
    }
}

/// Any line may begin with a byte order mark, because files get concatenated.
fn normalize(text: &str) -> String {
    let text = text.replace("\r\n", "\n").replace('\r', "\n");
    let lines = text.split_inclusive('\n');
    lines.map(|line| line.trim_start_matches(BOM)).collect()
}

/// A trimmed line without its comment, which begins at a `#` that starts a word.
#[must_use]
pub fn without_comment(line: &str) -> &str {
    let mut before = line.match_indices('#').filter_map(|(at, _)| line.get(..at));
    let text = before.find(|text| text.is_empty() || text.ends_with(char::is_whitespace));
    text.unwrap_or(line).trim()
}

/// True for what a terminal obeys instead of showing it: control characters, and bidirectional overrides.
#[must_use]
pub fn is_control(c: char) -> bool {
    c.is_control() || matches!(c, '\u{202a}'..='\u{202e}' | '\u{2066}'..='\u{2069}')
}

/// Text with its [control characters](is_control) escaped.
#[must_use]
pub fn printable(text: &str) -> String {
    let mut safe = String::with_capacity(text.len());
    for c in text.chars() {
        if is_control(c) {
            safe.extend(c.escape_default());
        } else {
            safe.push(c);
        }
    }
    safe
}

/// The same JSON, with the [control characters](is_control) escaped that JSON allows in its strings.
#[must_use]
pub fn printable_json(json: &str) -> String {
    let mut safe = String::with_capacity(json.len() + 1);
    for c in json.chars() {
        // Those below a space can only stand between the values.
        if is_control(c) && c > ' ' {
            let _infallible = write!(safe, "\\u{:04x}", u32::from(c));
        } else {
            safe.push(c);
        }
    }
    safe
}

/// `1 key`, `3 keys`: a count with a noun whose plural ends in `s`.
#[must_use]
pub fn several(count: u64, noun: &str) -> String {
    format!("{count} {noun}{}", if count == 1 { "" } else { "s" })
}

/// Text with `…` for its middle, if it has over `max_chars` characters. An error's remedy is at its end.
#[must_use]
pub fn shorten(text: &str, max_chars: usize) -> Cow<'_, str> {
    if text.len() <= max_chars || text.chars().nth(max_chars).is_none() {
        return Cow::Borrowed(text);
    }
    let end: Vec<_> = text.chars().rev().take(max_chars / 2).collect();
    let start = text.chars().take(max_chars / 2);
    Cow::Owned(start.chain(['…']).chain(end.into_iter().rev()).collect())
}

/// Text as a line of an error or a log: [`printable`], and [shortened](shorten) to [`MAX_LINE_CHARS`].
#[must_use]
pub fn excerpt(text: &str) -> String {
    // Escapes make it longer again.
    let escaped = printable(&shorten(text, MAX_LINE_CHARS));
    shorten(&escaped, MAX_LINE_CHARS).into_owned()
}

#[cfg(test)]
mod tests {
    use super::*;

    const LITTLE_ENDIAN: &[u8] = b"\xff\xfe";
    const BIG_ENDIAN: &[u8] = b"\xfe\xff";

    #[test]
    fn byte_order_marks_and_line_endings_make_no_difference() {
        for file in [&b""[..], LITTLE_ENDIAN, BIG_ENDIAN] {
            let bytes = encode_like(file, "\u{feff}ä\r\n\u{feff}🔒\r\u{fffd}\n");
            assert_eq!(decode(&bytes).unwrap(), "ä\n🔒\n\u{fffd}\n");
        }
    }

    #[test]
    fn other_encodings_are_refused_with_their_first_line() {
        let cases: [(&[u8], usize); 5] = [
            (b"a\0\n\0", 1),
            (b"\xff\xfe\0\0a\0\0\0", 1),
            (b"\0\0\xfe\xff\0\0\0a", 1),
            (b"a\r\nb\0\n\0", 2),
            (b"\xff\xfea\0\n\0b", 2),
        ];
        for (bytes, line) in cases {
            assert_eq!(decode(bytes), Err(NotText { line }), "{bytes:?}");
            assert_eq!(decode_pem(bytes), Err(NotText { line }), "{bytes:?}");
        }
    }

    #[test]
    fn only_pem_may_have_a_code_page() {
        let bytes = b"\nm\xfcller\n-----BEGIN X-----";
        assert_eq!(decode(bytes), Err(NotText { line: 2 }));
        let pem = decode_pem(bytes).unwrap();
        assert_eq!(pem, "m\u{fffd}ller\n-----BEGIN X-----\n");
    }
}
