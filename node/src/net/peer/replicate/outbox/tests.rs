//! What leaves an outbox, and when.

use std::{future::poll_fn, sync::Arc};

use futures::FutureExt as _;
use tokio::sync::{Semaphore, oneshot::error::TryRecvError};

use super::*;
use crate::{
    net::peer::replicate::{Pipeline, scripted::notice},
    raft::wire,
};

fn pipeline(outbox: &Arc<Outbox>) -> Pipeline {
    Pipeline {
        outbox: Arc::clone(outbox),
        turn: Arc::new(Semaphore::new(1)),
    }
}

fn send(pipeline: &Pipeline, shard: u32, bytes: usize) -> oneshot::Receiver<pb::AppendResponse> {
    let mut request = notice(shard);
    request.entries.push(pb::Entry {
        log_id: None,
        payload: Some(pb::entry::Payload::Batch(vec![0; bytes].into())),
    });
    pipeline.send(
        request,
        pipeline.turn().now_or_never().flatten().unwrap(),
        None,
    )
}

fn tell(pipeline: &Pipeline, shard: u32) {
    pipeline.tell(
        notice(shard),
        pipeline.turn().now_or_never().flatten().unwrap(),
    );
}

/// The shards and numbers in the next message.
async fn next(outbox: &Outbox) -> Vec<(u32, u64)> {
    let message = poll_fn(|cx| outbox.poll_message(cx)).await.unwrap();
    let appends = message.appends.into_iter();
    appends
        .map(|it| (shard_of(&it.append.unwrap()).0, it.number))
        .collect()
}

impl Outbox {
    /// As if all unanswered appends had last moved then.
    pub(crate) fn backdate(&self, then: Instant) {
        self.change(|waiting| {
            for sent in waiting.unanswered.values_mut() {
                sent.moved = then;
            }
            false
        });
    }
}

fn ripen(outbox: &Outbox) {
    outbox.change(|waiting| {
        for (since, _) in waiting.notices.values_mut() {
            *since -= RIPE;
        }
        false
    });
}

#[tokio::test]
async fn shards_share_a_message_and_get_their_own_answers() {
    let outbox = Arc::default();
    let (first, second) = (pipeline(&outbox), pipeline(&outbox));
    let (mut slow, mut fast) = (send(&first, 1, 1), send(&second, 2, 1));
    assert!(first.turn().now_or_never().is_none(), "it has one queued");
    assert_eq!(next(&outbox).await, [(1, 1), (2, 2)]);
    assert!(first.turn().now_or_never().is_some());

    let answer = wire::append_result(&Ok(None));
    outbox.hand_out(vec![pb::NumberedAnswer {
        number: 2,
        answer: Some(answer.clone()),
    }]);
    assert_eq!(fast.try_recv(), Ok(answer));
    assert_eq!(slow.try_recv(), Err(TryRecvError::Empty));
}

#[tokio::test]
async fn a_notice_is_replaced_by_entries_or_travels_with_others_or_alone() {
    let outbox = Arc::default();
    let (first, second) = (pipeline(&outbox), pipeline(&outbox));
    tell(&first, 1);
    tell(&second, 2);
    ripen(&outbox);
    let _answer = send(&first, 1, 1);
    assert_eq!(next(&outbox).await, [(1, 1), (2, NO_ANSWER)]);

    let waiting = tokio::spawn(async move { next(&outbox).await });
    tokio::task::yield_now().await;
    tell(&first, 1);
    assert_eq!(waiting.await.unwrap(), [(1, NO_ANSWER)]);
}

#[tokio::test]
async fn neither_small_appends_and_notices_nor_large_appends_starve() {
    let outbox = Arc::default();
    let queue = |shard, bytes| send(&pipeline(&outbox), shard, bytes);
    let _large = [1, 2, 3].map(|shard| queue(shard, SMALL_BYTES));
    assert_eq!(next(&outbox).await, [(1, 1)]);
    let _small = [4, 5].map(|shard| queue(shard, 1));
    tell(&pipeline(&outbox), 6);
    ripen(&outbox);
    assert_eq!(next(&outbox).await, [(4, 2), (5, 3), (6, NO_ANSWER)]);
    let _more = queue(4, 1);
    assert_eq!(next(&outbox).await, [(2, 4)]);
    assert_eq!(next(&outbox).await, [(4, 5)]);
}

#[tokio::test]
async fn answers_move_only_what_is_behind_them() {
    let outbox = Arc::default();
    let queue = |shard| send(&pipeline(&outbox), shard, 1);
    let _sent = [1, 2, 3, 4].map(queue);
    next(&outbox).await;
    let _queued = queue(5);
    let long_ago = Instant::now() - Duration::from_secs(1);
    outbox.backdate(long_ago);
    let moved = || [1, 3, 4, 5].map(|shard| outbox.moved(ShardId(shard)) > Some(long_ago));
    assert_eq!(moved(), [false; 4]);
    outbox.hand_out(vec![pb::NumberedAnswer {
        number: 2,
        answer: None,
    }]);
    assert_eq!(moved(), [false, true, true, true]);
}

#[tokio::test]
async fn what_was_given_up_does_not_pile_up() {
    let outbox = Arc::default();
    drop(send(&pipeline(&outbox), 1, 1));
    let _answer = send(&pipeline(&outbox), 2, 1);
    assert_eq!(next(&outbox).await, [(2, 1)]);
}

#[tokio::test]
async fn a_lost_stream_fails_what_was_sent_what_waits_and_what_comes() {
    let outbox = Arc::default();
    let shard = pipeline(&outbox);
    let sent = send(&shard, 1, 1);
    next(&outbox).await;
    let waits = send(&shard, 1, 1);
    assert!(shard.closed().now_or_never().is_none());
    outbox.close("cut");
    shard.closed().await;
    outbox.close("ended");
    for mut answer in [sent, waits, send(&shard, 1, 1)] {
        assert_eq!(answer.try_recv(), Err(TryRecvError::Closed));
    }
    assert_eq!(shard.lost().as_deref(), Some("cut"));
    assert_eq!(poll_fn(|cx| outbox.poll_message(cx)).await, None);
}
