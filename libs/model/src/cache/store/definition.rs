//! What a namespace is: all that its shards and agents go by.
//!
//! Invariant: a definition is within its bounds wherever it is found. It enters each shard's log, so that
//! applying reads nothing of the meta shard; a shard goes by the latest revision that came.

use super::{command::MAX_TTL, redis::Redis};
use crate::{
    cache::id::MAX_VALUE_BYTES,
    codec::{Decode, DecodeError, Encode, Reader, Sink, check_bounds, tagged, within},
    types::id::Millis,
};

/// Largest value in bytes in a namespace that says nothing of it.
pub const DEFAULT_VALUE_BYTES: u32 = 1 << 20;
/// Most bytes of a namespace in one shard: none gets near.
pub const MAX_BYTES: u64 = 1 << 50;
/// How long an owner keeps what it has acknowledged, if the namespace says nothing of it: as much as is
/// lost with it.
pub const DEFAULT_WRITE_BACK_DELAY: Millis = Millis(100);
/// Longest that it may be.
pub const MAX_WRITE_BACK_DELAY: Millis = Millis(10_000);

/// Who writes, and when that is acknowledged.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Hash)]
pub enum WritePolicy {
    /// The owner of a line writes, and answers when it is committed.
    #[default]
    Back,
    /// The owner of a line writes, answers at once, and has it committed within this time. What it has not
    /// committed is lost with it. 1 ms..=[`MAX_WRITE_BACK_DELAY`].
    BackLocal(Millis),
    /// The agent at the home writes, and answers when it is committed.
    Through,
}

/// What happens to a write that would take a namespace above its limit.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Hash)]
pub enum Eviction {
    /// It is refused.
    #[default]
    None,
    /// The least recently used keys are deleted to make room.
    Lru,
}

/// A namespace's definition.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
#[expect(
    clippy::struct_excessive_bools,
    reason = "they are the flags of its encoding"
)]
pub struct Definition {
    /// How it is written.
    pub write_policy: WritePolicy,
    /// How long a value lives whose writer does not say: up to [`MAX_TTL`]. None: for ever.
    pub default_ttl: Option<Millis>,
    /// Largest value: 1..=[`MAX_VALUE_BYTES`].
    pub max_value_bytes: u32,
    /// Most bytes in one shard, keys among them: 1..=[`MAX_BYTES`]; with a Redis, only what that lacks counts.
    /// Agents enforce it before they write; what they have taken on is always committed.
    pub max_bytes: u64,
    /// What happens at that limit.
    pub eviction: Eviction,
    /// True if clients may have agents of their own.
    pub near_cache: bool,
    /// True if it may exist only where every node encrypts its disk.
    pub require_encryption: bool,
    /// True if all its keys are in one shard, so that a transaction may have several. It never changes.
    pub one_shard: bool,
    /// True if it has `one_shard` only because that is faster. It then takes every later setting that a spread namespace
    /// takes, with the same effect. It never changes.
    pub is_default_placement: bool,
    /// True once an update has changed its policy to or from [`WritePolicy::BackLocal`]. Only shards know it. Agents go
    /// by another policy than theirs for a while, so they learn this before the update, and never forget it.
    pub was_back_local: bool,
    /// True if it cannot be deleted.
    pub deletion_protection: bool,
    /// What is behind it, if anything. A namespace has one from its beginning to its end, or never.
    pub redis: Option<Redis>,
}

impl Default for Definition {
    /// What a namespace is that says nothing of itself.
    fn default() -> Self {
        Self {
            write_policy: WritePolicy::default(),
            default_ttl: None,
            max_value_bytes: DEFAULT_VALUE_BYTES,
            max_bytes: MAX_BYTES,
            eviction: Eviction::None,
            near_cache: true,
            require_encryption: false,
            one_shard: false,
            is_default_placement: false,
            was_back_local: false,
            deletion_protection: false,
            redis: None,
        }
    }
}

impl Definition {
    /// True if its owner has asked for one shard. Only then can it never be [`WritePolicy::BackLocal`].
    #[must_use]
    pub const fn requires_one_shard(&self) -> bool {
        self.one_shard && !self.is_default_placement
    }

    /// True if an agent may acknowledge one of its writes before that is committed.
    #[must_use]
    pub const fn may_delay_writes(&self) -> bool {
        self.was_back_local || matches!(self.write_policy, WritePolicy::BackLocal(_))
    }

    /// What the shards are told, in a cluster with so many data shards. A namespace that is in one of them by default gets
    /// the room there that it would have had in all.
    #[must_use]
    pub fn for_shards(&self, count: u32) -> Self {
        let mut definition = self.clone();
        if self.is_default_placement && self.max_bytes < MAX_BYTES {
            let total = self.max_bytes.saturating_mul(count.max(1).into());
            definition.max_bytes = total.min(MAX_BYTES - 1);
        }
        definition
    }
}

tagged!(WritePolicy, "write policy", {
    1 => Back,
    2 => BackLocal(delay: within("write-back delay in ms", Millis(1)..=MAX_WRITE_BACK_DELAY)),
    3 => Through,
});

impl Encode for Definition {
    fn encode_into(&self, out: &mut dyn Sink) {
        let Self {
            write_policy,
            default_ttl,
            max_value_bytes,
            max_bytes,
            eviction,
            near_cache,
            require_encryption,
            one_shard,
            is_default_placement,
            was_back_local,
            deletion_protection,
            redis,
        } = self;
        write_policy.encode_into(out);
        default_ttl.encode_into(out);
        max_value_bytes.encode_into(out);
        max_bytes.encode_into(out);
        let evicts = *eviction == Eviction::Lru;
        out.push(
            u8::from(*near_cache)
                | u8::from(*require_encryption) << 1
                | u8::from(evicts) << 2
                | u8::from(*one_shard) << 3
                | u8::from(*is_default_placement) << 4
                | u8::from(*was_back_local) << 5
                | u8::from(*deletion_protection) << 6,
        );
        Redis::encode_optional(redis.as_ref(), out);
    }
}

impl Decode for Definition {
    fn decode_from(input: &mut Reader<'_>) -> Result<Self, DecodeError> {
        let mut definition = Self {
            write_policy: Decode::decode_from(input)?,
            default_ttl: Decode::decode_from(input)?,
            max_value_bytes: Decode::decode_from(input)?,
            max_bytes: Decode::decode_from(input)?,
            ..Self::default()
        };
        let flags = match input.byte()? {
            // The default placement (16) is one shard (8).
            flags @ 0..=127 if flags & 24 != 16 => flags,
            tag => return Err(DecodeError::UnknownTag { what: "flags", tag }),
        };
        definition.near_cache = flags & 1 != 0;
        definition.require_encryption = flags & 2 != 0;
        definition.one_shard = flags & 8 != 0;
        definition.is_default_placement = flags & 16 != 0;
        definition.was_back_local = flags & 32 != 0;
        definition.deletion_protection = flags & 64 != 0;
        if flags & 4 != 0 {
            definition.eviction = Eviction::Lru;
        }
        definition.redis = Redis::decode_optional(input)?;
        let Self {
            default_ttl,
            max_value_bytes,
            max_bytes,
            ..
        } = definition;
        if let Some(ttl) = default_ttl {
            check_bounds("default TTL in ms", ttl.0, 1, MAX_TTL.0)?;
        }
        let most = MAX_VALUE_BYTES as u64;
        check_bounds("most bytes of a value", max_value_bytes.into(), 1, most)?;
        check_bounds("most bytes", max_bytes, 1, MAX_BYTES)?;
        Ok(definition)
    }
}
