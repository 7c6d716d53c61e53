//! The records of how far a shard's log has been purged and was known to be committed, in column family `vote`.
//!
//! ```text
//! key:     shard u32 | 1u8 (purged) or 2u8 (committed)
//! payload: term u64 | node u64 | index u64
//! ```
//!
//! Invariant: the entry that a committed mark names was durable no later than the mark itself.

use lockstep_model::ShardId;

use crate::{
    raft::types::LogId,
    storage::database::record::{self, Kind, Problem},
};

/// A position in a shard's log that has a record of its own.
#[derive(Clone, Copy, Debug)]
pub(crate) enum LogMark {
    /// The log starts at the next index, and nothing below it is read.
    Purged,
    /// This mark may lag: it is written along with a later append, and only lets a restarted replica apply what it has
    /// without waiting for its leader.
    Committed,
}

impl LogMark {
    /// The key of a shard's mark.
    pub(crate) const fn key(self, shard: ShardId) -> [u8; 5] {
        let [a, b, c, d] = shard.0.to_be_bytes();
        let tag = match self {
            Self::Purged => 1,
            Self::Committed => 2,
        };
        [a, b, c, d, tag]
    }

    /// The value of a mark.
    pub(crate) fn encode(self, key: &[u8], upto: &LogId) -> Vec<u8> {
        record::seal(self.kind(), key, |out| record::put_log_id(out, upto))
    }

    /// The mark in a record.
    pub(crate) fn decode(self, key: &[u8], value: &[u8]) -> Result<LogId, Problem> {
        let mut fields = record::open_as(self.kind(), key, value)?;
        let upto = fields.log_id()?;
        fields.end()?;
        Ok(upto)
    }

    const fn kind(self) -> Kind {
        match self {
            Self::Purged => Kind::Purged,
            Self::Committed => Kind::Committed,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::{
        raft::types::LeaderId, storage::database::record::tests::assert_damage_is_detected,
    };

    #[test]
    fn marks_survive_the_round_trip_and_damage_is_detected() {
        let upto = LogId {
            leader_id: LeaderId {
                term: 4,
                node_id: 2,
            },
            index: u64::MAX,
        };
        for (mark, tag) in [(LogMark::Purged, 1), (LogMark::Committed, 2)] {
            let key = mark.key(ShardId(8));
            assert_eq!(key, [0, 0, 0, 8, tag]);
            let value = mark.encode(&key, &upto);
            assert_eq!(mark.decode(&key, &value).unwrap(), upto);
            assert_damage_is_detected(&key, &value, |key, value| mark.decode(key, value));
        }
    }
}
