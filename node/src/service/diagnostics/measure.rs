//! Finds the sizes in this node's replicas.
//!
//! Invariant: keys and waiters are read in short steps, between which the shard goes on. So the result is no snapshot.

use std::{cmp::Reverse, collections::BTreeMap, time::Duration};

use lockstep_model::{
    Machine, ShardId,
    cache::{
        id::NamespaceId,
        store::{CacheAnswer, CacheQuery, RowRef},
    },
    shard::Shard,
};
use lockstep_proto::{
    diagnostics::v1::{Kind, LargeItem},
    raft::v2 as wire,
};
use tokio::{
    sync::Mutex,
    task::yield_now,
    time::{Instant, sleep, timeout},
};

use super::gather::MAX_RANKED;
use crate::{
    replica::Replica,
    service::{context::NodeContext, recorder::key_prefix},
};

/// How long a search for the largest keys may take, with the wait for its turn. The console waits a little longer.
pub(super) const MAX_SCAN_TIME: Duration = Duration::from_secs(8);
/// The same for all other sizes, which wait only while a shard applies a huge entry, or has millions of waiters.
const MAX_SIZES_TIME: Duration = Duration::from_millis(1_500);
/// Rows that are read under one lock: well below a millisecond.
const STEP_ROWS: usize = 1_024;
/// A search rests for so long after it has worked for so long, so it takes about half a core.
const SHIFT: Duration = Duration::from_millis(2);

/// The sums for each kind and id.
pub(super) type Sums = BTreeMap<(Kind, u64), LargeItem>;

pub(super) const fn add(sum: &mut LargeItem, part: &LargeItem) {
    sum.count += part.count;
    sum.payload_bytes += part.payload_bytes;
    sum.memory_bytes += part.memory_bytes;
}

fn measured(id: u64, kind: Kind, item: LargeItem) -> wire::MeasuredItem {
    let kind = kind.into();
    let item = Some(LargeItem { kind, ..item });
    wire::MeasuredItem { id, item }
}

/// The largest items so far, by descending size.
struct Ranking {
    limit: usize,
    items: Vec<(u64, wire::MeasuredItem)>,
}

impl Ranking {
    fn new(limit: u32) -> Self {
        let (limit, items) = (limit.min(MAX_RANKED) as usize, Vec::new());
        Self { limit, items }
    }

    fn admits(&self, size: u64) -> bool {
        self.items.len() < self.limit || self.items.last().is_some_and(|(last, _)| size > *last)
    }

    fn insert(&mut self, size: u64, item: wire::MeasuredItem) {
        self.items.push((size, item));
        self.items.sort_by_key(|(size, _)| Reverse(*size));
        self.items.truncate(self.limit);
    }

    fn has_name(&self, name: &str) -> bool {
        let mut items = self.items.iter().filter_map(|(_, it)| it.item.as_ref());
        items.any(|item| item.name == name)
    }

    fn into_items(self) -> impl Iterator<Item = wire::MeasuredItem> {
        self.items.into_iter().map(|(_, item)| item)
    }
}

/// None for the meta shard.
async fn read<T>(replica: &Replica, read: impl FnOnce(&Shard) -> T) -> Option<T> {
    let reading = replica.machine.read_with(|machine| match machine {
        Machine::Data(shard) => Some(read(shard)),
        Machine::Meta(_) => None,
    });
    reading.await
}

/// See [`wire::ShardSizesQuestion`].
pub(super) async fn sizes(
    context: &NodeContext,
    asked: &wire::ShardSizesQuestion,
) -> wire::DiagnoseResponse {
    let (mut sums, mut locks) = (Sums::new(), Ranking::new(asked.lock_limit));
    let mut answer = wire::DiagnoseResponse::default();
    let measuring = async {
        for shard in asked.shards.iter().copied().map(ShardId) {
            let Some(replica) = context.replica(shard) else {
                answer.partial = true;
                continue;
            };
            let lock_memory = read(&replica, |shard| add_shard(shard, &mut sums)).await;
            answer.lock_memory_bytes += lock_memory.unwrap_or(0);
            answer.sizes.extend(locks_of_tenants(context, shard));
            if !asked.lock_patterns.is_empty() {
                rank_locks(&replica, &asked.lock_patterns, &mut locks).await;
            }
        }
    };
    let is_late = timeout(MAX_SIZES_TIME, measuring).await.is_err();
    answer.partial |= is_late;
    let sums = sums
        .into_iter()
        .map(|((kind, id), it)| measured(id, kind, it));
    answer.sizes.extend(sums.chain(locks.into_items()));
    answer
}

/// Adds a shard's queues and namespaces, and returns the memory of its locks.
fn add_shard(shard: &Shard, sums: &mut Sums) -> u64 {
    for (queue, bytes) in shard.queues().memory_by_queue() {
        sums.entry((Kind::Queue, queue.0)).or_default().memory_bytes += bytes;
    }
    for (queue, messages, bytes) in shard.queues().messages_by_queue() {
        let sum = sums.entry((Kind::Queue, queue.0)).or_default();
        sum.count += messages;
        sum.payload_bytes += bytes;
    }
    for (namespace, bytes) in shard.cache().memory_by_namespace() {
        let sum = sums.entry((Kind::Namespace, namespace.0)).or_default();
        sum.memory_bytes += bytes;
        let described = shard.cache().query(&CacheQuery::Describe { namespace });
        if let CacheAnswer::Namespace(Some(view)) = described {
            sum.count += view.usage.keys;
            sum.payload_bytes += view.usage.bytes;
        }
    }
    shard.lock_memory()
}

/// By the node's last measurement, because a new one would walk all locks.
fn locks_of_tenants(context: &NodeContext, shard: ShardId) -> Vec<wire::MeasuredItem> {
    let users = context.memory.users();
    let tenants = users.locks_by_shard.get(&shard).into_iter().flatten();
    let items = tenants.map(|(name, bytes)| LargeItem {
        name: name.clone(),
        memory_bytes: *bytes,
        ..LargeItem::default()
    });
    items.map(|item| measured(0, Kind::Tenant, item)).collect()
}

async fn rank_locks(replica: &Replica, patterns: &[String], ranking: &mut Ranking) {
    let is_wanted = |name: &str| {
        patterns.iter().any(|it| match it.strip_suffix('*') {
            Some(prefix) => name.starts_with(prefix),
            None => name == it,
        })
    };
    let mut after = None;
    loop {
        let step = read(replica, |shard| {
            let mut last = None;
            for (wait, name, waiters) in shard.contended_locks(after).take(STEP_ROWS) {
                let (name, count) = (name.as_str(), waiters as u64);
                if ranking.admits(count) && is_wanted(name) && !ranking.has_name(name) {
                    let item = LargeItem {
                        name: name.to_owned(),
                        count,
                        ..LargeItem::default()
                    };
                    ranking.insert(count, measured(0, Kind::Lock, item));
                }
                last = Some(wait);
            }
            last
        });
        after = step.await.flatten();
        if after.is_none() {
            return;
        }
        yield_now().await;
    }
}

/// Looks at every key of some namespaces. `scans` is held meanwhile.
pub(super) async fn largest_keys(
    context: &NodeContext,
    scans: &Mutex<()>,
    asked: &wire::LargestKeysQuestion,
) -> wire::DiagnoseResponse {
    let mut ranking = Ranking::new(asked.limit);
    let scanning = async {
        let _turn = scans.lock().await;
        let (mut is_whole, mut rested) = (true, Instant::now());
        for shard in asked.shards.iter().copied().map(ShardId) {
            let Some(replica) = context.replica(shard) else {
                is_whole = false;
                continue;
            };
            for namespace in asked.namespace_ids.iter().copied().map(NamespaceId) {
                let mut after = Some(Vec::new());
                while let Some(name) = after {
                    let step = |shard: &Shard| rank_keys(shard, namespace, &name, &mut ranking);
                    after = read(&replica, step).await.flatten();
                    if rested.elapsed() >= SHIFT {
                        sleep(SHIFT).await;
                        rested = Instant::now();
                    }
                }
            }
        }
        is_whole
    };
    let is_whole = timeout(MAX_SCAN_TIME, scanning).await.unwrap_or(false);
    wire::DiagnoseResponse {
        sizes: ranking.into_items().collect(),
        partial: !is_whole,
        ..wire::DiagnoseResponse::default()
    }
}

/// Ranks the next keys after a name, which is empty at first. Returns the last one, if more may follow.
fn rank_keys(
    shard: &Shard,
    namespace: NamespaceId,
    after: &[u8],
    ranking: &mut Ranking,
) -> Option<Vec<u8>> {
    let after = Some(after).filter(|name| !name.is_empty());
    for (nth, row) in (1..).zip(shard.cache().scan(namespace, &[], after)) {
        let (count, payload_bytes) = size_of_value(&row);
        if row.has_value() && ranking.admits(payload_bytes) {
            let item = LargeItem {
                key: key_prefix(row.name).to_vec(),
                count,
                payload_bytes,
                ..LargeItem::default()
            };
            ranking.insert(payload_bytes, measured(namespace.0, Kind::Key, item));
        }
        if nth == STEP_ROWS {
            return Some(row.name.to_vec());
        }
    }
    None
}

/// Its elements, and its bytes.
fn size_of_value(row: &RowRef<'_>) -> (u64, u64) {
    match row.collection() {
        Some(collection) => (collection.counted_len() as u64, collection.counted_bytes()),
        None if row.patches().is_some() => (0, row.view().value_bytes()),
        None => (0, row.body.map_or(0, |body| body.length.into())),
    }
}
