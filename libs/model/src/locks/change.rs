//! What watches are told.
//!
//! Invariant: every change of who holds a lock, how, or with which value is one [`Change`], in
//! order, numbered without a gap within its shard. Every replica produces the same ones. A batch reports its last
//! [`MAX_CHANGES`].

use crate::{
    codec::{
        Decode, DecodeError, Encode, Reader, decode_versioned, encode_versioned, fields, tagged,
    },
    locks::mode::Mode,
    types::{
        id::{FencingToken, LockName, Owner, Revision, SessionId, Timestamp},
        value::Value,
    },
};

/// Most changes that a batch reports, and that a cluster's only lock shard keeps for watches: those of three seconds at
/// 20,000 a second. Moving to another node takes less.
pub const MAX_CHANGES: usize = 65_536;

/// A change of a lock's holders.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Change {
    /// Its number in its shard.
    pub revision: Revision,
    /// When it happened.
    pub at: Timestamp,
    /// The lock.
    pub name: LockName,
    /// The kind of change.
    pub kind: ChangeKind,
    /// Whose hold.
    pub session: SessionId,
    /// Which of its owners.
    pub owner: Owner,
    /// How it is, or was, held.
    pub mode: Mode,
    /// The hold's token.
    pub token: FencingToken,
    /// The latest value of the holder.
    pub value: Value,
}

/// What happened to a hold.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum ChangeKind {
    /// It already exists: reported when a watch begins.
    Present,
    /// It is new.
    Acquired,
    /// It was upgraded, with a new token, or downgraded.
    Converted,
    /// Its holder has published another value.
    Proclaimed,
    /// It is over.
    Released,
}

impl Change {
    /// The version byte and the encoding.
    #[must_use]
    pub fn encode(&self) -> Vec<u8> {
        encode_versioned(self)
    }

    /// Reads what [`Change::encode`] wrote.
    ///
    /// # Errors
    /// If the bytes are not exactly one change.
    pub fn decode(bytes: &[u8]) -> Result<Self, DecodeError> {
        decode_versioned(bytes)
    }
}

fields!(Change {
    revision,
    at,
    name,
    kind,
    session,
    owner,
    mode,
    token,
    value
});

tagged!(ChangeKind, "kind of change", {
    1 => Present,
    2 => Acquired,
    3 => Converted,
    4 => Proclaimed,
    5 => Released,
});
