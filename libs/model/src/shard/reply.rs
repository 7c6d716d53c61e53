//! What a command answers: the fact, not the words.
//!
//! Invariant: every refusal changed nothing but the de-duplication record. What each service answers
//! stands in its room; here is only which services there are.

use crate::{
    cache::{CacheRefusal, CacheReply},
    codec::{Decode, DecodeError, Encode, Reader, decode_versioned, encode_versioned, tagged},
    locks::reply::{self as locks, LockRefusal, LockReply},
    meta::reply::{self as meta, MetaRefusal, MetaReply},
    queue::{QueueRefusal, QueueReply},
    session::{SessionRefusal, SessionReply, reply as session},
};

/// The answer to a command. Encoded with [`Reply::encode`].
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Reply {
    /// Done; nothing to add.
    Done,
    /// It was not done, for this reason.
    Refused(Refusal),
    /// About a session.
    Session(SessionReply),
    /// About locks.
    Lock(LockReply),
    /// Of the meta shard.
    Meta(MetaReply),
    /// About queues.
    Queue(QueueReply),
    /// About the cache's memory.
    Cache(CacheReply),
}

/// Why a command was not done. Each says what to do about it.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum Refusal {
    /// The command is outside its bounds. Nodes check before they propose, so this means that two
    /// versions disagree.
    #[error("the command is malformed: {what}")]
    Malformed {
        /// What is wrong.
        what: String,
    },
    /// The command is for another kind of shard.
    #[error("this shard does not serve such commands")]
    WrongShard,
    /// Its session, or its serial.
    #[error(transparent)]
    Session(#[from] SessionRefusal),
    /// The locks.
    #[error(transparent)]
    Lock(#[from] LockRefusal),
    /// The meta shard's tables.
    #[error(transparent)]
    Meta(#[from] MetaRefusal),
    /// The queues.
    #[error(transparent)]
    Queue(#[from] QueueRefusal),
    /// The cache's memory.
    #[error(transparent)]
    Cache(#[from] CacheRefusal),
}

impl Reply {
    /// The version byte and the encoding.
    #[must_use]
    pub fn encode(&self) -> Vec<u8> {
        encode_versioned(self)
    }

    /// Reads what [`Reply::encode`] wrote.
    ///
    /// # Errors
    /// If the bytes are not exactly one reply.
    pub fn decode(bytes: &[u8]) -> Result<Self, DecodeError> {
        decode_versioned(bytes)
    }
}

impl<R: Into<Refusal>> From<R> for Reply {
    fn from(refusal: R) -> Self {
        Self::Refused(refusal.into())
    }
}

/// Converts the reply of a room, whose variants are some of ours.
macro_rules! widen {
    ($room:ident, $reply:ident, [$($refusal:ident),+] $(, $unit:ident)?) => {
        impl From<$room::Reply> for Reply {
            fn from(reply: $room::Reply) -> Self {
                match reply {
                    $room::Reply::Done => Self::Done,
                    $room::Reply::Refused(refusal) => Self::Refused(refusal.into()),
                    $room::Reply::$reply(reply) => Self::$reply(reply),
                }
            }
        }

        impl From<$room::Refusal> for Refusal {
            fn from(refusal: $room::Refusal) -> Self {
                match refusal {
                    $room::Refusal::Malformed { what } => Self::Malformed { what },
                    $($room::Refusal::$unit => Self::$unit,)?
                    $($room::Refusal::$refusal(refusal) => Self::$refusal(refusal),)+
                }
            }
        }
    };
}

widen!(session, Session, [Session]);
widen!(locks, Lock, [Session, Lock], WrongShard);
widen!(meta, Meta, [Meta]);

/// For [`UndoAcquire`](crate::LockCommand::UndoAcquire), which tells one shard how another refused an acquisition.
impl From<Refusal> for locks::Refusal {
    fn from(refusal: Refusal) -> Self {
        match refusal {
            Refusal::Malformed { what } => Self::Malformed { what },
            Refusal::Session(refusal) => Self::Session(refusal),
            Refusal::Lock(refusal) => Self::Lock(refusal),
            // No other service answers an acquisition.
            Refusal::WrongShard | Refusal::Meta(_) | Refusal::Queue(_) | Refusal::Cache(_) => {
                Self::WrongShard
            }
        }
    }
}

tagged!(Reply, "reply", {
    1 => Done,
    2 => Refused(refusal),
    3 => Session(reply),
    4 => Lock(reply),
    5 => Meta(reply),
    6 => Queue(reply),
    7 => Cache(reply),
});

tagged!(Refusal, "refusal", {
    1 => Malformed { what },
    2 => WrongShard,
    3 => Session(refusal),
    4 => Lock(refusal),
    5 => Meta(refusal),
    6 => Queue(refusal),
    7 => Cache(refusal),
});
