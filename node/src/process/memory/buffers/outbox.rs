//! The messages of a stream that wait for its connection. Unlike a plain channel, it can take them back from a reader
//! that has stalled, so that their room in the pool comes free.
//!
//! Invariant: the reader sees no gap. Only the last messages are discarded, and an error takes their place.

use std::{
    sync::{Arc, Weak},
    task::{Context, Poll, ready},
    time::Duration,
};

use futures::{
    StreamExt as _,
    stream::{BoxStream, poll_fn},
};
use parking_lot::Mutex;
use tokio::{sync::mpsc, time::sleep};

use super::Buffers;

/// How often an outbox is checked. A reader that takes nothing from one check to the next has stalled.
const CHECK: Duration = Duration::from_secs(5);

/// The sending end. The stream ends when this and all clones of its sender are dropped, or with its first error.
#[derive(Debug)]
pub struct Outbox<M, E> {
    sender: mpsc::Sender<Result<M, E>>,
    /// The reader owns it.
    queue: Weak<Mutex<Queue<M, E>>>,
    buffers: Buffers,
}

#[derive(Debug)]
struct Queue<M, E> {
    messages: mpsc::Receiver<Result<M, E>>,
    /// A message that waited at the last check still waits.
    is_overdue: bool,
}

impl<M, E> Queue<M, E> {
    fn poll_next(&mut self, cx: &mut Context<'_>) -> Poll<Option<Result<M, E>>> {
        let next = ready!(self.messages.poll_recv(cx));
        self.is_overdue = false;
        if matches!(next, Some(Err(_))) {
            self.messages.close();
        }
        Poll::Ready(next)
    }

    /// True if the reader has stalled.
    fn check(&mut self) -> bool {
        let has_messages = !self.messages.is_empty();
        std::mem::replace(&mut self.is_overdue, has_messages)
    }
}

impl<M: Send + 'static, E: Clone + Send + 'static> Outbox<M, E> {
    /// An outbox for so many messages, and its reader's stream.
    #[must_use = "dropping either end closes the stream"]
    pub fn open(buffers: Buffers, capacity: usize) -> (Self, BoxStream<'static, Result<M, E>>) {
        let (sender, messages) = mpsc::channel(capacity);
        let queue = Arc::new(Mutex::new(Queue {
            messages,
            is_overdue: false,
        }));
        let outbox = Self {
            sender,
            queue: Arc::downgrade(&queue),
            buffers,
        };
        let stream = poll_fn(move |cx| queue.lock().poll_next(cx));
        (outbox, stream.boxed())
    }

    /// Where messages go.
    #[must_use]
    pub const fn sender(&self) -> &mpsc::Sender<Result<M, E>> {
        &self.sender
    }

    /// Returns once the reader has stalled while the node lacks room.
    pub async fn stalled(&self) {
        loop {
            sleep(CHECK).await;
            let has_stalled = self.queue.upgrade().is_some_and(|it| it.lock().check());
            if has_stalled && self.buffers.lacks_room() {
                return;
            }
        }
    }

    /// Ends the stream with an error in place of the messages that wait. Nothing else may be sending.
    pub fn abort(&self, error: E) {
        if let Some(queue) = self.queue.upgrade() {
            let mut queue = queue.lock();
            while queue.messages.try_recv().is_ok() {}
        }
        // A reader that is gone need not know.
        let _ = self.sender.try_send(Err(error));
    }

    /// Ends the stream with an error after the messages that wait, or in their place if the reader stalls.
    pub async fn fail(&self, error: E) {
        let last = Err(error.clone());
        let read = async {
            let _ = self.sender.send(last).await;
            self.sender.closed().await;
        };
        tokio::select! {
            () = read => {}
            () = self.stalled() => self.abort(error),
        }
    }
}

#[cfg(test)]
mod tests {
    use tokio::time::timeout;

    use super::*;
    use crate::process::memory::{BufferCharge, BuffersFull, Memory};

    const MESSAGES: usize = 8;
    const LONG: Duration = Duration::from_secs(3_600);

    type Messages = BoxStream<'static, Result<BufferCharge, BuffersFull>>;

    /// A full outbox on a node that uses so much of its limit.
    fn filled(percent: u64) -> (Outbox<BufferCharge, BuffersFull>, Messages) {
        let buffers = Memory::using(percent).buffers();
        let (outbox, messages) = Outbox::open(buffers.clone(), MESSAGES);
        for _ in 0..MESSAGES {
            let charge = buffers.in_transit(100_000).unwrap();
            outbox.sender().try_send(Ok(charge)).unwrap();
        }
        (outbox, messages)
    }

    #[tokio::test(start_paused = true)]
    async fn a_stalled_reader_on_a_full_node_gets_an_error_and_frees_its_room() {
        let (outbox, mut messages) = filled(86);
        assert!(messages.next().await.unwrap().is_ok());
        assert!(timeout(LONG, outbox.fail(BuffersFull)).await.is_ok());
        assert_eq!(outbox.buffers.used(), 0);
        assert!(messages.next().await.unwrap().is_err());
        assert!(messages.next().await.is_none());
    }

    #[tokio::test(start_paused = true)]
    async fn a_reader_may_stall_while_the_node_has_room() {
        let (outbox, messages) = filled(84);
        assert!(timeout(LONG, outbox.stalled()).await.is_err());
        let reading = messages.map(|it| it.is_ok()).collect::<Vec<_>>();
        let ((), read) = tokio::join!(outbox.fail(BuffersFull), reading);
        assert_eq!(read.split_last(), Some((&false, &[true; MESSAGES][..])));
    }

    #[tokio::test(start_paused = true)]
    async fn a_slow_or_idle_reader_has_not_stalled() {
        let (outbox, mut messages) = filled(86);
        let reading = async {
            while messages.next().await.is_some() {
                sleep(CHECK * 4 / 5).await;
            }
        };
        let waited = tokio::join!(timeout(LONG, outbox.stalled()), timeout(LONG, reading));
        assert!(waited.0.is_err());
        assert_eq!(outbox.buffers.used(), 0);
    }
}
