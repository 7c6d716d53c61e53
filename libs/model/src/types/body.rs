//! Bodies: the bytes of messages and values, on which no command depends.
//!
//! Invariant: a body has one place for as long as it is alive: the log entry that brought it, and how
//! many bodies come before it in that entry. Entries are the same on all replicas, so the place is too.

use crate::{
    codec::{Decode, DecodeError, Encode, Reader, fields},
    types::id::LogIndex,
};

/// A body that comes with a command.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Hash)]
pub struct Body {
    /// In bytes.
    pub length: u32,
    /// CRC-32 (IEEE 802.3) as its sender computed it. It stays with the bytes, and is no part of the state.
    pub checksum: u32,
}

/// Where a body is, and how long it is.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct BodyRef {
    /// The log entry that brought it.
    pub index: LogIndex,
    /// How many bodies come before it in that entry.
    pub ordinal: u32,
    /// In bytes.
    pub length: u32,
}

/// The bodies of the entry that is being applied, for the cache to copy. Replicas may give different ones.
pub trait BodySource {
    /// A body's bytes; none if no copy is to be kept.
    fn bytes(&self, body: BodyRef) -> Option<&[u8]>;
}

/// A source that has none.
#[derive(Clone, Copy, Debug)]
pub struct NoBodies;

impl BodySource for NoBodies {
    fn bytes(&self, _: BodyRef) -> Option<&[u8]> {
        None
    }
}

fields!(Body { length, checksum });

fields!(BodyRef {
    index,
    ordinal,
    length
});
