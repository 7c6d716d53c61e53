//! A data shard's part in backups and restores.
//!
//! Invariant: while pieces are imported, no message leaves its partition: its dead-letter queue may not be here yet.

mod partial;

use std::collections::BTreeMap;

pub(super) use self::partial::PartialRestores;
use super::{Shard, replace::is_for_replaced};
use crate::{
    cache::{CacheCommand, store::Place},
    locks::{LAST_START, reply::LockRefusal},
    meta::backup::{
        BackupAnswer, BackupQuery, Base, Begin, Found, Moment, Phase, Piece, Progress, Resource,
        RestoreCommand, ShardSummary,
    },
    meta::reply::MetaRefusal,
    queue::QueueCommand,
    shard::{
        command::Command,
        reply::{Refusal, Reply},
    },
    types::{
        body::Body,
        id::{FencingToken, LogIndex, Timestamp},
        page::MAX_PAGE,
    },
};

impl Shard {
    pub(super) fn answer_backup(&self, query: &BackupQuery) -> BackupAnswer {
        let (requires_encryption, found) = match query {
            BackupQuery::Summary => {
                let summary = ShardSummary {
                    restore: self.restore,
                    is_unused: self.is_unused(),
                    last_token: self.last_token(),
                    terms_before: self.cache.term(0),
                    ..ShardSummary::default()
                };
                (false, Found::Summary(summary))
            }
            BackupQuery::Messages { partition, after } => {
                let (items, next) = self.queues.export(*partition, after);
                let found = Found::Messages { items, next };
                (self.queues.requires_encryption(*partition), found)
            }
            BackupQuery::LockRecords { after } => {
                let page = self.locks.list_records("", after.as_ref(), MAX_PAGE);
                (false, Found::LockRecords(page.rows))
            }
            BackupQuery::Collections { namespace, from } => {
                let (parts, next) = self.cache.export_collections(*namespace, from.clone());
                let found = Found::Collections { parts, next };
                (self.cache.requires_encryption(*namespace), found)
            }
            BackupQuery::Values { namespace, after } => {
                let (values, next) = self.cache.export(*namespace, after.clone());
                let found = Found::Values { values, next };
                (self.cache.requires_encryption(*namespace), found)
            }
            BackupQuery::Memory => (false, self.measure_memory()),
            // Only the meta shard has them.
            BackupQuery::PartialRestores => (false, Found::PartialRestores(BTreeMap::new())),
            BackupQuery::Provenance(_) => (false, Found::Provenance(None)),
        };
        BackupAnswer {
            now: self.expiry_time(),
            requires_encryption,
            found,
        }
    }

    fn measure_memory(&self) -> Found {
        let mut resources = BTreeMap::<_, u64>::new();
        for (id, bytes) in self.queues.memory_by_queue() {
            *resources.entry(Resource::Queue(id)).or_default() += bytes;
        }
        for (id, bytes) in self.cache.memory_by_namespace() {
            *resources.entry(Resource::Namespace(id)).or_default() += bytes;
        }
        let locks = self.lock_memory_by_tenant();
        Found::Memory { resources, locks }
    }

    /// Whether there are queues or namespaces is for the meta shard to say.
    fn is_unused(&self) -> bool {
        self.restore.is_none()
            && self.fence.is_none()
            && self.last_token() == FencingToken(0)
            && self.kernel.is_unused()
    }

    pub(super) fn is_importing(&self) -> bool {
        self.restore
            .is_some_and(|restore| restore.phase == Phase::Importing)
    }

    /// Notes that a client changes a restored shard.
    pub(super) fn note_use(&mut self, command: &Command) {
        let Some(restore) = &mut self.restore else {
            return;
        };
        if is_for_replaced(command, restore.base()) {
            return;
        }
        let (writes, removes) = if let Command::Queue(command) = command {
            let command = command.unwrapped();
            let removes = matches!(
                command,
                QueueCommand::Attach { .. }
                    | QueueCommand::Purge { .. }
                    | QueueCommand::PurgeAll { .. }
                    | QueueCommand::Redrive { .. }
                    | QueueCommand::RedriveEach { .. }
                    | QueueCommand::MoveEach { .. }
                    | QueueCommand::DropEach { .. }
            );
            (matches!(command, QueueCommand::Publish { .. }), removes)
        } else {
            let writes = matches!(
                command,
                Command::Cache(
                    CacheCommand::Write { .. }
                        | CacheCommand::Commit(_)
                        | CacheCommand::CommitAnswers { .. }
                )
            );
            (writes, false)
        };
        let is_replaying = matches!(restore.phase, Phase::Replaying { .. });
        restore.is_used |= matches!(command, Command::Session(_) | Command::Lock(_))
            || removes
            || (writes && !is_replaying);
        // Clients get here only once the meta shard has finished, even if the restore broke off before it told this one.
        if (writes || removes) && !is_replaying {
            restore.phase = Phase::Finished;
        }
    }

    pub(super) fn apply_restore(&mut self, index: LogIndex, command: RestoreCommand) -> Reply {
        let done = match command {
            RestoreCommand::Begin(begin) => self.begin_restore(&begin),
            RestoreCommand::Fence { backup } => self.fence(backup),
            RestoreCommand::Unfence => {
                self.fence = None;
                Ok(())
            }
            RestoreCommand::Check => self.check_replaceable(),
            RestoreCommand::Partial(command) => self.apply_partial(index, *command),
            RestoreCommand::Replace { begin, base } => self.replace(&begin, base),
            RestoreCommand::Import {
                step,
                piece,
                bodies,
            } => self.import(index, step, piece, &bodies),
            RestoreCommand::Finish { backup } => {
                if let Some(restore) = self.restore.as_mut().filter(|it| it.backup == backup) {
                    restore.phase = Phase::Finished;
                }
                Ok(())
            }
        };
        done.map_or_else(Reply::Refused, |()| Reply::Done)
    }

    fn begin_restore(&mut self, begin: &Begin) -> Result<(), Refusal> {
        if self.restore.is_some_and(|it| it.backup == begin.backup) {
            return Ok(());
        }
        if !self.is_unused() || begin.tokens_above.0 > LAST_START {
            return Err(LockRefusal::NotEmpty { shard: self.id() }.into());
        }
        self.locks.raise_tokens(&self.kernel, begin.tokens_above);
        self.claim(begin, Base::default());
        Ok(())
    }

    /// Notes the restore, and moves the cache's terms and the expiry clock beyond those of its backup.
    pub(super) fn claim(&mut self, begin: &Begin, base: Base) {
        self.restore = Some(Progress::new(begin, base));
        if let Some(terms_before) = begin.terms_before {
            self.cache.continue_terms(terms_before);
        }
        let now = self.expiry_time();
        let skipped = begin.history.0.saturating_sub(now.0);
        self.clock.time.0 = now.0 + skipped;
        self.clock.origin = Timestamp(self.clock.origin.0.saturating_sub(skipped));
        self.queues.advance(self.clock.time);
    }

    fn import(
        &mut self,
        index: LogIndex,
        step: u64,
        piece: Piece,
        bodies: &[Body],
    ) -> Result<(), Refusal> {
        let ordinal = self.queues.count_bodies(bodies.len());
        if self.restore.is_some_and(|it| Base::of(step) < it.base()) {
            return Err(MetaRefusal::RestoreUnfinished.into());
        }
        if self.restore.is_some_and(|restore| step <= restore.step) {
            return Ok(());
        }
        if !self.is_importing() {
            return Err(out_of_order(step));
        }
        self.load((index, ordinal), step, piece, bodies)?;
        if let Some(restore) = &mut self.restore {
            restore.step = step;
        }
        Ok(())
    }

    /// Loads a piece whose bodies begin at this place in the log.
    fn load(
        &mut self,
        (index, ordinal): (LogIndex, u32),
        step: u64,
        piece: Piece,
        bodies: &[Body],
    ) -> Result<(), Refusal> {
        let lengths = piece.bodies().map(|body| body.length);
        let fits = lengths.eq(bodies.iter().map(|body| body.length));
        let now = Moment {
            time: self.expiry_time(),
            wall: self.kernel.wall(),
        };
        let at = now.time;
        let place = Place { index, ordinal, at };
        match piece {
            Piece::Messages {
                partition,
                taken,
                items,
            } if fits && self.queues.can_import(partition, &items) => {
                let convert = |time| taken.convert(time, now);
                self.queues.import(partition, items, ordinal, convert)?;
            }
            Piece::Values { taken, values } if fits && self.cache.can_import(&values) => {
                let convert = |time| taken.convert(time, now);
                self.cache.import(place, values, convert);
            }
            Piece::Collections { taken, parts }
                if fits && self.cache.can_import_collections(&parts) =>
            {
                let convert = |time| taken.convert(time, now);
                self.cache.import_collections(place, parts, convert);
            }
            Piece::LockRecords(records) if fits => {
                self.locks.import_records(&mut self.kernel, records);
            }
            Piece::Messages { .. }
            | Piece::Values { .. }
            | Piece::Collections { .. }
            | Piece::LockRecords(_) => return Err(out_of_order(step)),
            Piece::Queues(_)
            | Piece::Namespaces(_)
            | Piece::LastQueue(_)
            | Piece::Accounts(_)
            | Piece::MoveTasks(_)
            | Piece::Quotas(_)
            | Piece::Schedules(_)
            | Piece::Topics(_) => {
                return Err(Refusal::WrongShard);
            }
        }
        Ok(())
    }
}

fn out_of_order(step: u64) -> Refusal {
    let what = format!("piece {step} of the backup does not follow those before it");
    Refusal::Malformed { what }
}
