//! What a leader sends to a follower, and what Raft hears of its answers.

use futures::{FutureExt as _, channel::mpsc};
use lockstep_model::NodeId;
use tokio::time::timeout;

use super::*;
use crate::{
    net::peer::{
        replicate::{NO_ANSWER, scripted::Follower},
        tests::peers,
    },
    raft::{
        log_floor::LogFloor,
        types::{BatchBytes, Entry, LogId, Payload, Vote},
    },
};

fn at(index: u64) -> LogId {
    LogId::new(Vote::new(1, 1).leader_id, index)
}

fn entry(index: u64, bytes: usize) -> AppendEntriesRequest<TypeConfig> {
    AppendEntriesRequest {
        vote: Vote::new_committed(1, 1),
        prev_log_id: Some(at(index - 1)),
        entries: vec![Entry {
            log_id: at(index),
            payload: Payload::Normal(BatchBytes(vec![0; bytes].into())),
        }],
        leader_commit: None,
    }
}

fn peer() -> Arc<Peer> {
    peers().get(NodeId(2), "127.0.0.1:1").unwrap()
}

/// Both ends of one stream.
struct Link {
    raft: mpsc::UnboundedSender<AppendEntriesRequest<TypeConfig>>,
    answers: BoxStream<'static, Item>,
    follower: Follower,
}

impl Link {
    fn new() -> Self {
        let peer = peer();
        let follower = Follower::of(&peer.entries);
        let (raft, input) = mpsc::unbounded();
        let (to, floor) = (pb::Addressee::default(), LogFloor::default().watch());
        Self {
            raft,
            answers: open(peer, to, input, floor, leader()),
            follower,
        }
    }

    /// Raft has an entry for the follower.
    fn append(&self, index: u64, bytes: usize) {
        self.raft.unbounded_send(entry(index, bytes)).unwrap();
    }

    /// The numbers of all appends that leave while the follower answers none.
    fn sent(&mut self) -> Vec<u64> {
        let mut numbers = Vec::new();
        loop {
            assert!(self.answers.next().now_or_never().is_none());
            // Small appends let other tasks run once.
            let receive = || self.follower.receive().now_or_never();
            match receive().or_else(receive) {
                Some(next) => numbers.extend(next),
                None => return numbers,
            }
        }
    }

    /// What Raft hears of the follower's answer.
    async fn answer(&mut self, number: u64, result: StreamAppendResult<TypeConfig>) -> Item {
        self.follower.answer(number, &result);
        self.answers.next().await.unwrap()
    }

    /// The follower has got and acknowledged one entry.
    async fn matched() -> Self {
        let mut link = Self::new();
        link.append(1, 1);
        assert_eq!(link.sent(), [1]);
        let heard = link.answer(1, Ok(Some(at(1)))).await;
        assert_eq!(heard.unwrap(), Ok(Some(at(1))));
        link
    }
}

#[tokio::test]
async fn no_more_than_a_window_is_unanswered() {
    let mut link = Link::new();
    (1..=4).for_each(|index| link.append(index, WINDOW / 2));
    assert_eq!(link.sent(), [1, 2]);
    link.answer(1, Ok(Some(at(1)))).await.unwrap().unwrap();
    assert_eq!(link.sent(), [3]);
}

#[tokio::test]
async fn a_lost_stream_is_a_failure_only_if_answers_are_owed() {
    let mut idle = Link::matched().await;
    idle.follower.cut();
    assert!(matches!(idle.answers.next().now_or_never(), Some(None)));

    let mut busy = Link::matched().await;
    busy.append(2, 1);
    assert_eq!(busy.sent(), [2]);
    busy.follower.cut();
    let heard = busy.answers.next().await;
    assert!(matches!(heard, Some(Err(RPCError::Unreachable(_)))));
}

#[tokio::test]
async fn raft_hears_of_a_conflict_only_before_a_match() {
    let conflict = || Err(StreamAppendError::Conflict(at(1)));
    let mut first = Link::new();
    first.append(2, 1);
    assert_eq!(first.sent(), [1]);
    assert_eq!(first.answer(1, conflict()).await.unwrap(), conflict());

    let mut later = Link::matched().await;
    later.append(2, 1);
    assert_eq!(later.sent(), [2]);
    let heard = later.answer(2, conflict()).await;
    assert!(matches!(heard, Err(RPCError::Network(_))));
}

/// A shard whose large entry has waited for longer than [`STALL`].
async fn late(
    peer: &Arc<Peer>,
    shard: u32,
) -> Open<stream::Pending<AppendEntriesRequest<TypeConfig>>> {
    let to = peers().addressee(peer.node, ShardId(shard));
    let (first, floor) = (entry(1, 1 << 20), LogFloor::default().watch());
    let open = Open::begin(
        Arc::clone(peer),
        to,
        first,
        stream::pending(),
        floor,
        leader(),
    );
    let mut open = open.await.unwrap();
    open.since -= 2 * STALL;
    open
}

#[tokio::test]
async fn entries_behind_others_are_given_up_only_if_those_get_no_answer() {
    let peer = peer();
    let follower = Follower::of(&peer.entries);
    let _ahead = late(&peer, 1).await;
    assert_eq!(follower.receive().await, [1]);
    let heard = late(&peer, 2).await.next().await;
    assert!(matches!(heard, Some(Err(RPCError::Unreachable(_)))));

    let mut behind = late(&peer, 3).await;
    follower.answer(1, &Ok(Some(at(1))));
    // A timer that is set now ends after the one that is overdue.
    let waits = timeout(Duration::from_millis(1), behind.next()).await;
    assert!(waits.is_err());
    assert_eq!(follower.receive().await, [2]);
    follower.answer(2, &Ok(Some(at(1))));
    assert_eq!(behind.next().await.unwrap().unwrap(), Ok(Some(at(1))));
}

#[tokio::test]
async fn a_stuck_replica_is_given_up_while_others_answer() {
    let peer = peer();
    let follower = Follower::of(&peer.entries);
    let (mut stuck, _behind) = (late(&peer, 1).await, late(&peer, 2).await);
    assert_eq!(follower.receive().await, [1]);
    assert_eq!(follower.receive().await, [2]);
    follower.silent_since(stuck.since);
    follower.answer(2, &Ok(Some(at(1))));
    let heard = timeout(STALL / 2, stuck.next()).await;
    assert!(matches!(heard, Ok(Some(Err(RPCError::Unreachable(_))))));

    // The next attempt does not inherit the age of the one that was given up.
    drop(stuck);
    let again = late(&peer, 1).await;
    assert_eq!(follower.receive().await, [3]);
    assert!(again.pipeline.moved(ShardId(1)).unwrap().elapsed() < STALL);
}

#[tokio::test]
async fn a_follower_that_the_majority_does_not_need_gets_entries_together_until_it_is_needed() {
    let mut link = Link::matched().await;
    let committed = |index, request| AppendEntriesRequest {
        leader_commit: Some(at(index)),
        ..request
    };
    link.append(2, 1);
    let notice = AppendEntriesRequest {
        entries: Vec::new(),
        ..entry(3, 0)
    };
    link.raft.unbounded_send(committed(2, notice)).unwrap();
    assert!(link.sent().starts_with(&[2]));
    link.answer(2, Ok(Some(at(2)))).await.unwrap().unwrap();

    for index in 3..=5 {
        link.raft
            .unbounded_send(committed(2, entry(index, 1)))
            .unwrap();
    }
    // The test's runtime has not run its timers meanwhile.
    assert!(link.sent().iter().all(|number| *number == NO_ANSWER));
    let leaving = async { while !link.follower.receive().await.contains(&3) {} };
    tokio::select! {
        () = leaving => {}
        heard = link.answers.next() => panic!("{heard:?}"),
    }
    assert!(link.sent().is_empty(), "all three were in one append");

    // Nobody else has committed them.
    link.answer(3, Ok(Some(at(5)))).await.unwrap().unwrap();
    link.raft.unbounded_send(committed(5, entry(6, 1))).unwrap();
    assert_eq!(link.sent(), [4]);
}

fn leader() -> Leader {
    Leader {
        confirmations: Arc::default(),
        read_leases: Arc::new(ReadLeases::new(NodeId(1))),
    }
}
