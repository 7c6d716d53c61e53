//! A touch: admits a session to a shard.

use crate::{
    codec::{Decode, DecodeError, Encode, Reader, fields},
    types::id::{ShardId, TouchNumber},
};

/// A touch, as the touched shard knows it.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub struct Touch {
    /// The home that recorded it.
    pub home: ShardId,
    /// Its number there.
    pub number: TouchNumber,
}

fields!(Touch { home, number });
