//! A RESP2 connection. The `redis` crate would bring thirty others, and holds a reply of any size in memory.
//!
//! Invariant: replies come in the order of the commands; after an I/O error the connection is of no use.

use std::{io, sync::Arc, time::Duration};

use bytes::Bytes;
use lockstep_model::cache::id::MAX_VALUE_BYTES;
use rustls::pki_types::ServerName;
use tokio::{
    io::{
        AsyncBufReadExt as _, AsyncRead, AsyncReadExt as _, AsyncWrite, AsyncWriteExt as _,
        BufReader, copy, sink,
    },
    net::TcpStream,
    time::timeout,
};
use tokio_rustls::TlsConnector;

use super::address::Address;

/// For one reply, which may have many MiB and come over a slow link.
const REPLY_TIMEOUT: Duration = Duration::from_secs(60);
/// The longest lines are errors, which quote their command.
const MAX_LINE_BYTES: u64 = 64 << 10;
/// Memory for one reply. Sizes are estimated before a read, so only a wrong estimate reaches this.
const MAX_REPLY_BYTES: usize = 512 << 20;
/// The deepest reply is that of `XINFO STREAM`: it has the pending entries of each consumer of each group.
const MAX_DEPTH: usize = 7;

#[derive(Debug, Default, PartialEq, Eq)]
pub(super) enum Reply {
    #[default]
    Nil,
    Integer(i64),
    String(Bytes),
    Array(Vec<Self>),
    Error(String),
    /// A string that no namespace could hold; it was discarded.
    TooLarge,
}

/// Commands that are sent together.
#[derive(Default)]
pub(super) struct Pipeline {
    bytes: Vec<u8>,
    count: usize,
}

impl Pipeline {
    pub(super) fn of(words: &[&[u8]]) -> Self {
        let mut pipeline = Self::default();
        pipeline.add(words);
        pipeline
    }

    pub(super) fn add(&mut self, words: &[&[u8]]) {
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

trait Stream: AsyncRead + AsyncWrite + Unpin {}

impl<T: AsyncRead + AsyncWrite + Unpin> Stream for T {}

pub(super) struct Connection(BufReader<Box<dyn Stream>>);

impl Connection {
    pub(super) async fn open(address: &Address) -> io::Result<Self> {
        let tcp = TcpStream::connect((address.host.as_str(), address.port)).await?;
        tcp.set_nodelay(true)?;
        let stream: Box<dyn Stream> = match &address.tls {
            Some(config) => {
                let name = ServerName::try_from(address.host.clone()).map_err(io::Error::other)?;
                let connector = TlsConnector::from(Arc::clone(config));
                Box::new(Box::pin(connector.connect(name, tcp)).await?)
            }
            None => Box::new(tcp),
        };
        Ok(Self(BufReader::new(stream)))
    }

    /// One reply for each command.
    pub(super) async fn send(&mut self, pipeline: &Pipeline) -> io::Result<Vec<Reply>> {
        timeout(REPLY_TIMEOUT, self.0.write_all(&pipeline.bytes)).await??;
        timeout(REPLY_TIMEOUT, self.0.flush()).await??;
        let mut replies = Vec::with_capacity(pipeline.count);
        for _ in 0..pipeline.count {
            let mut budget = MAX_REPLY_BYTES;
            replies.push(timeout(REPLY_TIMEOUT, self.read(0, &mut budget)).await??);
        }
        Ok(replies)
    }

    async fn read(&mut self, depth: usize, budget: &mut usize) -> io::Result<Reply> {
        let odd = || io::Error::other("it does not speak the Redis protocol");
        let mut line = Vec::new();
        if (&mut self.0)
            .take(MAX_LINE_BYTES)
            .read_until(b'\n', &mut line)
            .await?
            == 0
        {
            return Err(io::Error::other("it closed the connection"));
        }
        spend(budget, size_of::<Reply>() + line.len())?;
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
                let mut value = (&mut self.0).take((length as u64).saturating_add(2));
                copy(&mut value, &mut sink()).await?;
                Reply::TooLarge
            }
            (b'$', Ok(length)) => {
                spend(budget, length)?;
                let mut value = vec![0; length + 2];
                self.0.read_exact(&mut value).await?;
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
}

fn spend(budget: &mut usize, bytes: usize) -> io::Result<()> {
    let exceeded = || io::Error::other(format!("a reply has more than {MAX_REPLY_BYTES} bytes"));
    *budget = budget.checked_sub(bytes).ok_or_else(exceeded)?;
    Ok(())
}
