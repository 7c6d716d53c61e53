//! How far a replica has come on disk: its vote, and how far its log reaches.
//!
//! Invariant: looking changes nothing, and takes no longer where the log is long.

use lockstep_model::ShardId;

use super::{log_mark::LogMark, log_reader::find_ends, reach_record, vote_record};
use crate::{
    raft::types::{LogId, Vote},
    storage::{
        Storage,
        database::{corrupt::RecordId, family::Family, records::ReadError},
        snapshots::snapshot_store::current_head,
    },
};

/// See the module.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Ends {
    /// The replica's vote.
    pub vote: Option<Vote>,
    /// The highest index that its log or snapshot reaches, or that of an earlier replica did.
    pub reach: Option<u64>,
    /// The last of those ends in Raft's order, which compares terms first.
    pub end: Option<LogId>,
}

impl Storage {
    /// Looks at a shard's replica. Blocks.
    ///
    /// # Errors
    /// If a record cannot be read.
    pub fn ends(&self, shard: ShardId) -> Result<Ends, ReadError> {
        let records = &self.shared.records;
        let vote = records.get(
            Family::Vote,
            &vote_record::key(shard),
            RecordId::Vote { shard },
            vote_record::decode,
        )?;
        let purged = records.get(
            Family::Vote,
            &LogMark::Purged.key(shard),
            RecordId::Purged { shard },
            |key, value| LogMark::Purged.decode(key, value),
        )?;
        let earlier = records.get(
            Family::Vote,
            &reach_record::key(shard),
            RecordId::Reach { shard },
            reach_record::decode,
        )?;
        let last = find_ends(records, shard, purged)?.map(|(_, last)| last);
        let snapshot = current_head(records, shard)?.and_then(|head| head.meta.last_log_id);
        let all: [Option<LogId>; 4] = [last, purged, snapshot, earlier];
        Ok(Ends {
            vote,
            reach: all.into_iter().flatten().map(|id| id.index).max(),
            end: all.into_iter().flatten().max(),
        })
    }
}
