//! What a command came to, and what its leader does next: the same for every service.

use crate::{
    queue::QueueEffect,
    session::EndReason,
    shard::reply::Reply,
    types::id::{Millis, Serial, SessionEpoch, SessionId, ShardTime},
};

/// The outcome of one command.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Outcome {
    /// It is answered.
    Done(Reply),
    /// It waits; an [`Effect::Complete`] will follow, perhaps in the same batch.
    Pending,
}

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
