//! Goes on after a majority of a shard's replicas were put back to an earlier state.
//!
//! What happened after that state is lost, but clients have seen it. So every counter jumps over it, and no session goes on:
//! its client may believe in a lock that this state knows nothing of.
//!
//! Invariant: no session is opened or attached until the leases of all earlier sessions of this home have ended.

use super::{Shard, applied::Applied, outcome::Effect};
use crate::{locks::TOKEN_GAP, session::SessionCommand};

/// How much further counters jump for each second of the state's age. A state that is put back twice is older the second time,
/// and so jumps over what was given out after the first.
const GAP_PER_SECOND: u64 = 1_000_000;
/// The oldest state that counts, eight years, so that a wrong clock cannot use the counters up.
pub const MAX_ROLLBACK_SECONDS: u64 = 1 << 28;

/// How far counters jump from a state that is about so many seconds old.
pub(super) fn gap(seconds: u64) -> u64 {
    TOKEN_GAP + seconds.min(MAX_ROLLBACK_SECONDS) * GAP_PER_SECOND
}

impl Shard {
    pub(super) fn resume_after_rollback(&mut self, gap: u64) -> Applied {
        self.locks.skip_ahead(gap);
        self.kernel.skip_ahead(gap);
        self.queues = self.queues.successor(gap);
        self.cache.skip_ahead(gap);
        self.partial = self.partial.successor();
        let sessions: Vec<_> = self.kernel.home_sessions().map(|it| it.session).collect();
        self.awaits_old_sessions = !sessions.is_empty();
        for session in sessions {
            // A checkpoint would shorten a lease that was renewed later.
            self.kernel.apply(SessionCommand::Revive { session });
            self.kernel.apply(SessionCommand::Revoke { session });
        }
        Applied {
            effects: self.kernel.take_effects().map(Effect::from).collect(),
            ..Applied::default()
        }
    }

    /// True if the command would let a session in while one from before a rollback may still hold locks.
    pub(super) fn is_too_early(&mut self, command: &SessionCommand) -> bool {
        let enters = matches!(
            command,
            SessionCommand::Open { .. } | SessionCommand::Attach { .. }
        );
        if enters && self.awaits_old_sessions {
            self.awaits_old_sessions = self.kernel.home_sessions().next().is_some();
        }
        enters && self.awaits_old_sessions
    }
}
