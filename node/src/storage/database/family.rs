//! The column families of a node's database, by role.
//!
//! Invariant: names and codes are a disk format: a family is never renamed, a code is never reused,
//! and each kind of record belongs to one family.

/// A column family.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Family {
    /// Log entries of all shards: their places, or from earlier releases the small ones themselves.
    Log,
    /// The small records of each shard's log: vote, purge mark, commit mark.
    Vote,
    /// The current snapshot of each shard.
    Snapshot,
    /// Records of the node itself.
    Meta,
    /// Log entries with bodies that are alive, as they came with a snapshot.
    Body,
    /// Where in the journal the entries of [`Self::Log`] are.
    Place,
}

impl Family {
    /// All of them.
    pub(crate) const ALL: [Self; 6] = [
        Self::Log,
        Self::Vote,
        Self::Snapshot,
        Self::Meta,
        Self::Body,
        Self::Place,
    ];

    /// Its name on disk.
    pub(crate) const fn name(self) -> &'static str {
        match self {
            Self::Log => "log",
            Self::Vote => "vote",
            Self::Snapshot => "snapshot",
            Self::Meta => "meta",
            Self::Body => "body",
            Self::Place => "place",
        }
    }

    /// What stands for it in the journal.
    pub(crate) const fn code(self) -> u8 {
        match self {
            Self::Log => 1,
            Self::Vote => 2,
            Self::Snapshot => 3,
            Self::Meta => 4,
            Self::Body => 5,
            Self::Place => 6,
        }
    }

    /// The family that a code stands for, if any does.
    pub(crate) fn of_code(code: u8) -> Option<Self> {
        Self::ALL.into_iter().find(|family| family.code() == code)
    }
}
