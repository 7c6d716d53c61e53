//! Letters that wait for their connection.
//!
//! Invariants: what waits is bounded in bytes; where the bound is reached, the connection is given up, which ends
//! the leases under it, so that no letter is lost without both sides knowing.

use std::sync::{
    Arc,
    atomic::{AtomicUsize, Ordering},
};

use futures::{Stream, stream};
use lockstep_model::cache::id::MAX_VALUE_BYTES;
use tokio::sync::{Notify, Semaphore, SemaphorePermit, mpsc};
use tokio_util::sync::CancellationToken;

use crate::service::cache::coherence::message::{Content, Letter};

/// Most bytes of letters that wait: some of the largest values, or a million letters without one. More means that the
/// other side does not read.
const MAX_BYTES: usize = 256 << 20;
/// Above this, values wait on the disk until others have gone. Twice the stream's window keeps the connection busy.
const AMPLE_BYTES: usize = 8 << 20;
/// A value takes a turn for each so many bytes, or a part of them.
const TURN_BYTES: usize = 1 << 20;
/// The turns of the values that are read for it at once: those of the largest value.
const TURNS: usize = MAX_VALUE_BYTES / TURN_BYTES;
/// Bytes of letters in one message, unless one alone is larger.
const MESSAGE_BYTES: usize = 256 << 10;

/// Where letters are put. Cheap to clone.
pub struct Outbox<M> {
    letters: mpsc::UnboundedSender<Letter<M>>,
    fill: Arc<Fill>,
}

/// Where they are taken out.
pub struct Outgoing<M> {
    letters: mpsc::UnboundedReceiver<Letter<M>>,
    fill: Arc<Fill>,
}

struct Fill {
    bytes: AtomicUsize,
    fell: Notify,
    turns: Semaphore,
    given_up: CancellationToken,
}

impl<M> Clone for Outbox<M> {
    fn clone(&self) -> Self {
        Self {
            letters: self.letters.clone(),
            fill: Arc::clone(&self.fill),
        }
    }
}

/// An outbox, and its end at the connection.
#[must_use]
pub fn outbox<M>() -> (Outbox<M>, Outgoing<M>) {
    let (sender, letters) = mpsc::unbounded_channel();
    let fill = Arc::new(Fill {
        bytes: AtomicUsize::new(0),
        fell: Notify::new(),
        turns: Semaphore::new(TURNS),
        given_up: CancellationToken::new(),
    });
    let outbox = Outbox {
        letters: sender,
        fill: Arc::clone(&fill),
    };
    (outbox, Outgoing { letters, fill })
}

impl<M: Content> Outbox<M> {
    /// Sends a letter. If the connection is lost, so is the letter, and the lease that it stands under.
    pub fn send(&self, letter: Letter<M>) {
        let bytes = letter.bytes();
        if self.fill.bytes.fetch_add(bytes, Ordering::Relaxed) + bytes > MAX_BYTES {
            self.give_up();
            return;
        }
        // Where the other end is gone, the connection has ended already.
        let _ = self.letters.send(letter);
    }

    /// Ends the connection.
    pub fn give_up(&self) {
        self.fill.given_up.cancel();
    }

    /// The right to read a value of so many bytes and send it. Given when there is room, or none will be needed; to be
    /// kept until it is sent.
    pub async fn turn(&self, bytes: usize) -> Option<SemaphorePermit<'_>> {
        let turns = u32::try_from(bytes.div_ceil(TURN_BYTES).clamp(1, TURNS)).unwrap_or(1);
        let turn = self.fill.turns.acquire_many(turns).await.ok();
        loop {
            let fell = self.fill.fell.notified();
            if self.fill.bytes.load(Ordering::Relaxed) < AMPLE_BYTES || self.letters.is_closed() {
                return turn;
            }
            tokio::select! {
                () = fell => {}
                () = self.letters.closed() => return turn,
            }
        }
    }
}

impl<M: Content> Outgoing<M> {
    /// The next letters, as many as make a message. None when there will be none.
    pub async fn next(&mut self) -> Option<Vec<Letter<M>>> {
        let first = tokio::select! {
            first = self.letters.recv() => first?,
            () = self.fill.given_up.cancelled() => return None,
        };
        let mut bytes = first.bytes();
        let mut letters = vec![first];
        while bytes < MESSAGE_BYTES
            && let Ok(letter) = self.letters.try_recv()
        {
            bytes += letter.bytes();
            letters.push(letter);
        }
        self.fill.bytes.fetch_sub(bytes, Ordering::Relaxed);
        self.fill.fell.notify_waiters();
        Some(letters)
    }

    /// All of them, as messages.
    pub fn into_stream(self) -> impl Stream<Item = Vec<Letter<M>>> + Send + 'static {
        stream::unfold(self, |mut outgoing| async {
            let letters = outgoing.next().await?;
            Some((letters, outgoing))
        })
    }
}

#[cfg(test)]
mod tests {
    use futures::future::{join, join_all};
    use lockstep_model::{
        ShardId,
        cache::{
            content,
            id::{
                CacheKey, CacheValue, GrantNumber, LeaseNumber, NamespaceId, RequestNumber, Term,
            },
            message::{LineToAgent, Mode},
        },
    };
    use tokio::task::yield_now;

    use super::*;

    /// An agent that asks for many large values at once gets them, and does not lose its connection by it.
    #[tokio::test]
    async fn values_wait_for_their_turn() {
        const VALUES: usize = 3 * MAX_BYTES / MAX_VALUE_BYTES;
        let (out, mut outgoing) = outbox();
        let letter = Letter {
            shard: ShardId(1),
            term: Term(1),
            lease: LeaseNumber(1),
            ttl: None,
            key: CacheKey::new(NamespaceId(1), b"key").unwrap(),
            message: LineToAgent::Grant {
                request: RequestNumber(1),
                grant: GrantNumber(1),
                mode: Mode::Shared,
                content: Some(content::Content {
                    value: CacheValue::new(&vec![7; MAX_VALUE_BYTES]).ok(),
                    ..content::Content::default()
                }),
            },
        };
        let (out, letter) = (&out, &letter);
        let sent = join_all((0..VALUES).map(|_| async move {
            let _turn = out.turn(MAX_VALUE_BYTES).await;
            // It is read meanwhile.
            yield_now().await;
            out.send(letter.clone());
            assert!(out.fill.bytes.load(Ordering::Relaxed) < AMPLE_BYTES + letter.bytes());
        }));
        let taken = async {
            let mut count = 0;
            while count < VALUES {
                let letters = outgoing.next().await;
                count += letters.expect("the connection was given up").len();
            }
        };
        join(sent, taken).await;
    }
}
