//! Text from outside: files as editors save them, and users' strings on their way to a terminal.
//!
//! Invariant: a file gives the same text whatever its byte order mark and line endings, or an error that names the
//! cause. Message bodies and values are bytes, and are never decoded here.

use std::{borrow::Cow, fmt::Write as _};

/// Most characters of a line of an error, and of a text in a log: room for several names of the greatest length.
pub const MAX_LINE_CHARS: usize = 4_096;
/// The byte order mark.
const BOM: char = '\u{feff}';

/// Why bytes are not text.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum NotText {
    /// A legacy code page, or binary data.
    #[error("line {line} is not valid UTF-8: save the file as UTF-8")]
    NotUtf8 {
        /// The first such line, from 1.
        line: usize,
    },
    /// UTF-16 without a byte order mark, cut short, or appended to UTF-8.
    #[error("it is partly UTF-16, or UTF-16 without a byte order mark: save the file as UTF-8")]
    Utf16,
    /// UTF-32.
    #[error("it is UTF-32: save the file as UTF-8")]
    Utf32,
}

/// The text of a file in UTF-8, or in UTF-16 with a byte order mark. Its lines end with LF.
///
/// # Errors
/// If it is in another encoding.
pub fn decode(bytes: &[u8]) -> Result<String, NotText> {
    let bytes = to_utf8(bytes)?;
    match str::from_utf8(&bytes) {
        Ok(text) => Ok(normalize(text)),
        Err(error) => {
            let valid = bytes.iter().take(error.valid_up_to());
            let line = 1 + valid.filter(|byte| **byte == b'\n').count();
            Err(NotText::NotUtf8 { line })
        }
    }
}

/// Like [`decode`], for PEM. Its parsers skip a block in silence unless the `BEGIN` starts a line, and what stands
/// between blocks may be in any code page.
///
/// # Errors
/// If it is UTF-32, or UTF-16 without a byte order mark.
pub fn decode_pem(bytes: &[u8]) -> Result<String, NotText> {
    let text = normalize(&String::from_utf8_lossy(&to_utf8(bytes)?));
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

fn to_utf8(bytes: &[u8]) -> Result<Vec<u8>, NotText> {
    let utf16 = |rest: &[u8], unit: fn([u8; 2]) -> u16| {
        let (pairs, []) = rest.as_chunks::<2>() else {
            return Err(NotText::Utf16);
        };
        let units: Vec<u16> = pairs.iter().copied().map(unit).collect();
        let text = String::from_utf16(&units).map_err(|_| NotText::Utf16)?;
        Ok(text.into_bytes())
    };
    // ASCII in UTF-16, in either byte order.
    let is_wide = |bytes: &[u8]| matches!(bytes, [0, 1..=127, 0, 1..=127, 0]);
    match bytes {
        [0xff, 0xfe, 0, 0, ..] | [0, 0, 0xfe, 0xff, ..] => Err(NotText::Utf32),
        [0xff, 0xfe, rest @ ..] => utf16(rest, u16::from_le_bytes),
        [0xfe, 0xff, rest @ ..] => utf16(rest, u16::from_be_bytes),
        _ if bytes.windows(5).any(is_wide) => Err(NotText::Utf16),
        _ => Ok(bytes.to_vec()),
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
