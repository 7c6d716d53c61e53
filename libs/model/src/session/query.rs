//! The queries about sessions, and their answers.
//!
//! Invariant: a decoded query is within every bound that its fields document.

use super::Labels;
use crate::{
    codec::{Decode, DecodeError, Encode, Reader, count_within, fields, tagged},
    types::{
        id::{Millis, Priority, SessionEpoch, SessionId, ShardId, Timestamp},
        page::{Page, decode_limit},
    },
};

/// Most sessions that one question may ask for.
pub const MAX_SESSIONS_ASKED: usize = 256;

/// A question about sessions.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum SessionQuery {
    /// Sessions by id whose home this shard is.
    Sessions {
        /// Only ids greater than this.
        after: Option<SessionId>,
        /// At most this many, 1..=[`crate::types::page::MAX_PAGE`].
        limit: u32,
    },
    /// The shards in which sessions may hold or wait, for sessions whose home this shard is.
    Touched {
        /// Which: at most [`MAX_SESSIONS_ASKED`].
        sessions: Vec<SessionId>,
    },
}

/// An answer about sessions.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum SessionAnswer {
    /// A page of sessions, by id.
    Sessions(Page<SessionView>),
    /// The shards of those sessions that are open, the home among them.
    Touched(Vec<(SessionId, Vec<ShardId>)>),
}

/// A session as its home sees it.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct SessionView {
    /// The session.
    pub session: SessionId,
    /// Its TTL.
    pub ttl: Millis,
    /// Its epoch.
    pub epoch: SessionEpoch,
    /// Its priority.
    pub priority: Priority,
    /// The labels that its client gave it.
    pub labels: Labels,
    /// When it was opened.
    pub opened: Timestamp,
    /// Other shards that it may hold something in.
    pub touched: Vec<ShardId>,
    /// True while it is being released.
    pub ending: bool,
}

tagged!(SessionQuery, "session query", {
    1 => Sessions { after, limit: decode_limit },
    2 => Touched { sessions: count_within("number of sessions", 0..=MAX_SESSIONS_ASKED) },
});

tagged!(SessionAnswer, "session answer", {
    1 => Sessions(inner),
    2 => Touched(inner),
});

fields!(SessionView {
    session,
    ttl,
    epoch,
    priority,
    labels,
    opened,
    touched,
    ending
});
