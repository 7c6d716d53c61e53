//! Parses commands: RESP arrays of bulk strings, and inline commands.
//!
//! Invariants: the parser only allocates for bytes that have arrived, and the result does not depend on how the input is
//! cut into reads. Commands are flat, so nothing nests.

use bytes::{Buf as _, Bytes, BytesMut};

use crate::service::redis::{
    number,
    program::{Args, MAX_ARGUMENTS, MAX_COMMAND_BYTES},
};

/// Longest inline command or length line, as in Redis.
const MAX_LINE_BYTES: usize = 64 << 10;

/// How large a command may be.
#[derive(Clone, Copy, Debug)]
pub(super) struct Limits {
    pub(super) arguments: usize,
    pub(super) bytes: usize,
}

impl Limits {
    /// Before authentication: room for `HELLO` with a large JWT.
    pub(super) const STRANGER: Self = Self {
        arguments: 16,
        bytes: 16 << 10,
    };
    pub(super) const CLIENT: Self = Self {
        arguments: MAX_ARGUMENTS,
        bytes: MAX_COMMAND_BYTES,
    };
}

/// Why the input is no command. The connection cannot go on after that.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub(super) enum ProtocolError {
    #[error("invalid multibulk length: a command may have {0} arguments")]
    Count(usize),
    #[error("invalid bulk length: a command may have {0} bytes")]
    Length(usize),
    #[error("expected '$', got '{}'", .0.escape_ascii())]
    NoBulk(u8),
    #[error("expected CRLF after a bulk string")]
    Unterminated,
    #[error("too big inline request: a line may have {MAX_LINE_BYTES} bytes")]
    LongLine,
    #[error("unbalanced quotes in request")]
    Quotes,
}

/// Holds a command that has arrived in part.
#[derive(Debug, Default)]
pub(super) struct Parser {
    args: Args,
    missing: usize,
    bytes: usize,
    /// Of the next argument, once its length line is consumed.
    length: Option<usize>,
}

impl Parser {
    /// The memory that the partial command holds.
    pub(super) fn held(&self) -> usize {
        self.bytes - self.length.unwrap_or(0) + self.args.len() * size_of::<Bytes>()
    }

    /// The input that this argument takes, with its line end; 0 if its length is not known.
    pub(super) fn awaited(&self) -> usize {
        self.length.map_or(0, |length| length + 2)
    }

    pub(super) const fn is_inside_command(&self) -> bool {
        self.missing > 0
    }

    /// Takes the next whole command out of `input`.
    pub(super) fn next(
        &mut self,
        input: &mut BytesMut,
        limits: Limits,
    ) -> Result<Option<Args>, ProtocolError> {
        while self.missing == 0 {
            let Some((line, used)) = line(input)? else {
                return Ok(None);
            };
            let Some(count) = line.strip_prefix(b"*") else {
                let args = split_inline(line)?;
                input.advance(used);
                if args.is_empty() {
                    continue;
                }
                return Ok(Some(args));
            };
            // Redis skips an array of no or negative length.
            let count = number::integer(count).map(|count| usize::try_from(count).unwrap_or(0));
            let count = count.filter(|&count| count <= limits.arguments);
            self.missing = count.ok_or(ProtocolError::Count(limits.arguments))?;
            self.args.reserve(self.missing.min(16));
            input.advance(used);
        }
        while self.missing > 0 {
            let Some(argument) = self.argument(input, limits)? else {
                return Ok(None);
            };
            self.args.push(argument);
            self.missing -= 1;
        }
        self.bytes = 0;
        Ok(Some(std::mem::take(&mut self.args)))
    }

    fn argument(
        &mut self,
        input: &mut BytesMut,
        limits: Limits,
    ) -> Result<Option<Bytes>, ProtocolError> {
        let length = match self.length {
            Some(length) => length,
            None => {
                if let Some(&other) = input.first().filter(|&&first| first != b'$') {
                    return Err(ProtocolError::NoBulk(other));
                }
                let Some((line, used)) = line(input)? else {
                    return Ok(None);
                };
                let length = line.get(1..).and_then(number::integer);
                let length = length
                    .and_then(|length| usize::try_from(length).ok())
                    .filter(|&length| length <= limits.bytes.saturating_sub(self.bytes))
                    .ok_or(ProtocolError::Length(limits.bytes))?;
                input.advance(used);
                self.bytes += length;
                *self.length.insert(length)
            }
        };
        match input.get(length..length + 2) {
            None => Ok(None),
            Some(b"\r\n") => {
                self.length = None;
                let argument = input.split_to(length).freeze();
                input.advance(2);
                Ok(Some(argument))
            }
            Some(_) => Err(ProtocolError::Unterminated),
        }
    }
}

/// The first line without its end, and its length with it.
fn line(input: &[u8]) -> Result<Option<(&[u8], usize)>, ProtocolError> {
    let window = input.get(..MAX_LINE_BYTES).unwrap_or(input);
    match memchr::memchr(b'\n', window) {
        Some(end) => {
            let line = window.get(..end).unwrap_or_default();
            Ok(Some((line.strip_suffix(b"\r").unwrap_or(line), end + 1)))
        }
        None if window.len() == MAX_LINE_BYTES => Err(ProtocolError::LongLine),
        None => Ok(None),
    }
}

/// Splits a line into words, with the quotes and escapes of `redis-cli`.
fn split_inline(mut rest: &[u8]) -> Result<Args, ProtocolError> {
    let mut args = Vec::new();
    loop {
        rest = rest.trim_ascii_start();
        if rest.is_empty() {
            return Ok(args);
        }
        let mut word = Vec::new();
        while let [byte, tail @ ..] = rest {
            rest = tail;
            match byte {
                b'"' | b'\'' => rest = quoted(*byte, tail, &mut word)?,
                space if space.is_ascii_whitespace() => break,
                other => word.push(*other),
            }
        }
        args.push(word.into());
    }
}

/// Reads up to the closing quote, which must end the word. Returns what follows.
fn quoted<'a>(
    quote: u8,
    mut rest: &'a [u8],
    word: &mut Vec<u8>,
) -> Result<&'a [u8], ProtocolError> {
    loop {
        let (byte, tail) = match (quote, rest) {
            (_, []) => return Err(ProtocolError::Quotes),
            (_, [end, tail @ ..]) if *end == quote => {
                let ends_word = tail.first().is_none_or(u8::is_ascii_whitespace);
                return ends_word.then_some(tail).ok_or(ProtocolError::Quotes);
            }
            (b'"', [b'\\', b'x', high, low, tail @ ..])
                if high.is_ascii_hexdigit() && low.is_ascii_hexdigit() =>
            {
                let mut byte = [0];
                hex::decode_to_slice([*high, *low], &mut byte)
                    .map_err(|_| ProtocolError::Quotes)?;
                (byte[0], tail)
            }
            (b'"', [b'\\', escaped, tail @ ..]) => (unescape(*escaped), tail),
            (b'\'', [b'\\', b'\'', tail @ ..]) => (b'\'', tail),
            (_, [byte, tail @ ..]) => (*byte, tail),
        };
        word.push(byte);
        rest = tail;
    }
}

const fn unescape(letter: u8) -> u8 {
    match letter {
        b'n' => b'\n',
        b'r' => b'\r',
        b't' => b'\t',
        b'b' => 0x08,
        b'a' => 0x07,
        other => other,
    }
}

#[cfg(test)]
mod tests {
    use rand::{RngExt as _, SeedableRng as _, rngs::StdRng, seq::IndexedRandom as _};

    use super::*;
    use crate::service::redis::reply;

    /// Appends a command as a client would send it.
    fn encode(args: &[impl AsRef<[u8]>], to: &mut Vec<u8>) {
        reply::header(b'*', args.len(), to);
        for argument in args {
            reply::bulk(argument.as_ref(), to);
        }
    }

    const SMALL: Limits = Limits {
        arguments: 8,
        bytes: 200,
    };

    /// Feeds the pieces one by one. Returns the commands, and the error that ended them.
    fn parse<'a>(pieces: impl Iterator<Item = &'a [u8]>) -> (Vec<Args>, Option<ProtocolError>) {
        let (mut input, mut parser, mut commands) = (BytesMut::new(), Parser::default(), vec![]);
        for piece in pieces {
            input.extend_from_slice(piece);
            loop {
                match parser.next(&mut input, SMALL) {
                    Ok(Some(args)) => commands.push(args),
                    Ok(None) => break,
                    Err(error) => return (commands, Some(error)),
                }
            }
            assert!(parser.held() <= SMALL.bytes + SMALL.arguments * size_of::<Bytes>());
        }
        (commands, None)
    }

    #[test]
    fn inline_commands_have_the_quotes_of_redis_cli() {
        let line = b"\r\n set \"a b\\x41\\n\" 'it\\'s' \"\"\r\n";
        let words = ["set", "a bA\n", "it's", ""].map(Bytes::from).to_vec();
        assert_eq!(parse([&line[..]].into_iter()), (vec![words], None));
        for bad in ["get \"a\n", "get \"a\"b\n", "get 'a\n"] {
            let parsed = parse([bad.as_bytes()].into_iter());
            assert_eq!(parsed, (vec![], Some(ProtocolError::Quotes)), "{bad}");
        }
    }

    #[test]
    fn fuzzed_input_parses_the_same_however_it_is_cut() {
        let seed = std::env::var("LOCKSTEP_SEED").map_or(rand::random(), |s| s.parse().unwrap());
        println!("LOCKSTEP_SEED={seed}");
        let mut random = StdRng::seed_from_u64(seed);
        let alphabet = b"*$\r\n-0129 \"'\\xa\0\xff";
        for _ in 0..20_000 {
            let word = |random: &mut StdRng| -> Bytes {
                let length = random.random_range(0..12);
                (0..length)
                    .map(|_| *alphabet.choose(random).unwrap())
                    .collect()
            };
            let commands: Vec<Args> = (0..random.random_range(1..4))
                .map(|_| {
                    (0..random.random_range(1..6))
                        .map(|_| word(&mut random))
                        .collect()
                })
                .collect();
            let mut bytes = Vec::new();
            commands.iter().for_each(|args| encode(args, &mut bytes));
            let step = random.random_range(1..9);
            assert_eq!(parse(bytes.chunks(step)), (commands, None));
            for _ in 0..random.random_range(1..4) {
                let at = random.random_range(0..bytes.len());
                let end = at + usize::from(random.random_bool(0.5) && bytes.len() > 4);
                bytes.splice(at..end, word(&mut random));
            }
            let whole = parse([&bytes[..]].into_iter());
            assert_eq!(parse(bytes.chunks(step)), whole, "{}", bytes.escape_ascii());
            assert!(whole.0.iter().all(|args| !args.is_empty()));
        }
    }
}
