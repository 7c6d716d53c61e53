//! The stream on which a node tells a home who waits for its keys, and hears who is served or woken.
//!
//! Invariant: the home keeps nothing of a stream that has ended, and a new stream names all who wait. So a change of
//! leader and a lost connection are the same, and neither loses a wake-up or a reply.

mod serve;

use std::{pin::pin, sync::Arc, time::Duration};

use futures::{StreamExt as _, stream::BoxStream};
use lockstep_model::{
    ShardId, cache::id::CacheKey, codec::encode_versioned, meta::NamespaceRecord,
};
use lockstep_proto::raft::v2::{AwaitCacheKeysRequest as Report, AwaitCacheKeysResponse as Notice};
use tokio::{sync::mpsc, time::sleep};
use tokio_stream::wrappers::ReceiverStream;
use tonic::Status;

pub use self::serve::serve;
use super::{
    coherence::{
        agent::CallError,
        waiters::{Group, Waiter, Wanted, refusal},
    },
    scan,
};
use crate::{error::fault::Fault, service::context::NodeContext};

/// The pause before a stream is opened again, unless a new leader is known sooner.
const PAUSE: Duration = Duration::from_millis(50);
/// How often a node checks whether a stream still has waiters.
const IDLE_PERIOD: Duration = Duration::from_secs(10);

/// What a home sends.
pub type Notices = BoxStream<'static, Result<Notice, Status>>;

/// Queues a client in the shard of its `first` key.
pub(super) fn wait(
    context: &Arc<NodeContext>,
    record: &NamespaceRecord,
    first: Option<&CacheKey>,
    wanted: Wanted,
) -> Result<Waiter, Fault> {
    let directory = context.directory();
    let shard = match first {
        Some(key) => directory.shard_of_cache_key(key, record.definition.one_shard),
        None => directory.shard_of_namespace(record.namespace),
    };
    let waiters = &context.cache.waiters;
    let waiter = waiters.add(context.broker.buffers(), (shard, record), wanted, |group| {
        tokio::spawn(stay_connected(Arc::clone(context), group));
    });
    waiter.ok_or_else(refusal)
}

/// How many clients of all nodes wait in a namespace.
pub(super) async fn count(
    context: &Arc<NodeContext>,
    record: &NamespaceRecord,
) -> Result<u64, Fault> {
    let mut waiters = 0;
    for shard in scan::shards(context, record) {
        let no_reports = ReceiverStream::new(mpsc::channel(1).1);
        let notices = open(context, (shard, record), no_reports).await;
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
async fn exchange(context: &Arc<NodeContext>, group: &Group) {
    let (sender, reports) = mpsc::channel(1);
    let reports = ReceiverStream::new(reports);
    let Some(mut notices) = open(context, (group.shard, &group.record), reports).await else {
        return;
    };
    group.restart();
    let reporting = async { while sender.send(group.next_report().await).await.is_ok() {} };
    let listening = async {
        while let Some(Ok(notice)) = notices.next().await {
            group.hear(notice);
        }
    };
    tokio::select! {
        () = reporting => {}
        () = listening => {}
    }
}

async fn open(
    context: &Arc<NodeContext>,
    (shard, record): (ShardId, &NamespaceRecord),
    reports: ReceiverStream<Report>,
) -> Option<Notices> {
    let leader = context.directory().leader(shard)?;
    let first = Report {
        to: Some(context.peers().addressee(leader, ShardId::META)),
        shard: shard.0,
        record: encode_versioned(record).into(),
        node_id: context.directory().me.0,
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
