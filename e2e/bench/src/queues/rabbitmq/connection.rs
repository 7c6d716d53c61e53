//! A connection to a RabbitMQ node, with one channel.
//!
//! Invariant: a message is confirmed by the number of its place among those that were written.

use std::{collections::BTreeMap, net::SocketAddr, sync::Arc};

use anyhow::{Context, bail, ensure};
use bytes::{Bytes, BytesMut};
use parking_lot::Mutex;
use tokio::{
    io::AsyncReadExt as _,
    net::{TcpStream, tcp::OwnedReadHalf},
    sync::{mpsc, oneshot},
};
use tokio_util::task::AbortOnDropHandle;

use super::frame::{self, Frame, Method};
use crate::queues::outgoing::Outgoing;

/// Room for what a read brings.
const READ_BYTES: usize = 64 << 10;
/// Messages that came and nobody has taken: more than a consumer has at a time.
const DELIVERED_AHEAD: usize = 4_096;

/// See the module.
pub(super) struct Connection {
    outgoing: Arc<Outgoing>,
    waiting: Arc<Mutex<Waiting>>,
    answers: mpsc::Receiver<(Method, Bytes)>,
    deliveries: mpsc::Receiver<(u64, Bytes)>,
    tasks: Arc<[AbortOnDropHandle<()>; 2]>,
}

/// Messages that are not confirmed.
#[derive(Default)]
struct Waiting {
    last: u64,
    by_number: BTreeMap<u64, oneshot::Sender<()>>,
}

/// Publishes over a connection. Clones share it.
#[derive(Clone)]
pub(super) struct Publishing {
    outgoing: Arc<Outgoing>,
    waiting: Arc<Mutex<Waiting>>,
    queue: Arc<str>,
    _tasks: Arc<[AbortOnDropHandle<()>; 2]>,
}

impl Connection {
    pub(super) async fn open(address: SocketAddr) -> anyhow::Result<Self> {
        let stream = TcpStream::connect(address).await;
        let stream = stream.with_context(|| format!("connecting to {address}"))?;
        stream.set_nodelay(true)?;
        let (from, to) = stream.into_split();
        let outgoing = Arc::new(Outgoing::default());
        let waiting = Arc::<Mutex<Waiting>>::default();
        let (told, answers) = mpsc::channel(1);
        let (delivered, deliveries) = mpsc::channel(DELIVERED_AHEAD);
        let reader = Reader {
            from,
            bytes: BytesMut::with_capacity(READ_BYTES),
            waiting: Arc::clone(&waiting),
            answers: told,
            deliveries: delivered,
        };
        let writes = Arc::clone(&outgoing).run(to);
        let tasks = [
            tokio::spawn(async {
                let _ended = writes.await;
            }),
            tokio::spawn(reader.run()),
        ];
        let mut connection = Self {
            outgoing,
            waiting,
            answers,
            deliveries,
            tasks: Arc::new(tasks.map(AbortOnDropHandle::new)),
        };
        let greet = |out: &mut Vec<u8>| out.extend_from_slice(frame::GREETING);
        connection.ask(greet, frame::START).await?;
        connection.ask(frame::start_ok, frame::TUNE).await?;
        connection.ask(frame::open, frame::OPEN_OK).await?;
        let opened = frame::CHANNEL_OPEN_OK;
        connection.ask(frame::open_channel, opened).await?;
        Ok(connection)
    }

    /// Says something, and waits for its answer.
    async fn ask(&mut self, say: impl FnOnce(&mut Vec<u8>), answer: Method) -> anyhow::Result<()> {
        self.outgoing.put(say);
        let told = self.answers.recv().await;
        let (method, content) = told.context("the node has ended the connection")?;
        ensure!(
            method == answer,
            "the node said {method:?} instead of {answer:?}: {}",
            String::from_utf8_lossy(&content)
        );
        Ok(())
    }

    pub(super) async fn declare(&mut self, queue: &str) -> anyhow::Result<()> {
        let declare = |out: &mut Vec<u8>| frame::declare(out, queue);
        self.ask(declare, frame::DECLARE_OK).await
    }

    pub(super) async fn publish_to(mut self, queue: &str) -> anyhow::Result<Publishing> {
        self.ask(frame::select, frame::SELECT_OK).await?;
        Ok(Publishing {
            outgoing: self.outgoing,
            waiting: self.waiting,
            queue: queue.into(),
            _tasks: self.tasks,
        })
    }

    pub(super) async fn consume(&mut self, queue: &str, prefetch: u32) -> anyhow::Result<()> {
        let qos = |out: &mut Vec<u8>| frame::qos(out, prefetch);
        self.ask(qos, frame::QOS_OK).await?;
        let consume = |out: &mut Vec<u8>| frame::consume(out, queue);
        self.ask(consume, frame::CONSUME_OK).await
    }

    /// The next message, and its number.
    pub(super) async fn delivery(&mut self) -> anyhow::Result<(u64, Bytes)> {
        let delivery = self.deliveries.recv().await;
        delivery.context("the node has ended the connection")
    }

    pub(super) fn acknowledge(&self, number: u64) {
        self.outgoing.put(|out| frame::acknowledge(out, number));
    }
}

impl Publishing {
    pub(super) async fn publish(&self, body: &[u8]) -> anyhow::Result<()> {
        let (told, confirmed) = oneshot::channel();
        self.outgoing.put(|out| {
            let mut waiting = self.waiting.lock();
            waiting.last += 1;
            let number = waiting.last;
            waiting.by_number.insert(number, told);
            drop(waiting);
            frame::publish(out, &self.queue, body);
        });
        confirmed.await.context("a message was not confirmed")
    }
}

struct Reader {
    from: OwnedReadHalf,
    bytes: BytesMut,
    waiting: Arc<Mutex<Waiting>>,
    answers: mpsc::Sender<(Method, Bytes)>,
    deliveries: mpsc::Sender<(u64, Bytes)>,
}

impl Reader {
    async fn run(mut self) {
        if let Err(error) = self.read().await {
            let words = format!("{error:#}").into();
            let _nobody = self.answers.try_send(((0, 0), words));
        }
        // Whoever waits hears that nothing will come.
        self.waiting.lock().by_number.clear();
    }

    async fn read(&mut self) -> anyhow::Result<()> {
        loop {
            match self.next().await? {
                Frame::Method(frame::ACK, content) => {
                    let (number, and_before) = frame::confirmed(content)?;
                    self.waiting.lock().confirm(number, and_before);
                }
                Frame::Method(frame::DELIVER, content) => {
                    let number = frame::delivered(content)?;
                    let body = self.body().await?;
                    self.deliveries.send((number, body)).await?;
                }
                Frame::Method(method, content) => {
                    if method == frame::NACK || frame::CLOSES.contains(&method) {
                        bail!("the node refuses: {}", String::from_utf8_lossy(&content));
                    }
                    self.answers.send((method, content)).await?;
                }
                Frame::Header(_) | Frame::Body(_) => bail!("a body of no message"),
                Frame::Heartbeat => {}
            }
        }
    }

    async fn body(&mut self) -> anyhow::Result<Bytes> {
        let Frame::Header(length) = self.next().await? else {
            bail!("a delivery without a header");
        };
        let mut whole = BytesMut::new();
        while (whole.len() as u64) < length {
            let Frame::Body(part) = self.next().await? else {
                bail!("a delivery without a body");
            };
            if part.len() as u64 == length {
                return Ok(part);
            }
            whole.extend_from_slice(&part);
        }
        Ok(whole.freeze())
    }

    async fn next(&mut self) -> anyhow::Result<Frame> {
        loop {
            if let Some(frame) = frame::take(&mut self.bytes)? {
                return Ok(frame);
            }
            self.bytes.reserve(READ_BYTES);
            let read = self.from.read_buf(&mut self.bytes).await?;
            ensure!(read > 0, "the node has ended the connection");
        }
    }
}

impl Waiting {
    fn confirm(&mut self, number: u64, and_before: bool) {
        if and_before {
            let later = self.by_number.split_off(&(number + 1));
            for (_, waits) in std::mem::replace(&mut self.by_number, later) {
                let _nobody = waits.send(());
            }
        } else if let Some(waits) = self.by_number.remove(&number) {
            let _nobody = waits.send(());
        }
    }
}
