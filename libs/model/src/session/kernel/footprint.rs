//! Estimates the memory that sessions take.
//!
//! Invariant: the estimate follows from the replicated state alone, but is no part of it, and no command depends on it.

use super::{
    Kernel, Stored,
    presence::{Home, Presence},
    requests::Requests,
};
use crate::{
    collections::allocation::{block, entry, map},
    types::{
        id::{SessionId, ShardId, ShardTime},
        tenant::OWNER_LABEL,
    },
};

impl Home {
    pub(super) fn touched_memory(&self) -> u64 {
        map::<ShardId, ()>(self.touched.len())
    }

    fn memory(&self) -> u64 {
        let labels = self.labels.iter();
        let texts = labels.map(|(key, value)| block(key.len()) + block(value.len()));
        map::<String, String>(self.labels.len()) + texts.sum::<u64>() + self.touched_memory()
    }
}

impl<R: Stored> Presence<R> {
    const fn home(&self) -> Option<&Home> {
        match self {
            Self::Open(member) => member.role.home(),
            Self::Ending { home, .. } => Some(home),
            Self::Ended { .. } => None,
        }
    }

    /// Beside its row.
    pub(super) fn memory(&self) -> u64 {
        let requests = match self {
            Self::Open(member) => member.requests.memory(),
            Self::Ending { .. } | Self::Ended { .. } => 0,
        };
        requests + self.home().map_or(0, Home::memory)
    }
}

impl<R: Stored> Kernel<R> {
    /// About how many bytes of memory it takes.
    pub(crate) fn memory(&self) -> u64 {
        map::<SessionId, Presence<R>>(self.sessions.len())
            + map::<(ShardId, SessionId), ()>(self.releases.len())
            + map::<(ShardTime, SessionId), ()>(self.tombstones.len())
            + self.allocated.0
    }

    /// The memory of each session, with its owner if this is its home.
    pub(crate) fn memory_by_owner(&self) -> impl Iterator<Item = (Option<&str>, u64)> {
        self.sessions.values().map(|presence| {
            let owner = presence.home().and_then(|it| it.labels.get(OWNER_LABEL));
            let bytes = entry::<SessionId, Presence<R>>() + presence.memory();
            (owner.map(String::as_str), bytes)
        })
    }

    /// Stores a session that is unknown or has ended.
    pub(super) fn put_session(&mut self, session: SessionId, presence: Presence<R>) {
        let old = self.sessions.get(&session).map_or(0, Presence::memory);
        self.allocated.resize(old, presence.memory());
        self.sessions.insert(session, presence);
    }

    pub(super) fn take_session(&mut self, session: SessionId) -> Option<Presence<R>> {
        let presence = self.sessions.remove(&session)?;
        self.allocated.subtract(presence.memory());
        Some(presence)
    }

    /// Changes the requests of a session. None unless it may act here.
    pub(super) fn change_requests<T>(
        &mut self,
        session: SessionId,
        change: impl FnOnce(&mut Requests<R>) -> T,
    ) -> Option<T> {
        let Presence::Open(member) = self.sessions.get_mut(&session)? else {
            return None;
        };
        let old = member.requests.memory();
        let result = change(&mut member.requests);
        member.requests.free_empty_maps();
        self.allocated.resize(old, member.requests.memory());
        Some(result)
    }
}
