//! What all queues hold, in one table, so that the deepest or oldest can be found among thousands. A page in name order
//! does not need the table: see [`page`].
//!
//! Invariants: the table is made only when somebody looks, and once for all who do. Between two tables there is a
//! [`REST`] times as long pause as it took to make one, so looking costs at most a hundredth of a processor here. A
//! shard that does not answer is named, and what it holds is missing.

pub(super) mod page;

use std::{
    cmp::Reverse,
    collections::BTreeMap,
    sync::Arc,
    time::{Duration, Instant},
};

use futures::future::join_all;
use lockstep_model::{
    Answer, MetaAnswer, MetaQuery, Query, QueueAnswer, QueueQuery, ShardId, ShardTime,
    meta::QueueRecord,
    page::MAX_PAGE,
    queue::{id::QueueId, query::PartitionView},
};
use parking_lot::Mutex;
use serde::{Deserialize, Serialize};
use tokio::time::timeout;

use crate::{
    cluster::router::{RouteError, Router},
    service::queues::dead_letter_counts,
};

/// For how long a table is shown at least.
const FRESH: Duration = Duration::from_millis(1_500);
/// How much longer than making a table the pause after it is.
const REST: u32 = 100;
/// The most that a queue adds to that pause: waiting for a leader is no work, and must not freeze the table.
const REST_PER_ROW: Duration = Duration::from_millis(1);
/// How long a shard may take to tell of its queues.
const SHARD_LIMIT: Duration = Duration::from_secs(2);
/// Nobody waits for a new table of more queues: they get the old one, with its age, while the next is made.
const MAX_AWAITED_ROWS: usize = 500;
/// Most rows of a page.
const MAX_ROWS: usize = 200;

/// The last table.
#[derive(Default)]
pub(super) struct Holdings {
    last: Mutex<Option<Arc<Table>>>,
    /// Held while a table is made.
    making: Arc<tokio::sync::Mutex<()>>,
}

/// What somebody wants to see.
#[derive(Debug, Default, Deserialize)]
#[serde(default, rename_all = "camelCase", deny_unknown_fields)]
pub(super) struct Asked {
    /// Only queues whose names begin so.
    pub(super) prefix: String,
    order: Order,
    /// How many rows come before the page.
    skip: usize,
    /// At most [`MAX_ROWS`].
    rows: usize,
}

/// What comes first: the first names, or else the greatest numbers.
#[derive(Clone, Copy, Debug, Default, Deserialize)]
#[serde(rename_all = "camelCase")]
enum Order {
    #[default]
    Name,
    Ready,
    InFlight,
    Delayed,
    Dead,
    OldestAgeMs,
    Consumers,
}

/// All queues at one time.
pub(super) struct Table {
    at: Instant,
    took: Duration,
    /// By name.
    rows: Vec<Row>,
    silent_shards: Vec<u32>,
}

#[derive(Clone, Debug, Default, Serialize)]
#[serde(rename_all = "camelCase")]
struct Row {
    name: String,
    partitions: u32,
    paused: bool,
    #[serde(flatten)]
    holding: Holding,
}

/// What a queue holds, or several.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize)]
#[serde(rename_all = "camelCase")]
struct Holding {
    ready: u64,
    in_flight: u64,
    delayed: u64,
    /// With the dead letters of other queues, which are also ready or delayed.
    dead: u64,
    moving: u64,
    bytes: u64,
    consumers: u64,
    oldest_age_ms: u64,
    /// Since the queue was created.
    published: u64,
    /// Since the queue was created.
    acknowledged: u64,
}

/// A page of the table.
#[derive(Debug, Serialize)]
#[serde(rename_all = "camelCase")]
pub(super) struct Page {
    rows: Vec<Row>,
    /// How many queues have names that begin as asked.
    found: usize,
    /// What these hold together.
    all: Holding,
    silent_shards: Vec<u32>,
    age_ms: u64,
}

impl Holdings {
    /// A table that is fresh enough.
    ///
    /// # Errors
    /// If the meta shard, which knows the names, does not answer.
    pub(super) async fn table(
        self: &Arc<Self>,
        router: &Arc<Router>,
    ) -> Result<Arc<Table>, RouteError> {
        let last = self.last.lock().clone();
        let Some(large) = last.filter(|table| table.rows.len() > MAX_AWAITED_ROWS) else {
            let _making = self.making.lock().await;
            return self.renew(router).await;
        };
        if let Ok(making) = Arc::clone(&self.making).try_lock_owned() {
            let (holdings, router) = (Arc::clone(self), Arc::clone(router));
            tokio::spawn(async move {
                if let Err(error) = holdings.renew(&router).await {
                    tracing::debug!(%error, "the console keeps its old table of queues");
                }
                drop(making);
            });
        }
        Ok(large)
    }

    async fn renew(&self, router: &Router) -> Result<Arc<Table>, RouteError> {
        let last = self.last.lock().clone();
        if let Some(table) = last.filter(|table| table.at.elapsed() < table.life()) {
            return Ok(table);
        }
        let table = Arc::new(Table::make(router).await?);
        *self.last.lock() = Some(Arc::clone(&table));
        Ok(table)
    }
}

impl Table {
    /// For how long it is shown.
    fn life(&self) -> Duration {
        let rows = u32::try_from(self.rows.len()).unwrap_or(u32::MAX);
        (self.took * REST).min(REST_PER_ROW * rows).max(FRESH)
    }

    async fn make(router: &Router) -> Result<Self, RouteError> {
        let began = Instant::now();
        let rows = Mutex::new(names(router).await?);
        let shards = router.directory().data_shards();
        let shards = shards.map(|shard| {
            let telling = add_shard(router, shard, &rows);
            async move {
                let told = timeout(SHARD_LIMIT, telling).await;
                (!matches!(told, Ok(Ok(())))).then_some(shard.0)
            }
        });
        let silent = join_all(shards).await;
        let mut rows: Vec<Row> = rows.into_inner().into_values().collect();
        rows.sort_unstable_by(|one, other| one.name.cmp(&other.name));
        Ok(Self {
            at: Instant::now(),
            took: began.elapsed(),
            rows,
            silent_shards: silent.into_iter().flatten().collect(),
        })
    }

    /// The rows that were asked for, of those that the caller may see.
    pub(super) fn page(&self, asked: &Asked, may_see: impl Fn(&str) -> bool) -> Page {
        let prefix = asked.prefix.as_str();
        let found = self
            .rows
            .iter()
            .filter(|row| row.name.starts_with(prefix) && may_see(&row.name));
        let mut found: Vec<&Row> = found.collect();
        let mut all = Holding::default();
        for row in &found {
            all.add(&row.holding);
        }
        let by = asked.order;
        // Stable: queues that hold the same stay in the order of their names.
        found.sort_by_key(|row| Reverse(by.key(&row.holding)));
        let rows = found.iter().skip(asked.skip);
        let rows = rows.take(asked.rows.min(MAX_ROWS));
        Page {
            rows: rows.map(|row| (*row).clone()).collect(),
            found: found.len(),
            all,
            silent_shards: self.silent_shards.clone(),
            age_ms: u64::try_from(self.at.elapsed().as_millis()).unwrap_or(u64::MAX),
        }
    }
}

impl Row {
    fn empty(record: &QueueRecord) -> Self {
        Self {
            name: record.name.as_str().to_owned(),
            partitions: record.definition.partitions,
            paused: record.definition.paused,
            holding: Holding::default(),
        }
    }
}

impl Order {
    const fn key(self, holding: &Holding) -> u64 {
        match self {
            Self::Name => 0,
            Self::Ready => holding.ready,
            Self::InFlight => holding.in_flight,
            Self::Delayed => holding.delayed,
            Self::Dead => holding.dead,
            Self::OldestAgeMs => holding.oldest_age_ms,
            Self::Consumers => holding.consumers,
        }
    }
}

impl Holding {
    fn of(partition: &PartitionView, now: ShardTime) -> Self {
        let PartitionView { counts, totals, .. } = partition;
        Self {
            ready: counts.ready,
            in_flight: counts.leased,
            delayed: counts.delayed,
            // Those that wait for room in another queue are dead letters too.
            dead: counts.dead + counts.moving,
            moving: counts.moving,
            bytes: counts.bytes,
            consumers: counts.consumers,
            oldest_age_ms: partition.oldest.map_or(0, |oldest| now.since(oldest).0),
            published: totals.published,
            acknowledged: totals.acked,
        }
    }

    /// A consumer attaches to every partition, and counts once.
    fn add_partition(&mut self, partition: &Self) {
        let consumers = self.consumers.max(partition.consumers);
        self.add(partition);
        self.consumers = consumers;
    }

    fn add(&mut self, other: &Self) {
        self.ready += other.ready;
        self.in_flight += other.in_flight;
        self.delayed += other.delayed;
        self.dead += other.dead;
        self.moving += other.moving;
        self.bytes += other.bytes;
        self.consumers += other.consumers;
        self.oldest_age_ms = self.oldest_age_ms.max(other.oldest_age_ms);
        self.published += other.published;
        self.acknowledged += other.acknowledged;
    }
}

/// All queues, holding nothing yet.
async fn names(router: &Router) -> Result<BTreeMap<QueueId, Row>, RouteError> {
    let mut rows = BTreeMap::new();
    let mut after = None;
    loop {
        let limit = MAX_PAGE;
        let query = Query::Meta(MetaQuery::Queues { after, limit });
        let answer = router.query(ShardId::META, query).await?;
        let Answer::Meta(MetaAnswer::Queues(page)) = answer else {
            return Ok(rows);
        };
        after = page.rows.last().map(|record| record.name.clone());
        for record in page.rows {
            rows.insert(record.queue, Row::empty(&record));
        }
        if !page.more || after.is_none() {
            return Ok(rows);
        }
    }
}

/// Adds what one shard holds.
async fn add_shard(
    router: &Router,
    shard: ShardId,
    rows: &Mutex<BTreeMap<QueueId, Row>>,
) -> Result<(), RouteError> {
    let mut after = QueueId(0);
    loop {
        let limit = MAX_PAGE;
        let query = Query::Queue(QueueQuery::List { after, limit });
        let answer = router.query(shard, query).await?;
        let Answer::Queue(QueueAnswer::Queues(page)) = answer else {
            return Ok(());
        };
        let Some(last) = page.last() else {
            return Ok(());
        };
        after = last.queue;
        let queues = page.iter().map(|view| view.queue).collect();
        let received = dead_letter_counts::on_shard(router, shard, queues, None).await?;
        let mut rows = rows.lock();
        for (partition, count) in received {
            if let Some(row) = rows.get_mut(&partition.queue) {
                row.holding.dead += count;
            }
        }
        for view in &page {
            // One that was created or deleted meanwhile is missing once.
            let Some(row) = rows.get_mut(&view.queue) else {
                continue;
            };
            for partition in &view.partitions {
                row.holding.add_partition(&Holding::of(partition, view.now));
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn table(rows: &[(&str, u64, u64)]) -> Table {
        let rows = rows.iter().map(|(name, ready, dead)| Row {
            name: (*name).to_owned(),
            holding: Holding {
                ready: *ready,
                dead: *dead,
                ..Holding::default()
            },
            ..Row::default()
        });
        Table {
            at: Instant::now(),
            took: Duration::ZERO,
            rows: rows.collect(),
            silent_shards: Vec::new(),
        }
    }

    #[test]
    fn a_wait_for_a_leader_does_not_freeze_the_table() {
        let mut table = table(&[("orders", 1, 0)]);
        table.took = SHARD_LIMIT;
        assert_eq!(table.life(), FRESH);
    }

    #[test]
    fn a_consumer_of_all_partitions_counts_once() {
        let partition = Holding {
            consumers: 1,
            ready: 2,
            ..Holding::default()
        };
        let mut queue = partition;
        queue.add_partition(&partition);
        assert_eq!((queue.consumers, queue.ready), (1, 4));
    }

    #[test]
    fn a_page_begins_with_what_is_most() {
        let table = table(&[("a", 1, 0), ("b/1", 5, 0), ("b/2", 7, 1), ("b/3", 7, 0)]);
        let page = |text: &str| {
            let page = table.page(&serde_json::from_str(text).unwrap(), |_| true);
            let names: Vec<_> = page.rows.iter().map(|row| row.name.clone()).collect();
            (names.join(" "), page.found, page.all.ready)
        };
        assert_eq!(page(r#"{"rows":9}"#), ("a b/1 b/2 b/3".to_owned(), 4, 20));
        let deepest = r#"{"rows":2,"prefix":"b/","order":"ready"}"#;
        assert_eq!(page(deepest), ("b/2 b/3".to_owned(), 3, 19));
        let next = r#"{"rows":2,"skip":2,"prefix":"b/","order":"ready"}"#;
        assert_eq!(page(next), ("b/1".to_owned(), 3, 19));
        assert_eq!(page(r#"{"rows":2,"skip":9}"#).0, "");
    }
}
