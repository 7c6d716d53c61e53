//! A data shard's state machine: the session kernel, and the services beside it.
//!
//! Invariants: a command is the business of one service; a session that ends is let go of by every
//! service before the kernel ends it; and each pending request is known to exactly one service.

pub mod applied;
pub mod chase;
pub mod command;
pub mod machine;
mod meta;
pub mod outcome;
pub mod query;
mod replace;
pub mod reply;
mod restore;
pub mod rollback;
pub mod snapshot;
mod tenants;
mod view;
mod work;

use crate::{
    cache::{CacheStore, store::Place},
    codec::{Decode, DecodeError, Encode, Reader, Sink, sections},
    collections::rows::{Scope, last},
    locks::{Locks, reply::Kernel},
    meta::backup::{BackupId, Progress},
    queue::{self, Queues},
    session::{SessionCommand, SessionRefusal},
    shard::{
        applied::Applied,
        command::{Batch, Command},
        outcome::{Effect, Outcome},
        reply::{Refusal, Reply},
    },
    types::{
        body::{BodyRef, BodySource, NoBodies},
        clock::{Clock, ClockCommand},
        id::{LogIndex, ShardId, ShardTime},
    },
};

/// The tag of the expiry clock in a snapshot.
const CLOCK_SECTION: u8 = 1;
/// The tag of what it remembers of a restore.
const RESTORE_SECTION: u8 = 8;
/// The tag of a restore's fence.
const FENCE_SECTION: u8 = 100;
/// The tag of the wait for the sessions from before a rollback.
const ROLLBACK_SECTION: u8 = 200;
/// The tag of what it knows of partial restores.
const PARTIAL_RESTORES_SECTION: u8 = 201;

/// The state of a data shard.
#[derive(Clone, Debug)]
pub struct Shard {
    kernel: Kernel,
    locks: Locks,
    queues: Queues,
    cache: CacheStore,
    clock: Clock,
    restore: Option<Progress>,
    /// The restore that is about to replace the shard's contents. Clients can store nothing meanwhile.
    fence: Option<BackupId>,
    /// See [`rollback`].
    awaits_old_sessions: bool,
    partial: restore::PartialRestores,
}

/// How large a shard's state is.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Counts {
    /// Open sessions whose home this is.
    pub sessions: usize,
    /// Sessions that have ended here while other shards are yet to release them.
    pub ending: usize,
    /// Open sessions of other homes.
    pub attached: usize,
    /// Locks that are held or waited for.
    pub locks: usize,
    /// Holds, each counted once however often its owner took it.
    pub holders: usize,
    /// Requests that wait, upgrades among them.
    pub waiters: usize,
    /// Ended sessions that are remembered.
    pub tombstones: usize,
    /// Answers that are kept for repetitions.
    pub replies: usize,
    /// Deadlocks broken here, ever.
    pub deadlocks: u64,
}

impl Shard {
    /// An empty shard.
    #[must_use]
    pub fn new(id: ShardId) -> Self {
        Self {
            kernel: Kernel::new(id),
            locks: Locks::new(),
            queues: Queues::new(),
            cache: CacheStore::new(),
            clock: Clock::default(),
            restore: None,
            fence: None,
            awaits_old_sessions: false,
            partial: restore::PartialRestores::default(),
        }
    }

    /// Applies the committed batch that the log has at `index`: one outcome per command, in order.
    pub fn apply(&mut self, index: LogIndex, batch: Batch) -> Applied {
        self.apply_with_bodies(index, batch, &NoBodies)
    }

    /// As [`Self::apply`]; the cache keeps those small values in memory that `bodies` has.
    pub fn apply_with_bodies(
        &mut self,
        index: LogIndex,
        batch: Batch,
        bodies: &dyn BodySource,
    ) -> Applied {
        // In case nobody has taken that of the batch before.
        self.cache.take_garbage();
        self.kernel.begin(batch.at, batch.wall);
        self.queues.begin(queue::Entry {
            index,
            at: self.expiry_time(),
        });
        let deadline = self.next_deadline();
        let commands = batch.commands.into_iter();
        let outcomes = commands
            .map(|command| self.execute(index, command, bodies))
            .collect();
        let next_deadline = self.next_deadline();
        let mut effects: Vec<Effect> = self.kernel.take_effects().map(Effect::from).collect();
        if next_deadline != deadline {
            effects.push(Effect::NextDeadline(next_deadline));
        }
        effects.extend(self.queues.finish().into_iter().map(Effect::Queue));
        Applied {
            outcomes,
            effects,
            changes: self.locks.take_changes(),
        }
    }

    fn execute(&mut self, index: LogIndex, command: Command, bodies: &dyn BodySource) -> Outcome {
        if let Some(refusal) = self.refusal_for_restore(&command) {
            self.queues.count_bodies(command.bodies().count());
            return Outcome::Done(Reply::Refused(refusal));
        }
        self.note_use(&command);
        let at = self.expiry_time();
        let Self {
            kernel,
            locks,
            queues,
            cache,
            clock,
            restore: _,
            fence: _,
            awaits_old_sessions: _,
            partial: _,
        } = self;
        match command {
            Command::Restore(command) => Outcome::Done(self.apply_restore(index, command)),
            Command::Session(command) => Outcome::Done(self.apply_to_sessions(command)),
            Command::Lock(command) => {
                let now = clock.unix_time(at).unwrap_or_else(|| kernel.wall());
                locks.apply(kernel, command, now).map(Reply::from)
            }
            Command::Queue(command) => Outcome::Done(
                queues
                    .execute(command)
                    .map_or_else(Reply::from, Reply::Queue),
            ),
            Command::Cache(command) => {
                let place = Place {
                    index,
                    // The queues count the entry's bodies, whatever they belong to.
                    ordinal: queues.count_bodies(command.bodies().count()),
                    at,
                };
                let reply = cache.execute_with_bodies(place, command, bodies);
                Outcome::Done(reply.map_or_else(Reply::from, Reply::Cache))
            }
            Command::Clock(ClockCommand::Advance { time }) => {
                clock.time = clock.time.max(time);
                queues.advance(at.max(time));
                Outcome::Done(Reply::Done)
            }
            Command::Clock(ClockCommand::SetOrigin { origin }) => {
                clock.origin = origin;
                Outcome::Done(Reply::Done)
            }
            Command::Expire => {
                locks.expire(kernel);
                Outcome::Done(Reply::Done)
            }
            Command::Meta(_) => Outcome::Done(Reply::Refused(Refusal::WrongShard)),
        }
    }

    fn apply_to_sessions(&mut self, command: SessionCommand) -> Reply {
        if self.is_too_early(&command) {
            return Reply::Refused(Refusal::Session(SessionRefusal::RolledBack));
        }
        let Self { kernel, locks, .. } = self;
        if let Some(session) = kernel.ends(&command) {
            locks.session_ended(kernel, session);
        }
        let reply = kernel.apply(command);
        locks.settle(kernel);
        reply.into()
    }

    /// The earliest deadline of a wait for a lock: when to propose [`Command::Expire`]. What is due in
    /// queues waits longer after a change of leaders: see [`queue::QueueCommand::ExpireDue`].
    #[must_use]
    pub fn next_deadline(&self) -> Option<ShardTime> {
        self.locks.next_deadline()
    }

    /// See [`crate::Machine::merge_layers`].
    pub(crate) fn merge_layers(&mut self) {
        self.kernel.merge_layers();
        self.locks.merge_layers();
        self.queues.merge_layers();
        self.cache.merge_layers();
    }

    /// What there is now of all that is written, apart from the shard: its encoding is that of
    /// the shard at this moment. Takes the same time however large the shard is; the next change of
    /// a session or a lock copies that one.
    pub(crate) fn point(&mut self) -> Self {
        let Self {
            kernel,
            locks,
            queues,
            cache,
            clock,
            restore,
            fence,
            awaits_old_sessions,
            partial,
        } = self;
        Self {
            kernel: kernel.point(),
            locks: locks.point(),
            queues: queues.point(),
            cache: cache.point(),
            clock: *clock,
            restore: *restore,
            fence: *fence,
            awaits_old_sessions: *awaits_old_sessions,
            partial: partial.clone(),
        }
    }

    /// How large the state is. Looks at every session, at no lock.
    #[must_use]
    pub fn counts(&self) -> Counts {
        let sessions = self.kernel.counts();
        let locks = self.locks.counts();
        Counts {
            sessions: sessions.home,
            ending: sessions.ending,
            attached: sessions.attached,
            locks: locks.locks,
            holders: locks.holders,
            waiters: locks.waiters,
            tombstones: sessions.tombstones,
            replies: sessions.answers,
            deadlocks: locks.deadlocks,
        }
    }
}

impl Encode for Shard {
    fn encode_into(&self, out: &mut dyn Sink) {
        self.encode_link(Scope::All, out);
    }
}

impl Decode for Shard {
    fn decode_from(input: &mut Reader<'_>) -> Result<Self, DecodeError> {
        Self::decode_links(std::slice::from_mut(input))
    }
}

impl Shard {
    /// As [`Self::point`], with the rows marked that have changed since the last checkpoint. Says whether there are at
    /// least `min_rows`, and changes are marked from now on.
    pub(crate) fn checkpoint(&mut self, min_rows: usize) -> (Self, bool) {
        let mut point = self.point();
        let is_large = self.kernel.rows() + self.locks.rows() >= min_rows;
        self.kernel.hand_marks_to(&mut point.kernel, is_large);
        self.locks.hand_marks_to(&mut point.locks, is_large);
        (point, is_large)
    }

    pub(crate) fn encode_link(&self, scope: Scope, out: &mut dyn Sink) {
        self.encode_link_with(scope, out, |out| self.cache.encode_into(out));
    }

    /// As [`Self::encode_link`], but it lets go of the cache's rows as it passes them, and shows their bodies.
    pub(crate) fn drain_link(mut self, scope: Scope, out: &mut dyn Sink, see: impl FnMut(BodyRef)) {
        let rows = self.cache.take_rows();
        self.encode_link_with(scope, out, |out| {
            self.cache.encode_with(out, |out| rows.drain_into(out, see));
        });
    }

    fn encode_link_with(
        &self,
        scope: Scope,
        out: &mut dyn Sink,
        put_cache: impl FnOnce(&mut dyn Sink),
    ) {
        let Self {
            kernel,
            locks,
            queues,
            cache,
            clock,
            restore,
            fence,
            awaits_old_sessions,
            partial,
        } = self;
        kernel.encode_into(scope, out);
        locks.encode_into(scope, out);
        queues.encode_into(out);
        put_cache(out);
        sections::encode(CLOCK_SECTION, clock, out);
        queues.encode_failures(out);
        sections::encode(RESTORE_SECTION, restore, out);
        queues.encode_id_sequences(out);
        queues.encode_first_receives(out);
        locks.encode_limits(out);
        locks.encode_records(out);
        cache.encode_receipts(out);
        cache.encode_forgotten_deletions(out);
        cache.encode_archive(out);
        cache.encode_flushing(out);
        sections::encode(FENCE_SECTION, fence, out);
        queues.encode_row_limits(out);
        queues.encode_attempts(out);
        queues.encode_plain_keys(out);
        queues.encode_tails(out);
        queues.encode_lease_starts(out);
        queues.encode_delayed_ids(out);
        queues.encode_follow_ups(out);
        queues.encode_lease_limits(out);
        sections::encode(ROLLBACK_SECTION, awaits_old_sessions, out);
        sections::encode(PARTIAL_RESTORES_SECTION, partial, out);
    }

    /// Reads the rows of all links, and the rest of the last.
    pub(crate) fn decode_links(links: &mut [Reader<'_>]) -> Result<Self, DecodeError> {
        let kernel = Kernel::decode_from(links)?;
        let mut locks = Locks::decode_from(&kernel, links)?;
        let input = last(links)?;
        if kernel.pending_count() != locks.pending_count() {
            return Err(DecodeError::Inconsistent {
                what: "a pending request that waits nowhere",
            });
        }
        let queues = Queues::decode_from(input)?;
        let mut cache = CacheStore::decode_from(input)?;
        let clock: Clock = sections::decode(CLOCK_SECTION, input)?;
        let mut queues = queues.resume_at(kernel.now().max(clock.time))?;
        queues.decode_failures(input)?;
        let restore = sections::decode(RESTORE_SECTION, input)?;
        queues.decode_id_sequences(input)?;
        queues.decode_first_receives(input)?;
        locks.decode_limits(input)?;
        locks.decode_records(input)?;
        cache.decode_receipts(input)?;
        cache.decode_forgotten_deletions(input)?;
        cache.decode_archive(input)?;
        cache.decode_flushing(input)?;
        let fence = sections::decode(FENCE_SECTION, input)?;
        queues.decode_row_limits(input)?;
        queues.decode_attempts(input)?;
        queues.decode_plain_keys(input)?;
        queues.decode_tails(input)?;
        queues.decode_lease_starts(input)?;
        queues.decode_delayed_ids(input)?;
        queues.decode_follow_ups(input)?;
        queues.decode_lease_limits(input)?;
        let awaits_old_sessions = sections::decode(ROLLBACK_SECTION, input)?;
        let partial = sections::decode(PARTIAL_RESTORES_SECTION, input)?;
        Ok(Self {
            kernel,
            locks,
            queues,
            cache,
            clock,
            restore,
            fence,
            awaits_old_sessions,
            partial,
        })
    }
}
