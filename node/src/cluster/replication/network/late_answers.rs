//! Heartbeats whose answers take longer than the interval between them.
//!
//! openraft sends a follower the next heartbeat only when the last one has ended. So each ends after one interval, and its
//! request stays in flight. openraft gets the late answer as that of a later heartbeat, and thus keeps admitting writes
//! for as long as answers arrive.
//!
//! Invariant: nothing that is served rests on the date that openraft gives an answer. Leases and reads go by
//! [`crate::raft::confirmations`], where each answer counts from when its own request was sent.

use std::{sync::Arc, time::Duration};

use openraft::raft::StreamAppendError;
use parking_lot::Mutex;
use tokio::time::timeout;

use crate::{
    process::crash::{self, Fix},
    raft::{types::LogId, wire::AppendResult},
};

/// The last late answer of one follower that Raft has not seen.
#[derive(Default)]
pub(super) struct LateAnswers(Arc<Mutex<Option<Late>>>);

struct Late {
    /// The entry that the heartbeat expected the follower to have.
    expected: Option<LogId>,
    result: AppendResult,
}

impl LateAnswers {
    /// The answer to a heartbeat if it comes within the interval, or else the late answer to an earlier one, if any.
    /// `heartbeat` must end by itself.
    pub(super) async fn answer<E: Send + 'static>(
        &self,
        expected: Option<LogId>,
        interval: Duration,
        heartbeat: impl Future<Output = Result<AppendResult, E>> + Send + 'static,
    ) -> Option<Result<AppendResult, E>> {
        let mut heartbeat = Box::pin(heartbeat);
        let answer = timeout(interval, &mut heartbeat).await;
        let earlier = self.0.lock().take();
        if let Ok(answer) = answer {
            return Some(answer);
        }
        if crash::reverts(Fix::LateHeartbeats) {
            return None;
        }
        let late = Arc::clone(&self.0);
        tokio::spawn(async move {
            if let Ok(result) = heartbeat.await {
                *late.lock() = Some(Late { expected, result });
            }
        });
        let earlier = earlier?;
        // Raft would take it for a conflict at the entry that the present heartbeat expects.
        let is_conflict = matches!(earlier.result, Err(StreamAppendError::Conflict(_)));
        (!is_conflict || earlier.expected == expected).then_some(Ok(earlier.result))
    }
}

#[cfg(test)]
mod tests {
    use std::future::pending;

    use tokio::{sync::oneshot, task::yield_now};

    use super::*;
    use crate::raft::types::Vote;

    fn at(index: u64) -> LogId {
        LogId::new(Vote::new(1, 1).leader_id, index)
    }

    /// What Raft hears of a heartbeat at an index that gets no answer, after one at index 1 was answered late.
    async fn after(late: AppendResult, index: u64) -> Option<Result<AppendResult, ()>> {
        let answers = LateAnswers::default();
        let (answer, answered) = oneshot::channel();
        let first = async { answered.await.map_err(drop) };
        let heard = answers.answer(Some(at(1)), Duration::ZERO, first).await;
        assert_eq!(heard, None);
        assert!(answer.send(late).is_ok(), "it was cancelled");
        while answers.0.lock().is_none() {
            yield_now().await;
        }
        let next = || answers.answer(Some(at(index)), Duration::ZERO, pending());
        let heard = next().await;
        assert_eq!(next().await, None, "an answer counts once");
        heard
    }

    #[tokio::test]
    async fn a_late_answer_counts_unless_it_is_a_conflict_at_another_entry() {
        assert_eq!(after(Ok(None), 2).await, Some(Ok(Ok(None))));
        let conflict = || Err(StreamAppendError::Conflict(at(1)));
        assert_eq!(after(conflict(), 1).await, Some(Ok(conflict())));
        assert_eq!(after(conflict(), 2).await, None);
    }
}
