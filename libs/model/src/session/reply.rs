//! The answers and refusals about sessions.
//!
//! Invariant: a refusal changes nothing but the de-duplication record.

use super::{EndReason, Touch};
use crate::{
    codec::{Decode, DecodeError, Encode, Reader, tagged},
    types::id::{Millis, Priority, SessionEpoch, SessionId, Timestamp},
};

/// What a command about sessions comes to.
pub(crate) enum Reply {
    Done,
    Refused(Refusal),
    Session(SessionReply),
}

/// Why it was not done.
pub(crate) enum Refusal {
    Malformed { what: String },
    Session(SessionRefusal),
}

/// The answer to a command about a session.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum SessionReply {
    /// The session is open (again).
    Opened {
        /// The session.
        session: SessionId,
        /// Its TTL.
        ttl: Millis,
        /// Its epoch.
        epoch: SessionEpoch,
    },
    /// The touch is recorded; the session may be attached.
    Touched {
        /// For the attach.
        touch: Touch,
        /// The session's priority, for the attach.
        priority: Priority,
        /// When it was opened, for the attach.
        opened: Timestamp,
    },
    /// The session gets no more time.
    Revoked {
        /// How long it lasts at most: its TTL.
        lease: Millis,
    },
}

/// Why an operation was refused: its session or its serial. Each message says what to do.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum SessionRefusal {
    /// The shard does not know the session: touch it at its home and attach it, then repeat. Never
    /// reaches clients.
    #[error("session {session} is not attached to this shard")]
    NotAttached {
        /// The session.
        session: SessionId,
    },
    /// The shard has forgotten an end that the home recorded after this touch, perhaps that of this
    /// session: touch again. Never reaches clients.
    #[error("the attach of session {session} is of an old touch: touch again")]
    AttachTooOld {
        /// The session.
        session: SessionId,
    },
    /// There is no such session.
    #[error("session {session} does not exist: it has ended, or was never opened; open another")]
    NoSession {
        /// The session.
        session: SessionId,
    },
    /// The session has ended.
    #[error("session {session} has ended ({reason:?}) and its locks were released: open another")]
    SessionEnded {
        /// The session.
        session: SessionId,
        /// Why it ended.
        reason: EndReason,
    },
    /// A session of this id is open already.
    #[error("session {session} exists already: choose another id")]
    SessionExists {
        /// The session.
        session: SessionId,
    },
    /// The answer of this serial is forgotten: it was acknowledged, or made room for later ones.
    #[error(
        "the answer to serial {serial} is forgotten (as are all below {acked_below}), because it was acknowledged or thousands came after it: use each serial once"
    )]
    SerialForgotten {
        /// The serial of the operation.
        serial: u64,
        /// All below are acknowledged too.
        acked_below: u64,
    },
    /// The serial was used by another kind of operation or with other arguments.
    #[error("serial {serial} was used for a different operation: use a new serial for each")]
    SerialReused {
        /// The serial of the operation.
        serial: u64,
    },
    /// Too many answers are kept for the session.
    #[error("the session has {limit} operations that wait: cancel some, or use another session")]
    TooManyInFlight {
        /// The bound.
        limit: usize,
    },
    /// The acquisition was abandoned by its client, or by the node that took it.
    #[error("the acquisition with serial {serial} was abandoned: it holds nothing")]
    Abandoned {
        /// The serial of the operation.
        serial: u64,
    },
    /// The shard was rolled back, and the lease of a session from before has not ended yet.
    #[error(
        "the nodes were put back on older copies of their directories, and wait for the leases of earlier sessions to end: try again"
    )]
    RolledBack,
}

tagged!(SessionReply, "session reply", {
    1 => Opened { session, ttl, epoch },
    2 => Touched { touch, priority, opened },
    3 => Revoked { lease },
});

tagged!(SessionRefusal, "session refusal", {
    1 => NotAttached { session },
    2 => AttachTooOld { session },
    3 => NoSession { session },
    4 => SessionEnded { session, reason },
    5 => SessionExists { session },
    6 => SerialForgotten { serial, acked_below },
    7 => SerialReused { serial },
    8 => TooManyInFlight { limit },
    9 => Abandoned { serial },
    10 => RolledBack,
});
