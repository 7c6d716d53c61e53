//! What a request comes to, and what the leader does next. `R` is the reply of the service that uses sessions.

use crate::{
    codec::{Decode, Encode},
    session::{EndReason, SessionRefusal},
    types::id::{Millis, Serial, SessionEpoch, SessionId},
};

/// A reply that the kernel keeps for repetitions, in snapshots too.
pub(crate) trait Stored: Clone + Encode + Decode + From<SessionRefusal> {
    /// Bytes of memory that it takes beside the value itself.
    fn memory(&self) -> u64;
}

/// The outcome of one command.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Outcome<R> {
    /// It is answered.
    Done(R),
    /// It waits; an [`Effect::Complete`](crate::Effect::Complete) will follow, perhaps in the same batch.
    Pending,
}

impl<R> Outcome<R> {
    pub(crate) fn map<T>(self, convert: impl FnOnce(R) -> T) -> Outcome<T> {
        match self {
            Self::Done(reply) => Outcome::Done(convert(reply)),
            Self::Pending => Outcome::Pending,
        }
    }
}

/// The kernel's share of [`crate::Effect`].
#[derive(Clone, Debug)]
pub(crate) enum Effect<R> {
    Complete {
        session: SessionId,
        serial: Serial,
        reply: R,
    },
    SessionAlive {
        session: SessionId,
        ttl: Millis,
        epoch: SessionEpoch,
    },
    SessionRevoked {
        session: SessionId,
    },
    SessionEnding {
        session: SessionId,
        reason: EndReason,
    },
}
