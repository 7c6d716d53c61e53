//! Sessions as their home sees them: what its leader watches, and what still has to be released
//! elsewhere.

use crate::{
    session::{EndReason, Touch},
    types::id::{Millis, SessionEpoch, SessionId, ShardId},
};

/// An open session whose home the shard is: what its leader watches over.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct HomeSession {
    /// The session.
    pub session: SessionId,
    /// Its TTL.
    pub ttl: Millis,
    /// Its epoch.
    pub epoch: SessionEpoch,
    /// Its remaining time at the last checkpoint; `None` if it was opened or resumed since.
    pub checkpoint: Option<Millis>,
    /// True if it has to end with its lease, whatever its client says.
    pub revoked: bool,
}

/// A session that has ended here, in its home, but still has to be released by other shards.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct EndingSession {
    /// The session.
    pub session: SessionId,
    /// Why it ended.
    pub reason: EndReason,
    /// The home's last touch when it ended.
    pub touch: Touch,
    /// The shards that have not confirmed yet.
    pub shards: Vec<ShardId>,
}
