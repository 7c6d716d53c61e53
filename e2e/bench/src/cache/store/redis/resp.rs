//! A client of Redis: one connection for many callers, whose commands travel together.
//!
//! Protocol: RESP2 (<https://redis.io/docs/latest/develop/reference/protocol-spec>), as much of it as GET and SET
//! need. It does what the usual client in Rust does on a multiplexed connection; that crate would bring thirty
//! others.
//!
//! Invariant: answers come in the order of the commands, so the oldest caller gets the next one.

use std::{io, net::SocketAddr};

use anyhow::{Context, bail};
use tokio::{
    io::{AsyncBufReadExt as _, AsyncReadExt as _, AsyncWriteExt as _, BufReader},
    net::{TcpStream, tcp::OwnedReadHalf, tcp::OwnedWriteHalf},
    sync::{mpsc, oneshot},
};

/// Commands that wait to be written, and such that wait for their answers: more than a benchmark has clients.
const MAX_WAITING: usize = 65_536;
/// Bytes that are written at once.
const MAX_WRITE: usize = 64 << 10;

/// An answer: a status or a value.
type Answer = Result<Option<Vec<u8>>, String>;

struct Command {
    bytes: Vec<u8>,
    answer: oneshot::Sender<Answer>,
}

/// A connection. Clones share it.
#[derive(Clone, Debug)]
pub struct Connection {
    commands: mpsc::Sender<Command>,
}

impl Connection {
    pub(super) async fn open(address: SocketAddr) -> io::Result<Self> {
        let stream = TcpStream::connect(address).await?;
        stream.set_nodelay(true)?;
        let (reader, writer) = stream.into_split();
        let (commands, queue) = mpsc::channel(MAX_WAITING);
        let (asked, waiting) = mpsc::channel(MAX_WAITING);
        tokio::spawn(write(writer, queue, asked));
        tokio::spawn(read(BufReader::new(reader), waiting));
        Ok(Self { commands })
    }

    /// Sends a command, and waits for its answer; none if it is null.
    pub(super) async fn ask(&self, words: &[&[u8]]) -> anyhow::Result<Option<Vec<u8>>> {
        let mut bytes = format!("*{}\r\n", words.len()).into_bytes();
        for word in words {
            bytes.extend_from_slice(format!("${}\r\n", word.len()).as_bytes());
            bytes.extend_from_slice(word);
            bytes.extend_from_slice(b"\r\n");
        }
        let (answer, told) = oneshot::channel();
        let sent = self.commands.send(Command { bytes, answer }).await;
        sent.ok().context("the connection is closed")?;
        match told.await.context("the connection was lost")? {
            Ok(value) => Ok(value),
            Err(words) => bail!("Redis says {words}"),
        }
    }
}

/// Writes commands, all that wait at once.
async fn write(
    mut writer: OwnedWriteHalf,
    mut queue: mpsc::Receiver<Command>,
    asked: mpsc::Sender<oneshot::Sender<Answer>>,
) {
    while let Some(first) = queue.recv().await {
        let mut bytes = Vec::new();
        let mut next = Some(first);
        while let Some(command) = next {
            bytes.extend_from_slice(&command.bytes);
            if asked.send(command.answer).await.is_err() {
                return;
            }
            next = match bytes.len() {
                0..MAX_WRITE => queue.try_recv().ok(),
                _ => None,
            };
        }
        if writer.write_all(&bytes).await.is_err() {
            return;
        }
    }
}

/// Hands answers to those who wait; ends with the connection, which they notice.
async fn read(
    mut reader: BufReader<OwnedReadHalf>,
    mut waiting: mpsc::Receiver<oneshot::Sender<Answer>>,
) {
    while let Some(answer) = waiting.recv().await {
        let Ok(next) = parse(&mut reader).await else {
            return;
        };
        // A client whose time is over does not wait any more.
        let _nobody = answer.send(next);
    }
}

async fn parse(reader: &mut BufReader<OwnedReadHalf>) -> io::Result<Answer> {
    let mut line = String::new();
    reader.read_line(&mut line).await?;
    let line = line.trim_end();
    if let Some(error) = line.strip_prefix('-') {
        return Ok(Err(error.to_owned()));
    }
    if let Some(status) = line.strip_prefix('+') {
        return Ok(Ok(Some(status.as_bytes().to_vec())));
    }
    if line == "$-1" {
        return Ok(Ok(None));
    }
    let length = line
        .strip_prefix('$')
        .and_then(|length| length.parse().ok());
    let length: usize = length.ok_or_else(|| io::Error::other(format!("an answer {line:?}")))?;
    let mut value = vec![0; length + 2];
    reader.read_exact(&mut value).await?;
    value.truncate(length);
    Ok(Ok(Some(value)))
}
