//! Deadlocks that the cluster has broken.
//!
//! Invariant: as in [`crate::LockInfo`], nothing is made up.

use std::time::SystemTime;

use lockstep_model::id::{FencingToken, SessionId, ShardId};
use lockstep_proto::lock::v1 as wire;

use crate::locks::view::time;

/// The last deadlocks.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Deadlocks {
    /// How many there have been in all.
    pub count: u64,
    /// At most 100, the newest first.
    pub last: Vec<Deadlock>,
}

/// A cycle of waits that was broken.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Deadlock {
    /// When, by the cluster's clock.
    pub at: SystemTime,
    /// The session whose wait was failed: the lowest priority, then the youngest.
    pub victim: SessionId,
    /// Which of the session's owners.
    pub victim_owner: String,
    /// The lock that it waited for.
    pub lock: String,
    /// A description of the cycle.
    pub words: String,
    /// The cycle: the holder in each entry waits in the next one.
    pub cycle: Vec<WaitFor>,
}

/// An edge of a cycle: one party waits for a lock that another one holds.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct WaitFor {
    /// Who waits.
    pub session: SessionId,
    /// Which of the session's owners.
    pub owner: String,
    /// For which lock.
    pub lock: String,
    /// The lock's shard.
    pub shard: ShardId,
    /// Who holds it.
    pub holder: SessionId,
    /// Which of that session's owners.
    pub holder_owner: String,
    /// Under which token.
    pub token: FencingToken,
}

impl From<wire::ListDeadlocksResponse> for Deadlocks {
    fn from(response: wire::ListDeadlocksResponse) -> Self {
        Self {
            count: response.count,
            last: response.deadlocks.into_iter().map(Into::into).collect(),
        }
    }
}

impl From<wire::Deadlock> for Deadlock {
    fn from(deadlock: wire::Deadlock) -> Self {
        Self {
            at: time(deadlock.at_ms),
            victim: SessionId(deadlock.victim_session_id),
            victim_owner: deadlock.victim_owner,
            lock: deadlock.name,
            words: deadlock.words,
            cycle: deadlock.cycle.into_iter().map(Into::into).collect(),
        }
    }
}

impl From<wire::WaitFor> for WaitFor {
    fn from(wait: wire::WaitFor) -> Self {
        Self {
            session: SessionId(wait.session_id),
            owner: wait.owner,
            lock: wait.name,
            shard: ShardId(wait.shard),
            holder: SessionId(wait.holder_session_id),
            holder_owner: wait.holder_owner,
            token: FencingToken(wait.token),
        }
    }
}
