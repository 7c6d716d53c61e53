//! Replies, and their encoding in RESP2 and RESP3.
//!
//! Invariant: a status or an error is one line, whatever text it quotes.

use std::borrow::Cow;

use bytes::Bytes;
use lockstep_model::{cache::id::CacheValue, text};

use super::number;

/// Largest reply to a command, a transaction or a script: twice the largest value.
pub(crate) const MAX_REPLY_BYTES: usize = 32 << 20;
/// About what encoding adds to each part of a reply.
pub(crate) const FRAME_BYTES: usize = 8;
/// Longest text of a score.
const MAX_DOUBLE_BYTES: usize = 24;
/// How much of a client's text an error quotes.
const MAX_QUOTED_BYTES: usize = 128;

/// The version of RESP that a connection or a script has chosen.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) enum Protocol {
    #[default]
    Resp2,
    Resp3,
}

/// An error reply. Clients decide by its first word.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Error(pub(crate) Cow<'static, str>, pub(crate) Cause);

/// What nodes decide by.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Cause {
    /// It concerns only the client.
    Command,
    /// Nothing was carried out, for a reason that passes.
    TryAgain,
    /// The same, because the node's buffers are full.
    NoRoom,
    UnknownOutcome,
    NoPermission,
    NoScript,
    /// See [`Error::unserved_option`].
    UnservedOption,
}

impl Error {
    pub(crate) const SYNTAX: Self = Self::fixed("ERR syntax error");
    pub(crate) const NOT_INTEGER: Self = Self::fixed("ERR value is not an integer or out of range");
    pub(crate) const NOT_FLOAT: Self = Self::fixed("ERR value is not a valid float");
    pub(crate) const NO_SUCH_KEY: Self = Self::fixed("ERR no such key");
    pub(crate) const OVERFLOW: Self = Self::fixed("ERR increment or decrement would overflow");
    pub(crate) const NOT_IN_TRANSACTION: Self =
        Self::fixed("ERR Command not allowed inside a transaction");
    pub(crate) const WRONG_TYPE: Self =
        Self::fixed("WRONGTYPE Operation against a key holding the wrong kind of value");

    /// With its first word.
    pub(crate) const fn fixed(text: &'static str) -> Self {
        Self(Cow::Borrowed(text), Cause::Command)
    }

    /// The same.
    pub(crate) const fn verbatim(text: String) -> Self {
        Self(Cow::Owned(text), Cause::Command)
    }

    /// The same, for an error that nodes act on.
    pub(crate) const fn caused(cause: Cause, text: &'static str) -> Self {
        Self(Cow::Borrowed(text), cause)
    }

    /// With the first word `ERR`.
    pub(crate) fn new(words: impl std::fmt::Display) -> Self {
        Self::verbatim(format!("ERR {words}"))
    }

    pub(crate) fn arity(command: &str) -> Self {
        Self::new(format_args!(
            "wrong number of arguments for '{command}' command"
        ))
    }

    pub(crate) fn subcommand(command: &str, name: &[u8]) -> Self {
        let name = quote(name);
        Self::new(format_args!(
            "unknown subcommand '{name}'. Lockstep does not serve {command} {name}"
        ))
    }

    /// For an option of Redis. It fails the whole transaction or script, which in Redis would not be left half done.
    pub(crate) fn unserved_option(option: &str) -> Self {
        let option = option.to_uppercase();
        let text = format!("ERR syntax error: Lockstep does not serve the option {option}");
        Self(text.into(), Cause::UnservedOption)
    }

    pub(crate) fn reply_too_large() -> Self {
        Self::new(format_args!(
            "a reply may have {MAX_REPLY_BYTES} bytes: ask for less at a time"
        ))
    }
}

/// A client's bytes, short and safe for a terminal.
pub(crate) fn quote(bytes: &[u8]) -> String {
    text::printable(&String::from_utf8_lossy(
        bytes.get(..MAX_QUOTED_BYTES).unwrap_or(bytes),
    ))
}

/// What a command answers.
#[derive(Clone, Debug)]
pub(crate) enum Reply {
    Status(Cow<'static, str>),
    Error(Error),
    Integer(i64),
    Bulk(Bytes),
    /// A bulk string that shares a key's value.
    Value(CacheValue),
    /// Text for people: a verbatim string in RESP3.
    Text(String),
    Double(f64),
    Boolean(bool),
    Nil,
    /// What an aborted transaction answers.
    NilArray,
    Array(Vec<Self>),
    /// An array of so many bulk strings, encoded already: a variant for each would take 40 bytes more.
    Bulks(usize, Vec<u8>),
    /// The same for a map of so many pairs.
    BulkMap(usize, Vec<u8>),
    Set(Vec<Self>),
    Map(Vec<(Self, Self)>),
    /// A flat array in RESP2, and an array of arrays in RESP3.
    Pairs(Vec<(Self, Self)>),
    /// An array of arrays in RESP2, and a map in RESP3.
    Keyed(Vec<(Self, Self)>),
}

/// A command's reply or error.
pub(crate) type Outcome = Result<Reply, Error>;

impl Reply {
    pub(crate) const OK: Self = Self::status("OK");

    pub(crate) const fn status(text: &'static str) -> Self {
        Self::Status(Cow::Borrowed(text))
    }

    pub(crate) fn bulk(bytes: impl Into<Bytes>) -> Self {
        Self::Bulk(bytes.into())
    }

    pub(crate) fn copy(bytes: &[u8]) -> Self {
        Self::Bulk(Bytes::copy_from_slice(bytes))
    }

    pub(crate) fn count(count: impl TryInto<i64>) -> Self {
        Self::Integer(count.try_into().unwrap_or(i64::MAX))
    }

    /// 1 or 0.
    pub(crate) fn flag(is: bool) -> Self {
        Self::Integer(is.into())
    }

    pub(crate) fn value(value: Option<CacheValue>) -> Self {
        value.map_or(Self::Nil, Self::Value)
    }

    /// About how many bytes its encoding has.
    pub(crate) fn size(&self) -> usize {
        FRAME_BYTES
            + match self {
                Self::Status(text) | Self::Error(Error(text, _)) => text.len(),
                Self::Bulk(bytes) => bytes.len(),
                Self::Value(value) => value.as_bytes().len(),
                Self::Bulks(_, encoded) | Self::BulkMap(_, encoded) => encoded.len(),
                Self::Text(text) => text.len(),
                Self::Integer(number) => {
                    number.unsigned_abs().checked_ilog10().unwrap_or(0) as usize
                }
                Self::Double(_) => MAX_DOUBLE_BYTES,
                Self::Boolean(_) | Self::Nil | Self::NilArray => 0,
                Self::Array(items) | Self::Set(items) => items.iter().map(Self::size).sum(),
                Self::Map(pairs) | Self::Pairs(pairs) | Self::Keyed(pairs) => pairs
                    .iter()
                    .map(|(key, value)| key.size() + value.size())
                    .sum(),
            }
    }

    pub(crate) fn encode(&self, protocol: Protocol, to: &mut Vec<u8>) {
        let is_resp3 = protocol == Protocol::Resp3;
        match self {
            Self::Status(text) => line(b'+', text, to),
            Self::Error(error) => line(b'-', &error.0, to),
            Self::Integer(number) => integer(b':', *number, to),
            Self::Bulk(bytes) => bulk(bytes, to),
            Self::Value(value) => bulk(value.as_bytes(), to),
            Self::Text(text) if is_resp3 => {
                header(b'=', text.len() + 4, to);
                to.extend([b"txt:", text.as_bytes(), b"\r\n"].concat());
            }
            Self::Text(text) => bulk(text.as_bytes(), to),
            Self::Double(double) if is_resp3 => line(b',', &number::shortest(*double), to),
            Self::Double(double) => bulk(number::shortest(*double).as_bytes(), to),
            Self::Boolean(is) if is_resp3 => line(b'#', if *is { "t" } else { "f" }, to),
            Self::Boolean(is) => integer(b':', (*is).into(), to),
            Self::Nil | Self::NilArray if is_resp3 => to.extend_from_slice(b"_\r\n"),
            Self::Nil => to.extend_from_slice(b"$-1\r\n"),
            Self::NilArray => to.extend_from_slice(b"*-1\r\n"),
            Self::Bulks(count, encoded) => aggregate(b'*', *count, encoded, to),
            Self::BulkMap(pairs, encoded) if is_resp3 => aggregate(b'%', *pairs, encoded, to),
            Self::BulkMap(pairs, encoded) => aggregate(b'*', 2 * pairs, encoded, to),
            Self::Array(items) | Self::Set(items) => {
                let is_set = is_resp3 && matches!(self, Self::Set(_));
                header(if is_set { b'~' } else { b'*' }, items.len(), to);
                items.iter().for_each(|item| item.encode(protocol, to));
            }
            Self::Map(pairs) | Self::Pairs(pairs) | Self::Keyed(pairs) => {
                let is_nested = match is_resp3 {
                    true => matches!(self, Self::Pairs(_)),
                    false => matches!(self, Self::Keyed(_)),
                };
                if is_resp3 || is_nested {
                    header(if is_nested { b'*' } else { b'%' }, pairs.len(), to);
                } else {
                    header(b'*', 2 * pairs.len(), to);
                }
                for (key, value) in pairs {
                    if is_nested {
                        header(b'*', 2, to);
                    }
                    key.encode(protocol, to);
                    value.encode(protocol, to);
                }
            }
        }
    }
}

impl From<Outcome> for Reply {
    fn from(outcome: Outcome) -> Self {
        outcome.unwrap_or_else(Self::Error)
    }
}

fn line(mark: u8, text: &str, to: &mut Vec<u8>) {
    to.push(mark);
    to.extend(text.bytes().map(|byte| {
        if matches!(byte, b'\r' | b'\n') {
            b' '
        } else {
            byte
        }
    }));
    to.extend_from_slice(b"\r\n");
}

/// Without `fmt`, which would take a large part of a `GET`.
fn integer(mark: u8, number: i64, to: &mut Vec<u8>) {
    to.push(mark);
    if number < 0 {
        to.push(b'-');
    }
    let (start, mut rest) = (to.len(), number.unsigned_abs());
    loop {
        to.push(b'0' + (rest % 10) as u8);
        rest /= 10;
        if rest == 0 {
            break;
        }
    }
    to.get_mut(start..).unwrap_or_default().reverse();
    to.extend_from_slice(b"\r\n");
}

/// Appends the line that announces an aggregate or a string.
pub(crate) fn header(mark: u8, length: usize, to: &mut Vec<u8>) {
    integer(mark, i64::try_from(length).unwrap_or(i64::MAX), to);
}

/// Appends an aggregate whose items are encoded already.
fn aggregate(mark: u8, length: usize, encoded: &[u8], to: &mut Vec<u8>) {
    // One allocation for both parts.
    to.reserve(2 * FRAME_BYTES + encoded.len());
    header(mark, length, to);
    to.extend_from_slice(encoded);
}

/// Appends a bulk string.
pub(crate) fn bulk(bytes: &[u8], to: &mut Vec<u8>) {
    header(b'$', bytes.len(), to);
    // Or the line end would double the buffer of a large value.
    to.reserve(bytes.len() + 2);
    to.extend_from_slice(bytes);
    to.extend_from_slice(b"\r\n");
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_map_that_is_encoded_already_gives_the_bytes_of_any_other_map() {
        let all = [("user", "1234"), ("", "a\r\nb"), ("seen", "")];
        for count in 0..=all.len() {
            let (mut pairs, mut encoded) = (Vec::new(), Vec::new());
            for &(field, value) in all.iter().take(count) {
                pairs.push((Reply::bulk(field), Reply::bulk(value)));
                bulk(field.as_bytes(), &mut encoded);
                bulk(value.as_bytes(), &mut encoded);
            }
            let (plain, early) = (Reply::Map(pairs), Reply::BulkMap(count, encoded));
            for protocol in [Protocol::Resp2, Protocol::Resp3] {
                let (mut expected, mut found) = (Vec::new(), Vec::new());
                plain.encode(protocol, &mut expected);
                early.encode(protocol, &mut found);
                assert_eq!(found, expected, "{count} pairs in {protocol:?}");
            }
        }
    }
}
