//! The meta shard's part in backups and restores.
//!
//! Invariant: while pieces are imported, the tables of queues and namespaces show nothing and take no change. So clients
//! find all of a backup or none of it, and a restore that is repeated mixes into nothing of theirs.

mod partial;

pub(super) use self::partial::PartialRestores;
use super::{Declared, Founded, MetaCommand, MetaRefusal, MoveTaskChange, MoveTasks, QueueRecord};
use crate::{
    cache::id::NamespaceId,
    meta::{
        accounts::Accounts,
        backup::{Base, Begin, Phase, Piece, Progress, RestoreCommand, ShardSummary},
        reply::{Refusal, Reply},
        schedules::Schedules,
    },
    queue::id::QueueId,
    topic::{TopicChange, Topics},
    types::cluster_version::ClusterVersion,
};

impl Founded {
    pub(super) fn summary(&self) -> ShardSummary {
        ShardSummary {
            restore: self.restore,
            is_unused: self.is_unused(),
            last_queue: self.queues.last(),
            ..ShardSummary::default()
        }
    }

    /// A deleted queue or namespace counts too: the data shards would refuse its id.
    fn is_unused(&self) -> bool {
        self.is_replaceable()
            && self.restore.is_none()
            && self.fence.is_none()
            && self.partial == PartialRestores::default()
            && self.queues.revision() == 0
            && self.namespaces.revision() == 0
    }

    /// True if the tables hold nothing that an administrator has defined, or only an unfinished restore.
    fn is_replaceable(&self) -> bool {
        if self.restore.is_some() {
            return self.is_importing();
        }
        let Declared { queues, namespaces } = &self.declared;
        let mut all_namespaces = self.namespaces.records();
        self.queues.records().all(|it| queues.contains(&it.queue))
            && all_namespaces.all(|it| namespaces.contains(&it.namespace))
            && self.accounts.users.is_empty()
            && self.accounts.roles.is_empty()
            && self.topics.is_empty()
            && self.schedules.records().next().is_none()
            && self.partial.is_idle()
    }

    /// Empties the tables for a restore that has fenced them.
    fn replace(&mut self, begin: &Begin) -> Result<(), MetaRefusal> {
        if self.restore.is_none_or(|it| it.backup != begin.backup) {
            let step = self.restore.map_or(0, |it| it.step);
            let last = step.max(self.queues.last().0).max(self.namespaces.last().0);
            let base = Base::above(last).filter(|_| self.fence == Some(begin.backup));
            let base = base.ok_or(MetaRefusal::RestoreUnfinished)?;
            self.queues.clear(QueueId(base.get()));
            self.namespaces.clear(NamespaceId(base.get()));
            (self.declared, self.schedules) = (Declared::default(), Schedules::default());
            (self.topics, self.move_tasks) = (Topics::default(), MoveTasks::default());
            self.import(Piece::Accounts(Accounts::default()));
            self.restore = Some(Progress::new(begin, base));
        }
        self.fence = None;
        Ok(())
    }

    pub(super) fn is_importing(&self) -> bool {
        self.restore
            .is_some_and(|restore| restore.phase == Phase::Importing)
    }

    /// Notes that a client changes the tables of a restored cluster.
    ///
    /// # Errors
    /// If they are still being imported.
    pub(super) fn note_use(&mut self, command: &MetaCommand) -> Result<(), MetaRefusal> {
        let creates = matches!(
            command,
            MetaCommand::DefineQueue { .. }
                | MetaCommand::DefineNamespace { .. }
                | MetaCommand::Declare(_)
                | MetaCommand::Accounts(_)
                | MetaCommand::Topics(_)
        ) || matches!(command, MetaCommand::Schedules(change) if change.grows());
        let deletes = matches!(
            command,
            MetaCommand::DeleteQueue { .. }
                | MetaCommand::CloseQueue { .. }
                | MetaCommand::DeleteNamespace { .. }
        );
        if self.fence.is_some() && (creates || deletes) {
            return Err(MetaRefusal::RestoreUnfinished);
        }
        let Some(restore) = self.restore.as_mut().filter(|_| creates || deletes) else {
            return Ok(());
        };
        match restore.phase {
            Phase::Importing => return Err(MetaRefusal::RestoreUnfinished),
            Phase::Replaying { .. } => restore.is_used |= deletes,
            Phase::Finished => restore.is_used = true,
        }
        Ok(())
    }

    pub(super) fn apply_restore(&mut self, command: RestoreCommand) -> Result<Reply, Refusal> {
        if self.version == ClusterVersion::V2 {
            let what = "cluster version 2 has no place for a restore".to_owned();
            return Err(Refusal::Malformed { what });
        }
        match command {
            RestoreCommand::Fence { .. } | RestoreCommand::Check if !self.is_replaceable() => {
                return Err(MetaRefusal::NotEmpty.into());
            }
            RestoreCommand::Fence { backup } => self.fence = Some(backup),
            RestoreCommand::Unfence => self.fence = None,
            RestoreCommand::Check => {}
            RestoreCommand::Partial(command) => self.apply_partial(*command)?,
            RestoreCommand::Replace { begin, .. } => self.replace(&begin)?,
            RestoreCommand::Import { .. } | RestoreCommand::Finish { .. }
                if self.fence.is_some() =>
            {
                return Err(MetaRefusal::RestoreUnfinished.into());
            }
            RestoreCommand::Begin(begin) => {
                if self.is_unused() {
                    self.restore = Some(Progress::new(&begin, Base::default()));
                } else if self.restore.is_none_or(|it| it.backup != begin.backup) {
                    return Err(MetaRefusal::NotEmpty.into());
                }
            }
            RestoreCommand::Import { step, piece, .. } => {
                if self.restore.is_some_and(|it| Base::of(step) < it.base()) {
                    return Err(MetaRefusal::RestoreUnfinished.into());
                }
                if self.restore.is_some_and(|restore| step <= restore.step) {
                    return Ok(Reply::Done);
                }
                if !self.is_importing() || !self.import(piece) {
                    let what = format!("piece {step} of the backup contradicts those before it");
                    return Err(Refusal::Malformed { what });
                }
                if let Some(restore) = &mut self.restore {
                    restore.step = step;
                }
            }
            RestoreCommand::Finish { backup } => {
                if let Some(restore) = self.restore.as_mut().filter(|it| it.backup == backup) {
                    restore.phase = Phase::Finished;
                }
            }
        }
        Ok(Reply::Done)
    }

    /// False if no cluster could have had it.
    fn import(&mut self, piece: Piece) -> bool {
        match piece {
            Piece::Queues(records) => records.into_iter().all(|record| self.import_queue(record)),
            Piece::Namespaces(records) => records
                .into_iter()
                .all(|record| self.namespaces.import(record)),
            Piece::LastQueue(queue) => self.queues.reserve(queue),
            Piece::Topics(topics) => topics
                .into_iter()
                .all(|topic| self.change_topics(TopicChange::Put(topic)).is_ok()),
            Piece::Schedules(records) => {
                self.version >= ClusterVersion::V6
                    && records.into_iter().all(|it| self.schedules.import(it))
            }
            Piece::MoveTasks(tasks) => {
                for task in tasks {
                    self.change_move_tasks(MoveTaskChange::Add(task));
                }
                true
            }
            Piece::Accounts(accounts) => {
                self.accounts = Accounts {
                    revision: self.accounts.revision.saturating_add(1),
                    ..accounts
                };
                true
            }
            Piece::Quotas(quotas) => {
                self.version >= ClusterVersion::V5 && self.quotas.import(quotas)
            }
            Piece::Messages { .. }
            | Piece::Values { .. }
            | Piece::Collections { .. }
            | Piece::LockRecords(_) => false,
        }
    }

    fn import_queue(&mut self, record: QueueRecord) -> bool {
        let queues = &mut self.queues;
        // Its dead-letter queue comes first, which rules out cycles.
        let dead_letter = record.definition.dead_letter;
        dead_letter.is_none_or(|queue| queues.by_id(queue).is_some())
            && record.definition.hosted.is_empty()
            && queues.import(record)
    }
}
