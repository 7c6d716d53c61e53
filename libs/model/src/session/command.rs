//! The commands about sessions, which come from nodes, never from clients directly.
//!
//! Invariant: each is safe to repeat: the second time it changes nothing, or nothing that matters.

mod codec;

use super::{EndReason, Labels, Touch};
use crate::types::{
    id::{Millis, Priority, SessionId, ShardId, Timestamp},
    properties::properties,
};

/// Shortest session TTL: with a shorter one, a single lost packet could end a session.
pub const MIN_SESSION_TTL: Millis = Millis(1_000);
/// Longest session TTL: an hour, so that a dead client's locks are free within one.
pub const MAX_SESSION_TTL: Millis = Millis(3_600_000);
/// The TTL of a session that asked for none.
pub const DEFAULT_SESSION_TTL: Millis = Millis(10_000);

/// A change of the sessions that a shard knows.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum SessionCommand {
    /// Home: a new session.
    Open {
        /// Chosen at random by the node that took the request.
        session: SessionId,
        /// Within [`MIN_SESSION_TTL`]..=[`MAX_SESSION_TTL`].
        ttl: Millis,
        /// Decides the victim of a deadlock.
        priority: Priority,
        /// Shown in listings.
        labels: Labels,
    },
    /// Home: a client has come back on a new stream: next epoch.
    Resume {
        /// The session.
        session: SessionId,
    },
    /// Home: the session is about to use another shard. Recorded before that shard learns of it, so
    /// that the session's end reaches every shard in which it may hold something.
    TouchShard {
        /// The session.
        session: SessionId,
        /// The shard about to be used.
        shard: ShardId,
    },
    /// Home: the remaining time of silent sessions, so that elections never give them endless life.
    Checkpoint {
        /// Session and remaining time.
        remaining: Vec<(SessionId, Millis)>,
    },
    /// Home: a keep-alive came from a session with a checkpoint: it has its whole TTL again.
    Revive {
        /// The session.
        session: SessionId,
    },
    /// Home: the session has to end, but its client may believe in its locks until its lease ends.
    /// From now on it cannot be kept alive, resumed, or let into another shard, and the leader ends
    /// it with its lease.
    Revoke {
        /// The session.
        session: SessionId,
    },
    /// Home: the session is over. Its locks here are released at once; the other shards follow.
    End {
        /// The session.
        session: SessionId,
        /// Why it ended.
        reason: EndReason,
    },
    /// Home: a touched shard has released everything that an ended session held there.
    ShardReleased {
        /// The session.
        session: SessionId,
        /// The shard that has answered.
        shard: ShardId,
    },
    /// Any shard: the session may be used here from now on. Refused at or below the shard's floor,
    /// because a delayed one must not revive a session that has ended since: see [`crate::session::kernel`].
    Attach {
        /// The session.
        session: SessionId,
        /// Decides the victim of a deadlock.
        priority: Priority,
        /// Decides the victim of a deadlock: when the session was opened.
        opened: Timestamp,
        /// The touch that the home recorded for it.
        touch: Touch,
    },
    /// Any shard: the session is over. Release its locks, drop its waits, and remember its end for
    /// [`crate::session::kernel::TOMBSTONE_LIFE`].
    Detach {
        /// The session.
        session: SessionId,
        /// The reason, which answers its dropped waits.
        reason: EndReason,
        /// The home's last touch when the session ended.
        touch: Touch,
    },
}

properties!(SessionCommand, {
    // command                  grows  repeatable waits weight
    Open { labels, .. } =>
        true, true, None, labels.iter().map(|(key, value)| key.len() + value.len() + 8).sum();
    Resume { .. }            => false, true,      None, 0;
    TouchShard { .. }        => true,  true,      None, 0;
    Checkpoint { remaining } => false, true,      None, remaining.len() * 16;
    Revive { .. }            => false, true,      None, 0;
    Revoke { .. }            => false, true,      None, 0;
    End { .. }               => false, true,      None, 0;
    ShardReleased { .. }     => false, true,      None, 0;
    Attach { .. }            => true,  true,      None, 0;
    Detach { .. }            => false, true,      None, 0;
});
