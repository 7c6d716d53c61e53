//! Carrying operations on keys out at this node's agent.
//!
//! Invariant: the operations of a request on one key take effect in their order.

use std::collections::BTreeMap;

use futures::{FutureExt as _, StreamExt as _, future::Shared, stream::FuturesUnordered};
use lockstep_model::{
    ShardId,
    cache::{
        id::{BootTime, CacheKey},
        operation::{CallReply, Operation},
    },
    tenant,
};
use lockstep_proto::cache::v1::operation_result::Result as Outcome;
use tokio::task::yield_now;

use super::{
    convert::{self, Asked, Checked},
    direct::{self, RemoteRead},
};
use crate::{
    auth::charged,
    error::{fault::Fault, over_quota::OverQuota},
    process::memory::{MemoryUser, Shortage},
    raft::batch_bytes::LARGE_BYTES,
    replica::{admission::Growth, capacity::ShortResource},
    service::{
        cache::coherence::{
            agent::{self, Pending},
            lines::Policy,
            namespaces::Namespace,
            now,
        },
        context::NodeContext,
    },
};

/// An operation that the agent has taken.
enum Placed {
    Hit(CallReply),
    Enqueued(Pending),
    Remote(CacheKey, Shared<RemoteRead>),
}

/// What a read may do if it finds no line.
#[derive(Clone, Copy, PartialEq, Eq)]
enum OnMiss {
    TakeLine,
    /// Its request also writes, so it is answered at once or queues in the line.
    KeepOrder,
    /// It need not wait for writes under way: none of those is of its own request.
    Overtake,
}

/// An operation that is done, or under way.
pub(super) enum Begun {
    Done(Result<Outcome, Fault>),
    Waiting(Pending, Asked),
    Remote(Shared<RemoteRead>),
}

impl Begun {
    /// What becomes of it.
    pub(super) async fn result(self) -> Result<Outcome, Fault> {
        let (asked, (reply, counted)) = match self {
            Self::Done(result) => return result,
            Self::Waiting(pending, asked) => (asked, pending.wait_counted().await?),
            Self::Remote(read) => (Asked::Get, read.await?),
        };
        let mut outcome = convert::reply(asked, reply)?;
        if let (Outcome::Get(got), Some(counted)) = (&mut outcome, counted) {
            got.value = got.value.take().map(|value| charged(value, counted));
        }
        Ok(outcome)
    }
}

/// Starts all, in their order.
pub(super) async fn begin_here(
    context: &NodeContext,
    namespace: &Namespace,
    operations: Vec<(Checked, Asked)>,
    sent: BootTime,
) -> Vec<Begun> {
    let agent = &context.cache.agent;
    let writes = operations
        .iter()
        .any(|(one, _)| !one.operation.only_reads());
    let on_miss = if writes {
        OnMiss::KeepOrder
    } else {
        OnMiss::Overtake
    };
    // Reads of one key share an answer, or the later one could show an older value.
    let mut remote = BTreeMap::<CacheKey, Shared<RemoteRead>>::new();
    // All have their places before the first is carried out: else it would be committed alone, and the rest after it.
    let begun = operations.into_iter().map(|(checked, asked)| {
        if let Some(read) = remote.get(&checked.key) {
            return Begun::Remote(read.clone());
        }
        match place(context, namespace, checked, sent, on_miss) {
            Ok(Placed::Remote(key, read)) => {
                Begun::Remote(remote.entry(key).or_insert(read).clone())
            }
            Ok(Placed::Hit(reply)) => Begun::Done(convert::reply(asked, reply)),
            Ok(Placed::Enqueued(pending)) => Begun::Waiting(pending, asked),
            Err(fault) => Begun::Done(Err(fault)),
        }
    });
    let begun: Vec<_> = begun.collect();
    if writes && namespace.policy() == Policy::Durable {
        // Requests that have already arrived join the same commit.
        yield_now().await;
    }
    agent.start(begun.iter().filter_map(|begun| match begun {
        Begun::Waiting(pending, _) => Some(pending),
        Begun::Done(_) | Begun::Remote(_) => None,
    }));
    begun
}

/// Brings the lines of keys here. They may be recalled at any time. False if it has given up, because more than
/// `max_bytes` of values have arrived.
pub(super) async fn fetch(
    context: &NodeContext,
    namespace: &Namespace,
    keys: &[CacheKey],
    max_bytes: usize,
) -> Result<bool, Fault> {
    let (sent, mut misses, mut bytes) = (now(), FuturesUnordered::new(), 0);
    for key in keys {
        let get = Checked {
            key: key.clone(),
            identity: None,
            operation: Operation::Get,
        };
        if let Placed::Enqueued(pending) = place(context, namespace, get, sent, OnMiss::TakeLine)? {
            context.cache.agent.start([&pending]);
            misses.push(pending.wait());
        }
    }
    while let Some(reply) = misses.next().await {
        if let CallReply::Value { value, .. } = reply? {
            bytes += value.map_or(0, |it| it.as_bytes().len());
        }
        if bytes > max_bytes {
            return Ok(false);
        }
    }
    Ok(true)
}

fn place(
    context: &NodeContext,
    namespace: &Namespace,
    checked: Checked,
    sent: BootTime,
    on_miss: OnMiss,
) -> Result<Placed, Fault> {
    let Checked {
        key,
        identity,
        operation,
    } = checked;
    let agent = &context.cache.agent;
    let used = namespace.evicts().then(|| key.clone());
    let note_use = || used.inspect(|key| agent.note_use(key.namespace(), key.name()));
    if operation.only_reads()
        && let Some((value, version)) = agent.hit(key.namespace(), key.name())
    {
        note_use();
        return Ok(Placed::Hit(CallReply::Value { value, version }));
    }
    let one_shard = namespace.record.definition.one_shard;
    let shard = context.directory().shard_of_cache_key(&key, one_shard);
    let may_skip_line = on_miss != OnMiss::TakeLine && operation.only_reads();
    let is_busy = may_skip_line && agent.is_busy(&key);
    if may_skip_line
        && !is_busy
        && !namespace.needs_lines()
        && !context.cache.admission.admits(now(), 1)
    {
        if let Some(reply) = direct::key_local(context, shard, &key) {
            return Ok(Placed::Hit(reply));
        }
        if on_miss == OnMiss::Overtake
            && let Some(read) = direct::key_remote(context, shard, namespace, &key)
        {
            return Ok(Placed::Remote(key, read.shared()));
        }
    }
    if is_busy
        && on_miss == OnMiss::Overtake
        && let Some(home) = context.cache.homes.get(shard)
        && let Some((term, version)) = home.applied_version(&key)
        && let Some(value) = agent.hit_applied(&key, term, version)
    {
        note_use();
        return Ok(Placed::Hit(CallReply::Value { value, version }));
    }
    admit(context, namespace, shard, &operation)?;
    let pending = agent.enqueue(agent::Asked {
        shard,
        key,
        policy: namespace.policy(),
        limit: namespace.limit(),
        identity,
        sent,
        operation,
    });
    note_use();
    Ok(Placed::Enqueued(pending?))
}

/// False if the log entry of a large value would not fit even in its turn. The home cannot refuse what a line has taken, so
/// this node's replica stands for the leader's.
fn has_memory_for(context: &NodeContext, shard: ShardId, bytes: usize) -> bool {
    if bytes <= LARGE_BYTES {
        return true;
    }
    if let Some(replica) = context.replica(shard) {
        return replica.reserve_entry(bytes).err() != Some(Shortage::Lasting);
    }
    let lease = context.cache.agent.lease(shard);
    lease.is_none_or(|lease| lease.refuses_growth() != Some(ShortResource::Memory))
}

/// Refuses an operation that needs memory or disk space which its namespace cannot have.
fn admit(
    context: &NodeContext,
    namespace: &Namespace,
    shard: ShardId,
    operation: &Operation,
) -> Result<(), Fault> {
    let stores = match operation {
        Operation::Get | Operation::Delete { .. } => return Ok(()),
        Operation::Touch { .. } => false,
        Operation::Put { .. } | Operation::Add { .. } | Operation::MarkLoading { .. } => true,
    };
    let (memory, id) = (&context.memory, namespace.record.namespace);
    if let Operation::Put { value, .. } = operation
        && !has_memory_for(context, shard, value.as_bytes().len())
    {
        let (why, bytes) = (ShortResource::Memory, value.as_bytes().len());
        return Err(convert::no_room(
            memory,
            &namespace.record,
            shard,
            why,
            bytes,
        ));
    }
    let Some(lease) = context.cache.agent.lease(shard) else {
        return Ok(());
    };
    let user = MemoryUser::Namespace(id);
    let tenant = tenant::of_name(namespace.record.name.as_str());
    let home_admits = || !lease.is_full(id);
    let makes_room = || namespace.evicts() && home_admits();
    let is_reported = || context.cache.namespaces.is_reported(namespace);
    if let Some(quota) = memory.quota_of(user, tenant).filter(|it| it.stops(user)) {
        // A touch leaves an answer, and may add a TTL.
        let fits_reserve = quota.has_reserve(0) && (!stores || makes_room());
        if !(fits_reserve || (makes_room() && is_reported())) {
            return Err(OverQuota::new(user, &quota).fault());
        }
    }
    if lease.refuses_growth().is_none() && !memory.is_tight() {
        return Ok(());
    }
    let why = if let Some(replica) = context.replica(shard) {
        let (room, of) = (replica.room(), (user, tenant));
        // A touch leaves an answer, and may add a TTL.
        let drains = || match stores {
            true => makes_room() && !room.is_exhausted,
            false => room.has_memory_for(memory, of, Growth::Drain(1)),
        };
        match room.refuses_data(memory, of) {
            Some(ShortResource::Disk) if !stores => None,
            Some(ShortResource::Memory) if drains() => None,
            why => why,
        }
    } else {
        // A node that does not hold the shard cannot tell how large the namespace is there, so it goes by the home.
        let is_admitted = !stores || (home_admits() && (is_reported() || namespace.evicts()));
        lease.refuses_growth().filter(|_| !is_admitted)
    };
    why.map_or(Ok(()), |why| {
        Err(convert::no_room(memory, &namespace.record, shard, why, 0))
    })
}
