//! Where a watch stands in the log of each shard.
//!
//! Invariant: positions count only in the cluster and the namespace that they came from.

use std::collections::BTreeMap;

use bytes::Bytes;
use lockstep_model::{
    ClusterId, LogIndex, ShardId,
    cache::id::NamespaceId,
    codec::{decode_versioned, encode_versioned},
};

use crate::error::fault::Fault;

/// See the module. Clients see only its bytes.
pub(super) struct Cursor {
    pub(super) origin: (ClusterId, NamespaceId),
    pub(super) positions: BTreeMap<ShardId, LogIndex>,
}

impl Cursor {
    /// None if there are no bytes.
    pub(super) fn parse(bytes: &[u8]) -> Result<Option<Self>, Fault> {
        if bytes.is_empty() {
            return Ok(None);
        }
        let bad = |_| Fault::invalid("cursor", "must be one that a watch has given");
        let (origin, positions) = decode_versioned(bytes).map_err(bad)?;
        Ok(Some(Self { origin, positions }))
    }

    pub(super) fn to_bytes(&self) -> Bytes {
        encode_versioned(&(self.origin, self.positions.clone())).into()
    }

    /// True if both count in the same logs, and this one is ahead in none.
    pub(super) fn precedes(&self, other: &Self) -> bool {
        let mut positions = self.positions.values().zip(other.positions.values());
        self.origin == other.origin
            && self.positions.keys().eq(other.positions.keys())
            && positions.all(|(mine, theirs)| mine <= theirs)
    }
}
