//! Queues, by name.

use super::*;
use crate::queue::{
    Definition,
    id::{QueueId, QueueName},
};

fn name(text: &str) -> QueueName {
    QueueName::new(text).unwrap()
}

fn define(text: &str, dead_letter: Option<u64>, expected: Option<u64>) -> MetaCommand {
    MetaCommand::DefineQueue {
        name: name(text),
        manager: String::new(),
        definition: Definition {
            dead_letter: dead_letter.map(QueueId),
            ..Definition::default()
        },
        expected,
    }
}

fn delete(queue: u64) -> MetaCommand {
    MetaCommand::DeleteQueue {
        queue: QueueId(queue),
        manager: String::new(),
    }
}

fn told(queue: u64, revision: u64) -> MetaCommand {
    MetaCommand::QueueTold {
        queue: QueueId(queue),
        revision,
    }
}

fn queue(queue: u64, revision: u64) -> Reply {
    let queue = QueueId(queue);
    Reply::Meta(MetaReply::Queue { queue, revision })
}

fn refused(refusal: MetaRefusal) -> Reply {
    Reply::Refused(Refusal::Meta(refusal))
}

fn untold(meta: &Meta) -> Vec<(u64, bool)> {
    let answer = meta.query(&Query::Meta(MetaQuery::UntoldQueues { limit: 10 }));
    let Answer::Meta(MetaAnswer::Untold(all)) = answer else {
        panic!("{answer:?}");
    };
    let all = all.iter();
    all.map(|untold| (untold.queue.0, untold.record.is_some()))
        .collect()
}

#[test]
fn an_id_is_given_once_and_repetitions_change_nothing() {
    let mut meta = founded();
    assert_eq!(run(&mut meta, define("a", None, None)), queue(1, 1));
    assert_eq!(run(&mut meta, define("a", None, None)), queue(1, 1));
    assert_eq!(run(&mut meta, define("b", Some(1), None)), queue(2, 2));
    let exists = MetaRefusal::QueueExists { name: name("a") };
    assert_eq!(run(&mut meta, define("a", Some(2), None)), refused(exists));
    let stays = MetaRefusal::IsDeadLetter {
        name: name("a"),
        of: name("b"),
    };
    assert_eq!(run(&mut meta, delete(1)), refused(stays));
    assert_eq!(run(&mut meta, define("b", None, Some(2))), queue(2, 3));
    assert_eq!(run(&mut meta, delete(1)), queue(1, 4));
    assert_eq!(run(&mut meta, delete(1)), queue(1, 4));
    run(&mut meta, told(1, ENDED));
    assert_eq!(run(&mut meta, define("a", None, None)), queue(3, 5));
    let bytes = encode_versioned(&meta);
    assert_eq!(decode_versioned::<Meta>(&bytes), Ok(meta));
}

/// Shards are told of each change, deletions too, and nobody stops before all have heard of the last.
#[test]
fn a_change_is_remembered_until_all_shards_have_it() {
    let mut meta = founded();
    run(&mut meta, define("a", None, None));
    run(&mut meta, define("b", None, None));
    run(&mut meta, define("a", Some(2), Some(1)));
    run(&mut meta, told(1, 1));
    assert_eq!(untold(&meta), [(1, true), (2, true)], "only of the first");
    run(&mut meta, told(1, 3));
    assert_eq!(untold(&meta), [(2, true)]);
    run(&mut meta, delete(1));
    assert_eq!(untold(&meta), [(1, false), (2, true)]);
    run(&mut meta, told(1, 3));
    assert_eq!(untold(&meta).len(), 2, "that was about the last change");
    run(&mut meta, told(1, ENDED));
    assert_eq!(untold(&meta), [(2, true)]);
}

/// Else a node that still knows the old queue would publish into it what is meant for the new one, at a shard that does
/// not know better.
#[test]
fn a_name_is_free_once_all_shards_know_that_its_queue_is_gone() {
    let mut meta = founded();
    run(&mut meta, define("a", None, None));
    run(&mut meta, delete(1));
    let leaving = || refused(MetaRefusal::QueueLeaving { name: name("a") });
    assert_eq!(run(&mut meta, define("a", None, None)), leaving());
    let bytes = encode_versioned(&meta);
    let mut meta = decode_versioned::<Meta>(&bytes).unwrap();
    let who = |meta: &Meta| {
        let query = MetaQuery::LeavingQueue { name: name("a") };
        meta.query(&Query::Meta(query))
    };
    let gone = |queue| Answer::Meta(MetaAnswer::LeavingQueue(queue));
    assert_eq!(who(&meta), gone(Some(QueueId(1))));
    assert_eq!(run(&mut meta, define("a", None, None)), leaving());
    run(&mut meta, told(1, ENDED));
    assert_eq!(who(&meta), gone(None));
    assert_eq!(run(&mut meta, define("a", None, None)), queue(2, 3));
}

fn close(queue: u64) -> MetaCommand {
    MetaCommand::CloseQueue {
        queue: QueueId(queue),
        manager: String::new(),
    }
}

fn conclude(queue: u64, closed_by: u64, is_empty: bool) -> MetaCommand {
    MetaCommand::ConcludeQueue {
        queue: QueueId(queue),
        closed_by,
        is_empty,
    }
}

/// Whoever finishes it, and however often.
#[test]
fn a_closed_queue_goes_if_it_is_empty_or_is_opened_again() {
    let mut meta = founded();
    run(&mut meta, define("a", None, None));
    run(&mut meta, told(1, 1));
    assert_eq!(run(&mut meta, close(1)), queue(1, 2));
    assert_eq!(run(&mut meta, close(1)), queue(1, 2));
    run(&mut meta, told(1, 2));
    assert_eq!(untold(&meta), [(1, true)], "its end is yet to be decided");
    let leaving = || refused(MetaRefusal::QueueLeaving { name: name("a") });
    assert_eq!(run(&mut meta, define("a", None, None)), leaving());
    assert_eq!(run(&mut meta, define("b", Some(1), None)), leaving());

    assert_eq!(run(&mut meta, conclude(1, 2, false)), queue(1, 3));
    let late = MetaRefusal::OtherRevision {
        expected: 2,
        actual: 3,
    };
    assert_eq!(run(&mut meta, conclude(1, 2, true)), refused(late));
    assert_eq!(run(&mut meta, define("a", None, None)), queue(1, 3));

    assert_eq!(run(&mut meta, close(1)), queue(1, 4));
    assert_eq!(run(&mut meta, conclude(1, 4, true)), queue(1, 5));
    assert_eq!(run(&mut meta, conclude(1, 4, true)), queue(1, 5));
    // Nobody may tell shards that it is open again.
    let late = MetaRefusal::OtherRevision {
        expected: 4,
        actual: 5,
    };
    assert_eq!(run(&mut meta, conclude(1, 4, false)), refused(late));
    assert_eq!(run(&mut meta, close(1)), queue(1, 5));
    assert_eq!(untold(&meta), [(1, false)]);
}

#[test]
fn dead_letters_never_go_round() {
    let mut meta = founded();
    let cycle = || refused(MetaRefusal::DeadLetterCycle);
    run(&mut meta, define("a", None, None));
    run(&mut meta, define("b", Some(1), None));
    run(&mut meta, define("c", Some(2), None));
    assert_eq!(run(&mut meta, define("a", Some(3), Some(1))), cycle());
    assert_eq!(run(&mut meta, define("a", Some(1), Some(1))), cycle());
    let unknown = MetaRefusal::NoSuchDeadLetter { queue: QueueId(9) };
    assert_eq!(
        run(&mut meta, define("a", Some(9), Some(1))),
        refused(unknown)
    );
}

#[test]
fn a_managed_queue_is_changed_by_its_manager_alone() {
    let mut meta = founded();
    let managed = |by: &str, paused, expected| MetaCommand::DefineQueue {
        name: name("a"),
        manager: by.to_owned(),
        definition: Definition {
            paused,
            ..Definition::default()
        },
        expected,
    };
    run(&mut meta, managed("SyncQueue apps/a", false, None));
    let refusal = || {
        refused(MetaRefusal::QueueManaged {
            name: name("a"),
            by: "SyncQueue apps/a".to_owned(),
        })
    };
    assert_eq!(run(&mut meta, managed("", true, Some(1))), refusal());
    assert_eq!(run(&mut meta, delete(1)), refusal());
    let by_manager = managed("SyncQueue apps/a", true, Some(1));
    assert_eq!(run(&mut meta, by_manager), queue(1, 2));
}

/// Shards may know of changes that the survivors of the meta shard have not seen.
#[test]
fn what_a_recovered_cluster_defines_is_newer_than_all_that_shards_know() {
    let mut meta = founded();
    run(&mut meta, define("a", None, None));
    let mut lost = meta.clone();
    assert_eq!(run(&mut lost, define("b", None, None)), queue(2, 2));
    let survivors: BTreeSet<_> = (1..=3).map(NodeId).collect();
    let voters: Vec<_> = survivors.iter().copied().collect();
    let voters = (0..=settings().shards).map(|shard| (ShardId(shard), voters.clone()));
    let next = meta.recovered(
        ClusterId([8; 16]),
        &survivors,
        voters.collect(),
        ClusterVersion::V2,
    );
    let mut next = next.unwrap();
    let query = Query::Meta(MetaQuery::Queue { name: name("a") });
    let Answer::Meta(MetaAnswer::Queue(Some(record))) = next.query(&query) else {
        panic!("it is still there");
    };
    assert!(record.revision > 2, "shards would keep what they have");
    let Reply::Meta(MetaReply::Queue { queue, .. }) = run(&mut next, define("b", None, None))
    else {
        panic!("the name is free");
    };
    assert!(queue > QueueId(2), "that is another queue's");
    let bytes = encode_versioned(&next);
    assert_eq!(decode_versioned::<Meta>(&bytes), Ok(next));
}

#[test]
fn the_index_of_dead_letter_sources_follows_every_change() {
    use crate::queue::{Labels, labels::DetachedDeadLetter};

    let sources = |meta: &Meta, of: &str, after: u64| -> Vec<u64> {
        // Decoding builds the index anew.
        assert_eq!(
            decode_versioned::<Meta>(&encode_versioned(meta)).as_ref(),
            Ok(meta)
        );
        let (name, after) = (name(of), QueueId(after));
        let answer = meta.query(&Query::Meta(MetaQuery::DeadLetterSources { name, after }));
        let Answer::Meta(MetaAnswer::Queues(page)) = answer else {
            panic!("{answer:?}");
        };
        page.rows.iter().map(|record| record.queue.0).collect()
    };
    let mut meta = founded();
    run(&mut meta, define("dead", None, None));
    for source in ["a", "b", "c"] {
        run(&mut meta, define(source, Some(1), None));
    }
    let label = (DetachedDeadLetter::LABEL.to_owned(), "3 dead".to_owned());
    let detach = MetaCommand::DefineQueue {
        name: name("b"),
        manager: String::new(),
        definition: Definition {
            labels: Labels::new([label]).unwrap(),
            ..Definition::default()
        },
        expected: Some(3),
    };
    assert_eq!(run(&mut meta, detach), queue(3, 5));
    assert_eq!(sources(&meta, "dead", 0), [2, 3, 4]);
    assert_eq!(sources(&meta, "dead", 3), [4]);
    run(&mut meta, define("a", Some(3), Some(2)));
    run(&mut meta, delete(4));
    assert_eq!(run(&mut meta, delete(1)), queue(1, 8));
    assert_eq!(sources(&meta, "dead", 0), [3]);
    assert_eq!(sources(&meta, "b", 0), [2]);
}
