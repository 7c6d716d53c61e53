//! What all services of a shard share: its time, its sessions, and what became of their requests.
//!
//! Invariants: a session acts in a shard only between its attach (or opening, in its home) and its
//! end there; once ended there, it never acts there again.
//!
//! # Why a delayed attach cannot revive a session
//! A session uses another shard only after its home has recorded the touch; the home's end of the
//! session therefore reaches every shard that it may use. What could go wrong is an
//! [`Attach`](crate::SessionCommand::Attach) that is applied after the
//! [`Detach`](crate::SessionCommand::Detach). No clock keeps it out:
//!
//! - A home numbers its touches ([`TouchNumber`]), and records no touch of a session that has ended. An
//!   attach carries the number of its touch; a detach carries the home's last number at the end, which no
//!   touch of that session is above.
//! - The detached shard refuses the session by the end that it remembers (a *tombstone*). When it forgets
//!   one, after [`TOMBSTONE_LIFE`] or because there are [`MAX_TOMBSTONES`], it raises its *floor* for
//!   that home to the detach's number.
//! - An attach of a session that it does not know, at or below the floor, is refused: touch again. The
//!   home then refuses the touch if the session has ended, or else gives a number above all that it has
//!   ever given, and so above every floor.
//!
//! How long tombstones are kept decides only how often an attach has to be asked for twice.

mod acked;
mod footprint;
mod home;
mod home_session;
mod lifecycle;
mod once;
mod outcome;
mod presence;
mod requests;
mod view;

use std::collections::{BTreeMap, BTreeSet};

pub use acked::MAX_ACKED_RANGES;
pub use home_session::{EndingSession, HomeSession};
pub(crate) use once::fingerprint;
pub use outcome::Outcome;
pub(crate) use outcome::{Effect, Stored};
use presence::{Member, Presence, Role};
pub(crate) use requests::Abandoned;
pub use requests::{MAX_ABANDONED, MAX_IN_FLIGHT, MAX_NOTED};

use crate::{
    codec::{Decode, DecodeError, Encode, Reader, Sink, check_bounds},
    collections::{
        allocation::Tally,
        rows::{Rows, Scope, decode_rows},
    },
    session::{SessionCommand, reply::Reply},
    types::id::{Millis, Priority, SessionId, ShardId, ShardTime, Timestamp, TouchNumber},
};

/// How long a shard remembers that a session has ended, by its own time. A late attach then learns
/// it at once, without asking the home again. See the module's text.
pub const TOMBSTONE_LIFE: Millis = Millis(60_000);
/// Most ends that a shard remembers; the oldest are forgotten first. About 6 MiB: enough for a
/// thousand ends a second.
pub const MAX_TOMBSTONES: usize = 65_536;
/// No counter reaches this: at a million steps a second it takes 146,000 years. A greater value was
/// not written by a shard, and could not be continued without repeating one.
pub(crate) const LAST_COUNT: u64 = u64::MAX >> 2;

/// What the services of a shard share. `R` is their reply.
#[derive(Clone, Debug)]
pub(crate) struct Kernel<R> {
    id: ShardId,
    now: ShardTime,
    /// The wall clock of the current batch; not part of the state.
    wall: Timestamp,
    sessions: Rows<SessionId, Presence<R>>,
    /// The shards that still have to release ended sessions whose home this is.
    releases: BTreeSet<(ShardId, SessionId)>,
    /// When to forget which of the ended `sessions`.
    tombstones: BTreeSet<(ShardTime, SessionId)>,
    /// The latest touch that this home has recorded.
    last_touch: TouchNumber,
    /// By home: touches up to this one cannot attach sessions that are unknown here.
    floors: BTreeMap<ShardId, TouchNumber>,
    /// The effects of the current batch; empty between batches.
    effects: Vec<Effect<R>>,
    /// What the sessions take beside their rows: see [`footprint`].
    allocated: Tally,
}

/// The number of sessions and of their requests.
#[derive(Default)]
pub(crate) struct SessionCounts {
    pub(crate) home: usize,
    pub(crate) ending: usize,
    pub(crate) attached: usize,
    pub(crate) tombstones: usize,
    pub(crate) answers: usize,
}

impl<R: Stored> Kernel<R> {
    /// Of a shard without sessions.
    pub(crate) const fn new(id: ShardId) -> Self {
        Self {
            id,
            now: ShardTime(0),
            wall: Timestamp(0),
            sessions: Rows::new(),
            releases: BTreeSet::new(),
            tombstones: BTreeSet::new(),
            last_touch: TouchNumber(0),
            floors: BTreeMap::new(),
            effects: Vec::new(),
            allocated: Tally(0),
        }
    }

    /// That of the shard that goes on after this one: no sessions, and time goes on.
    pub(crate) fn successor(&self) -> Self {
        Self {
            now: self.now,
            ..Self::new(self.id)
        }
    }

    /// Jumps over the touches that were recorded after this state: other shards' floors may have reached them.
    pub(crate) const fn skip_ahead(&mut self, gap: u64) {
        self.last_touch.0 = self.last_touch.0.saturating_add(gap);
    }

    /// Starts a batch at this time.
    pub(crate) fn begin(&mut self, at: ShardTime, wall: Timestamp) {
        self.now = self.now.max(at);
        self.wall = wall;
        self.forget_tombstones();
    }

    /// Changes sessions. If one ends, the services have already released it: see [`Kernel::ends`].
    pub(crate) fn apply(&mut self, command: SessionCommand) -> Reply {
        match command {
            SessionCommand::Open {
                session,
                ttl,
                priority,
                labels,
            } => self.open_session(session, ttl, priority, labels),
            SessionCommand::Resume { session } => self.resume_session(session),
            SessionCommand::TouchShard { session, shard } => self.touch_shard(session, shard),
            SessionCommand::Checkpoint { remaining } => self.checkpoint_sessions(&remaining),
            SessionCommand::Revive { session } => self.revive_session(session),
            SessionCommand::Revoke { session } => self.revoke_session(session),
            SessionCommand::End { session, reason } => self.end_session(session, reason),
            SessionCommand::ShardReleased { session, shard } => self.shard_released(session, shard),
            SessionCommand::Attach {
                session,
                priority,
                opened,
                touch,
            } => self.attach_session(session, Role::Attached { priority, opened }, touch),
            SessionCommand::Detach {
                session,
                reason,
                touch,
            } => self.detach_session(session, reason, touch),
        }
    }

    /// The session that a command is about to end here, and why, so that the services can release
    /// it first.
    pub(crate) fn ends(&self, command: &SessionCommand) -> Option<SessionId> {
        let (session, is_home) = match command {
            SessionCommand::End { session, .. } => (*session, true),
            SessionCommand::Detach { session, .. } => (*session, false),
            SessionCommand::Open { .. }
            | SessionCommand::Resume { .. }
            | SessionCommand::TouchShard { .. }
            | SessionCommand::Checkpoint { .. }
            | SessionCommand::Revive { .. }
            | SessionCommand::Revoke { .. }
            | SessionCommand::ShardReleased { .. }
            | SessionCommand::Attach { .. } => return None,
        };
        let member = self.member(session)?;
        (member.role.home().is_some() == is_home).then_some(session)
    }

    /// Which shard it is.
    pub(crate) const fn id(&self) -> ShardId {
        self.id
    }

    /// The latest time seen in a batch.
    pub(crate) const fn now(&self) -> ShardTime {
        self.now
    }

    /// The wall clock of the current batch, for people.
    pub(crate) const fn wall(&self) -> Timestamp {
        self.wall
    }

    /// True if the session may act here.
    pub(crate) fn is_open(&self, session: SessionId) -> bool {
        self.member(session).is_some()
    }

    /// True if there are no sessions here, not even ending ones.
    pub(crate) fn is_unused(&self) -> bool {
        let ended = |presence: &Presence<R>| matches!(presence, Presence::Ended { .. });
        self.sessions.values().all(ended)
    }

    /// What decides the victim of a deadlock: the session's priority, and when it was opened.
    pub(crate) fn rank(&self, session: SessionId) -> Option<(Priority, Timestamp)> {
        self.member(session).map(|member| member.role.rank())
    }

    /// Takes the effects of the current batch.
    pub(crate) fn take_effects(&mut self) -> impl Iterator<Item = Effect<R>> {
        std::mem::take(&mut self.effects).into_iter()
    }

    /// Looks at every session.
    pub(crate) fn counts(&self) -> SessionCounts {
        let mut counts = SessionCounts::default();
        for presence in self.sessions.values() {
            match presence {
                Presence::Open(member) => {
                    match member.role.home() {
                        Some(_) => counts.home += 1,
                        None => counts.attached += 1,
                    }
                    counts.answers += member.requests.answer_count();
                }
                Presence::Ending { .. } => counts.ending += 1,
                Presence::Ended { .. } => counts.tombstones += 1,
            }
        }
        counts
    }

    /// How many requests are pending: each is known to one service.
    pub(crate) fn pending_count(&self) -> usize {
        let members = self
            .sessions
            .values()
            .filter_map(|presence| match presence {
                Presence::Open(member) => Some(member.requests.pending.len()),
                Presence::Ending { .. } | Presence::Ended { .. } => None,
            });
        members.sum()
    }

    /// See [`crate::Machine::merge_layers`].
    pub(crate) fn merge_layers(&mut self) {
        self.sessions.merge();
    }

    /// A copy of the persistent state as it is now, in constant time.
    pub(crate) fn point(&mut self) -> Self {
        Self {
            now: self.now,
            last_touch: self.last_touch,
            floors: self.floors.clone(),
            sessions: self.sessions.freeze(),
            ..Self::new(self.id)
        }
    }

    /// A session that may act here.
    fn member(&self, session: SessionId) -> Option<&Member<R>> {
        match self.sessions.get(&session)? {
            Presence::Open(member) => Some(member),
            Presence::Ending { .. } | Presence::Ended { .. } => None,
        }
    }
}

/// Only what cannot be derived is written: tombstones and releases follow from the sessions.
impl<R: Stored> Kernel<R> {
    /// How many rows it has.
    pub(crate) fn rows(&self) -> usize {
        self.sessions.len()
    }

    /// See [`Rows::hand_marks_to`](crate::collections::rows::Rows::hand_marks_to).
    pub(crate) fn hand_marks_to(&mut self, point: &mut Self, goes_on: bool) {
        self.sessions.hand_marks_to(&mut point.sessions, goes_on);
    }

    pub(crate) fn encode_into(&self, scope: Scope, out: &mut dyn Sink) {
        self.id.encode_into(out);
        self.now.encode_into(out);
        self.last_touch.encode_into(out);
        self.floors.encode_into(out);
        self.sessions.encode_rows(scope, Some, out);
    }

    pub(crate) fn decode_from(links: &mut [Reader<'_>]) -> Result<Self, DecodeError> {
        let mut kernel = Self::new(ShardId::META);
        let sessions = decode_rows(links, |input| {
            kernel.id = Decode::decode_from(input)?;
            kernel.now = Decode::decode_from(input)?;
            kernel.last_touch = Decode::decode_from(input)?;
            check_bounds("last touch", kernel.last_touch.0, 0, LAST_COUNT)?;
            kernel.floors = Decode::decode_from(input)?;
            Ok(())
        })?;
        kernel.sessions = sessions.into();
        for (session, presence) in &*kernel.sessions {
            kernel.allocated.add(presence.memory());
            match presence {
                Presence::Open(_) => {}
                Presence::Ended { until, .. } => {
                    kernel.tombstones.insert((*until, *session));
                }
                Presence::Ending { home, .. } => {
                    let shards = home.touched.iter();
                    let releases = shards.map(|touched| (*touched, *session));
                    kernel.releases.extend(releases);
                }
            }
        }
        Ok(kernel)
    }
}
