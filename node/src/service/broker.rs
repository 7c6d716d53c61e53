//! What the Redis ports of all nodes share in memory: published messages, subscriptions, the sources of scripts, and what
//! clients hear about keys.
//!
//! Each change is an event. A node applies its own at once and appends them to its `backlog`, from which a `link` sends
//! them to each peer. See `docs/internals/pubsub.md`.
//!
//! Invariant: a peer applies a node's events in order and at most once. If it misses a message, it closes the subscribers
//! that should have had it.

mod backlog;
pub mod glob;
mod keyspace;
pub mod link;
mod mailbox;
mod notifications;
mod order;
mod patterns;
mod scope;
mod scripts;
mod state;
mod subscribing;
mod subscriptions;
mod tracking;

use std::{
    collections::BTreeSet,
    sync::{
        Arc,
        atomic::{AtomicBool, Ordering::SeqCst},
    },
    time::{Duration, Instant},
};

use bytes::Bytes;
use lockstep_model::NodeId;
use lockstep_proto::raft::v2::{self as pb, broker_event::Event};
use parking_lot::Mutex;
use tokio::{
    sync::{Notify, OwnedSemaphorePermit, Semaphore},
    task::{spawn_blocking, yield_now},
    time::timeout,
};

pub use self::{
    mailbox::{Closed, Content, Delivery, Mailbox},
    notifications::{Classes, Notifier},
    patterns::{Candidates, MAX_WORKER_STEPS},
    scope::{DatabaseId, Databases, Scope, TenantId},
    scripts::{MAX_SOURCE_BYTES, Sha},
    subscriptions::{Kind, MAX_SUBSCRIPTION_BYTES, Topic},
    tracking::{Invalidation, MAX_PREFIXES, Tracker},
};
use self::{
    state::State,
    subscriptions::{Counts, MAX_WORKER_TOPICS, Matches},
};
use crate::{
    net::directory::Directory,
    process::{
        blocking::block_in_place_if,
        long_lock::LongMutex,
        memory::{BufferCharge, Buffers},
    },
    telemetry::metrics,
};

/// How long a client waits for a peer. Nobody waits for that peer again until it has caught up, and answers quickly.
const PEER_WAIT: Duration = Duration::from_secs(1);
/// How many times as long a publisher waits for a majority: less than a node waits for a program.
const MAJORITY_WAITS: u32 = 5;
/// Events whose clients wait for the peers. Less than the backlog holds, so that load alone drops nothing.
const MAX_AWAITED_BYTES: usize = backlog::MAX_BYTES / 2;
/// Messages whose patterns are matched on threads of their own at once. More would starve the runtime's workers.
const MAX_HEAVY_MATCHES: usize = 2;
/// The matches of a batch of messages are charged to the pool in such steps, so few are never refused.
const MATCHES_STEP_BYTES: usize = 256 << 10;

/// A message to publish.
#[derive(Clone, Debug)]
pub struct Message {
    /// A channel or a shard channel.
    pub topic: Topic,
    /// Its content.
    pub payload: Bytes,
    /// True if its database has published it, and no client.
    pub is_notification: bool,
}

/// The connection that has published a message.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Origin {
    /// Its id.
    pub client: u64,
    /// Greater for each of its later batches.
    pub serial: u64,
}

impl Message {
    /// Its form between nodes.
    #[must_use]
    pub fn encode(self, from: Scope, origin: Option<Origin>) -> pb::BrokerMessage {
        pb::BrokerMessage {
            topic: Some(self.topic.encode(from)),
            payload: self.payload,
            order: origin.map(|origin| pb::BrokerOrder {
                client: origin.client,
                serial: origin.serial,
                ..pb::BrokerOrder::default()
            }),
        }
    }
}

/// Events that have their place in this node's order, and that a client is yet to wait for.
pub struct Broadcast {
    /// The number after the last.
    end: u64,
    needs_majority: bool,
    _room: Option<OwnedSemaphorePermit>,
}

/// Messages may or may not reach their subscribers.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[error("most nodes have not confirmed the message, so it may or may not be delivered")]
pub struct Unconfirmed;

/// See the module.
pub struct Broker {
    state: LongMutex<State>,
    /// Wakes the links.
    work: Notify,
    /// Wakes the clients that wait for peers.
    progress: Notify,
    room: Arc<Semaphore>,
    heavy_matches: Semaphore,
    /// The turn of [`Self::in_turn`].
    heavy_changes: Semaphore,
    /// How many subscriptions [`Self::abandon`] has ended since it last waited for the peers.
    abandoned: tokio::sync::Mutex<usize>,
    /// [`Self::send`] keeps it up to date.
    has_listeners: AtomicBool,
    /// [`PEER_WAIT`], and more on a slow cluster. The links keep it up to date.
    peer_wait: Mutex<Duration>,
    buffers: Buffers,
}

impl Broker {
    /// One without subscribers and scripts.
    #[must_use]
    pub fn new(directory: &Directory, buffers: Buffers) -> Self {
        let nodes = directory.nodes().into_iter().map(|record| record.node);
        Self::among(directory.me, nodes, buffers)
    }

    fn among(me: NodeId, nodes: impl IntoIterator<Item = NodeId>, buffers: Buffers) -> Self {
        Self {
            state: LongMutex::new(State::new(me, nodes, buffers.clone())),
            work: Notify::new(),
            progress: Notify::new(),
            room: Arc::new(Semaphore::new(MAX_AWAITED_BYTES)),
            heavy_matches: Semaphore::new(MAX_HEAVY_MATCHES),
            heavy_changes: Semaphore::new(1),
            abandoned: tokio::sync::Mutex::default(),
            has_listeners: AtomicBool::new(false),
            peer_wait: Mutex::new(PEER_WAIT),
            buffers,
        }
    }

    /// The pool that its mailboxes are charged to.
    pub const fn buffers(&self) -> &Buffers {
        &self.buffers
    }

    /// Returns once the messages are in their subscribers' mailboxes, on every node that answers.
    ///
    /// # Errors
    /// As [`Self::confirm`].
    pub async fn publish(&self, messages: Vec<pb::BrokerMessage>) -> Result<(), Unconfirmed> {
        let events = messages.into_iter().map(Event::Message).collect();
        self.confirm(self.broadcast(events).await).await
    }

    /// How many subscriptions in the cluster a message would reach: those to its channel, and those to each pattern
    /// that may match.
    pub fn receivers(&self, from: Scope, channel: &Topic) -> (u64, Candidates<u64>) {
        let (state, mut patterns) = (self.state.lock(), Candidates::new(channel));
        let counts = state.counts();
        let exact = counts
            .map(|counts| counts.receivers(from, channel, &mut patterns))
            .sum();
        (exact, patterns)
    }

    /// Finds this node's patterns that match the messages among the events. It holds neither the lock nor a worker for long.
    ///
    /// The subscribers of matches that do not fit into the pool are closed: their deliveries would not fit either.
    async fn matches(&self, events: Vec<&Event>) -> (Matches, BufferCharge) {
        let (mut matches, mut steps) = (Matches::new(), 0);
        let (mut charge, mut bytes) = (self.buffers.load_charge(), 0);
        for event in events {
            let Event::Message(pb::BrokerMessage {
                topic: Some(topic), ..
            }) = event
            else {
                continue;
            };
            if topic.is_sharded || topic.is_tracking || matches.contains_key(&topic.name) {
                continue;
            }
            let collect = || self.state.lock().subscriptions.candidates(&topic.name);
            let find = |candidates: Candidates<()>| {
                // `collect` would reuse the allocation of all candidates, and keep it for the whole batch.
                let mut found = Vec::new();
                found.extend(candidates.matching().map(|(name, ())| name));
                found
            };
            let candidates = collect();
            let cost = candidates.steps();
            let found: Vec<Bytes> = if cost == 0 {
                continue;
            } else if cost > MAX_WORKER_STEPS {
                // Any number of publishers may wait here.
                drop(candidates);
                let _turn = self.heavy_matches.acquire().await;
                let candidates = collect();
                // It fails only when the runtime stops.
                spawn_blocking(move || find(candidates))
                    .await
                    .unwrap_or_default()
            } else {
                steps += cost;
                find(candidates)
            };
            let total = bytes + found.capacity() * size_of::<Bytes>();
            if charge.grow_now(total - total % MATCHES_STEP_BYTES).is_ok() {
                bytes = total;
                matches.insert(topic.name.clone(), found);
            } else {
                self.state.lock().subscriptions.close_patterns(topic, found);
            }
            if steps > MAX_WORKER_STEPS {
                steps = 0;
                yield_now().await;
            }
        }
        (matches, charge)
    }

    /// How many connections that the viewer sees have subscribed to exactly this, in the cluster.
    pub fn subscribers(&self, viewer: Scope, topic: &Topic) -> u64 {
        let state = self.state.lock();
        state
            .counts()
            .map(|counts| counts.subscribers(viewer, topic))
            .sum()
    }

    /// What connections that the viewer sees have subscribed to, in the cluster.
    pub fn names(&self, viewer: Scope, kind: Kind) -> BTreeSet<Bytes> {
        let state = self.state.lock();
        let is_long = state.counts().map(Counts::len).sum::<usize>() > MAX_WORKER_TOPICS;
        let names = state.counts().flat_map(|counts| counts.names(viewer, kind));
        block_in_place_if(is_long, || names.collect())
    }

    /// A script's source, and the databases in which it was loaded.
    pub fn script(&self, tenant: TenantId, sha: &Sha) -> Option<(Bytes, Databases)> {
        self.state.lock().scripts.get(tenant, sha)
    }

    /// Gives a script to all nodes. One that `is_pinned` is evicted only after all others.
    pub async fn load_script(
        &self,
        tenant: TenantId,
        sha: &Sha,
        source: &[u8],
        databases: Databases,
        is_pinned: bool,
    ) {
        let script = pb::BrokerScript {
            sha: Bytes::copy_from_slice(sha),
            source: Bytes::copy_from_slice(source),
            databases: databases.0,
            is_pinned,
            tenant: tenant.encode(),
        };
        self.share(Event::Script(script)).await;
    }

    /// Has all nodes forget the scripts of the databases that the scope allows.
    pub async fn flush_scripts(&self, scope: Scope) {
        let flush = pb::BrokerFlush {
            databases: scope.allowed.0,
            tenant: scope.tenant.encode(),
        };
        self.share(Event::FlushScripts(flush)).await;
    }

    /// How often this node has seen scripts flushed.
    pub fn script_flushes(&self) -> u64 {
        self.state.lock().scripts.flushes
    }

    async fn share(&self, event: Event) {
        let broadcast = self.broadcast(vec![event]).await;
        self.wait_for_peers(broadcast.end).await;
    }

    /// Applies events here, and starts to send them. It waits only while too much is under way.
    pub async fn broadcast(&self, events: Vec<Event>) -> Broadcast {
        let bytes: usize = events.iter().map(backlog::weight).sum();
        let permits = u32::try_from(bytes.min(MAX_AWAITED_BYTES)).unwrap_or_default();
        let room = Arc::clone(&self.room).acquire_many_owned(permits).await;
        // A keyspace notification that no program has numbered has no order.
        let is_ordered = |it: &Event| matches!(it, Event::Message(it) if it.order.is_some());
        let needs_majority = events.iter().any(is_ordered);
        Broadcast {
            end: self.emit(events).await,
            needs_majority,
            _room: room.ok(),
        }
    }

    /// As [`Self::broadcast`], for events that no client waits for. Returns the number after the last.
    pub async fn emit(&self, events: Vec<Event>) -> u64 {
        let (matches, _charge) = self.matches(events.iter().collect()).await;
        for event in events {
            let mut state = self.state.lock();
            let me = state.me;
            state.apply(me, &event, Instant::now(), &matches);
            state.append(event);
        }
        self.send();
        self.state.lock().backlog.end()
    }

    /// Waits until every peer that answers has the events. Messages must also be on a majority of the nodes, which then
    /// know who lacks them: so they outlive this node, or their loss is reported.
    ///
    /// # Errors
    /// If no majority has them in time.
    pub async fn confirm(&self, broadcast: Broadcast) -> Result<(), Unconfirmed> {
        let (began, peer_wait) = (Instant::now(), *self.peer_wait.lock());
        loop {
            self.wait_for_peers(broadcast.end).await;
            let progress = self.progress.notified();
            if !broadcast.needs_majority || self.state.lock().has_majority(broadcast.end) {
                return Ok(());
            }
            if began.elapsed() > peer_wait * MAJORITY_WAITS {
                return Err(Unconfirmed);
            }
            let _late = timeout(peer_wait, progress).await;
        }
    }

    /// Waits until every peer that answers has this node's events so far, and this node has that peer's snapshot.
    pub async fn sync(&self) {
        let end = self.state.lock().backlog.end();
        self.wait_for_peers(end).await;
    }

    /// Waits only for the snapshots, which a node lacks just after its start.
    pub async fn wait_for_snapshots(&self) {
        self.wait_for_peers(0).await;
    }

    async fn wait_for_peers(&self, end: u64) {
        let synced = async {
            loop {
                let progress = self.progress.notified();
                if self.state.lock().awaited(end).next().is_none() {
                    return;
                }
                progress.await;
            }
        };
        let limit = *self.peer_wait.lock();
        if timeout(limit, synced).await.is_err() {
            metrics::get().redis.peer_timeouts.inc();
            self.state
                .lock()
                .awaited(end)
                .for_each(|peer| peer.is_late = true);
            self.wake();
        }
    }

    /// Follows every change of the state.
    fn send(&self) {
        let mut state = self.state.lock();
        if let Some(has_listeners) = state.tend_listeners() {
            self.has_listeners.store(has_listeners, SeqCst);
        }
        drop(state);
        self.work.notify_waiters();
    }

    /// The same, if clients may have waited for the change.
    fn wake(&self) {
        self.send();
        self.progress.notify_waiters();
    }
}
