//! What keys hold, and who has them.
//!
//! Invariant: this adds nothing to what the nodes say.

use std::time::Duration;

use bytes::Bytes;
use lockstep_model::{
    cache::id::{GrantNumber, Term, Version},
    id::ShardId,
};
use lockstep_proto::cache::v1 as wire;

use crate::millis::millis;

/// The value of a key.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct CacheEntry {
    /// The value.
    pub value: Bytes,
    /// Which it is: a later value of the same key has a greater version.
    pub version: Version,
}

/// What became of a write.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Written {
    /// It took effect, and made this version.
    Yes(Version),
    /// It changed nothing: the condition did not hold, or there was no value to delete or touch. The key
    /// has this version.
    No(Version),
}

impl Written {
    /// True if it took effect.
    #[must_use]
    pub const fn is_written(self) -> bool {
        matches!(self, Self::Yes(_))
    }

    /// The version that the key has now.
    #[must_use]
    pub const fn version(self) -> Version {
        match self {
            Self::Yes(version) | Self::No(version) => version,
        }
    }

    pub(super) fn new(done: bool, version: Option<wire::Version>) -> Self {
        let version = from_wire(version);
        if done {
            Self::Yes(version)
        } else {
            Self::No(version)
        }
    }
}

/// A key as a scan finds it.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct CacheRow {
    /// The key.
    pub key: Bytes,
    /// Its value; `None` if only the keys were asked for.
    pub value: Option<Bytes>,
    /// Its version.
    pub version: Version,
    /// For how long it lives on; `None`: for ever.
    pub ttl: Option<Duration>,
    /// The size of the value.
    pub value_bytes: u64,
}

impl CacheRow {
    pub(super) fn new(row: wire::KeyValue, with_value: bool) -> Self {
        Self {
            key: row.key,
            value: with_value.then_some(row.value),
            version: from_wire(row.version),
            ttl: (row.ttl_ms > 0).then(|| millis(row.ttl_ms)),
            value_bytes: row.value_bytes,
        }
    }
}

/// Who has a key.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct CacheKeyInfo {
    /// The shard that keeps it.
    pub shard: ShardId,
    /// The node that leads the shard, and so knows who has the key.
    pub home: String,
    /// The version that is committed.
    pub version: Version,
    /// The size of the value; `None` if there is none.
    pub value_bytes: Option<u64>,
    /// What each node has that answered.
    pub lines: Vec<CacheLine>,
}

/// What a node has of a key.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct CacheLine {
    /// The node.
    pub node: String,
    /// What it may do with its copy.
    pub state: LineState,
    /// The version of its copy.
    pub version: Version,
    /// What the key's home believes of it.
    pub directory: LineState,
}

/// A state of the MESI protocol.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub enum LineState {
    /// Only this node has the key, and a write is under way.
    Modified,
    /// Only this node has the key, and may write it.
    Exclusive,
    /// The node may read; others may too.
    Shared,
    /// The node has no copy that it may use.
    Invalid,
}

impl From<wire::InspectResponse> for CacheKeyInfo {
    fn from(found: wire::InspectResponse) -> Self {
        let lines = found.lines.into_iter().map(|line| CacheLine {
            state: line.state().into(),
            directory: line.directory().into(),
            version: from_wire(line.version),
            node: line.node,
        });
        Self {
            shard: ShardId(found.shard),
            home: found.home,
            version: from_wire(found.version),
            value_bytes: found.has_value.then_some(found.value_bytes),
            lines: lines.collect(),
        }
    }
}

impl From<wire::LineState> for LineState {
    fn from(state: wire::LineState) -> Self {
        match state {
            wire::LineState::Modified => Self::Modified,
            wire::LineState::Exclusive => Self::Exclusive,
            wire::LineState::Shared => Self::Shared,
            wire::LineState::Invalid | wire::LineState::Unspecified => Self::Invalid,
        }
    }
}

pub(super) fn from_wire(version: Option<wire::Version>) -> Version {
    version.map_or(Version::NONE, |version| Version {
        term: Term(version.term),
        grant: GrantNumber(version.grant),
        sequence: version.sequence,
    })
}

pub(super) const fn to_wire(version: Version) -> wire::Version {
    wire::Version {
        term: version.term.0,
        grant: version.grant.0,
        sequence: version.sequence,
    }
}
