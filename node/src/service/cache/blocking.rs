//! The stream on which a node tells a home who waits for its keys, and hears who is woken.
//!
//! Invariant: the home keeps nothing of a stream that has ended, and a new stream names all who wait. So a change of
//! leader and a lost connection are the same, and neither loses a wake-up.

use std::{pin::pin, sync::Arc, time::Duration};

use bytes::Bytes;
use futures::{Stream, StreamExt as _, stream::BoxStream};
use lockstep_model::{
    ClusterVersion, ShardId,
    cache::id::{CacheKey, Kind, NamespaceId},
    codec::decode_versioned,
    meta::NamespaceRecord,
};
use lockstep_proto::raft::v1::{
    AwaitCacheKeysRequest as Report, AwaitCacheKeysResponse as Notice, CacheWaiter,
};
use tokio::{
    sync::mpsc,
    time::{Instant, interval, sleep},
};
use tokio_stream::wrappers::ReceiverStream;
use tonic::Status;

use super::{
    coherence::{
        agent::CallError,
        home::Wait,
        waiters::{Group, Waiter},
    },
    scan,
};
use crate::{cluster::router::RouteError, error::fault::Fault, service::context::NodeContext};

/// The pause before a stream is opened again, unless a new leader is known sooner.
const PAUSE: Duration = Duration::from_millis(50);
/// How often a home checks that a stream is still of use. The cost does not depend on the number of sleeping waiters.
const CHECK_PERIOD: Duration = Duration::from_millis(250);
/// How often a node checks whether a stream still has waiters.
const IDLE_PERIOD: Duration = Duration::from_secs(10);
/// Most waiters in one notice.
const MAX_WOKEN: usize = 4_096;

/// What a home sends.
pub type Notices = BoxStream<'static, Result<Notice, Status>>;

/// Queues a client at keys of one shard.
pub(super) fn wait(
    context: &Arc<NodeContext>,
    record: &NamespaceRecord,
    keys: &[CacheKey],
    kind: Kind,
) -> Result<Waiter, Fault> {
    let directory = context.directory();
    let (needed, present) = (ClusterVersion::V4, directory.version());
    if present < needed {
        return Err(RouteError::VersionTooLow { needed, present }.into());
    }
    let shard = match keys.first() {
        Some(key) => directory.shard_of_cache_key(key, record.definition.one_shard),
        None => directory.shard_of_namespace(record.namespace),
    };
    let names = keys.iter().map(|key| Bytes::copy_from_slice(key.name()));
    let waiters = &context.cache.waiters;
    let waiter = waiters.add((shard, record.namespace), names.collect(), kind, |group| {
        tokio::spawn(stay_connected(Arc::clone(context), group));
    });
    waiter.ok_or_else(|| CallError::Busy.into())
}

/// How many clients of all nodes wait in a namespace.
pub(super) async fn count(context: &NodeContext, record: &NamespaceRecord) -> Result<u64, Fault> {
    if context.directory().version() < ClusterVersion::V4 {
        return Ok(0);
    }
    let mut waiters = 0;
    for shard in scan::shards(context, record) {
        let no_reports = ReceiverStream::new(mpsc::channel(1).1);
        let notices = open(context, (shard, record.namespace), no_reports).await;
        let mut notices = notices.ok_or(CallError::NoHome(shard))?;
        // To its end: a connection on which many streams are reset gets closed.
        while let Some(notice) = notices.next().await {
            waiters += notice.map_err(|_| CallError::NoHome(shard))?.waiters;
        }
    }
    Ok(waiters)
}

async fn stay_connected(context: Arc<NodeContext>, group: Arc<Group>) {
    let Some(mut leader) = context.directory().watch_leader(group.shard) else {
        return;
    };
    let mut retired = pin!(async {
        sleep(IDLE_PERIOD).await;
        while !context.cache.waiters.retire(&group) {
            sleep(IDLE_PERIOD).await;
        }
    });
    loop {
        let connected = async {
            Box::pin(exchange(&context, &group)).await;
            sleep(PAUSE).await;
        };
        tokio::select! {
            () = &mut retired => return,
            () = connected => {}
            Ok(()) = leader.changed() => {}
        }
    }
}

/// Runs one stream to its end.
async fn exchange(context: &NodeContext, group: &Group) {
    let (sender, reports) = mpsc::channel(1);
    let reports = ReceiverStream::new(reports);
    let Some(mut notices) = open(context, (group.shard, group.namespace), reports).await else {
        return;
    };
    group.restart();
    let reporting = async { while sender.send(group.next_report().await).await.is_ok() {} };
    let listening = async {
        while let Some(Ok(notice)) = notices.next().await {
            group.wake(&notice.woken);
        }
    };
    tokio::select! {
        () = reporting => {}
        () = listening => {}
    }
}

async fn open(
    context: &NodeContext,
    (shard, namespace): (ShardId, NamespaceId),
    reports: ReceiverStream<Report>,
) -> Option<Notices> {
    let leader = context.directory().leader(shard)?;
    let first = Report {
        to: Some(context.peers().addressee(leader, ShardId::META)),
        shard: shard.0,
        namespace: namespace.0,
        ..Report::default()
    };
    if leader == context.directory().me {
        return serve(context, &first, reports.map(Ok)).ok();
    }
    let address = context.directory().node(leader)?.peer_address;
    let mut client = context.peers().get(leader, &address).ok()?.client();
    let opened = client.await_cache_keys(tokio_stream::once(first).chain(reports));
    Some(opened.await.ok()?.into_inner().boxed())
}

/// Serves a node's stream until either side ends it.
///
/// # Errors
/// If the home is not here.
pub fn serve(
    context: &NodeContext,
    first: &Report,
    mut reports: impl Stream<Item = Result<Report, Status>> + Send + Unpin + 'static,
) -> Result<Notices, Status> {
    let (shard, namespace) = (ShardId(first.shard), NamespaceId(first.namespace));
    let elsewhere = || Status::unavailable("this node does not lead the shard");
    let home = context.cache.homes.get(shard).ok_or_else(elsewhere)?;
    let (waits, mut wakeups) = home.open_wait_stream(namespace).ok_or_else(elsewhere)?;
    let greeting = Notice {
        woken: Vec::new(),
        waiters: home.count_waiters(namespace) as u64,
    };
    let (sender, notices) = mpsc::channel(1);
    tokio::spawn(async move {
        let mut checks = interval(CHECK_PERIOD);
        loop {
            let mut woken = Vec::new();
            tokio::select! {
                report = reports.next() => {
                    let Some(Ok(report)) = report else { return };
                    let now = Instant::now();
                    let waiting = report.waiting.iter().filter_map(|it| decode(namespace, it, now));
                    waits.update(&report.left, waiting.collect());
                }
                _ = wakeups.recv_many(&mut woken, MAX_WOKEN) => {}
                _ = checks.tick() => {
                    if waits.is_stale() {
                        return;
                    }
                    // They go on to the namespace that takes its name.
                    if home.memory(|memory| memory.is_gone(namespace)) == Some(true) {
                        woken = waits.clear();
                    }
                }
            }
            if !woken.is_empty() {
                let notice = Ok(Notice { woken, waiters: 0 });
                if sender.send_timeout(notice, CHECK_PERIOD).await.is_err() {
                    return;
                }
            }
        }
    });
    let notices = tokio_stream::once(Ok(greeting)).chain(ReceiverStream::new(notices));
    Ok(notices.boxed())
}

fn decode(namespace: NamespaceId, waiter: &CacheWaiter, now: Instant) -> Option<(u64, Wait)> {
    let keys = waiter.keys.iter().map(|key| CacheKey::long(namespace, key));
    let since = now.checked_sub(Duration::from_micros(waiter.waited_us));
    let wait = Wait {
        keys: keys.collect::<Result<_, _>>().ok()?,
        kind: decode_versioned(&waiter.kind).ok()?,
        since: since.unwrap_or(now),
    };
    Some((waiter.id, wait))
}
