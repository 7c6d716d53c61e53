//! A message about a line, as it goes from an agent to a home or back.
//!
//! Invariant: a letter names the lease that it stands under; who gets one of another lease ignores it.

use lockstep_model::{
    DecodeError, Millis, ShardId,
    cache::{
        id::{CacheKey, LeaseNumber, Term},
        message::{LineToAgent, LineToHome},
    },
    codec::{Decode, Encode, decode_versioned, encode_versioned},
};
use lockstep_proto::raft::v2::CacheLineMessage;

/// Bytes of a letter beside those of the key and the value, about.
const FIXED_BYTES: usize = 128;

/// See the module.
#[derive(Clone, Debug)]
pub struct Letter<M> {
    /// Of the key.
    pub shard: ShardId,
    /// Of the home.
    pub term: Term,
    /// The agent's lease from it.
    pub lease: LeaseNumber,
    /// The line.
    pub key: CacheKey,
    /// What is said.
    pub message: M,
    /// With a grant or a committed write: for how long the value lives on, if it has a TTL.
    pub ttl: Option<Millis>,
}

/// What a letter may say.
pub trait Content: Encode + Decode + Send + 'static {
    /// Bytes of the value that it carries.
    fn value_bytes(&self) -> usize;
}

impl Content for LineToHome {
    fn value_bytes(&self) -> usize {
        use lockstep_model::cache::operation::Store;
        match self {
            Self::Write { write, .. } => match &write.store {
                Store::Put(value) => value.as_bytes().len(),
                Store::Keep | Store::Remove => 0,
            },
            Self::Ask { .. } | Self::Confirm { .. } | Self::Yield { .. } => 0,
        }
    }
}

impl Content for LineToAgent {
    fn value_bytes(&self) -> usize {
        match self {
            Self::Grant { content, .. } => {
                let value = content.as_ref().and_then(|content| content.value.as_ref());
                value.map_or(0, |value| value.as_bytes().len())
            }
            Self::Recall { .. } | Self::Written { .. } | Self::Refuse { .. } => 0,
        }
    }
}

impl<M: Content> Letter<M> {
    /// About how many bytes it takes.
    #[must_use]
    pub fn bytes(&self) -> usize {
        FIXED_BYTES + self.key.name().len() + self.message.value_bytes()
    }

    /// For another node.
    #[must_use]
    pub fn into_wire(self) -> CacheLineMessage {
        CacheLineMessage {
            shard: self.shard.0,
            term: self.term.0,
            lease: self.lease.0,
            ttl_ms: self.ttl.map(|ttl| ttl.0),
            message: encode_versioned(&(self.key, self.message)).into(),
        }
    }

    /// From another node.
    ///
    /// # Errors
    /// If it is none that this version can read.
    pub fn from_wire(wire: &CacheLineMessage) -> Result<Self, DecodeError> {
        let (key, message) = decode_versioned(&wire.message)?;
        Ok(Self {
            shard: ShardId(wire.shard),
            term: Term(wire.term),
            lease: LeaseNumber(wire.lease),
            ttl: wire.ttl_ms.map(Millis),
            key,
            message,
        })
    }
}
