//! Following the keys of a prefix.
//!
//! Invariant: the cursor never passes an event that is neither delivered nor queued, so another node can go on from it.

use std::{collections::VecDeque, time::Duration};

use bytes::Bytes;
use lockstep_proto::cache::v1::{WatchRequest, WatchResponse};
use tokio::{
    sync::mpsc,
    task::AbortHandle,
    time::{sleep, timeout},
};
use tonic::{Status, Streaming};

use super::{Cache, CacheEntry, CollectionInfo, CollectionSummary, entry::from_wire};
use crate::{
    backoff,
    client::Client,
    error::{Disposition, RequestError, ServerError},
    placement::Key,
};

/// A node speaks every second. After so long without a word, the watch moves to another.
const SILENCE: Duration = Duration::from_secs(5);

/// What a [`CacheWatch`] reports.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum CacheEvent {
    /// A key was written or touched.
    Written {
        /// The key.
        key: Bytes,
        /// What it holds. A collection has an empty value: see [`CacheWatch::next_with_collection`].
        entry: CacheEntry,
    },
    /// A key was deleted, or has expired.
    Deleted {
        /// The key.
        key: Bytes,
    },
    /// Some changes are no longer known: read the keys again. The watch goes on.
    Missed,
}

type Change = (CacheEvent, Option<CollectionSummary>);

/// The changes of a prefix; created by [`Cache::watch`]. Dropping it ends the watch.
#[derive(Debug)]
pub struct CacheWatch {
    events: mpsc::Receiver<Result<Change, RequestError>>,
    task: AbortHandle,
}

impl Drop for CacheWatch {
    fn drop(&mut self) {
        self.task.abort();
    }
}

impl Cache {
    /// Follows the keys that begin with a prefix, from when this returns, across failures of nodes.
    ///
    /// Changes coalesce: an event shows a key's latest committed state, never an older one than the event before, and
    /// may repeat it. Events of different keys come in any order.
    ///
    /// # Errors
    /// If the prefix is too long, there is no such namespace, or the cluster does not answer.
    pub async fn watch(&self, prefix: impl AsRef<[u8]>) -> Result<CacheWatch, RequestError> {
        let mut follower = Follower {
            client: self.client.clone(),
            request: WatchRequest {
                namespace: self.namespace.to_string(),
                prefix: Bytes::copy_from_slice(prefix.as_ref()),
                cursor: Bytes::new(),
            },
            stream: None,
            events: VecDeque::new(),
        };
        follower.open().await?;
        let (sender, events) = mpsc::channel(1);
        // In a task, so that a caller who cancels `next` does not cancel the search for another node.
        let task =
            tokio::spawn(async move { while sender.send(follower.next().await).await.is_ok() {} });
        Ok(CacheWatch {
            events,
            task: task.abort_handle(),
        })
    }
}

impl CacheWatch {
    /// Waits for the next event. Cancel safe.
    ///
    /// # Errors
    /// If the namespace is deleted, the right to read it is lost, or no node answers within the request timeout.
    /// Call it again to go on from the same place.
    pub async fn next(&mut self) -> Result<CacheEvent, RequestError> {
        Ok(self.next_with_summary().await?.0)
    }

    /// As [`Self::next`], with the kind and length of a collection that was written, unless it is a stream.
    ///
    /// # Errors
    /// As [`Self::next`].
    pub async fn next_with_collection(
        &mut self,
    ) -> Result<(CacheEvent, Option<CollectionInfo>), RequestError> {
        let (event, summary) = self.next_with_summary().await?;
        Ok((event, summary.and_then(|it| it.info)))
    }

    /// As [`Self::next_with_collection`], for streams too.
    ///
    /// # Errors
    /// As [`Self::next`].
    pub async fn next_with_summary(
        &mut self,
    ) -> Result<(CacheEvent, Option<CollectionSummary>), RequestError> {
        self.events
            .recv()
            .await
            .ok_or_else(|| RequestError::Unreachable {
                after: Duration::ZERO,
                last: "the runtime in which the watch began has ended".to_owned(),
            })?
    }
}

struct Follower {
    client: Client,
    request: WatchRequest,
    stream: Option<Streaming<WatchResponse>>,
    /// The rest of one message.
    events: VecDeque<Change>,
}

impl Follower {
    async fn next(&mut self) -> Result<Change, RequestError> {
        let mut failures = 0_u32;
        loop {
            if let Some(event) = self.events.pop_front() {
                return Ok(event);
            }
            let Some(mut stream) = self.stream.take() else {
                failures = failures.saturating_add(1);
                sleep(backoff::pause(failures)).await;
                self.open().await?;
                continue;
            };
            match timeout(SILENCE, stream.message()).await {
                Ok(Ok(Some(message))) => {
                    failures = 0;
                    self.accept(message, stream);
                }
                Ok(Err(status)) => {
                    let error = ServerError::from_status(&status);
                    if !matches!(error.disposition(), Disposition::Retry) {
                        return Err(error.into());
                    }
                }
                Ok(Ok(None)) | Err(_) => {}
            }
        }
    }

    /// Opens a stream at any node, and reads its first message, which has the cursor.
    async fn open(&mut self) -> Result<(), RequestError> {
        let (client, request) = (&self.client, &self.request);
        let opened = client.call(&Key::Any, |address| async move {
            let mut service = client.channels().caches(&address);
            let mut stream = service.watch(request.clone()).await?.into_inner();
            let first = stream.message().await?;
            let first = first.ok_or_else(|| Status::unavailable("the node ended the watch"))?;
            Ok((first, stream))
        });
        let (first, stream) = opened.await?;
        self.accept(first, stream);
        Ok(())
    }

    fn accept(&mut self, message: WatchResponse, stream: Streaming<WatchResponse>) {
        let written = message.written.into_iter().map(|row| {
            let collection = CollectionSummary::of(&row);
            let (key, value, version) = (row.key, row.value, from_wire(row.version));
            let entry = CacheEntry { value, version };
            (CacheEvent::Written { key, entry }, collection)
        });
        let deleted = message
            .deleted
            .into_iter()
            .map(|key| CacheEvent::Deleted { key });
        let missed = message.missed.then_some(CacheEvent::Missed);
        let others = deleted.chain(missed).map(|event| (event, None));
        self.events.extend(written.chain(others));
        self.request.cursor = message.cursor;
        self.stream = Some(stream);
    }
}
