//! The home's end of a node's stream of waiters.
//!
//! Invariant: when the stream ends, the home runs no further command for its waiters.

use std::{sync::Arc, time::Duration};

use bytes::Bytes;
use futures::{Stream, StreamExt as _};
use lockstep_model::{
    NodeId, ShardId,
    cache::{
        id::{CacheKey, NamespaceId},
        store::receipt::{ProgramId, SlotId},
    },
    codec::decode_versioned,
    meta::NamespaceRecord,
};
use lockstep_proto::raft::v2::{CacheServedWaiter, CacheWaiter};
use tokio::{
    sync::mpsc,
    time::{Instant, interval},
};
use tokio_stream::wrappers::ReceiverStream;
use tonic::Status;

use super::{Notice, Notices, Report};
use crate::{
    process::memory::Buffers,
    service::{
        cache::{
            coherence::{
                home::{Blocked, BlockedStream, ShardHome, Signal},
                namespaces::Namespace,
                waiters::{permit, refusal},
            },
            program::refresh,
        },
        context::NodeContext,
        redis::{
            program::codec::strings,
            reply::{Protocol, Reply},
        },
    },
};

/// How often a home checks that a stream is still of use. The cost does not depend on the number of sleeping waiters.
const CHECK_PERIOD: Duration = Duration::from_millis(250);
/// A node that is silent for so long may be frozen or cut off. Its waiters are forgotten, so that no push waits for it.
const MAX_SILENCE: Duration = Duration::from_secs(2);
/// What a waiter's key takes here beside its name: its place in a queue, and among the waiter's keys.
const KEY_BYTES: usize = 256;
/// Most waiters in one notice.
const MAX_WOKEN: usize = 4_096;
/// Bytes of replies after which a notice takes no more.
const MAX_NOTICE_BYTES: usize = 1 << 20;

/// The waiters of one node in one namespace.
struct Served {
    context: Arc<NodeContext>,
    home: Arc<ShardHome>,
    node: NodeId,
    namespace: NamespaceId,
    blocked: BlockedStream,
}

/// Serves a node's stream until either side ends it.
///
/// # Errors
/// If the home is not here, or the first message has no namespace.
pub fn serve(
    context: &Arc<NodeContext>,
    first: &Report,
    reports: impl Stream<Item = Result<Report, Status>> + Send + Unpin + 'static,
) -> Result<Notices, Status> {
    let record = decode_versioned::<NamespaceRecord>(&first.record);
    let record = record.map_err(|bad| Status::invalid_argument(bad.to_string()))?;
    let (shard, namespace) = (ShardId(first.shard), record.namespace);
    let elsewhere = || Status::unavailable("this node does not lead the shard");
    let home = context.cache.homes.get(shard).ok_or_else(elsewhere)?;
    let (blocked, signals) = home.open_blocked_stream(namespace).ok_or_else(elsewhere)?;
    let greeting = Notice {
        waiters: home.count_blocked(namespace) as u64,
        ..Notice::default()
    };
    let served = Served {
        context: Arc::clone(context),
        home,
        node: NodeId(first.node_id),
        namespace,
        blocked,
    };
    let (sender, notices) = mpsc::channel(1);
    tokio::spawn(async move {
        tokio::select! {
            () = served.converse(reports, signals, sender) => {}
            () = served.unblock_due(record) => {}
        }
    });
    let notices = tokio_stream::once(Ok(greeting)).chain(ReceiverStream::new(notices));
    Ok(notices.boxed())
}

impl Served {
    async fn converse(
        &self,
        mut reports: impl Stream<Item = Result<Report, Status>> + Send + Unpin,
        mut signals: mpsc::UnboundedReceiver<Signal>,
        sender: mpsc::Sender<Result<Notice, Status>>,
    ) {
        let (mut checks, mut heard, mut is_confirmed) =
            (interval(CHECK_PERIOD), Instant::now(), false);
        loop {
            tokio::select! {
                report = reports.next() => {
                    let Some(Ok(report)) = report else { return };
                    // A deposed leader would lack the receipts of its successor.
                    is_confirmed = is_confirmed || self.home.confirm().await.is_some();
                    if !is_confirmed {
                        return;
                    }
                    heard = Instant::now();
                    self.update(report, heard);
                }
                Some(signal) = signals.recv() => {
                    let Some(notice) = gather(signal, &mut signals) else { return };
                    // A reply may come from its receipt, as soon as that is applied.
                    if !notice.served.is_empty() && !self.home.await_visible().await {
                        return;
                    }
                    if sender.send_timeout(Ok(notice), CHECK_PERIOD).await.is_err() {
                        return;
                    }
                }
                _ = checks.tick() => {
                    if self.blocked.has_moved() || self.is_silent(heard) {
                        return;
                    }
                    // They go on to the namespace that takes its name.
                    if self.home.store(|store| store.is_gone(self.namespace)) == Some(true) {
                        self.blocked.wake_all();
                    }
                }
            }
        }
    }

    fn is_silent(&self, heard: Instant) -> bool {
        let health = &self.context.router.health;
        let limit = health.allow(MAX_SILENCE, 2);
        heard.elapsed() > limit && health.peer(self.node).is_some_and(|it| it.silence > limit)
    }

    fn update(&self, report: Report, now: Instant) {
        let (named, buffers) = (report.waiting.into_iter(), self.context.broker.buffers());
        let named = named.filter_map(|waiter| decode(buffers, self.namespace, waiter, now));
        self.blocked
            .update(&report.left, &report.connected, named.collect());
    }

    /// Never returns.
    async fn unblock_due(&self, record: NamespaceRecord) {
        let namespace = Arc::new(Namespace::new(record));
        loop {
            let keys = self.blocked.next_due().await;
            self.home.flushed(self.namespace).await;
            if !refresh(&self.context, (self.home.shard(), &namespace), keys.clone()).await {
                self.blocked.wake(&keys);
            }
        }
    }
}

/// A notice of the signals that wait. None if the stream has to end.
fn gather(first: Signal, signals: &mut mpsc::UnboundedReceiver<Signal>) -> Option<Notice> {
    let (mut notice, mut bytes) = (Notice::default(), 0);
    let more = std::iter::from_fn(|| signals.try_recv().ok());
    for signal in std::iter::once(first).chain(more).take(MAX_WOKEN) {
        match signal {
            Signal::Asked(id) => notice.asked.push(id),
            Signal::Woken(id) => notice.woken.push(id),
            Signal::Served(id, reply) => {
                bytes += reply.as_ref().map_or(0, Bytes::len);
                notice.served.push(CacheServedWaiter { id, reply });
            }
            Signal::Refused(id) => {
                let mut reply = Vec::new();
                // Both protocols encode an error alike.
                Reply::Error(refusal().into()).encode(Protocol::Resp2, &mut reply);
                let reply = Some(reply.into());
                notice.served.push(CacheServedWaiter { id, reply });
            }
            Signal::InDoubt => return None,
        }
        if bytes >= MAX_NOTICE_BYTES {
            break;
        }
    }
    Some(notice)
}

fn decode(
    buffers: &Buffers,
    namespace: NamespaceId,
    waiter: CacheWaiter,
    now: Instant,
) -> Option<Blocked> {
    let command = waiter.command?;
    let bytes = command.code.len() + command.cohort.len();
    let permit = || permit(buffers, &waiter.keys, KEY_BYTES, bytes);
    let since = now.checked_sub(Duration::from_micros(waiter.waited_us));
    let mut blocked = Blocked {
        id: waiter.id,
        program: ProgramId {
            slot: SlotId(command.slot),
            sequence: command.sequence,
        },
        keys: Vec::new(),
        code: Bytes::new(),
        permit: (!waiter.is_leaving).then(permit).flatten(),
        since: since.unwrap_or(now),
        is_leaving: waiter.is_leaving,
    };
    if blocked.permit.is_some() {
        // Copies, or one waiter would keep its whole message in memory.
        blocked.code = Bytes::copy_from_slice(&command.code);
        let cohorts = strings(&mut Bytes::copy_from_slice(&command.cohort))?;
        blocked.keys.reserve_exact(waiter.keys.len());
        for (name, cohort) in waiter.keys.iter().zip(cohorts.iter().cycle()) {
            let key = CacheKey::long(namespace, name).ok()?;
            blocked.keys.push((key, cohort.clone()));
        }
    }
    Some(blocked)
}
