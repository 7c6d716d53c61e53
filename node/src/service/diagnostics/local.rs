//! One node's part of an answer.
//!
//! Invariant: it knows no caller, so only other nodes and [`super::gather`] may ask.

use std::sync::atomic::{AtomicU64, Ordering::Relaxed};

use lockstep_proto::raft::v2::{self as wire, diagnose_request::Question};

use super::measure;
use crate::{
    error::fault::Fault,
    service::{
        context::EntryPoint,
        recorder::{
            Recorder,
            command_stats::{Counts, DatabaseStats},
        },
        redis::commands::COMMANDS,
    },
};

/// Answers a question.
///
/// # Errors
/// If this release does not know it, or it is about shards and this node is in no cluster yet.
pub async fn answer(
    entry: &EntryPoint,
    question: Option<Question>,
) -> Result<wire::DiagnoseResponse, Fault> {
    let (recorder, mut answer) = (entry.recorder(), wire::DiagnoseResponse::default());
    let unknown = || Fault::invalid("question", "must be one that this version knows");
    match question.ok_or_else(unknown)? {
        Question::SlowRequests(only_slowlog) => {
            answer.slow = recorder.slow_log.entries(only_slowlog);
        }
        Question::ResetSlowlog(of) => recorder.slow_log.reset_slowlog(&of.names),
        Question::CommandStats(of) => answer.commands = command_stats(recorder, &of.names),
        Question::Hottest(_) => answer.hot = recorder.hottest.rates(),
        Question::Sizes(asked) => answer = measure::sizes(&*entry.context()?, &asked).await,
        Question::LargestKeys(asked) => {
            answer = measure::largest_keys(&*entry.context()?, &recorder.scans, &asked).await;
        }
    }
    Ok(answer)
}

/// The sums over these databases, for the commands that were used.
fn command_stats(recorder: &Recorder, namespaces: &[String]) -> Vec<wire::RedisCommandStats> {
    let databases = recorder.command_stats.of(namespaces);
    let all = COMMANDS.iter().map(|command| {
        let sum = |count: fn(&Counts) -> &AtomicU64| -> u64 {
            let of = |stats: &DatabaseStats| Some(count(stats.get(command.index)?).load(Relaxed));
            databases.iter().filter_map(of).sum()
        };
        wire::RedisCommandStats {
            command: command.name.to_owned(),
            calls: sum(|it| &it.calls),
            nanoseconds: sum(|it| &it.nanoseconds),
            rejected_calls: sum(|it| &it.rejected),
            failed_calls: sum(|it| &it.failed),
        }
    });
    all.filter(|it| it.calls + it.rejected_calls > 0).collect()
}
