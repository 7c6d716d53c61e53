//! Reads the keys of a long backlog from its bodies, and logs them shortly before their messages are delivered.
//!
//! Invariant: it logs the key that a message was published with, unless no replica has that any more.

use futures::{StreamExt as _, stream};
use lockstep_model::{
    Machine, QueueCommand, QueueReply, Reply,
    body::BodyRef,
    queue::{
        KeyDemand, KeyWindow,
        id::{OrderingKey, PartitionId, QueueId, Sequence},
    },
};

use super::content;
use crate::{
    process::{crash, memory::MemoryUser},
    replica::Replica,
    storage::LastEntry,
};

/// Bytes of bodies that are read for one command, unless one alone is larger. Consumers may be waiting for it.
const MAX_READ_BYTES: u64 = 8 << 20;
/// Partitions whose keys are read and logged at once. Each holds a log entry in memory.
const PARTITIONS_AT_ONCE: usize = 4;

/// Logs some keys for each partition that needs them. If one needs more, applying them says so.
pub(super) async fn index_keys(replica: &Replica) {
    let size = crash::key_window().map_or_else(KeyWindow::default, KeyWindow);
    let (present, mut demands) = match &*replica.machine.read() {
        Machine::Data(shard) => (shard.queues().key_window(), shard.key_demands()),
        Machine::Meta(_) => return,
    };
    if present != size {
        // If it fails, it is still needed at the next look.
        let command = QueueCommand::SetKeyWindow(size);
        let _ = replica.proposer.propose(command.into()).await;
    }
    demands.retain(|(partition, demand)| is_admitted(replica, partition.queue, *demand));
    let each = |(partition, _)| Box::pin(index_next(replica, partition));
    let all = stream::iter(demands).for_each_concurrent(PARTITIONS_AT_ONCE, each);
    all.await;
}

/// True if more keys of a partition are about to be logged, so that a receive has something to wait for.
pub(super) fn is_reading(replica: &Replica, partition: PartitionId) -> bool {
    let demand = match &*replica.machine.read() {
        Machine::Data(shard) => shard.queues().key_demand(partition),
        Machine::Meta(_) => None,
    };
    demand.is_some_and(|demand| is_admitted(replica, partition.queue, demand))
}

/// A look-ahead is judged by the keys alone, so that a queue whose rows fill the node still gets past a blocked key. Many
/// keys end it shortly before the soft limit, so that they do not get the queue's producers refused.
fn is_admitted(replica: &Replica, queue: QueueId, demand: KeyDemand) -> bool {
    if demand == KeyDemand::Refill {
        return true;
    }
    let (room, memory) = (replica.room(), replica.node_memory());
    let user = MemoryUser::Queue(queue);
    let size = || memory.users().judged_keys(user);
    room.memory.looking_ahead().admits(size, 0)
        && !room.disk.is_used_up()
        && memory.quota_of(user, None).is_none_or(|it| !it.stops(user))
}

async fn index_next(replica: &Replica, partition: PartitionId) {
    let proposer = replica.proposer.in_term(replica.term());
    let keys = read_keys(replica, next_in_tail(replica, partition)).await;
    // A command without keys could not be read back from the log.
    if keys.is_empty() {
        return;
    }
    let command = QueueCommand::IndexKeys { partition, keys };
    // If it fails, they are still needed at the next look.
    if let Ok(Reply::Queue(QueueReply::Handled { count, .. })) =
        proposer.propose(command.into()).await
    {
        tracing::debug!(%partition, count, "keys of a backlog were indexed");
    }
}

fn next_in_tail(replica: &Replica, partition: PartitionId) -> Vec<(Sequence, Option<BodyRef>)> {
    let machine = replica.machine.read();
    let Machine::Data(shard) = &*machine else {
        return Vec::new();
    };
    let mut bytes = 0;
    let all = shard.queues().next_in_tail(partition);
    all.take_while(|(_, body)| {
        let has_room = bytes < MAX_READ_BYTES;
        bytes += body.map_or(0, |body| u64::from(body.length));
        has_room
    })
    .collect()
}

/// The keys of these messages, up to the first whose body is damaged and may yet be repaired.
async fn read_keys(
    replica: &Replica,
    messages: Vec<(Sequence, Option<BodyRef>)>,
) -> Vec<(Sequence, OrderingKey)> {
    let (mut keys, mut entry) = (Vec::with_capacity(messages.len()), LastEntry::default());
    for (sequence, body) in messages {
        let key = match body {
            None => None,
            Some(body) => match replica.bodies.body_of_many(&body, &mut entry).await {
                Ok(Some(bytes)) => content::key(bytes),
                // It must not hold up its partition for good. Its deliveries fail, and it ends as a dead letter.
                Ok(None) | Err(_) if replica.bodies.is_lost(&body) => None,
                // It was dropped meanwhile. If not, the shard ignores the keys after it.
                Ok(None) => continue,
                Err(_) => break,
            },
        };
        keys.push((sequence, key.unwrap_or_else(OrderingKey::unknown)));
    }
    keys
}
