//! The appends of one leader that this node's replicas have yet to answer.
//!
//! Invariants: appends are begun in the order in which they came. A replica that owes too much has further ones refused,
//! and holds up no other.

use std::{
    collections::HashMap,
    pin::pin,
    task::{Context, Poll},
};

use futures::{
    FutureExt as _, StreamExt as _,
    future::{BoxFuture, ready},
    stream::FuturesUnordered,
};
use lockstep_model::ShardId;
use lockstep_proto::raft::v2 as pb;
use tokio::task::coop::unconstrained;

use crate::{
    net::peer::replicate::{NO_ANSWER, WINDOW, weight},
    raft::wire,
};

/// What a replica may owe: a leader's window, the news of commits between its entries, and as much again from before
/// the leader gave up and began anew.
const MAX_OWED: usize = 4 * WINDOW;

struct Answered {
    shard: ShardId,
    weight: usize,
    answer: pb::NumberedAnswer,
}

/// See the module.
#[derive(Default)]
pub(super) struct Unanswered {
    /// They are first polled in the order in which they were added.
    pending: FuturesUnordered<BoxFuture<'static, Answered>>,
    /// The weight of each shard's.
    owed: HashMap<ShardId, usize>,
}

impl Unanswered {
    /// Has an append carried out, unless its replica owes too much.
    pub(super) fn add<F>(
        &mut self,
        number: u64,
        request: pb::AppendRequest,
        carry_out: impl FnOnce(pb::AppendRequest) -> F,
    ) where
        F: Future<Output = pb::AppendResponse> + Send + 'static,
    {
        let (shard, weight) = (wire::shard_of(&request), weight(&request));
        let answered = move |answer| Answered {
            shard,
            weight,
            answer: pb::NumberedAnswer {
                number,
                answer: Some(answer),
            },
        };
        let owed = self.owed.entry(shard).or_default();
        self.pending.push(if *owed < MAX_OWED {
            carry_out(request).map(answered).boxed()
        } else {
            let words = "the replica has not answered what it was sent before";
            ready(answered(wire::unavailable(words))).boxed()
        });
        *owed += weight;
    }

    /// Begins what was added, and gives the answers that are ready and wanted.
    pub(super) fn gather(&mut self, cx: &mut Context<'_>) -> Vec<pb::NumberedAnswer> {
        let mut answers = Vec::new();
        // Tokio's budget would let an append overtake the one that ran out of it.
        while let Poll::Ready(Some(next)) = pin!(unconstrained(self.pending.next())).poll(cx) {
            if let Some(owed) = self.owed.get_mut(&next.shard) {
                *owed -= next.weight;
                if *owed == 0 {
                    self.owed.remove(&next.shard);
                }
            }
            if next.answer.number != NO_ANSWER {
                answers.push(next.answer);
            }
        }
        answers
    }
}

#[cfg(test)]
mod tests {
    use std::future::poll_fn;

    use tokio::sync::mpsc;
    use tokio_util::sync::CancellationToken;

    use super::*;
    use crate::net::peer::replicate::scripted::notice;

    /// The numbers of the answers, and whether each was carried out.
    async fn gather(unanswered: &mut Unanswered) -> Vec<(u64, bool)> {
        let answers = poll_fn(|cx| Poll::Ready(unanswered.gather(cx))).await;
        let done = Some(wire::append_result(&Ok(None)));
        let answers = answers.into_iter();
        answers.map(|it| (it.number, it.answer == done)).collect()
    }

    #[tokio::test]
    async fn a_stalled_replica_is_bounded_and_holds_up_no_other() {
        let done = |_| ready(wire::append_result(&Ok(None)));
        let moves_on = CancellationToken::new();
        let stalled = |request| {
            moves_on
                .clone()
                .cancelled_owned()
                .then(move |()| done(request))
        };
        let mut unanswered = Unanswered::default();
        let most = (MAX_OWED / weight(&notice(1))) as u64;
        for number in 1..=most + 1 {
            unanswered.add(number, notice(1), stalled);
        }
        unanswered.add(NO_ANSWER, notice(2), done);
        unanswered.add(most + 2, notice(2), done);
        let answers = gather(&mut unanswered).await;
        assert_eq!(answers, [(most + 1, false), (most + 2, true)]);

        moves_on.cancel();
        assert_eq!(gather(&mut unanswered).await.len() as u64, most);
        assert!(unanswered.owed.is_empty());
    }

    /// More than tokio's budget allows a task in one turn.
    #[tokio::test]
    async fn all_appends_are_begun_at_once_and_in_order() {
        const APPENDS: u64 = 200;
        let (raft, mut begun) = mpsc::channel(APPENDS as usize);
        let mut unanswered = Unanswered::default();
        for number in 1..=APPENDS {
            let raft = raft.clone();
            unanswered.add(number, notice(1), |_| async move {
                raft.send(number).await.unwrap();
                std::future::pending().await
            });
        }
        assert_eq!(gather(&mut unanswered).await, []);
        assert!(std::iter::from_fn(|| begun.try_recv().ok()).eq(1..=APPENDS));
    }
}
