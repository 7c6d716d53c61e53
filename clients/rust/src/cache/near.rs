//! The near cache: copies of a node's lines in this process.
//!
//! Invariants: the node's events are applied in order; a copy is dropped before it is returned; and no copy outlives
//! the stream that it came on.
//!
//! A miss is an ordinary read. The key is borrowed afterwards, so no caller ever waits for this stream.

mod copies;

use std::{fmt, sync::Arc, time::Duration};

use bytes::Bytes;
use lockstep_model::cache::lender::{CHILD_RENEWAL, MAX_KEYS_AT_ONCE};
use lockstep_proto::cache::v1::BorrowRequest;
use tokio::{
    sync::mpsc,
    task::AbortHandle,
    time::{MissedTickBehavior, interval, sleep},
};
use tokio_stream::wrappers::ReceiverStream;
use tonic::Status;

pub use self::copies::NearCacheStats;
use self::copies::{Copies, Keeper};
use super::entry::CacheEntry;
use crate::{address::Address, client::Client, lease_time::LeaseTime, millis::millis};

/// Keys that wait to be borrowed. One that finds no room is borrowed after its next miss.
const MAX_WANTED: usize = 4 * MAX_KEYS_AT_ONCE;
/// Pause before the same node is asked again: it may refuse near caches for good.
const PAUSE: Duration = Duration::from_secs(1);

/// See the module. Dropping it ends the stream.
pub(super) struct Near {
    copies: Arc<Copies>,
    wanted: mpsc::Sender<Bytes>,
    task: AbortHandle,
}

impl fmt::Debug for Near {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.stats().fmt(f)
    }
}

impl Drop for Near {
    fn drop(&mut self) {
        self.task.abort();
    }
}

impl Near {
    pub(super) fn start(client: Client, namespace: Arc<str>, capacity: usize) -> Self {
        let copies = Arc::new(Copies::new(capacity));
        let (wanted, keys) = mpsc::channel(MAX_WANTED);
        let task = Task {
            client,
            namespace,
            copies: Arc::clone(&copies),
            keys,
        };
        Self {
            copies,
            wanted,
            task: tokio::spawn(task.run()).abort_handle(),
        }
    }

    /// What a key holds, if that is known here for sure.
    pub(super) fn hit(&self, key: &[u8]) -> Option<Option<CacheEntry>> {
        self.copies.hit(LeaseTime::now().millis(), key)
    }

    /// The node has answered a read, and so has the line.
    pub(super) fn missed(&self, key: &[u8], found: Option<&CacheEntry>) {
        if self.copies.would_keep(key, found) {
            let _full = self.wanted.try_send(Bytes::copy_from_slice(key));
        }
    }

    pub(super) fn stats(&self) -> NearCacheStats {
        self.copies.stats()
    }
}

struct Task {
    client: Client,
    namespace: Arc<str>,
    copies: Arc<Copies>,
    keys: mpsc::Receiver<Bytes>,
}

impl Task {
    /// Borrows from whichever node the client's reads go to. A node that falls silent renews no lease: reads miss,
    /// and find another.
    async fn run(mut self) {
        let mut nodes = self.client.cache_pipes().watch_node();
        loop {
            let node = nodes.borrow_and_update().clone();
            let borrowing = async {
                if let Some(node) = node {
                    let ended = self.borrow_from(&node).await;
                    tracing::debug!(%node, ?ended, "the stream of a near cache ended");
                }
                sleep(PAUSE).await;
            };
            tokio::select! {
                () = borrowing => {}
                Ok(()) = nodes.changed() => {}
            }
        }
    }

    async fn borrow_from(&mut self, node: &Address) -> Result<(), Status> {
        let (requests, outgoing) = mpsc::channel(1);
        let mut service = self.client.channels().caches(node);
        let opened = service.borrow(ReceiverStream::new(outgoing)).await?;
        let mut answers = opened.into_inner();
        let mut keeper = Keeper::new(&self.copies);
        let mut renewals = interval(millis(CHILD_RENEWAL.0));
        renewals.set_missed_tick_behavior(MissedTickBehavior::Delay);
        let mut next = BorrowRequest {
            namespace: self.namespace.to_string(),
            ..BorrowRequest::default()
        };
        loop {
            let is_due = next != BorrowRequest::default() || keeper.has_news();
            let room = MAX_KEYS_AT_ONCE - next.keys.len();
            tokio::select! {
                answer = answers.message() => {
                    let Some(answer) = answer? else { return Ok(()) };
                    keeper.want_reads(answer.wants_reads);
                    for event in answer.events {
                        // It may be a new kind of recall.
                        keeper.apply(event.event.ok_or_else(|| Status::unimplemented("an unknown event"))?);
                    }
                }
                _ = renewals.tick() => {
                    next.renew_at_ms = Some(LeaseTime::now().millis());
                    keeper.collect_reads();
                }
                1.. = self.keys.recv_many(&mut next.keys, room) => {}
                Ok(permit) = requests.reserve(), if is_due => {
                    next.returned = keeper.take_returns();
                    next.read = keeper.take_reads();
                    permit.send(std::mem::take(&mut next));
                }
            }
        }
    }
}
