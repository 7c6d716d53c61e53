//! A connection on which messages that are there at about the same time are written together.
//!
//! HTTP/2 writes whenever one of its streams has something to say, so that many busy streams cost a system call a
//! message, here and at the other end. [`Gathered`] keeps what is written until the connection's task runs again, behind
//! those that are ready now, and sends it all at once. The more there is to do, the more goes together; where nothing
//! else is to be done, nothing waits.
//!
//! Invariant: what was written leaves without anybody's doing: the connection's task is woken for it, and flushes
//! whenever it has run. No timer is involved, and no more is kept than [`MOST`] and what one write brings.

use std::{
    io,
    pin::{Pin, pin},
    task::{Context, Poll, ready},
};

use tokio::{
    io::{AsyncRead, AsyncWrite, ReadBuf},
    task::yield_now,
};
use tonic::transport::server::Connected;

use crate::process::adaptive_yield::AdaptiveYield;

/// Bytes that are sent without waiting for more: beyond this a system call costs little beside its bytes.
const MOST: usize = 64 << 10;
/// A write of this size is not worth copying. It is above HTTP/2's default frame, of which several still go together.
const LARGE: usize = 20 << 10;
/// Room that is kept for the next bytes: many connections are idle.
const KEPT: usize = 4 << 10;

/// Has this task run again once its thread has nothing else to do, or has run a few dozen others. Waking itself would
/// also wake an idle thread, which costs more than the work that it could take over.
pub fn wake_behind_others(cx: &mut Context<'_>) {
    // The first poll hands the waker to the runtime.
    let _pending = pin!(yield_now()).poll(cx);
}

/// See the module.
pub struct Gathered<Io> {
    io: Io,
    held: Vec<u8>,
    /// So many of them were sent.
    sent: usize,
    /// How many were held when the task was woken to send them.
    yielded_at: Option<usize>,
    yields: AdaptiveYield,
}

impl<Io> Gathered<Io> {
    /// On this connection.
    #[must_use]
    pub fn new(io: Io) -> Self {
        Self {
            io,
            held: Vec::new(),
            sent: 0,
            yielded_at: None,
            yields: AdaptiveYield::default(),
        }
    }
}

impl<Io: AsyncWrite + Unpin> Gathered<Io> {
    fn poll_send(&mut self, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        while let Some(rest) = self.held.get(self.sent..).filter(|rest| !rest.is_empty()) {
            match ready!(Pin::new(&mut self.io).poll_write(cx, rest))? {
                0 => return Poll::Ready(Err(io::ErrorKind::WriteZero.into())),
                sent => self.sent += sent,
            }
        }
        self.sent = 0;
        self.held.clear();
        self.held.shrink_to(KEPT);
        Poll::Ready(Ok(()))
    }
}

impl<Io: AsyncWrite + Unpin> AsyncWrite for Gathered<Io> {
    fn poll_write(
        self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        bytes: &[u8],
    ) -> Poll<io::Result<usize>> {
        self.poll_write_vectored(cx, &[io::IoSlice::new(bytes)])
    }

    fn poll_write_vectored(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        parts: &[io::IoSlice<'_>],
    ) -> Poll<io::Result<usize>> {
        let bytes = parts.iter().map(|part| part.len()).sum();
        if bytes >= LARGE || self.held.len() >= MOST {
            ready!(self.poll_send(cx))?;
        }
        if bytes >= LARGE {
            return Pin::new(&mut self.io).poll_write_vectored(cx, parts);
        }
        self.held.reserve(bytes);
        for part in parts {
            self.held.extend_from_slice(part);
        }
        Poll::Ready(Ok(bytes))
    }

    fn is_write_vectored(&self) -> bool {
        true
    }

    fn poll_flush(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        let held = self.held.len();
        if let Some(before) = self.yielded_at.take() {
            self.yields.record(held != before);
        } else if (1..MOST).contains(&held) && self.yields.should_yield() {
            self.yielded_at = Some(held);
            // Its bytes are as good as sent, so nobody has to wait for them.
            wake_behind_others(cx);
            return Poll::Ready(Ok(()));
        }
        ready!(self.poll_send(cx))?;
        Pin::new(&mut self.io).poll_flush(cx)
    }

    fn poll_shutdown(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        ready!(self.poll_send(cx))?;
        Pin::new(&mut self.io).poll_shutdown(cx)
    }
}

impl<Io: AsyncRead + Unpin> AsyncRead for Gathered<Io> {
    fn poll_read(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        buffer: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        Pin::new(&mut self.io).poll_read(cx, buffer)
    }
}

impl<Io: Connected> Connected for Gathered<Io> {
    type ConnectInfo = Io::ConnectInfo;

    fn connect_info(&self) -> Self::ConnectInfo {
        self.io.connect_info()
    }
}

#[cfg(test)]
mod tests {
    use std::{future::poll_fn, sync::Arc};

    use parking_lot::Mutex;
    use tokio::{
        io::{AsyncReadExt as _, AsyncWriteExt as _, DuplexStream, duplex},
        sync::mpsc,
        task::JoinSet,
    };

    use super::*;

    /// Counts the writes that come through.
    struct Counted {
        io: DuplexStream,
        writes: Arc<Mutex<Vec<usize>>>,
    }

    impl AsyncWrite for Counted {
        fn poll_write(
            mut self: Pin<&mut Self>,
            cx: &mut Context<'_>,
            bytes: &[u8],
        ) -> Poll<io::Result<usize>> {
            let written = ready!(Pin::new(&mut self.io).poll_write(cx, bytes))?;
            self.writes.lock().push(written);
            Poll::Ready(Ok(written))
        }

        fn poll_flush(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
            Pin::new(&mut self.io).poll_flush(cx)
        }

        fn poll_shutdown(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
            Pin::new(&mut self.io).poll_shutdown(cx)
        }
    }

    fn connection() -> (Gathered<Counted>, DuplexStream, Arc<Mutex<Vec<usize>>>) {
        let (io, theirs) = duplex(1 << 20);
        let writes = Arc::<Mutex<Vec<usize>>>::default();
        let counted = Counted {
            io,
            writes: Arc::clone(&writes),
        };
        (Gathered::new(counted), theirs, writes)
    }

    /// As HTTP/2 does it: a task that flushes whenever it has run.
    async fn flushing(mut connection: Gathered<Counted>, mut messages: mpsc::Receiver<u8>) {
        poll_fn(|cx| {
            let mut connection = Pin::new(&mut connection);
            while let Poll::Ready(Some(message)) = messages.poll_recv(cx) {
                assert!(connection.as_mut().poll_write(cx, &[message]).is_ready());
            }
            assert!(connection.poll_flush(cx).is_ready());
            Poll::<()>::Pending
        })
        .await;
    }

    #[tokio::test]
    async fn what_tasks_say_that_are_ready_leaves_in_one_write_and_by_itself() {
        const TASKS: u8 = 20;
        let (connection, mut theirs, writes) = connection();
        let (say, messages) = mpsc::channel(usize::from(TASKS));
        let mut tasks = JoinSet::new();
        tasks.spawn(flushing(connection, messages));
        for message in 0..TASKS {
            let say = say.clone();
            tasks.spawn(async move { say.send(message).await.unwrap() });
        }
        let mut heard = [0; TASKS as usize];
        theirs.read_exact(&mut heard).await.unwrap();
        assert!(heard.iter().copied().eq(0..TASKS));
        assert_eq!(*writes.lock(), [usize::from(TASKS)]);
    }

    #[tokio::test]
    async fn a_large_write_does_not_overtake_what_is_held() {
        let (mut connection, _theirs, writes) = connection();
        connection.write_all(&[1; 3]).await.unwrap();
        connection.write_all(&vec![2; LARGE]).await.unwrap();
        assert_eq!(*writes.lock(), [3, LARGE]);
    }

    #[tokio::test]
    async fn much_is_sent_at_once_and_the_rest_before_the_end() {
        let (mut connection, mut theirs, writes) = connection();
        connection.write_all(&[1; MOST]).await.unwrap();
        connection.flush().await.unwrap();
        assert_eq!(*writes.lock(), [MOST]);
        connection.write_all(&[2; 3]).await.unwrap();
        connection.flush().await.unwrap();
        connection.shutdown().await.unwrap();
        let mut heard = Vec::new();
        theirs.read_to_end(&mut heard).await.unwrap();
        assert_eq!(heard.len(), MOST + 3);
        assert!(heard.ends_with(&[1, 2, 2, 2]));
    }
}
