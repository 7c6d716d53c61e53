//! A connection to a NATS server.
//!
//! Speaks the client protocol, as far as publishing and pulling need it
//! (<https://docs.nats.io/reference/reference-protocols/nats-protocol>).
//!
//! Invariant: each question gets the answer that names its number.

use std::{
    collections::HashMap,
    io::Write as _,
    net::SocketAddr,
    sync::{
        Arc,
        atomic::{AtomicU64, Ordering},
    },
};

use anyhow::{Context, bail, ensure};
use bytes::{Buf as _, Bytes, BytesMut};
use parking_lot::Mutex;
use tokio::{
    io::AsyncReadExt as _,
    net::{TcpStream, tcp::OwnedReadHalf},
    sync::{Mutex as AsyncMutex, mpsc, oneshot},
};
use tokio_util::task::AbortOnDropHandle;

use crate::queues::outgoing::Outgoing;

/// Room for what a read brings.
const READ_BYTES: usize = 64 << 10;
/// Messages that came and nobody has taken: more than a consumer asks for.
const PULLED_AHEAD: usize = 4_096;
/// How long the servers keep a request for messages, in nanoseconds.
const PULL_EXPIRES: u64 = 30_000_000_000;

/// See the module. Clones share it.
#[derive(Clone)]
pub(super) struct Connection {
    shared: Arc<Shared>,
    pulled: Arc<AsyncMutex<mpsc::Receiver<Pulled>>>,
    _tasks: Arc<[AbortOnDropHandle<()>; 2]>,
}

struct Shared {
    outgoing: Arc<Outgoing>,
    /// Begins the subjects of answers.
    inbox: String,
    asked: AtomicU64,
    answers: Mutex<HashMap<u64, oneshot::Sender<Bytes>>>,
}

/// What a request for messages brings.
pub(super) enum Pulled {
    Message {
        body: Bytes,
        /// Where it is acknowledged.
        reply: String,
    },
    /// A request is over.
    Ended {
        /// Messages that it did not bring.
        left: u32,
    },
}

/// Something that came for a subscription.
struct Incoming {
    subject: String,
    reply: Option<String>,
    headers: Bytes,
    body: Bytes,
}

impl Connection {
    pub(super) async fn open(address: SocketAddr) -> anyhow::Result<Self> {
        let stream = TcpStream::connect(address).await;
        let stream = stream.with_context(|| format!("connecting to {address}"))?;
        stream.set_nodelay(true)?;
        let (from, to) = stream.into_split();
        let shared = Arc::new(Shared {
            outgoing: Arc::default(),
            inbox: format!("_INBOX.{:016x}", rand::random::<u64>()),
            asked: AtomicU64::new(0),
            answers: Mutex::default(),
        });
        shared.outgoing.put(|out| {
            let options = r#"{"verbose":false,"pedantic":false,"headers":true,"no_responders":true,"lang":"rust","version":"0"}"#;
            write!(out, "CONNECT {options}\r\nSUB {}.> 1\r\n", shared.inbox)
        })?;
        let (told, pulled) = mpsc::channel(PULLED_AHEAD);
        let writes = Arc::clone(&shared.outgoing).run(to);
        let reads = Reader {
            from,
            bytes: BytesMut::with_capacity(READ_BYTES),
        }
        .run(Arc::clone(&shared), told);
        let tasks = [
            tokio::spawn(async {
                let _ended = writes.await;
            }),
            tokio::spawn(reads),
        ];
        Ok(Self {
            shared,
            pulled: Arc::new(AsyncMutex::new(pulled)),
            _tasks: Arc::new(tasks.map(AbortOnDropHandle::new)),
        })
    }

    /// Sends a message, and waits for the answer of JetStream.
    pub(super) async fn ask(&self, subject: &str, body: &[u8]) -> anyhow::Result<Bytes> {
        let shared = &self.shared;
        let number = shared.asked.fetch_add(1, Ordering::Relaxed);
        let (told, answer) = oneshot::channel();
        shared.answers.lock().insert(number, told);
        shared.outgoing.put(|out| {
            write!(
                out,
                "PUB {subject} {}.{number} {}\r\n",
                shared.inbox,
                body.len()
            )?;
            out.extend_from_slice(body);
            out.write_all(b"\r\n")
        })?;
        let answer = answer.await.context("the connection has ended")?;
        // Errors have a field of that name, and nothing else does.
        let is_error = answer.windows(8).any(|part| part == b"\"error\":");
        ensure!(
            !is_error && !answer.is_empty(),
            "{subject}: {}",
            String::from_utf8_lossy(&answer)
        );
        Ok(answer)
    }

    /// Sends a message that has no answer.
    pub(super) fn send(&self, subject: &str, body: &[u8]) {
        self.shared.outgoing.put(|out| {
            let _infallible = write!(out, "PUB {subject} {}\r\n", body.len());
            out.extend_from_slice(body);
            out.extend_from_slice(b"\r\n");
        });
    }

    /// Asks a consumer for so many messages.
    pub(super) fn pull(&self, call: &str, count: u32) {
        let body = format!(r#"{{"batch":{count},"expires":{PULL_EXPIRES}}}"#);
        self.shared.outgoing.put(|out| {
            let inbox = &self.shared.inbox;
            let _infallible = write!(out, "PUB {call} {inbox}.pull {}\r\n{body}\r\n", body.len());
        });
    }

    /// The next of what was asked for.
    pub(super) async fn pulled(&self) -> anyhow::Result<Pulled> {
        let next = self.pulled.lock().await.recv().await;
        next.context("the connection has ended")
    }
}

struct Reader {
    from: OwnedReadHalf,
    bytes: BytesMut,
}

impl Reader {
    async fn run(mut self, shared: Arc<Shared>, pulled: mpsc::Sender<Pulled>) {
        while let Ok(incoming) = self.next(&shared).await {
            let place = incoming.subject.rsplit('.').next().unwrap_or_default();
            if let Ok(number) = place.parse() {
                if let Some(waits) = shared.answers.lock().remove(&number) {
                    let _nobody = waits.send(incoming.body);
                }
            } else if pulled.send(incoming.into_pulled()).await.is_err() {
                break;
            }
        }
        // Whoever waits hears that nothing will come.
        shared.answers.lock().clear();
    }

    /// The next message; other things that the server says are answered here.
    async fn next(&mut self, shared: &Shared) -> anyhow::Result<Incoming> {
        loop {
            let line = self.line().await?;
            let mut words = line.split_ascii_whitespace();
            let has_headers = match words.next() {
                Some("MSG") => false,
                Some("HMSG") => true,
                Some("PING") => {
                    shared
                        .outgoing
                        .put(|out| out.extend_from_slice(b"PONG\r\n"));
                    continue;
                }
                Some("INFO" | "PONG" | "+OK") => continue,
                _ => bail!("the server said {line:?}"),
            };
            let words: Vec<&str> = words.collect();
            let lengths = if has_headers { 2 } else { 1 };
            let (names, lengths) = words.split_at(words.len().saturating_sub(lengths));
            let lengths: Result<Vec<usize>, _> = lengths.iter().map(|word| word.parse()).collect();
            let (headers, total) = match lengths?.as_slice() {
                [headers, total] => (*headers, *total),
                [total] => (0, *total),
                _ => bail!("a message without a length: {line:?}"),
            };
            let subject = names.first().context("a message without a subject")?;
            let reply = names.get(2).map(|reply| (*reply).to_owned());
            let subject = (*subject).to_owned();
            let mut body = self.take(total + 2).await?;
            body.truncate(total);
            let headers = body.split_to(headers.min(total));
            return Ok(Incoming {
                subject,
                reply,
                headers,
                body,
            });
        }
    }

    async fn line(&mut self) -> anyhow::Result<String> {
        let mut seen = 0;
        loop {
            let unseen = self.bytes.get(seen..).unwrap_or_default();
            if let Some(end) = unseen.iter().position(|byte| *byte == b'\n') {
                let line = self.bytes.split_to(seen + end + 1);
                return Ok(String::from_utf8_lossy(&line).trim_end().to_owned());
            }
            seen = self.bytes.len();
            self.more().await?;
        }
    }

    async fn take(&mut self, length: usize) -> anyhow::Result<Bytes> {
        while self.bytes.remaining() < length {
            self.more().await?;
        }
        Ok(self.bytes.split_to(length).freeze())
    }

    async fn more(&mut self) -> anyhow::Result<()> {
        self.bytes.reserve(READ_BYTES);
        let read = self.from.read_buf(&mut self.bytes).await?;
        ensure!(read > 0, "the server has ended the connection");
        Ok(())
    }
}

impl Incoming {
    fn into_pulled(self) -> Pulled {
        match self.reply {
            Some(reply) => Pulled::Message {
                body: self.body,
                reply,
            },
            None => Pulled::Ended {
                left: pending(&self.headers),
            },
        }
    }
}

/// How many messages a request that has ended did not bring.
fn pending(headers: &[u8]) -> u32 {
    let headers = String::from_utf8_lossy(headers);
    let mut lines = headers.lines();
    let pending = lines.find_map(|line| line.strip_prefix("Nats-Pending-Messages:"));
    // Without the header the request was refused as a whole.
    pending
        .and_then(|count| count.trim().parse().ok())
        .unwrap_or(u32::MAX)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn what_a_request_did_not_bring_is_known() {
        let ended = b"NATS/1.0 408 Request Timeout\r\nNats-Pending-Messages: 7\r\n\r\n";
        assert_eq!(pending(ended), 7);
        assert_eq!(
            pending(b"NATS/1.0 409 Exceeded MaxAckPending\r\n\r\n"),
            u32::MAX
        );
    }
}
