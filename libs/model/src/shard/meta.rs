//! The meta shard's dispatch: which commands and queries are its business.

use crate::{
    meta::{
        Meta,
        backup::{BackupAnswer, BackupQuery, Found},
    },
    shard::{
        applied::Applied,
        command::{Batch, Command},
        outcome::Outcome,
        query::{Answer, Query},
        reply::{Refusal, Reply},
    },
    types::id::ShardTime,
};

impl Meta {
    /// Applies one committed batch: one outcome per command, in order, and never an effect. The
    /// batch's time decides nothing here.
    pub fn apply(&mut self, batch: Batch) -> Applied {
        let outcomes = batch
            .commands
            .into_iter()
            .map(|command| match command {
                Command::Meta(command) => Outcome::Done(self.admit(command).into()),
                Command::Restore(command) => Outcome::Done(self.restore(command).into()),
                Command::Session(_)
                | Command::Lock(_)
                | Command::Queue(_)
                | Command::Cache(_)
                | Command::Clock(_)
                | Command::Expire => Outcome::Done(Reply::Refused(Refusal::WrongShard)),
            })
            .collect();
        Applied {
            outcomes,
            ..Applied::default()
        }
    }

    /// Answers a question from the present state.
    #[must_use]
    pub fn query(&self, query: &Query) -> Answer {
        let found = |found| {
            Answer::Backup(BackupAnswer {
                now: ShardTime(0),
                requires_encryption: false,
                found,
            })
        };
        match query {
            Query::Meta(query) => Answer::Meta(self.answer(query)),
            Query::Backup(BackupQuery::Summary) => found(Found::Summary(self.summary())),
            Query::Backup(BackupQuery::PartialRestores) => {
                found(Found::PartialRestores(self.partial_restores()))
            }
            Query::Backup(BackupQuery::Provenance(resource)) => {
                found(Found::Provenance(self.provenance(*resource)))
            }
            Query::Backup(_)
            | Query::Session(_)
            | Query::Lock(_)
            | Query::Queue(_)
            | Query::Cache(_) => Answer::WrongShard,
        }
    }
}
