//! Follows a shard's changes once for all watches on this node, and wakes those that they concern.
//!
//! A feed reads the history of the replica on this node. It asks the leader if there is none, or if that one lags.
//!
//! Invariant: a shard has a feed for as long as it has a subscription. A feed never waits for a watch.

use std::{
    collections::{BTreeMap, btree_map::Entry},
    sync::Arc,
    time::Duration,
};

use bytes::Bytes;
use futures::future::join_all;
use lockstep_model::{CacheRefusal, LogIndex, ShardId, cache::id::NamespaceId, page::MAX_PAGE};
use parking_lot::Mutex;
use tokio::{sync::Notify, time::Instant};
use tokio_util::sync::CancellationToken;

use super::{
    POLL, ask,
    index::{Index, Round, WatchId},
};
use crate::{
    error::{fault::Fault, reason::Reason},
    service::context::NodeContext,
};

/// How long a replica on this node is believed that has no news: it may be cut off.
const TRUST: Duration = Duration::from_secs(3);

/// The feeds of a node. Cheap to clone.
#[derive(Clone)]
pub(in crate::service::cache) struct Feeds {
    /// Locked before any index.
    shards: Arc<Mutex<BTreeMap<ShardId, Arc<Mutex<Index>>>>>,
    stop: CancellationToken,
}

/// A watch's place in the index of a shard, until it is dropped.
pub(super) struct Subscription {
    pub(super) shard: ShardId,
    index: Arc<Mutex<Index>>,
    id: WatchId,
    wake: Arc<Notify>,
}

struct Feed {
    context: Arc<NodeContext>,
    shard: ShardId,
    index: Arc<Mutex<Index>>,
    /// When the leader last answered.
    answered: Instant,
    /// The leader's position at the last check. A replica that has not reached it a round later lags.
    confirmed: LogIndex,
}

impl Feeds {
    /// None yet. All end when `stop` is cancelled.
    pub(in crate::service::cache) fn new(stop: CancellationToken) -> Self {
        let shards = Arc::default();
        Self { shards, stop }
    }

    /// Follows a prefix in a shard, from after an entry. The shard's leader has just given `present` as its position.
    pub(super) fn subscribe(
        &self,
        context: &Arc<NodeContext>,
        (shard, present): (ShardId, LogIndex),
        keys: (NamespaceId, Bytes),
        after: LogIndex,
    ) -> Subscription {
        let mut shards = self.shards.lock();
        let index = match shards.entry(shard) {
            Entry::Occupied(entry) => Arc::clone(entry.get()),
            Entry::Vacant(entry) => {
                let index = Arc::new(Mutex::new(Index::new(present)));
                let feed = Feed {
                    context: Arc::clone(context),
                    shard,
                    index: Arc::clone(&index),
                    answered: Instant::now(),
                    confirmed: present,
                };
                let following = Box::pin(feed.run(self.clone()));
                tokio::spawn(self.stop.clone().run_until_cancelled_owned(following));
                Arc::clone(entry.insert(index))
            }
        };
        let wake = Arc::new(Notify::new());
        let id = index.lock().add(keys, after, Arc::clone(&wake));
        // Only now may the feed find its index empty, and retire.
        drop(shards);
        Subscription {
            shard,
            index,
            id,
            wake,
        }
    }

    /// Removes a shard's feed if it has no subscription. True if so.
    fn retire(&self, shard: ShardId) -> bool {
        let mut shards = self.shards.lock();
        let is_unused = shards.get(&shard).is_none_or(|it| it.lock().is_empty());
        if is_unused {
            shards.remove(&shard);
        }
        is_unused
    }
}

impl Subscription {
    /// Waits until its keys may have changed: after this entry.
    pub(super) async fn changed(&self) -> Result<LogIndex, Fault> {
        loop {
            let due = self.index.lock().due(self.id);
            if let Some(due) = due {
                return due;
            }
            self.wake.notified().await;
        }
    }

    /// About what the rows of its next page take in memory.
    pub(super) fn next_page_bytes(&self) -> usize {
        self.index.lock().next_page_bytes(self.id)
    }

    /// Its changes up to this entry were sent.
    pub(super) fn set_reported(&self, to: LogIndex) {
        self.index.lock().set_reported(self.id, to);
    }

    /// The entry up to which it has nothing left to send.
    pub(super) fn position(&self) -> LogIndex {
        self.index.lock().position_of(self.id)
    }
}

impl Drop for Subscription {
    fn drop(&mut self) {
        self.index.lock().remove(self.id);
    }
}

impl Feed {
    async fn run(mut self, feeds: Feeds) {
        let mut has_more = false;
        loop {
            if !has_more {
                self.context.router.ticks.sleep(POLL).await;
            }
            if feeds.retire(self.shard) {
                return;
            }
            has_more = false;
            if !self.read_replica() {
                has_more = self.ask_leader().await;
            } else if self.answered.elapsed() + POLL >= TRUST {
                // One round early, which the replica gets to catch up.
                self.confirm().await;
            }
        }
    }

    /// Advances the index by the replica on this node. False if there is none, it lags, or its history is too short.
    fn read_replica(&self) -> bool {
        let Some(home) = self.context.cache.homes.get(self.shard) else {
            return false;
        };
        let from = self.index.lock().position();
        let mut gone = self.index.lock().namespaces();
        let changed = home.store(|store| {
            gone.retain(|namespace| store.is_gone(*namespace));
            store.changed_keys(from)
        });
        let Some((to, keys)) = changed.flatten().filter(|(to, _)| *to >= self.confirmed) else {
            return false;
        };
        for namespace in gone {
            self.fail(namespace, CacheRefusal::NamespaceGone { namespace }.into());
        }
        self.index.lock().advance(&Round {
            to,
            keys,
            unknown: Vec::new(),
            last_covered: None,
        });
        true
    }

    /// Asks the leader for its position.
    async fn confirm(&mut self) {
        let namespaces = self.index.lock().namespaces();
        let Some(&namespace) = namespaces.first() else {
            return;
        };
        let answer = ask(&self.context, self.shard, namespace, &[], None).await;
        match answer {
            Ok((to, _)) => (self.confirmed, self.answered) = (to, Instant::now()),
            Err(fault) => self.fail(namespace, fault),
        }
    }

    /// Advances the index by the leader's history, with one query for each namespace. True if a page was full.
    async fn ask_leader(&mut self) -> bool {
        let from = self.index.lock().position();
        let (scopes, last) = self.index.lock().scopes();
        let (context, shard) = (&*self.context, self.shard);
        let mut asked = Vec::new();
        for (namespace, prefix) in scopes {
            asked.push(async move {
                let answer = ask(context, shard, namespace, &prefix, Some(from)).await;
                (namespace, answer)
            });
        }
        let (mut ends, mut keys, mut unknown) = (Vec::new(), Vec::new(), Vec::new());
        let mut has_more = false;
        for (namespace, answer) in join_all(asked).await {
            match answer {
                Ok((to, Some(rows))) => {
                    ends.push(to);
                    has_more |= rows.len() >= MAX_PAGE as usize;
                    keys.extend(rows.into_iter().map(|((key, _), _)| key));
                }
                Ok((to, None)) => {
                    ends.push(to);
                    unknown.push(namespace);
                }
                Err(fault) => self.fail(namespace, fault),
            }
        }
        let Some(to) = ends.into_iter().min() else {
            return false;
        };
        self.answered = Instant::now();
        self.index.lock().advance(&Round {
            to,
            keys,
            unknown,
            last_covered: Some(last),
        });
        has_more
    }

    /// Ends the watches that a failed query about a namespace concerns.
    fn fail(&self, namespace: NamespaceId, fault: Fault) {
        let only = (fault.reason == Reason::NamespaceGone).then_some(namespace);
        self.index.lock().fail(only, fault);
    }
}
