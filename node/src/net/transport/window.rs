//! Bounds the bytes of requests that wait in the HTTP/2 receive windows of all gRPC clients together.
//!
//! HTTP/2 does not tell how full a window is. But a window fills only while a request's body has data that its handler has
//! not taken. So a connection counts what it receives during that time, less what handlers take.
//!
//! Invariant: a connection whose handlers have taken all their data counts as empty, and is never paused.

use std::{
    pin::Pin,
    sync::Arc,
    task::{Context, Poll, Wake, Waker},
};

use bytes::Bytes;
use futures::task::AtomicWaker;
use http_body::Frame;
use parking_lot::Mutex;
use tonic::{Status, body::Body};

use super::{CONNECTION_WINDOW, STREAM_WINDOW};
use crate::process::memory::{Buffers, Permit, PermitKind};

/// A connection with no more unread bytes is never paused, so calls for sessions and locks go on.
const FREE_BYTES: usize = 32 << 10;

/// An estimate of one connection's unread bytes.
#[derive(Debug, Default)]
pub struct Window {
    state: Mutex<State>,
}

#[derive(Debug, Default)]
struct State {
    bytes: usize,
    /// For those bytes; none if the connection is never paused.
    permit: Option<Permit>,
    /// Bodies that may have unread data.
    behind: usize,
    /// The connection's task, while it is paused.
    paused: Option<Waker>,
}

impl Window {
    pub(super) fn new(buffers: Option<&Buffers>) -> Self {
        let state = Mutex::new(State {
            permit: buffers.map(|it| it.permit_anyway(PermitKind::UnreadRequests, 0)),
            ..State::default()
        });
        Self { state }
    }

    /// Has a request's body report what its handler takes.
    #[must_use]
    pub fn track(self: &Arc<Self>, body: Body) -> Body {
        let progress = Arc::new(Progress {
            window: Arc::clone(self),
            phase: Mutex::new(Phase::Drained),
            task: AtomicWaker::new(),
        });
        progress.change(0, |_| Phase::Behind);
        Body::new(Tracked {
            body,
            waker: Waker::from(Arc::clone(&progress)),
            progress,
        })
    }

    /// Counts bytes that the connection has received.
    pub(super) fn received(&self, bytes: usize) {
        self.update(|state| state.bytes += bytes);
    }

    /// Pending while the connection must not read. It goes on once its handlers catch up. If they never do, the answers to
    /// HTTP/2's pings stay unread too, which closes the connection.
    pub(super) fn poll_room(&self, cx: &Context<'_>) -> Poll<()> {
        let mut state = self.state.lock();
        if state.bytes <= FREE_BYTES || !state.permit.as_ref().is_some_and(Permit::is_overdrawn) {
            return Poll::Ready(());
        }
        state.paused = Some(cx.waker().clone());
        Poll::Pending
    }

    fn update(&self, change: impl FnOnce(&mut State)) {
        let state = &mut *self.state.lock();
        let before = state.bytes;
        change(state);
        // The count includes headers and discarded data, which no handler takes.
        let most = state.behind.saturating_mul(STREAM_WINDOW as usize);
        state.bytes = state.bytes.min(most).min(CONNECTION_WINDOW as usize);
        if let Some(permit) = &mut state.permit {
            permit.resize_anyway(state.bytes);
        }
        if let Some(paused) = state.paused.take_if(|_| state.bytes < before) {
            paused.wake();
        }
    }
}

/// How far a handler is with its request's body.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Phase {
    /// The last poll found nothing, and nothing has come since.
    Drained,
    Polling,
    Behind,
    Ended,
}

impl Phase {
    /// What it adds to [`State::behind`].
    const fn weight(self) -> usize {
        match self {
            Self::Polling | Self::Behind => 1,
            Self::Drained | Self::Ended => 0,
        }
    }
}

/// A body's waker. It learns of new data even if the handler never polls again.
struct Progress {
    window: Arc<Window>,
    phase: Mutex<Phase>,
    task: AtomicWaker,
}

impl Progress {
    /// Goes to the next phase, after the handler has taken so many bytes.
    fn change(&self, taken: usize, next: impl FnOnce(Phase) -> Phase) {
        let mut phase = self.phase.lock();
        let before = *phase;
        if before == Phase::Ended {
            return;
        }
        let after = next(before);
        *phase = after;
        self.window.update(|state| {
            state.behind = state.behind + after.weight() - before.weight();
            state.bytes = state.bytes.saturating_sub(taken);
        });
    }
}

impl Wake for Progress {
    fn wake(self: Arc<Self>) {
        self.change(0, |_| Phase::Behind);
        self.task.wake();
    }
}

struct Tracked {
    body: Body,
    progress: Arc<Progress>,
    waker: Waker,
}

impl http_body::Body for Tracked {
    type Data = Bytes;
    type Error = Status;

    fn poll_frame(
        self: Pin<&mut Self>,
        cx: &mut Context<'_>,
    ) -> Poll<Option<Result<Frame<Bytes>, Status>>> {
        let this = self.get_mut();
        this.progress.task.register(cx.waker());
        this.progress.change(0, |_| Phase::Polling);
        let polled = Pin::new(&mut this.body).poll_frame(&mut Context::from_waker(&this.waker));
        match &polled {
            Poll::Ready(Some(Ok(frame))) => {
                let taken = frame.data_ref().map_or(0, Bytes::len);
                this.progress.change(taken, |_| Phase::Behind);
            }
            Poll::Ready(Some(Err(_)) | None) => this.progress.change(0, |_| Phase::Ended),
            Poll::Pending => this.progress.change(0, |phase| match phase {
                Phase::Polling => Phase::Drained,
                // Data has come during the poll.
                Phase::Behind | Phase::Drained | Phase::Ended => phase,
            }),
        }
        polled
    }

    fn is_end_stream(&self) -> bool {
        self.body.is_end_stream()
    }
}

impl Drop for Tracked {
    fn drop(&mut self) {
        self.progress.change(0, |_| Phase::Ended);
    }
}

#[cfg(test)]
mod tests {
    use std::future::poll_fn;

    use futures::FutureExt as _;
    use http_body_util::{BodyExt as _, StreamBody};
    use tokio::{sync::mpsc, task::yield_now};
    use tokio_stream::wrappers::UnboundedReceiverStream;

    use super::*;
    use crate::process::memory::Memory;

    const MIB: usize = 1 << 20;

    /// A connection with one stream.
    struct Client {
        window: Arc<Window>,
        frames: mpsc::UnboundedSender<Result<Frame<Bytes>, Status>>,
        body: Body,
    }

    impl Client {
        fn new(buffers: &Buffers) -> Self {
            let window = Arc::new(Window::new(Some(buffers)));
            let (frames, arriving) = mpsc::unbounded_channel();
            let body = StreamBody::new(UnboundedReceiverStream::new(arriving));
            let mut client = Self {
                body: window.track(Body::new(body)),
                window,
                frames,
            };
            client.drain();
            client
        }

        fn send(&self, bytes: usize) {
            let frame = Frame::data(Bytes::from(vec![0_u8; bytes]));
            assert!(self.frames.send(Ok(frame)).is_ok());
            self.window.received(bytes);
        }

        fn drain(&mut self) {
            while self.body.frame().now_or_never().is_some() {}
        }

        fn may_read(&self) -> bool {
            let cx = Context::from_waker(Waker::noop());
            self.window.poll_room(&cx).is_ready()
        }
    }

    #[test]
    fn only_what_no_handler_has_taken_counts() {
        let memory = Memory::using(20);
        let total = || memory.permits().map(|(_, bytes)| bytes).sum::<usize>();
        let mut client = Client::new(&memory.buffers());
        client.window.received(MIB);
        assert_eq!(total(), 0, "no body has data");
        client.send(MIB);
        client.send(2 * MIB);
        assert_eq!(total(), 3 * MIB);
        assert!(client.body.frame().now_or_never().is_some());
        assert_eq!(total(), 2 * MIB);
        client.window.received(100 * MIB);
        assert_eq!(total(), STREAM_WINDOW as usize);
        client.drain();
        assert_eq!(total(), 0);
        client.send(MIB);
        drop(client);
        assert_eq!(total(), 0);
    }

    #[tokio::test]
    async fn a_full_node_pauses_only_connections_with_much_unread_until_they_catch_up() {
        let (full, empty) = (Memory::using(82).buffers(), Memory::using(20).buffers());
        let stalled = |buffers| {
            let client = Client::new(buffers);
            client.send(4 * MIB);
            client
        };
        assert!([&empty; 5].map(stalled).iter().all(Client::may_read));
        let first = [&full; 4].map(stalled);
        assert!(first.iter().all(Client::may_read));
        let (mut last, neighbour) = (stalled(&full), Client::new(&full));
        neighbour.send(FREE_BYTES);
        assert!(!last.may_read() && neighbour.may_read());

        let window = Arc::clone(&last.window);
        let reading = tokio::spawn(poll_fn(move |cx| window.poll_room(cx)));
        yield_now().await;
        assert!(!reading.is_finished());
        last.drain();
        reading.await.unwrap();
    }
}
