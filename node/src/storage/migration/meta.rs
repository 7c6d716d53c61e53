//! Converts the meta shard's tables. Format 6 only appends to those of format 1, and commands have the same effect.

use std::collections::BTreeMap;

use lockstep_model::{
    Answer, Batch, ClusterId, DecodeError, LogIndex, Machine, MetaAnswer, NodeId, ShardTime,
    Timestamp,
    meta::{Lifecycle, NodeRecord, Placement, Settings},
};

use super::{
    format1::{Log, get},
    state::{META, frame, unframe},
};

/// What follows the nonces: no log index for any shard's members, no queues, and no namespaces.
const EMPTY_TABLES: [u8; 9] = [0; 9];

/// The snapshot with which the migrated shard begins.
///
/// It forgets the log indexes at which the shards' members were recorded: all logs restart at 0, so later reports would
/// be refused as outdated.
pub(super) fn finish(machine: &Machine) -> Result<Vec<u8>, DecodeError> {
    let snapshot = machine.snapshot();
    let (_, mut content) = unframe(&snapshot, META)?;
    let mut input = content.clone();
    if !get::<bool>(&mut input)? {
        return Ok(snapshot);
    }
    let _: (ClusterId, Settings) = get(&mut input)?;
    let _: (BTreeMap<NodeId, NodeRecord>, Placement) = get(&mut input)?;
    let (_last_node, _revision): (NodeId, u64) = get(&mut input)?;
    let (_, _nonces): (BTreeMap<NodeId, Lifecycle>, BTreeMap<NodeId, u64>) = get(&mut input)?;
    let kept = content.take(content.remaining() - input.remaining())?;
    Ok(frame(META, &[kept, &EMPTY_TABLES]))
}

/// The machine of a snapshot of format 1, exactly: the log after it is yet to be applied.
pub(super) fn resume(snapshot: Option<&[u8]>) -> Result<Machine, DecodeError> {
    let Some(snapshot) = snapshot else {
        return Ok(Machine::new_meta());
    };
    let (_, mut content) = unframe(snapshot, META)?;
    if !get::<bool>(&mut content.clone())? {
        return Ok(Machine::new_meta());
    }
    let [_members, new_tables @ ..] = EMPTY_TABLES;
    let tables = content.take(content.remaining())?;
    Machine::restore(&frame(META, &[tables, &new_tables]))
}

/// Applies a batch of format 1.
pub(super) fn apply(machine: &mut Machine, batch: &[u8]) -> Result<(), DecodeError> {
    let batch = Batch {
        at: ShardTime(0),
        wall: Timestamp(0),
        commands: Log::default().batch(batch)?,
    };
    machine.apply(LogIndex(0), batch);
    Ok(())
}

/// A node's identity record in today's format. It ends with the tables, encoded as the answer to a query.
pub(super) fn identity(old: &[u8]) -> Option<Vec<u8>> {
    /// Version, state, cluster id and node id.
    const HEAD_BYTES: usize = 26;
    /// The format and the tag of that answer.
    const OLD_PREFIX: [u8; 2] = [1, 5];
    let (head, answer) = old.split_at_checked(HEAD_BYTES)?;
    let tables = answer.strip_prefix(&OLD_PREFIX)?;
    let without_tables = Answer::Meta(MetaAnswer::Cluster(None)).encode();
    let (_none, prefix) = without_tables.split_last()?;
    Some([head, prefix, tables].concat())
}
