//! The diagnostics as the Redis port shows them: `SLOWLOG` and `INFO commandstats`.
//!
//! Invariant: the port names the databases, and has checked the caller's right to each.

use std::{cmp::Reverse, collections::BTreeMap};

use lockstep_proto::{
    diagnostics::v1::SlowRequest,
    raft::v2::{NamespaceNames, RedisCommandStats, diagnose_request::Question},
};

use super::entry::Diagnostics;
use crate::{auth::Caller, error::fault::Fault};

impl Diagnostics {
    /// The slow commands of these databases, newest first. As in Redis, one that only waited for a script is not slow.
    pub(crate) async fn slowlog(
        &self,
        caller: &Caller,
        namespaces: &[String],
    ) -> Result<Vec<SlowRequest>, Fault> {
        let log = self.0.slow_log(caller, true).await?;
        let others = log.requests.into_iter().filter(|it| it.script.is_empty());
        let all = others.chain(log.scripts);
        let mut all: Vec<_> = all.filter(|it| namespaces.contains(&it.name)).collect();
        all.sort_by_key(|entry| Reverse(entry.id));
        Ok(all)
    }

    /// Empties [`Self::slowlog`] for these databases, on the nodes that answer.
    pub(crate) async fn reset_slowlog(&self, names: Vec<String>) -> Result<(), Fault> {
        let question = Question::ResetSlowlog(NamespaceNames { names });
        self.0.ask_all(question).await.map(drop)
    }

    /// The sums over these databases and the nodes that answer, by command.
    pub(crate) async fn command_stats(
        &self,
        names: Vec<String>,
    ) -> Result<BTreeMap<String, RedisCommandStats>, Fault> {
        let question = Question::CommandStats(NamespaceNames { names });
        let answers = self.0.ask_all(question).await?.answers.into_iter();
        let mut sums = BTreeMap::<_, RedisCommandStats>::new();
        for part in answers.flat_map(|(_, answer)| answer.commands) {
            let sum = sums.entry(part.command).or_default();
            sum.calls += part.calls;
            sum.nanoseconds += part.nanoseconds;
            sum.rejected_calls += part.rejected_calls;
            sum.failed_calls += part.failed_calls;
        }
        Ok(sums)
    }
}
