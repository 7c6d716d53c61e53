//! A client of [RESP2](https://redis.io/docs/latest/develop/reference/protocol-spec). The `redis` crate would bring
//! thirty others, and holds a reply of any size in memory.
//!
//! Invariants: replies come in the order of the commands, each bounded in time and memory. After an I/O error the
//! connection is of no use.

use std::{io, time::Duration};

use bytes::Bytes;
use lockstep_model::cache::id::MAX_VALUE_BYTES;
use tokio::{
    io::{
        AsyncBufReadExt as _, AsyncRead, AsyncReadExt as _, AsyncWrite, AsyncWriteExt as _,
        BufReader, copy, sink,
    },
    time::timeout,
};

/// For one reply, which may have many MiB and come over a slow link.
const REPLY_TIMEOUT: Duration = Duration::from_secs(60);
/// The longest lines are errors, which quote their command.
const MAX_LINE_BYTES: u64 = 64 << 10;
/// The deepest reply is that of `XINFO STREAM`: it has the pending entries of each consumer of each group.
const MAX_DEPTH: usize = 7;

/// The reply to one command.
#[derive(Debug, Default, PartialEq, Eq)]
pub enum Reply {
    /// A null string or array.
    #[default]
    Nil,
    /// A number.
    Integer(i64),
    /// A simple or a bulk string.
    String(Bytes),
    /// Nested replies.
    Array(Vec<Self>),
    /// The server's refusal.
    Error(String),
    /// A string that no namespace could hold; it was discarded.
    TooLarge,
}

/// Commands that are sent together.
#[derive(Default)]
pub struct Pipeline {
    bytes: Vec<u8>,
    count: usize,
}

impl Pipeline {
    /// One command.
    #[must_use]
    pub fn of(words: &[&[u8]]) -> Self {
        let mut pipeline = Self::default();
        pipeline.add(words);
        pipeline
    }

    /// Appends a command.
    pub fn add(&mut self, words: &[&[u8]]) {
        self.count += 1;
        self.bytes
            .extend_from_slice(format!("*{}\r\n", words.len()).as_bytes());
        for word in words {
            self.bytes
                .extend_from_slice(format!("${}\r\n", word.len()).as_bytes());
            self.bytes.extend_from_slice(word);
            self.bytes.extend_from_slice(b"\r\n");
        }
    }
}

trait Stream: AsyncRead + AsyncWrite + Send + Sync + Unpin {}

impl<T: AsyncRead + AsyncWrite + Send + Sync + Unpin> Stream for T {}

/// A connection with a server.
pub struct Connection {
    stream: BufReader<Box<dyn Stream>>,
    max_reply_bytes: usize,
}

impl Connection {
    /// Speaks over an open stream. One reply may take `max_reply_bytes` of memory.
    pub fn new(
        stream: impl AsyncRead + AsyncWrite + Send + Sync + Unpin + 'static,
        max_reply_bytes: usize,
    ) -> Self {
        Self {
            stream: BufReader::new(Box::new(stream)),
            max_reply_bytes,
        }
    }

    /// Sends the commands, and returns one reply for each.
    ///
    /// # Errors
    /// If the connection fails, or a reply is late, malformed or beyond its bounds.
    pub async fn send(&mut self, pipeline: &Pipeline) -> io::Result<Vec<Reply>> {
        timeout(REPLY_TIMEOUT, self.stream.write_all(&pipeline.bytes)).await??;
        timeout(REPLY_TIMEOUT, self.stream.flush()).await??;
        let mut replies = Vec::with_capacity(pipeline.count);
        for _ in 0..pipeline.count {
            let mut budget = self.max_reply_bytes;
            replies.push(timeout(REPLY_TIMEOUT, self.read(0, &mut budget)).await??);
        }
        Ok(replies)
    }

    async fn read(&mut self, depth: usize, budget: &mut usize) -> io::Result<Reply> {
        let odd = || io::Error::other("it does not speak the Redis protocol");
        let mut line = Vec::new();
        let mut limited = (&mut self.stream).take(MAX_LINE_BYTES);
        limited.read_until(b'\n', &mut line).await?;
        if !line.ends_with(b"\n") && limited.limit() > 0 {
            return Err(io::Error::other("it closed the connection"));
        }
        self.spend(budget, size_of::<Reply>() + line.len())?;
        let [mark, rest @ .., b'\r', b'\n'] = line.as_slice() else {
            return Err(odd());
        };
        let text = String::from_utf8_lossy(rest);
        Ok(match (mark, text.parse::<usize>()) {
            (b'+', _) => Reply::String(Bytes::copy_from_slice(rest)),
            (b'-', _) => Reply::Error(text.into_owned()),
            (b':', _) => Reply::Integer(text.parse().map_err(|_| odd())?),
            (b'$' | b'*', Err(_)) if text == "-1" => Reply::Nil,
            (b'$', Ok(length)) if length > MAX_VALUE_BYTES => {
                let mut value = (&mut self.stream).take((length as u64).saturating_add(2));
                copy(&mut value, &mut sink()).await?;
                Reply::TooLarge
            }
            (b'$', Ok(length)) => {
                self.spend(budget, length)?;
                let mut value = vec![0; length + 2];
                self.stream.read_exact(&mut value).await?;
                value.truncate(length);
                Reply::String(value.into())
            }
            (b'*', Ok(count)) if depth < MAX_DEPTH => {
                let mut items = Vec::new();
                for _ in 0..count {
                    items.push(Box::pin(self.read(depth + 1, budget)).await?);
                }
                Reply::Array(items)
            }
            _ => return Err(odd()),
        })
    }

    fn spend(&self, budget: &mut usize, bytes: usize) -> io::Result<()> {
        let max = self.max_reply_bytes;
        let exceeded = || io::Error::other(format!("a reply has more than {max} bytes"));
        *budget = budget.checked_sub(bytes).ok_or_else(exceeded)?;
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The replies to `count` commands from a server that says this and hangs up.
    async fn replies(says: &str, count: usize) -> io::Result<Vec<Reply>> {
        let stream = tokio::io::join(io::Cursor::new(says.to_owned()), sink());
        let mut pipeline = Pipeline::default();
        for _ in 0..count {
            pipeline.add(&[b"PING"]);
        }
        Connection::new(stream, 1_000).send(&pipeline).await
    }

    #[tokio::test]
    async fn every_kind_of_reply_is_read_also_after_a_discarded_one() {
        let large = "x".repeat(MAX_VALUE_BYTES + 1);
        let says = format!(
            "${}\r\n{large}\r\n+OK\r\n-ERR no\r\n*3\r\n:-2\r\n$-1\r\n$2\r\n\r\n\r\n",
            large.len()
        );
        let items = vec![Reply::Integer(-2), Reply::Nil, Reply::String("\r\n".into())];
        let expected = [
            Reply::TooLarge,
            Reply::String("OK".into()),
            Reply::Error("ERR no".to_owned()),
            Reply::Array(items),
        ];
        assert_eq!(replies(&says, 4).await.unwrap(), expected);
    }

    #[tokio::test]
    async fn a_reply_that_is_malformed_or_beyond_a_bound_is_an_error() {
        for (says, cause) in [
            ("+O".to_owned(), "closed the connection"),
            ("HTTP/1.1 400\r\n".to_owned(), "does not speak"),
            ("*1\r\n".repeat(MAX_DEPTH + 1), "does not speak"),
            ("$1000\r\n".to_owned(), "more than 1000 bytes"),
            (
                format!("*99\r\n{}", ":1\r\n".repeat(99)),
                "more than 1000 bytes",
            ),
        ] {
            let error = replies(&says, 1).await.unwrap_err();
            assert!(error.to_string().contains(cause), "{says:?}: {error}");
        }
    }
}
