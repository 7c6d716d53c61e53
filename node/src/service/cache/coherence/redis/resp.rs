//! The Redis protocol: <https://redis.io/docs/latest/develop/reference/protocol-spec>, version 2, as much of it as
//! reading and writing values needs. The usual client would bring thirty crates for these five kinds of answers.
//!
//! Invariant: answers come in the order of the commands; after an error the connection is of no use.

use std::io;

use lockstep_model::cache::id::MAX_VALUE_BYTES;
use tokio::io::{
    AsyncBufReadExt as _, AsyncReadExt as _, AsyncWriteExt as _, BufReader, copy, sink,
};

use crate::net::transport::{self, Outside, tls::OutsideTls};

/// Longest line of an answer: errors, which quote what they are about.
const MAX_LINE: u64 = 64 << 10;

/// An answer.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) enum Reply {
    /// It is done.
    Done,
    /// A number.
    Number(i64),
    /// Two numbers: the only array that is ever asked for.
    Pair(i64, i64),
    /// A value; none if there is none.
    Value(Option<Vec<u8>>),
    /// A longer value than a key of the cache can have.
    TooLong,
    /// It is not done, for this reason.
    Refused(String),
}

impl Reply {
    /// Why it is not done, if so.
    pub(super) fn refusal(&self) -> Option<&str> {
        match self {
            Self::Refused(words) => Some(words),
            Self::Done | Self::Number(_) | Self::Pair(..) | Self::Value(_) | Self::TooLong => None,
        }
    }

    /// True if the command is not for this user, or was renamed.
    pub(super) fn is_withheld(&self) -> bool {
        let words = self.refusal().unwrap_or_default();
        words.starts_with("NOPERM") || words.starts_with("ERR unknown command")
    }
}

/// Commands that are sent together.
#[derive(Default)]
pub(super) struct Commands {
    bytes: Vec<u8>,
    count: usize,
}

impl Commands {
    /// One more.
    pub(super) fn add(&mut self, words: &[&[u8]]) {
        self.count += 1;
        self.bytes.extend(format!("*{}\r\n", words.len()).bytes());
        for word in words {
            self.bytes.extend(format!("${}\r\n", word.len()).bytes());
            self.bytes.extend_from_slice(word);
            self.bytes.extend_from_slice(b"\r\n");
        }
    }
}

/// A connection.
pub(super) struct Connection(BufReader<Outside>);

impl Connection {
    pub(super) async fn open(
        host: &str,
        port: u16,
        tls: Option<OutsideTls<'_>>,
    ) -> io::Result<Self> {
        let stream = transport::outside(host, port, tls).await?;
        Ok(Self(BufReader::new(stream)))
    }

    /// Sends commands, and waits for their answers: one for each.
    pub(super) async fn ask(&mut self, commands: Commands) -> io::Result<Vec<Reply>> {
        self.0.write_all(&commands.bytes).await?;
        self.0.flush().await?;
        let mut answers = Vec::with_capacity(commands.count);
        for _ in 0..commands.count {
            answers.push(self.answer().await?);
        }
        Ok(answers)
    }

    async fn line(&mut self) -> io::Result<String> {
        let mut line = Vec::new();
        let mut start = (&mut self.0).take(MAX_LINE);
        start.read_until(b'\n', &mut line).await?;
        let Some(line) = line.strip_suffix(b"\r\n") else {
            return Err(io::ErrorKind::UnexpectedEof.into());
        };
        Ok(String::from_utf8_lossy(line).into_owned())
    }

    async fn answer(&mut self) -> io::Result<Reply> {
        let line = self.line().await?;
        let odd = || io::Error::other("it does not speak the Redis protocol");
        let number = |text: &str| text.parse::<i64>().map_err(|_| odd());
        if let Some(words) = line.strip_prefix('-') {
            return Ok(Reply::Refused(words.to_owned()));
        }
        if line.starts_with('+') {
            return Ok(Reply::Done);
        }
        if let Some(text) = line.strip_prefix(':') {
            return Ok(Reply::Number(number(text)?));
        }
        if line == "*2" {
            let element = |line: String| number(line.strip_prefix(':').ok_or_else(odd)?);
            let first = element(self.line().await?)?;
            return Ok(Reply::Pair(first, element(self.line().await?)?));
        }
        let length = number(line.strip_prefix('$').ok_or_else(odd)?)?;
        match usize::try_from(length) {
            Err(_) => Ok(Reply::Value(None)),
            Ok(length) if length > MAX_VALUE_BYTES => {
                let mut rest = (&mut self.0).take(length as u64 + 2);
                copy(&mut rest, &mut sink()).await?;
                Ok(Reply::TooLong)
            }
            Ok(length) => {
                let mut value = vec![0; length + 2];
                self.0.read_exact(&mut value).await?;
                value.truncate(length);
                Ok(Reply::Value(Some(value)))
            }
        }
    }
}
