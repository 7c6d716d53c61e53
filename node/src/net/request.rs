//! What a node asks of a shard's leader, and the answer: locally or over the wire.
//!
//! Invariant: every failure says whether something may have been done, which decides whether a
//! retry is safe.

use bytes::Bytes;
use lockstep_model::{
    Answer, Command, Millis, NodeId, Query, Reply, SessionId, body::BodyRef, name::Name,
};

use crate::error::over_quota::OverQuota;

/// A request to a shard's leader.
#[derive(Clone, Debug)]
pub enum Request {
    /// Change the state.
    Command(Command),
    /// Change the state, by a command that brings bodies.
    Store {
        /// The command.
        command: Command,
        /// Its bodies, in its order.
        bodies: Vec<Bytes>,
        /// The queue that it publishes to. The leader needs its tenant, and a shard knows only ids.
        queue: Option<Name>,
    },
    /// Read it, linearizably.
    Query(Query),
    /// Read the body of a message.
    Body(BodyRef),
    /// Extend a session of which the shard is the home.
    KeepAlive(SessionId),
    /// Wait until a session of which the shard is the home is over, or revoked.
    AwaitEnd(SessionId),
}

impl Request {
    /// The bytes of a change's bodies; none if it changes nothing.
    #[must_use]
    pub fn change_bytes(&self) -> Option<usize> {
        match self {
            Self::Command(_) => Some(0),
            Self::Store { bodies, .. } => Some(bodies.iter().map(Bytes::len).sum()),
            Self::Query(_) | Self::Body(_) | Self::KeepAlive(_) | Self::AwaitEnd(_) => None,
        }
    }
}

/// The answer.
#[derive(Clone, Debug)]
pub enum Response {
    /// To a command; to the wait for an end: the refusal that says so.
    Reply(Reply),
    /// To a query.
    Answer(Answer),
    /// A body; none if it is gone.
    Body(Option<Bytes>),
    /// To a keep-alive: the session's TTL.
    KeptAlive(Millis),
}

/// Why there is no answer.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum RequestError {
    /// Nothing was done: this node does not lead the shard.
    #[error("this node does not lead the shard")]
    NotLeader {
        /// Who does, where known.
        leader: Option<NodeId>,
    },
    /// Nothing was done: the leader could not be reached.
    #[error("node {node} cannot be reached")]
    Unreachable {
        /// The one that was thought to lead.
        node: NodeId,
    },
    /// It may have been done, or may still be.
    #[error("the outcome is unknown: the leader or the connection to it was lost")]
    UnknownOutcome,
    /// Nothing was done: the shard's queue is full.
    #[error("the shard's queue is full")]
    Busy,
    /// Nothing was done: the leader's disk is nearly full, and the request needs room.
    #[error("the disk of the shard's leader is nearly full")]
    DiskLow,
    /// Nothing was done: the leader's memory is nearly used up, and the request needs more.
    #[error("the memory of the shard's leader is nearly used up")]
    MemoryLow {
        /// See [`Memory::explain`](crate::process::memory::Memory::explain).
        users: String,
    },
    /// Nothing was done: the request would add to a tenant that has used up its quota.
    #[error("{0}")]
    OverQuota(Box<OverQuota>),
    /// Keep-alive or resumption: the session has ended or is about to, or never was.
    #[error("the session does not exist: it has ended, or was never opened; open another")]
    NoSession,
    /// The leader does not understand the request: its version differs.
    #[error("the leader does not understand the request: {what}")]
    Malformed {
        /// What it said.
        what: String,
    },
}
