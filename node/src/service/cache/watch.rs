//! Following the keys of a prefix, over all shards.
//!
//! Invariants: events come from linearizable reads, one after another for each key, so a key never goes back; and no
//! cursor is sent before the events that it covers.
//!
//! A watch reads a shard's history when the shard's `feed` wakes it. It keeps nothing but its cursor, so a slow client
//! delays nobody, and it goes on under any leader and on any node.

mod cursor;
mod feed;
mod index;

use std::{convert::Infallible, mem::take, sync::Arc, time::Duration};

use bytes::Bytes;
use futures::{StreamExt as _, future::try_join_all, stream::FuturesUnordered};
use lockstep_model::{
    Answer, CacheAnswer, CacheCommand, CacheQuery, CacheRefusal, ClusterId, LogIndex, Query,
    ShardId,
    cache::{
        id::{NamespaceId, NamespaceName},
        store::query::Changes,
    },
    page::{MAX_PAGE, MAX_PAGE_BYTES},
};
use lockstep_proto::cache::v1 as pb;
use tokio::{
    sync::{Semaphore, mpsc},
    time::{Instant, sleep, sleep_until, timeout},
};
use tokio_stream::wrappers::ReceiverStream;
use tokio_util::sync::CancellationToken;
use tonic::{Code, Status};

pub(super) use self::feed::Feeds;
use self::{cursor::Cursor, feed::Subscription};
use super::{
    definitions,
    scan::{Row, check_prefix, entries, row_bytes, value_bytes},
};
use crate::{
    auth::Access,
    error::{fault::Fault, reason::Reason},
    process::memory::BuffersFull,
    service::context::NodeContext,
};

/// How often a shard is checked for changes. The changes of a key in between make one event.
const POLL: Duration = Duration::from_millis(100);
/// How often a client hears from its watch at least.
const HEARTBEAT: Duration = Duration::from_secs(1);
/// A watch whose client has read nothing for so long ends if others lack its room. The client resumes from its cursor.
const STALL: Duration = Duration::from_secs(5);
/// Most watches of a node: each may ask every shard ten times a second. One caller gets half of them.
const MAX_WATCHES: usize = 1_024;
/// Messages that wait for the connection: few, because they hold values.
const MESSAGES_AHEAD: usize = 2;
/// About the most bytes of values that a watch holds for a shard: those being read, the next message, and those that wait.
const MAX_HELD_BYTES: usize = (2 + MESSAGES_AHEAD) * MAX_PAGE_BYTES;
/// How often a shard is asked for its position: the second time it has one, unless its leader changes again.
const MAX_TRIES: usize = 3;

static WATCHES: Semaphore = Semaphore::const_new(MAX_WATCHES);

/// What a client gets.
pub(super) type Messages = ReceiverStream<Result<pb::WatchResponse, Status>>;

struct Watch {
    context: Arc<NodeContext>,
    cluster: ClusterId,
    namespace: NamespaceId,
    prefix: Bytes,
    /// One for each shard.
    subscriptions: Vec<Subscription>,
    messages: mpsc::Sender<Result<pb::WatchResponse, Status>>,
}

/// Begins a watch. It ends with its client, or when `stop` is cancelled.
pub(super) async fn watch(
    access: Access,
    context: Arc<NodeContext>,
    feeds: &Feeds,
    request: pb::WatchRequest,
    stop: CancellationToken,
) -> Result<Messages, Fault> {
    check_prefix(&request.prefix)?;
    let resumed = Cursor::parse(&request.cursor)?;
    let share = access.cache_watch(MAX_WATCHES / 2)?;
    let permit = WATCHES.try_acquire().map_err(|_| {
        let words = "this node serves too many watches of the cache: use another node";
        Fault::new(Code::ResourceExhausted, Reason::Overloaded, words).retriable()
    })?;
    // What this node remembers of the name may be a namespace that was deleted.
    let name = NamespaceName::new(&request.namespace);
    let name = name.map_err(|bad| Fault::invalid("namespace", bad.to_string()))?;
    let namespace = definitions::look_up(&context, &name).await?.namespace;
    // Also when resuming: a node that is cut off refuses, and the client finds another.
    let present = present(&context, namespace).await?;
    let missed = resumed.as_ref().is_some_and(|it| !it.precedes(&present));
    let start = resumed.as_ref().filter(|_| !missed).unwrap_or(&present);
    let mut subscriptions = Vec::new();
    for ((shard, now), after) in present.positions.iter().zip(start.positions.values()) {
        let keys = (namespace, request.prefix.clone());
        subscriptions.push(feeds.subscribe(&context, (*shard, *now), keys, *after));
    }
    let (messages, outgoing) = mpsc::channel(MESSAGES_AHEAD);
    let watch = Watch {
        context,
        cluster: present.origin.0,
        namespace,
        prefix: request.prefix,
        subscriptions,
        messages,
    };
    watch
        .send(pb::WatchResponse {
            missed,
            ..pb::WatchResponse::default()
        })
        .await;
    tokio::spawn(async move {
        watch.serve(stop).await;
        drop((permit, share));
    });
    Ok(ReceiverStream::new(outgoing))
}

/// The cursor after all that is committed now.
async fn present(context: &NodeContext, namespace: NamespaceId) -> Result<Cursor, Fault> {
    let directory = context.directory();
    let positions = directory.data_shards().map(|shard| async move {
        let (to, _) = ask(context, shard, namespace, &[], None).await?;
        Ok::<_, Fault>((shard, to))
    });
    Ok(Cursor {
        origin: (directory.cluster, namespace),
        positions: try_join_all(positions).await?.into_iter().collect(),
    })
}

/// Asks a shard's leader: the next position, and the keys that changed up to there, unless some were missed.
async fn ask(
    context: &NodeContext,
    shard: ShardId,
    namespace: NamespaceId,
    prefix: &[u8],
    after: Option<LogIndex>,
) -> Result<(LogIndex, Option<Vec<Row>>), Fault> {
    for _ in 0..MAX_TRIES {
        let query = Query::Cache(CacheQuery::Changes {
            namespace,
            prefix: prefix.to_vec(),
            after,
        });
        let answer = context.query(shard, query).await?;
        let Answer::Cache(CacheAnswer::Changes { now, changes }) = answer else {
            break;
        };
        match changes {
            Changes::Keys { to, keys } => {
                let rows = keys.into_iter().map(|key| (key, (shard, now)));
                return Ok((to, Some(rows.collect())));
            }
            Changes::Missed { to } => return Ok((to, None)),
            Changes::Gone => return Err(CacheRefusal::NamespaceGone { namespace }.into()),
            // Any command gives it one, and this one only does what is due anyway.
            Changes::NoPosition => drop(
                context
                    .command(shard, CacheCommand::ForgetTraced.into())
                    .await?,
            ),
        }
    }
    let words = format!("shard {shard} has no steady leader: try again");
    Err(Fault::unavailable(Reason::NoLeader, words))
}

/// What a watch holds while it sends these rows.
fn held_bytes(rows: &[Row]) -> usize {
    let values = rows.iter().map(|((_, view), _)| value_bytes(view));
    let largest = values.clone().max().unwrap_or(0);
    let keys: usize = rows.iter().map(|((key, _), _)| row_bytes(key)).sum();
    keys + values.sum::<usize>().min(MAX_HELD_BYTES.max(largest))
}

impl Watch {
    async fn serve(&self, stop: CancellationToken) {
        let mut shards = FuturesUnordered::new();
        for subscription in &self.subscriptions {
            shards.push(self.follow(subscription));
        }
        let fault = tokio::select! {
            Some(Err(fault)) = shards.next() => fault,
            fault = self.beat() => fault,
            () = self.messages.closed() => return,
            () = stop.cancelled() => Fault::unavailable(Reason::ShuttingDown, "this node is stopping: go on at another"),
        };
        drop(shards);
        // A client that does not read hears no reason.
        let _ = self
            .messages
            .send_timeout(Err(fault.into()), HEARTBEAT)
            .await;
    }

    /// Returns if the client has stalled, and has to give way.
    async fn beat(&self) -> Fault {
        let (ticks, buffers) = (self.context.router.ticks, self.context.memory.buffers());
        loop {
            // On a tick, so that the heartbeats of a connection's watches leave together.
            sleep_until(ticks.round_down(Instant::now() + HEARTBEAT, POLL)).await;
            let sent = timeout(STALL, self.send(pb::WatchResponse::default())).await;
            if sent.is_err() && buffers.lacks_room() {
                return BuffersFull.into();
            }
        }
    }

    async fn follow(&self, subscription: &Subscription) -> Result<Infallible, Fault> {
        let (context, shard) = (&*self.context, subscription.shard);
        let buffers = context.memory.buffers();
        loop {
            let after = subscription.changed().await?;
            let page = || ask(context, shard, self.namespace, &self.prefix, Some(after));
            let held = |(_, rows): &(_, Option<Vec<Row>>)| rows.as_deref().map_or(0, held_bytes);
            let estimate = subscription.next_page_bytes();
            let ((to, rows), charge) = buffers.fetch(estimate, page, held).await?;
            let has_more = rows
                .as_ref()
                .is_some_and(|rows| rows.len() >= MAX_PAGE as usize);
            self.tell(rows).await?;
            drop(charge);
            subscription.set_reported(to);
            if !has_more {
                sleep(POLL).await;
            }
        }
    }

    fn cursor(&self) -> Cursor {
        let positions = self.subscriptions.iter();
        Cursor {
            origin: (self.cluster, self.namespace),
            positions: positions.map(|it| (it.shard, it.position())).collect(),
        }
    }

    /// Sends changed keys with their values, or that some were missed.
    async fn tell(&self, rows: Option<Vec<Row>>) -> Result<(), Fault> {
        let mut message = pb::WatchResponse {
            missed: rows.is_none(),
            ..pb::WatchResponse::default()
        };
        let rows = rows.unwrap_or_default();
        let mut entries = entries(&self.context, &rows, false);
        let mut bytes = 0;
        for ((key, _), _) in &rows {
            let entry = entries.next().await.transpose()?.flatten();
            let size = key.name().len() + entry.as_ref().map_or(0, |entry| entry.value.len());
            if bytes > 0 && bytes + size > MAX_PAGE_BYTES {
                self.send(take(&mut message)).await;
                bytes = 0;
            }
            bytes += size;
            match entry {
                Some(entry) => message.written.push(entry),
                None => message.deleted.push(Bytes::copy_from_slice(key.name())),
            }
        }
        if bytes > 0 || message.missed {
            self.send(message).await;
        }
        Ok(())
    }

    async fn send(&self, message: pb::WatchResponse) {
        // If the client is gone, `serve` ends.
        if let Ok(room) = self.messages.reserve().await {
            let cursor = self.cursor().to_bytes();
            room.send(Ok(pb::WatchResponse { cursor, ..message }));
        }
    }
}
