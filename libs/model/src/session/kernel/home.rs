//! What the leader of a session's home looks after.

use std::{collections::BTreeSet, ops::Bound};

use super::{EndingSession, HomeSession, Kernel, Stored, presence::Presence};
use crate::{
    session::{EndReason, SessionRefusal},
    types::id::{SessionId, ShardId},
};

impl<R: Stored> Kernel<R> {
    /// The open sessions whose home this is, by id: a new leader starts its clock with them.
    pub(crate) fn home_sessions(&self) -> impl Iterator<Item = HomeSession> + '_ {
        self.sessions
            .iter()
            .filter_map(|(session, presence)| match presence {
                Presence::Open(member) => member.role.home().map(|home| HomeSession {
                    session: *session,
                    ttl: home.ttl,
                    epoch: home.epoch,
                    checkpoint: home.checkpoint,
                    revoked: home.revoked,
                }),
                Presence::Ending { .. } | Presence::Ended { .. } => None,
            })
    }

    /// Why a session whose home this is no longer lives; `None` if it does.
    pub(crate) fn end_of(&self, session: SessionId) -> Option<SessionRefusal> {
        let reason = match self.sessions.get(&session) {
            Some(Presence::Open(member)) => match member.role.home() {
                Some(home) if home.revoked => EndReason::Closed,
                Some(_) => return None,
                None => return Some(SessionRefusal::NoSession { session }),
            },
            Some(Presence::Ending { reason, .. } | Presence::Ended { reason, .. }) => *reason,
            None => return Some(SessionRefusal::NoSession { session }),
        };
        Some(SessionRefusal::SessionEnded { session, reason })
    }

    /// The sessions that have ended here but still have to be released by other shards, by id.
    pub(crate) fn ending(&self) -> Vec<EndingSession> {
        let sessions: BTreeSet<_> = self.releases.iter().map(|(_, session)| session).collect();
        let ending = sessions
            .into_iter()
            .map(|session| self.ending_session(*session));
        ending.flatten().collect()
    }

    /// What the leader still has to tell shards other than the `skipped` ones: for each the first
    /// `limit` sessions that it has to release. The cost depends only on the size of the result.
    pub(crate) fn releases(
        &self,
        skipped: &BTreeSet<ShardId>,
        limit: usize,
    ) -> Vec<(ShardId, Vec<EndingSession>)> {
        let mut due = Vec::new();
        let mut next = self.releases.first();
        while let Some(&(shard, _)) = next {
            let of_shard = (shard, SessionId(0))..=(shard, SessionId(u64::MAX));
            if !skipped.contains(&shard) {
                let sessions = self.releases.range(of_shard).take(limit);
                let ending = sessions.filter_map(|(_, session)| self.ending_session(*session));
                due.push((shard, ending.collect()));
            }
            let after = Bound::Excluded((shard, SessionId(u64::MAX)));
            next = self.releases.range((after, Bound::Unbounded)).next();
        }
        due
    }

    fn ending_session(&self, session: SessionId) -> Option<EndingSession> {
        match self.sessions.get(&session)? {
            Presence::Ending {
                home,
                reason,
                touch,
                ..
            } => Some(EndingSession {
                session,
                reason: *reason,
                touch: *touch,
                shards: home.touched.iter().copied().collect(),
            }),
            Presence::Open(_) | Presence::Ended { .. } => None,
        }
    }
}
