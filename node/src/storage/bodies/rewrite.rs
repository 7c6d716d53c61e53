//! Writes a committed log entry once more, into the journal: a peer's copy in place of a damaged one, or an entry whose
//! bodies cannot be [read alone](super::single_body) where it is.
//!
//! Invariant: an entry that is still in the log is replaced only by a whole one, because Raft may send or apply it.

use std::io;

use lockstep_model::ShardId;

use super::kept_entries::KeptEntries;
use crate::{
    raft::types::{Entry, Payload},
    storage::{
        Shared,
        database::{corrupt::RecordId, engine::EngineError, family::Family, op::Op},
        log::{log_entry, log_mark::LogMark},
    },
};

/// Puts an entry into the column family `log`, durably, after the changes in `ops`. False if it is trimmed and the log
/// needs it whole. Nothing is written for a replica that is being deleted. Blocks.
pub(in crate::storage) fn rewrite(
    shared: &Shared,
    shard: ShardId,
    kept: &KeptEntries,
    entry: &Entry,
    mut ops: Vec<Op>,
) -> io::Result<bool> {
    let (records, index) = (&shared.records, entry.log_id.index);
    if matches!(&entry.payload, Payload::Normal(content) if content.batch().is_err()) {
        let (key, record) = (LogMark::Purged.key(shard), RecordId::Purged { shard });
        let decode = |key: &[u8], value: &[u8]| LogMark::Purged.decode(key, value);
        let purged = records.get(Family::Vote, &key, record, decode)?;
        if purged.is_none_or(|purged| purged.index < index) {
            return Ok(false);
        }
    }
    let key = log_entry::key(shard, index);
    let value = records.cipher.seal(&key, log_entry::encode(&key, entry));
    let value = value.map_err(EngineError::from)?;
    ops.push(Op::Put(Family::Log, key.to_vec(), value));
    let slot = shared.writer.relocator().reserve();
    let slot = slot.ok_or_else(|| io::Error::other("the writer's queue is full"))?;
    let submitted = kept.rewrite(|| slot.submit(ops));
    submitted.map_or(Ok(()), |written| written())?;
    Ok(true)
}
