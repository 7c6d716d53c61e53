//! An accepted connection, for as long as it behaves.
//!
//! Invariant: it fails, and so is closed, if its first request does not come in time, if it has to
//! make room, or if it falls silent where that is not allowed. The handshake of TLS is part of that time. Where TLS is
//! on, it may have to make room until its caller has proven who it is.

use std::{
    future::poll_fn,
    io,
    pin::{Pin, pin},
    sync::{
        Arc,
        atomic::{AtomicBool, Ordering},
    },
    task::{Context, Poll},
};

use futures::task::AtomicWaker;
use lockstep_model::meta::certificates::Fingerprint;
use tokio::{
    io::{AsyncRead, AsyncWrite, ReadBuf},
    net::TcpStream,
    time::{Instant, Sleep, sleep},
};
use tokio_rustls::server::TlsStream;
use tokio_util::sync::DropGuard;
use tonic::transport::server::Connected;

use super::{
    acceptor::{ConnectionTable, Place},
    hangup::Hangup,
    origin::{Origin, Remote},
    tls::Proven,
    window::Window,
};
use crate::{
    process::crowd::{Crowd, Member},
    telemetry::metrics,
};

/// Tells a connection to close.
#[derive(Debug, Default)]
pub(super) struct Order {
    go: AtomicBool,
    stays: AtomicBool,
    task: AtomicWaker,
}

impl Order {
    pub(super) fn go(&self) {
        self.go.store(true, Ordering::Release);
        self.task.wake();
    }

    /// From now on it does not have to make room.
    pub(super) fn let_stay(&self) {
        self.stays.store(true, Ordering::Relaxed);
    }

    pub(super) fn stays(&self) -> bool {
        self.stays.load(Ordering::Relaxed)
    }

    /// Fails once the connection was told to close, and has the task woken when it is.
    pub(super) fn obey(&self, cx: &Context<'_>, why: &'static str) -> io::Result<()> {
        self.task.register(cx.waker());
        if self.go.load(Ordering::Acquire) {
            return Err(io::Error::new(io::ErrorKind::ConnectionAborted, why));
        }
        Ok(())
    }
}

/// An accepted connection.
pub struct Connection {
    stream: Wire,
    remote: Remote,
    slot: ConnectionSlot,
    member: Option<Member>,
    /// Ends what waits to close it.
    _open: DropGuard,
}

/// What its bytes go through.
pub(super) enum Wire {
    Plain(TcpStream),
    Tls(Box<Proven<TlsStream<TcpStream>>>),
}

impl Wire {
    fn poll_read(
        &mut self,
        cx: &mut Context<'_>,
        buffer: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        match self {
            Self::Plain(stream) => Pin::new(stream).poll_read(cx, buffer),
            Self::Tls(stream) => Pin::new(stream).poll_read(cx, buffer),
        }
    }
}

/// Its place among the listener's connections, which it gives back at its end.
pub(super) struct ConnectionSlot {
    pub(super) room: Arc<ConnectionTable>,
    place: Place,
    /// `None` once it may stay indefinitely.
    silence: Option<Silence>,
}

/// The state of a connection that may be told to close.
struct Silence {
    order: Arc<Order>,
    /// None once HTTP/2's pings check it.
    deadline: Option<Pin<Box<Sleep>>>,
    /// Nobody has proven who is at the other end.
    is_stranger: bool,
    head: Head,
}

/// Looks for the empty line that ends an HTTP/1 request's head, and is in HTTP/2's preface too.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
struct Head {
    matched: usize,
}

const EMPTY_LINE: [u8; 4] = *b"\r\n\r\n";

impl Head {
    fn take(&mut self, bytes: &[u8]) {
        for byte in bytes {
            match EMPTY_LINE.get(self.matched) {
                None => return,
                Some(wanted) if wanted == byte => self.matched += 1,
                Some(_) => self.matched = usize::from(*byte == b'\r'),
            }
        }
    }

    const fn is_whole(self) -> bool {
        self.matched == EMPTY_LINE.len()
    }
}

impl ConnectionSlot {
    /// None if there is no place.
    pub(super) fn take(room: &Arc<ConnectionTable>) -> Option<Self> {
        let order = Arc::<Order>::default();
        let place = room.enter(&order)?;
        Some(Self {
            room: Arc::clone(room),
            place,
            silence: Some(Silence {
                order,
                deadline: Some(Box::pin(sleep(room.policy.first))),
                is_stranger: true,
                head: Head::default(),
            }),
        })
    }

    /// Does something that has to be done before the first request, for as long as that may take.
    pub(super) async fn before_first<T>(
        &mut self,
        work: impl Future<Output = io::Result<T>>,
    ) -> io::Result<T> {
        let mut work = pin!(work);
        poll_fn(|cx| {
            self.obey(cx)?;
            match work.as_mut().poll(cx) {
                Poll::Ready(done) => Poll::Ready(done),
                Poll::Pending => self.late(cx).map(Err),
            }
        })
        .await
    }

    /// Fails if it was told to close.
    fn obey(&self, cx: &Context<'_>) -> io::Result<()> {
        let why = "closed to make room: it was the longest silent";
        let silence = self.silence.as_ref();
        silence.map_or(Ok(()), |silence| silence.order.obey(cx, why))
    }

    fn heard(&mut self, bytes: &[u8]) {
        let Some(silence) = &mut self.silence else {
            return;
        };
        silence.head.take(bytes);
        if !silence.head.is_whole() {
            return;
        }
        match self.room.policy.idle {
            None if silence.is_stranger && !silence.order.stays() => silence.deadline = None,
            None => {
                self.room.stays(self.place);
                self.silence = None;
            }
            Some(idle) => {
                if let Some(deadline) = &mut silence.deadline {
                    deadline.as_mut().reset(Instant::now() + idle);
                }
                self.room.heard(&mut self.place, &silence.order);
            }
        }
    }

    /// Ready once it has been silent for too long.
    fn late(&mut self, cx: &mut Context<'_>) -> Poll<io::Error> {
        let silence = self.silence.as_mut();
        let Some(deadline) = silence.and_then(|silence| silence.deadline.as_mut()) else {
            return Poll::Pending;
        };
        std::task::ready!(deadline.as_mut().poll(cx));
        metrics::get().connections.timed_out(self.room.policy.name);
        Poll::Ready(io::Error::new(
            io::ErrorKind::TimedOut,
            "no request arrived in time",
        ))
    }
}

impl Drop for ConnectionSlot {
    fn drop(&mut self) {
        self.room.left(self.place);
    }
}

impl Connection {
    pub(super) fn new(
        stream: Wire,
        origin: Origin,
        from: std::net::SocketAddr,
        mut slot: ConnectionSlot,
    ) -> Self {
        let is_pinged = slot.room.policy.idle.is_none();
        let order = slot.silence.as_mut().filter(|_| is_pinged).map(|silence| {
            silence.is_stranger = !matches!(origin, Origin::Unasked | Origin::Certified(_));
            Arc::clone(&silence.order)
        });
        let (hangup, open) = Hangup::open();
        Self {
            stream,
            _open: open,
            remote: Remote {
                origin,
                fingerprint: None,
                address: Some(from),
                budget: Arc::default(),
                window: Arc::new(Window::new(slot.room.buffers.get())),
                order,
                hangup,
            },
            slot,
            member: None,
        }
    }

    /// The other end has shown this certificate, if any.
    pub(super) const fn with_certificate(mut self, fingerprint: Option<Fingerprint>) -> Self {
        self.remote.fingerprint = fingerprint;
        self
    }

    /// From now on its input, and the end of that, wake its task through a crowd.
    pub(super) fn join(&mut self, crowd: &Crowd) {
        self.member = Some(crowd.join());
    }

    /// For a protocol other than HTTP, whose pools open connections long before they use them. TCP keepalive notices a
    /// dead client. Until its caller is known, it may still have to make room.
    pub fn allow_idle(&mut self) {
        if let Some(silence) = &mut self.slot.silence {
            silence.deadline = None;
            silence.head.matched = EMPTY_LINE.len();
        }
    }

    /// Who is at the other end.
    #[must_use]
    pub const fn remote(&self) -> &Remote {
        &self.remote
    }
}

impl Connected for Connection {
    type ConnectInfo = Remote;

    fn connect_info(&self) -> Remote {
        self.remote.clone()
    }
}

impl AsyncRead for Connection {
    fn poll_read(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        buffer: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        self.slot.obey(cx)?;
        self.remote.hangup.check(cx)?;
        std::task::ready!(self.remote.window.poll_room(cx));
        let before = buffer.filled().len();
        let Self { stream, member, .. } = &mut *self;
        let read = match member {
            Some(member) => member.poll(cx, |cx| stream.poll_read(cx, buffer)),
            None => stream.poll_read(cx, buffer),
        };
        match read {
            Poll::Ready(Ok(())) => {
                let read = buffer.filled().get(before..).unwrap_or_default();
                self.slot.heard(read);
                self.remote.window.received(read.len());
                Poll::Ready(Ok(()))
            }
            Poll::Ready(Err(error)) => Poll::Ready(Err(error)),
            Poll::Pending => self.slot.late(cx).map(Err),
        }
    }
}

impl AsyncWrite for Connection {
    fn poll_write(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        bytes: &[u8],
    ) -> Poll<io::Result<usize>> {
        self.slot.obey(cx)?;
        match &mut self.stream {
            Wire::Plain(stream) => Pin::new(stream).poll_write(cx, bytes),
            Wire::Tls(stream) => Pin::new(stream).poll_write(cx, bytes),
        }
    }

    fn poll_flush(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        match &mut self.stream {
            Wire::Plain(stream) => Pin::new(stream).poll_flush(cx),
            Wire::Tls(stream) => Pin::new(stream).poll_flush(cx),
        }
    }

    fn poll_shutdown(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        match &mut self.stream {
            Wire::Plain(stream) => Pin::new(stream).poll_shutdown(cx),
            Wire::Tls(stream) => Pin::new(stream).poll_shutdown(cx),
        }
    }

    fn poll_write_vectored(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        parts: &[io::IoSlice<'_>],
    ) -> Poll<io::Result<usize>> {
        self.slot.obey(cx)?;
        match &mut self.stream {
            Wire::Plain(stream) => Pin::new(stream).poll_write_vectored(cx, parts),
            Wire::Tls(stream) => Pin::new(stream).poll_write_vectored(cx, parts),
        }
    }

    fn is_write_vectored(&self) -> bool {
        match &self.stream {
            Wire::Plain(stream) => stream.is_write_vectored(),
            Wire::Tls(stream) => stream.is_write_vectored(),
        }
    }
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use tokio::{
        io::{AsyncReadExt as _, AsyncWriteExt as _},
        net::TcpListener,
    };

    use super::{
        super::{acceptor::ListenerPolicy, tls::Port},
        *,
    };

    const FOR_EVER: Duration = Duration::from_secs(3_600);

    struct Stage {
        listener: TcpListener,
        room: Arc<ConnectionTable>,
    }

    impl Stage {
        async fn new(first: Duration, idle: Option<Duration>, most: usize) -> Self {
            let policy = ListenerPolicy {
                name: "test",
                port: Port::Clients,
                first,
                idle,
            };
            Self {
                listener: TcpListener::bind("127.0.0.1:0").await.unwrap(),
                room: ConnectionTable::new(policy, most),
            }
        }

        /// The two ends of a new connection; the server's is none if there is no place.
        async fn connect(&self) -> (TcpStream, Option<Connection>) {
            self.connect_as(Origin::Unasked).await
        }

        async fn connect_as(&self, origin: Origin) -> (TcpStream, Option<Connection>) {
            let address = self.listener.local_addr().unwrap();
            let (theirs, ours) = tokio::join!(TcpStream::connect(address), self.listener.accept());
            let (ours, _) = ours.unwrap();
            let slot = ConnectionSlot::take(&self.room);
            let ours = slot.map(|slot| {
                Connection::new(Wire::Plain(ours), origin, ([127, 0, 0, 1], 1).into(), slot)
            });
            (theirs.unwrap(), ours)
        }
    }

    async fn fails(connection: &mut Connection) -> io::ErrorKind {
        connection.read_u8().await.unwrap_err().kind()
    }

    async fn says(theirs: &mut TcpStream, ours: &mut Connection, words: &[u8]) {
        theirs.write_all(words).await.unwrap();
        let mut heard = vec![0; words.len()];
        ours.read_exact(&mut heard).await.unwrap();
        assert_eq!(heard, words);
    }

    #[tokio::test]
    async fn a_new_one_takes_the_place_of_the_longest_silent_and_of_no_other() {
        let stage = Stage::new(FOR_EVER, None, 3).await;
        let (mut at_work, at_work_here) = stage.connect().await;
        let mut at_work_here = at_work_here.unwrap();
        says(
            &mut at_work,
            &mut at_work_here,
            b"PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n",
        )
        .await;
        let (mut half, half_here) = stage.connect().await;
        let mut half_here = half_here.unwrap();
        says(&mut half, &mut half_here, b"PRI * HTTP/2.0\r\n").await;
        let (_silent, silent) = stage.connect().await;
        let mut silent = silent.unwrap();

        let (_first, first) = stage.connect().await;
        let mut first = first.unwrap();
        assert_eq!(
            fails(&mut half_here).await,
            io::ErrorKind::ConnectionAborted
        );
        drop(half_here);
        let (_second, second) = stage.connect().await;
        assert!(second.is_some());
        assert_eq!(fails(&mut silent).await, io::ErrorKind::ConnectionAborted);
        drop(silent);
        says(&mut at_work, &mut at_work_here, b"more").await;
        assert_eq!(stage.room.count(), 3);

        // Where all are at work, there is no place.
        let (mut peer, also) = (_first, &mut first);
        says(&mut peer, also, b"GET / HTTP/1.1\r\n\r\n").await;
        let (mut peer, mut also) = (_second, second.unwrap());
        says(&mut peer, &mut also, b"GET / HTTP/1.1\r\n\r\n").await;
        assert!(stage.connect().await.1.is_none());
        drop(also);
        assert!(stage.connect().await.1.is_some());
    }

    #[tokio::test]
    async fn a_stranger_makes_room_until_a_call_has_proven_who_it_is() {
        const PREFACE: &[u8] = b"PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n";
        let stage = Stage::new(FOR_EVER, None, 2).await;
        let (mut known, known_here) = stage.connect_as(Origin::Anonymous).await;
        let mut known_here = known_here.unwrap();
        says(&mut known, &mut known_here, PREFACE).await;
        known_here.remote().let_stay();
        let (mut stranger, stranger_here) = stage.connect_as(Origin::Anonymous).await;
        let mut stranger_here = stranger_here.unwrap();
        says(&mut stranger, &mut stranger_here, PREFACE).await;

        assert!(stage.connect().await.1.is_some());
        assert_eq!(
            fails(&mut stranger_here).await,
            io::ErrorKind::ConnectionAborted
        );
        says(&mut known, &mut known_here, b"more").await;
    }

    #[tokio::test]
    async fn one_that_waits_is_woken_to_go() {
        let stage = Stage::new(FOR_EVER, None, 1).await;
        let (_silent, silent) = stage.connect().await;
        let mut silent = silent.unwrap();
        let waits = tokio::spawn(async move { fails(&mut silent).await });
        tokio::task::yield_now().await;
        assert!(stage.connect().await.1.is_some());
        assert_eq!(waits.await.unwrap(), io::ErrorKind::ConnectionAborted);
    }

    #[tokio::test]
    async fn silence_has_its_time() {
        let short = Duration::from_millis(20);
        let stage = Stage::new(short, None, 3).await;
        let (_silent, silent) = stage.connect().await;
        assert_eq!(fails(&mut silent.unwrap()).await, io::ErrorKind::TimedOut);
        assert_eq!(stage.room.count(), 0);

        let stage = Stage::new(FOR_EVER, Some(short), 3).await;
        let (mut asked, asked_here) = stage.connect().await;
        let mut asked_here = asked_here.unwrap();
        says(&mut asked, &mut asked_here, b"GET / HTTP/1.1\r\n\r\n").await;
        assert_eq!(fails(&mut asked_here).await, io::ErrorKind::TimedOut);
    }

    #[test]
    fn the_empty_line_is_found_however_it_arrives() {
        let cases: [(&[&[u8]], bool); 5] = [
            (&[b"GET / HTTP/1.1\r\nHost: h\r\n\r\n"], true),
            (&[b"\r", b"\n", b"\r", b"\n"], true),
            (&[b"a\r\r\n\r\n"], true),
            (&[b"\r\n\rx\r\n"], false),
            (&[b"a\n\nb\r\n"], false),
        ];
        for (parts, whole) in cases {
            let mut head = Head::default();
            parts.iter().for_each(|part| head.take(part));
            assert_eq!(head.is_whole(), whole, "{parts:?}");
        }
    }
}
