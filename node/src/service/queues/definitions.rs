//! Queues by name.
//!
//! Invariant: what is remembered of a queue only says where to ask: a shard that knows better refuses, and the queue
//! is looked up anew.

use std::{
    collections::BTreeMap,
    sync::{
        Arc, Weak,
        atomic::{AtomicU64, AtomicUsize},
    },
    time::{Duration, Instant},
};

use lockstep_model::{
    Answer, MetaAnswer, MetaQuery, Query, QueueAnswer, QueueQuery, ShardId,
    meta::QueueRecord,
    queue::{
        id::{PartitionNumber, QueueId, QueueName},
        query::QueueView,
        route::{PartitionRing, QueueShards, shard_of_partition},
    },
};
use parking_lot::Mutex;

use crate::{
    cluster::router::Router,
    error::{fault::Fault, reason::Reason},
    process::crowd::Crowd,
    service::recent_map::RecentMap,
};

/// How long a queue is remembered before the meta shard is asked again.
const LIFE: Duration = Duration::from_secs(10);
/// Most queues that a node remembers; beyond, it forgets some and asks anew.
const MAX_REMEMBERED: usize = 10_000;
/// For how long it keeps at least a queue that is not used, for [`Queue::next_partition`].
const IDLE: Duration = Duration::from_secs(300);

/// A queue, and what follows from its definition.
#[derive(Debug)]
pub struct Queue {
    /// As the meta shard has it.
    pub record: QueueRecord,
    /// Where each key belongs.
    pub ring: Arc<PartitionRing>,
    shards: QueueShards,
    /// Producers that this node has told where to go, since it looked the queue up.
    pub(super) located_producers: AtomicU64,
    /// The same of consumers.
    pub(super) located_consumers: AtomicU64,
    /// The partition at which this node's next consumer or receive begins. It outlasts them, and new look-ups.
    pub(super) next_partition: Arc<AtomicUsize>,
    /// The tasks of its consumers on this node. It outlasts new look-ups too.
    pub(super) crowd: Crowd,
}

/// A ring takes 2.4 kB for each partition, and depends only on their number, so queues share it.
fn ring_of(partitions: u32) -> Arc<PartitionRing> {
    static RINGS: Mutex<BTreeMap<u32, Weak<PartitionRing>>> = Mutex::new(BTreeMap::new());
    let known = RINGS.lock().get(&partitions).and_then(Weak::upgrade);
    known.unwrap_or_else(|| {
        let ring = Arc::new(PartitionRing::new(partitions));
        RINGS.lock().insert(partitions, Arc::downgrade(&ring));
        ring
    })
}

impl Queue {
    pub(super) fn new(record: QueueRecord, shards: QueueShards) -> Self {
        Self {
            ring: ring_of(record.definition.partitions),
            record,
            shards,
            located_producers: AtomicU64::new(0),
            located_consumers: AtomicU64::new(0),
            // Nodes that restart often must not favour the first partitions.
            next_partition: Arc::new(AtomicUsize::new(rand::random::<u16>().into())),
            crowd: Crowd::default(),
        }
    }

    /// The shard that has a partition.
    #[must_use]
    pub fn shard_of(&self, partition: PartitionNumber) -> ShardId {
        shard_of_partition(self.record.queue, partition, self.shards)
    }

    /// Its partitions.
    pub fn partitions(&self) -> impl Iterator<Item = PartitionNumber> + use<> {
        (0..self.record.definition.partitions).map(PartitionNumber)
    }
}

/// The queues that a node has met lately.
pub struct Definitions {
    known: Mutex<RecentMap<QueueName, (Instant, Arc<Queue>)>>,
    pinned: Option<Arc<Queue>>,
}

impl Default for Definitions {
    fn default() -> Self {
        Self {
            known: Mutex::new(RecentMap::new(MAX_REMEMBERED, IDLE)),
            pinned: None,
        }
    }
}

impl Definitions {
    /// Definitions in which this queue keeps its name, and so has no successor.
    pub(super) fn pinned(queue: Arc<Queue>) -> Self {
        Self {
            pinned: Some(queue),
            ..Self::default()
        }
    }

    /// A newer queue of the name or a newer definition, if this node's replica of the meta shard has one.
    pub(super) fn newest_here(&self, router: &Router, known: Arc<Queue>) -> Arc<Queue> {
        let name = known.record.name.clone();
        let query = Query::Meta(MetaQuery::Queue { name });
        let answer = router
            .replica(ShardId::META)
            .map(|meta| meta.machine.read().query(&query));
        if let Some(Answer::Meta(MetaAnswer::Queue(Some(record)))) = answer
            && record.revision > known.record.revision
        {
            return self.remember(router, record);
        }
        known
    }

    /// The queue of a name.
    ///
    /// # Errors
    /// If there is none, or the meta shard does not answer.
    pub async fn find(&self, router: &Router, name: &QueueName) -> Result<Arc<Queue>, Fault> {
        if let Some(queue) = self.pinned.as_ref().filter(|it| it.record.name == *name) {
            return Ok(Arc::clone(queue));
        }
        let known = self.known.lock().get(name);
        if let Some((since, queue)) = known
            && since.elapsed() < LIFE
        {
            return Ok(queue);
        }
        let record = look_up(router, name).await?;
        Ok(self.remember(router, record))
    }

    /// Remembers a queue that was just read.
    pub fn remember(&self, router: &Router, record: QueueRecord) -> Arc<Queue> {
        let name = record.name.clone();
        let mut queue = Queue::new(record, router.directory().settings.queue_shards());
        let mut known = self.known.lock();
        if let Some((_, before)) = known.get(&name) {
            queue.next_partition = Arc::clone(&before.next_partition);
            queue.crowd.clone_from(&before.crowd);
        }
        let queue = Arc::new(queue);
        known.insert(name, (Instant::now(), Arc::clone(&queue)));
        queue
    }

    /// A shard says that a queue is gone: the one that has its name now, if there is one.
    ///
    /// # Errors
    /// If the meta shard does not answer.
    pub async fn successor(
        &self,
        router: &Router,
        gone: &Queue,
    ) -> Result<Option<Arc<Queue>>, Fault> {
        let name = &gone.record.name;
        let is_it = |(_, known): (Instant, Arc<Queue>)| known.record.queue == gone.record.queue;
        if self.known.lock().get(name).is_some_and(is_it) {
            self.forget(name);
        }
        match self.find(router, name).await {
            Ok(found) => Ok(Some(found).filter(|found| found.record.queue != gone.record.queue)),
            Err(fault) if fault.reason == Reason::QueueNotFound => Ok(None),
            Err(fault) => Err(fault),
        }
    }

    /// It is gone.
    pub fn forget(&self, name: &QueueName) {
        self.known.lock().remove(name);
    }
}

/// True if it says that a queue was deleted. Another one may have its name: see [`Definitions::successor`].
#[must_use]
pub fn is_gone(fault: &Fault) -> bool {
    fault.reason == Reason::QueueGone
}

/// Asks the meta shard.
///
/// # Errors
/// If there is no such queue, or it does not answer.
pub async fn look_up(router: &Router, name: &QueueName) -> Result<QueueRecord, Fault> {
    of_name(router, name)
        .await?
        .ok_or_else(|| Fault::no_queue(name))
}

/// What the meta shard has of the queue of a name; none if there is none.
///
/// # Errors
/// If the meta shard does not answer.
pub async fn of_name(router: &Router, name: &QueueName) -> Result<Option<QueueRecord>, Fault> {
    let query = Query::Meta(MetaQuery::Queue { name: name.clone() });
    let answer = router.query(ShardId::META, query).await?;
    let Answer::Meta(MetaAnswer::Queue(record)) = answer else {
        return Ok(None);
    };
    Ok(record)
}

/// What the meta shard has of a queue; none if it is gone.
///
/// # Errors
/// If the meta shard does not answer.
pub async fn of_id(router: &Router, queue: QueueId) -> Result<Option<QueueRecord>, Fault> {
    let query = Query::Meta(MetaQuery::QueueOfId { queue });
    let answer = router.query(ShardId::META, query).await?;
    let Answer::Meta(MetaAnswer::Queue(record)) = answer else {
        return Ok(None);
    };
    Ok(record)
}

/// What a shard has of a queue; none if it has not heard of it, or the queue is gone.
///
/// # Errors
/// If the shard does not answer.
pub async fn view(
    router: &Router,
    queue: QueueId,
    shard: ShardId,
) -> Result<Option<QueueView>, Fault> {
    let query = Query::Queue(QueueQuery::Describe { queue });
    let Answer::Queue(QueueAnswer::Queue(view)) = router.query(shard, query).await? else {
        return Ok(None);
    };
    Ok(view)
}
