//! Entries of all shards to one peer, on one stream.
//!
//! Invariant: what a [`Pipeline`] is given leaves in that order and on one stream. If that stream is lost, all its
//! pipelines fail, so no follower sees the rest of one without its beginning.

mod outbox;
#[cfg(test)]
pub(crate) mod scripted;

use std::{sync::Arc, time::Duration};

use futures::stream::poll_fn;
use lockstep_model::ShardId;
use lockstep_proto::raft::v2 as pb;
use parking_lot::Mutex;
use prost::Message as _;
use tokio::{
    sync::{OwnedSemaphorePermit, Semaphore, oneshot},
    time::{Instant, timeout},
};
use tokio_util::sync::CancellationToken;
use tonic::Status;

use self::outbox::{Append, Outbox};
use super::{PeerClient, liveness::Liveness};

/// The [`weight`] of what one shard may have sent to a follower without an answer: what a disk writes during a slow sync.
pub const WINDOW: usize = 8 << 20;
/// The least weight of an append, so that no more than 64 are unanswered.
const MIN_WEIGHT: usize = WINDOW / 64;
/// The number of an append that wants no answer.
pub const NO_ANSWER: u64 = 0;
/// How long the stream may take to open, which may need a new connection.
const OPEN_TIMEOUT: Duration = Duration::from_secs(1);

/// What an append counts for in a [`WINDOW`]: its bytes, or more.
#[must_use]
pub fn weight(request: &pb::AppendRequest) -> usize {
    request.encoded_len().max(MIN_WEIGHT)
}

/// What is done when a follower says that it has received an append, before it answers that.
pub type OnReceipt = Box<dyn FnOnce() + Send>;

/// The entries to one peer.
pub struct Lane {
    client: PeerClient,
    liveness: Arc<Liveness>,
    stop: CancellationToken,
    /// Of the last stream that was opened.
    outbox: Mutex<Option<Arc<Outbox>>>,
}

impl Lane {
    pub(super) const fn new(
        client: PeerClient,
        liveness: Arc<Liveness>,
        stop: CancellationToken,
    ) -> Self {
        Self {
            client,
            liveness,
            stop,
            outbox: Mutex::new(None),
        }
    }

    /// A way for one shard's appends. Opens the stream if there is none.
    #[must_use]
    pub fn pipeline(&self) -> Pipeline {
        let mut last = self.outbox.lock();
        let outbox = match &*last {
            Some(outbox) if outbox.lost().is_none() => outbox,
            Some(_) | None => last.insert(self.open()),
        };
        Pipeline {
            outbox: Arc::clone(outbox),
            turn: Arc::new(Semaphore::new(1)),
        }
    }

    fn open(&self) -> Arc<Outbox> {
        let outbox = Arc::<Outbox>::default();
        let closing = Closing(Arc::clone(&outbox));
        let (client, liveness) = (self.client.clone(), Arc::clone(&self.liveness));
        tokio::spawn(self.stop.clone().run_until_cancelled_owned(async move {
            if let Err(status) = exchange(client, &liveness, &closing.0).await {
                closing.0.close(status.message());
            }
        }));
        outbox
    }
}

/// Fails the pipelines however the stream's task ends.
struct Closing(Arc<Outbox>);

impl Drop for Closing {
    fn drop(&mut self) {
        self.0.close("the stream to the follower has ended");
    }
}

/// Opens the stream, and hands out its answers until it ends.
async fn exchange(
    mut client: PeerClient,
    liveness: &Liveness,
    outbox: &Arc<Outbox>,
) -> Result<(), Status> {
    let sending = Arc::clone(outbox);
    let opening = client.replicate(poll_fn(move |cx| sending.poll_message(cx)));
    let opened = timeout(liveness.allow(OPEN_TIMEOUT), opening).await;
    let opened = opened.unwrap_or_else(|_| Err(Status::unavailable("no stream opened in time")));
    let mut answers = opened
        .inspect_err(|_| liveness.set_entries_fail(true))?
        .into_inner();
    while let Some(message) = answers.message().await? {
        liveness.answered();
        liveness.set_entries_fail(false);
        outbox.take_receipts(&message.receipts);
        outbox.hand_out(message.answers);
    }
    Ok(())
}

/// One shard's appends to one follower.
pub struct Pipeline {
    outbox: Arc<Outbox>,
    turn: Arc<Semaphore>,
}

/// The right to queue an append. A pipeline has one, so that shards take turns, and a slow stream holds one append of
/// each in memory.
pub struct Turn(
    #[expect(dead_code, reason = "it is given back when dropped")] OwnedSemaphorePermit,
);

impl Pipeline {
    /// Returns once its last append has left the queue.
    pub async fn turn(&self) -> Option<Turn> {
        Arc::clone(&self.turn).acquire_owned().await.ok().map(Turn)
    }

    /// Sends entries. The answer fails if the stream is lost: see [`Self::lost`].
    #[must_use]
    pub fn send(
        &self,
        request: pb::AppendRequest,
        turn: Turn,
        on_receipt: Option<OnReceipt>,
    ) -> oneshot::Receiver<pb::AppendResponse> {
        let (answer, answered) = oneshot::channel();
        self.outbox.add(Append {
            request,
            answer,
            on_receipt,
            _turn: turn,
        });
        answered
    }

    /// Tells the follower what is committed, by a request without entries: soon, unless entries follow. The
    /// turn proves that the entries which it speaks of have left.
    pub fn tell(&self, request: pb::AppendRequest, _turn: Turn) {
        self.outbox.add_notice(request);
    }

    /// When the shard's oldest unanswered append last came closer to its answer: it left, or one ahead of it was
    /// answered. None if that has not happened. Looks at all appends ahead, so ask only once it is late.
    #[must_use]
    pub fn moved(&self, shard: ShardId) -> Option<Instant> {
        self.outbox.moved(shard)
    }

    /// Returns once the stream is lost.
    pub async fn closed(&self) {
        self.outbox.closed.cancelled().await;
    }

    /// Why the stream was lost, in words; none while it is not.
    #[must_use]
    pub fn lost(&self) -> Option<String> {
        self.outbox.lost()
    }
}
