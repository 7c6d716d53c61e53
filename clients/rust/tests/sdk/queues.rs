//! Producers and consumers against nodes in memory that fail.

#![expect(clippy::unwrap_used, reason = "a test ends there")]

use std::{
    sync::{
        Arc,
        atomic::{AtomicU32, Ordering},
    },
    time::Duration,
};

use lockstep_client::{
    Client, Delivery, Message, Published, Queue, QueueSettings, Queues, Reason, RequestError,
    SettleError,
    fake::{FakeCluster, Fault},
};
use tokio::{sync::Notify, time::timeout};
use tonic::Code;

/// How long anything may take.
const PATIENCE: Duration = Duration::from_secs(10);

async fn queue(fake: &FakeCluster) -> (Client, Queues) {
    let client = fake.client().await.unwrap();
    let queues = client.queues();
    queues.create("q", &QueueSettings::default()).await.unwrap();
    (client, queues)
}

async fn soon<T>(future: impl Future<Output = T>) -> T {
    timeout(PATIENCE, future).await.unwrap()
}

fn text(delivery: &Delivery) -> String {
    String::from_utf8(delivery.message.data.to_vec()).unwrap()
}

#[tokio::test]
async fn queues_are_created_changed_and_deleted() {
    let fake = FakeCluster::start(1).await;
    let (_client, queues) = queue(&fake).await;
    let other = QueueSettings {
        partitions: 7,
        ..QueueSettings::default()
    };
    let exists = queues.create("q", &other).await.unwrap_err();
    assert!(
        matches!(&exists, RequestError::Refused(error) if error.reason == Reason::QueueExists),
        "{exists}"
    );
    let Queue { revision, .. } = queues.pause("q").await.unwrap();
    assert!(queues.get("q").await.unwrap().queue.settings.paused);
    assert_eq!(
        queues.pause("q").await.unwrap().revision,
        revision,
        "done before"
    );
    assert!(!queues.resume("q").await.unwrap().settings.paused);
    let producer = queues.producer("q");
    producer.publish("a").await.unwrap();
    producer.publish("b").await.unwrap();
    assert_eq!(queues.get("q").await.unwrap().depth().ready, 2);
    let seen = queues.peek("q", 0, 1, 10).await.unwrap();
    assert_eq!((seen.len(), &*seen[0].message.data), (1, &b"b"[..]));
    assert_eq!(queues.purge("q").await.unwrap(), 2);
    assert_eq!(queues.list(10, "").await.unwrap().items.len(), 1);
    queues.delete("q").await.unwrap();
    assert!(queues.list(10, "").await.unwrap().items.is_empty());
}

#[tokio::test]
async fn each_message_is_stored_once_and_in_order_whatever_gets_lost() {
    let fake = FakeCluster::start(3).await;
    let (_client, queues) = queue(&fake).await;
    fake.state().queues.publish_faults.extend([
        Fault::LoseAnswer,
        Fault::LoseRequest,
        Fault::Refuse(Code::Unavailable, "NO_LEADER"),
        Fault::Refuse(Code::Unknown, "UNKNOWN_OUTCOME"),
        Fault::LoseAnswer,
    ]);
    let producer = queues.producer("q");
    let mut sent = Vec::new();
    for number in 0..1_000 {
        sent.push(producer.send(number.to_string()).await.unwrap());
        if number % 100 == 0 {
            tokio::task::yield_now().await;
        }
    }
    soon(producer.close()).await;
    for confirmation in sent {
        confirmation.await.unwrap();
    }
    let state = fake.state();
    let stored = state.queues.by_name["q"].messages.values();
    let stored: Vec<String> = stored
        .map(|stored| String::from_utf8(stored.message.data.to_vec()).unwrap())
        .collect();
    let expected: Vec<String> = (0..1_000).map(|number| number.to_string()).collect();
    assert_eq!(stored, expected);
    assert!(state.queues.publish_faults.is_empty());
    assert!(state.queues.publishes.len() < 100, "they go in batches");
}

#[tokio::test]
async fn a_message_id_is_stored_once_whoever_publishes_it() {
    let fake = FakeCluster::start(1).await;
    let (_client, queues) = queue(&fake).await;
    let message = Message::new("a").with_id("order-1");
    let first = queues.producer("q").publish(message.clone()).await.unwrap();
    assert!(matches!(first, Published::Stored { sequence: 1, .. }));
    let second = queues.producer("q").publish(message).await.unwrap();
    assert_eq!(second, Published::Duplicate);
}

#[tokio::test]
async fn a_consumer_keeps_its_messages_when_it_changes_nodes() {
    let fake = FakeCluster::start(3).await;
    let (_client, queues) = queue(&fake).await;
    let producer = queues.producer("q");
    for data in ["a", "b", "c", "d"] {
        producer.publish(data).await.unwrap();
    }
    let mut consumer = queues.consumer("q", 2);
    let first = soon(consumer.next()).await.unwrap();
    let second = soon(consumer.next()).await.unwrap();
    assert_eq!([text(&first), text(&second)], ["a", "b"]);
    // The answer is lost with the node.
    fake.state()
        .queues
        .settle_faults
        .push_back(Fault::LoseAnswer);
    let acked = soon(first.ack()).await;
    assert_eq!(acked, Err(SettleError::UnknownOutcome));
    let third = soon(consumer.next()).await.unwrap();
    assert_eq!(text(&third), "c");
    assert!(second.is_leased());
    soon(second.ack()).await.unwrap();
    soon(third.reject()).await.unwrap();
    let opens = fake.state().queues.opens.clone();
    assert_eq!(opens.len(), 2);
    assert_eq!(opens[0].1.consumer_id, opens[1].1.consumer_id);
    assert_eq!(opens[1].1.received.len(), 1);
    assert_ne!(opens[0].0, opens[1].0, "another node");
    assert_eq!(fake.state().queues.by_name["q"].counts(), (0, 1, 1));
}

#[tokio::test]
async fn what_is_not_handled_is_given_back_at_once() {
    let fake = FakeCluster::start(1).await;
    let (_client, queues) = queue(&fake).await;
    let producer = queues.producer("q");
    for data in ["a", "b", "c", "d"] {
        producer.publish(data).await.unwrap();
    }
    let mut consumer = queues.consumer("q", 3);
    let taken = soon(consumer.next()).await.unwrap();
    fake.until("three are leased", |state| {
        state.queues.by_name["q"].counts() == (1, 3, 0)
    })
    .await;
    let closing = tokio::spawn(consumer.close());
    fake.until("only what was taken is leased", |state| {
        state.queues.by_name["q"].counts() == (3, 1, 0)
    })
    .await;
    drop(taken);
    soon(closing).await.unwrap();
    let state = fake.state();
    let queue = &state.queues.by_name["q"];
    assert_eq!((queue.counts(), queue.consumer_count()), ((4, 0, 0), 0));
    assert!(queue.messages.values().all(|message| message.attempts == 0));
}

#[tokio::test]
async fn a_lost_lease_is_seen() {
    let fake = FakeCluster::start(1).await;
    let (_client, queues) = queue(&fake).await;
    queues.producer("q").publish("a").await.unwrap();
    let mut consumer = queues.consumer("q", 1);
    let delivery = soon(consumer.next()).await.unwrap();
    assert!(delivery.is_leased());
    let lost = delivery.lost();
    fake.state().queues.expire_leases("q");
    soon(lost).await;
    assert!(!delivery.is_leased());
    assert_eq!(soon(delivery.ack()).await, Err(SettleError::LeaseLost));
    let again = soon(consumer.next()).await.unwrap();
    assert_eq!(again.attempts, 1);
}

#[tokio::test]
async fn run_acknowledges_what_is_handled_and_tries_the_rest_again() {
    let fake = FakeCluster::start(1).await;
    let (_client, queues) = queue(&fake).await;
    let producer = queues.producer("q");
    for data in ["good", "bad", "panics"] {
        producer.publish(data).await.unwrap();
    }
    let stop = Arc::new(Notify::new());
    let handled = Arc::new(AtomicU32::new(0));
    let running = {
        let (stop, handled) = (Arc::clone(&stop), Arc::clone(&handled));
        let consumer = queues.consumer("q", 2);
        tokio::spawn(
            consumer.run(async move { stop.notified().await }, move |delivery| {
                let handled = Arc::clone(&handled);
                async move {
                    handled.fetch_add(1, Ordering::Relaxed);
                    match (text(&delivery).as_str(), delivery.attempts) {
                        ("bad", 0) => Err("not yet"),
                        ("panics", 0) => panic!("on purpose"),
                        _ => Ok(()),
                    }
                }
            }),
        )
    };
    fake.until("all are acknowledged", |state| {
        state.queues.by_name["q"].acked == 3
    })
    .await;
    stop.notify_one();
    soon(running).await.unwrap().unwrap();
    assert_eq!(handled.load(Ordering::Relaxed), 5);
    assert_eq!(fake.state().queues.by_name["q"].delays, [0]);
    assert_eq!(fake.state().queues.by_name["q"].backoffs, 1);
}

#[tokio::test]
async fn a_queue_that_is_not_there_is_an_error_for_both_sides() {
    let fake = FakeCluster::start(1).await;
    let client = fake.client().await.unwrap();
    let queues = client.queues();
    let refused = soon(queues.producer("none").publish("a")).await;
    assert!(refused.unwrap_err().to_string().contains("QUEUE_NOT_FOUND"));
    let mut consumer = queues.consumer("none", 1);
    for _ in 0..2 {
        let refused = soon(consumer.next()).await;
        assert!(refused.unwrap_err().to_string().contains("QUEUE_NOT_FOUND"));
    }
    soon(consumer.close()).await;
}
