//! The encoding of commands about sessions.
//!
//! Invariant: a tag never changes its meaning, and decoded values are within their bounds.

use super::{MAX_SESSION_TTL, MIN_SESSION_TTL, SessionCommand};
use crate::{
    codec::{Decode, DecodeError, Encode, Reader, tagged, within},
    session::labels::decode_labels,
};

tagged!(SessionCommand, "session command", {
    1 => Open {
        session,
        ttl: within("session TTL in ms", MIN_SESSION_TTL..=MAX_SESSION_TTL),
        priority,
        labels: decode_labels,
    },
    2 => Resume { session },
    3 => TouchShard { session, shard },
    4 => Checkpoint { remaining },
    5 => Revive { session },
    6 => Revoke { session },
    7 => End { session, reason },
    8 => ShardReleased { session, shard },
    9 => Attach { session, priority, opened, touch },
    10 => Detach { session, reason, touch },
});
