//! Cuts the input of `queue publish` into messages.
//!
//! Invariant: lines give the same messages whichever editor saved them. Files, and records that end with NUL, are
//! passed on byte for byte.

use std::{
    fs::File,
    io::{self, BufRead, Read as _},
    path::PathBuf,
};

use tokio::sync::mpsc;

/// Largest message that a queue takes.
const MAX_MESSAGE_BYTES: u64 = 1 << 20;
/// The byte order mark in UTF-8.
const BOM: &[u8] = b"\xef\xbb\xbf";
/// The longest line: a message between a byte order mark and CRLF.
const MAX_LINE_BYTES: u64 = MAX_MESSAGE_BYTES + 5;

/// A piece of the input.
#[derive(Debug, PartialEq, Eq)]
pub(super) enum Input {
    Message(Vec<u8>),
    BlankLine,
}

/// Reads until the input ends or fails, or nobody wants more.
pub(super) fn read(files: Vec<PathBuf>, null: bool, to: &mpsc::Sender<Result<Input, String>>) {
    if files.is_empty() {
        let take = |piece| to.blocking_send(Ok(piece)).is_ok();
        if let Err(error) = cut(io::stdin().lock(), null, take) {
            let _unwanted = to.blocking_send(Err(format!("cannot read the input: {error}")));
        }
    }
    for path in files {
        let mut data = Vec::new();
        let read = File::open(&path)
            .and_then(|file| file.take(MAX_MESSAGE_BYTES + 1).read_to_end(&mut data))
            .and_then(|_| message(data));
        let read = read.map_err(|error| format!("{}: {error}", path.display()));
        if to.blocking_send(read).is_err() {
            return;
        }
    }
}

/// Hands the pieces to `take` for as long as it returns true.
fn cut(mut input: impl BufRead, null: bool, mut take: impl FnMut(Input) -> bool) -> io::Result<()> {
    let end = if null { b'\0' } else { b'\n' };
    let mut is_first = true;
    loop {
        let mut data = Vec::new();
        let mut limited = (&mut input).take(MAX_LINE_BYTES);
        if limited.read_until(end, &mut data)? == 0 {
            return Ok(());
        }
        let is_ended = data.pop_if(|last| *last == end).is_some();
        if !is_ended && limited.limit() == 0 {
            return Err(too_long());
        }
        let goes_on = if null {
            take(message(data)?)
        } else if is_first && is_utf16(&data) {
            return Err(io::Error::other(
                "it is UTF-16 or UTF-32: save it as UTF-8, or pipe it through `iconv -f UTF-16 -t UTF-8`",
            ));
        } else if is_first && !is_ended {
            // There is no LF at all: some programs on macOS end lines with CR alone.
            let lines = data.split_inclusive(|byte| *byte == b'\r');
            let lines: io::Result<Vec<_>> = lines.map(line).collect();
            lines?.into_iter().all(&mut take)
        } else {
            take(line(&data)?)
        };
        if !goes_on {
            return Ok(());
        }
        is_first = false;
    }
}

/// By the byte order mark, or by the NUL in every character of ASCII.
fn is_utf16(first_line: &[u8]) -> bool {
    let (units, _) = first_line.as_chunks::<2>();
    let is_ascii = |unit: fn([u8; 2]) -> u16| units.iter().all(|one| matches!(unit(*one), 1..=127));
    matches!(
        first_line,
        [0xff, 0xfe, ..] | [0xfe, 0xff, ..] | [0, 0, 0xfe, 0xff, ..]
    ) || (!units.is_empty() && (is_ascii(u16::from_le_bytes) || is_ascii(u16::from_be_bytes)))
}

/// Any line may begin with a byte order mark, because files get concatenated.
fn line(data: &[u8]) -> io::Result<Input> {
    let data = data.strip_prefix(BOM).unwrap_or(data);
    let data = data.strip_suffix(b"\r").unwrap_or(data);
    if data.iter().all(u8::is_ascii_whitespace) {
        return Ok(Input::BlankLine);
    }
    message(data.to_vec())
}

fn message(data: Vec<u8>) -> io::Result<Input> {
    if data.len() as u64 > MAX_MESSAGE_BYTES {
        return Err(too_long());
    }
    Ok(Input::Message(data))
}

fn too_long() -> io::Error {
    io::Error::other(
        "a message is longer than 1 MiB, the maximum: split it, or store it elsewhere and publish where it is",
    )
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_largest_message_passes_and_no_larger_one() {
        let read = |parts: &[&[u8]], null| {
            let mut pieces = Vec::new();
            let take = |piece| {
                pieces.push(piece);
                true
            };
            cut(parts.concat().as_slice(), null, take).ok()?;
            Some(pieces)
        };
        let largest = vec![b'x'; 1 << 20];
        let whole = Some(vec![Input::Message(largest.clone())]);
        assert!(read(&[&largest, b"\0"], true) == whole);
        assert!(read(&[BOM, &largest, b"\r\n"], false) == whole);
        assert!(read(&[&largest, b"x"], true).is_none());
        assert!(read(&[BOM, &largest, b"\rx\n"], false).is_none());
    }
}
