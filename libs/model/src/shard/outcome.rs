//! What a command came to, and what its leader does next: the same for every service.

use crate::{
    queue::QueueEffect,
    session::{EndReason, kernel},
    shard::reply::Reply,
    types::id::{Millis, Serial, SessionEpoch, SessionId, ShardTime},
};

/// The outcome of one command.
pub type Outcome = kernel::Outcome<Reply>;

/// Something for the leader to do. Followers ignore effects.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Effect {
    /// Answer an operation that was pending.
    Complete {
        /// The session.
        session: SessionId,
        /// The serial.
        serial: Serial,
        /// With what.
        reply: Reply,
    },
    /// Start (or restart) the TTL of a session whose home this shard is.
    SessionAlive {
        /// The session.
        session: SessionId,
        /// Its TTL.
        ttl: Millis,
        /// Its epoch.
        epoch: SessionEpoch,
    },
    /// The session can no longer be kept alive, but keeps its locks until its lease ends: tell its
    /// streams.
    SessionRevoked {
        /// The session.
        session: SessionId,
    },
    /// The session has ended: stop its clock, tell its streams, release it in the touched shards.
    SessionEnding {
        /// The session.
        session: SessionId,
        /// The reason.
        reason: EndReason,
    },
    /// The earliest deadline of any service has changed: propose [`Expire`](crate::Command::Expire) at this
    /// time.
    NextDeadline(Option<ShardTime>),
    /// Of the queues.
    Queue(QueueEffect),
}

impl<R: Into<Reply>> From<kernel::Effect<R>> for Effect {
    fn from(effect: kernel::Effect<R>) -> Self {
        use kernel::Effect as Kernel;
        match effect {
            Kernel::Complete {
                session,
                serial,
                reply,
            } => Self::Complete {
                session,
                serial,
                reply: reply.into(),
            },
            Kernel::SessionAlive {
                session,
                ttl,
                epoch,
            } => Self::SessionAlive {
                session,
                ttl,
                epoch,
            },
            Kernel::SessionRevoked { session } => Self::SessionRevoked { session },
            Kernel::SessionEnding { session, reason } => Self::SessionEnding { session, reason },
        }
    }
}
