//! Begins and ends subscriptions. One connection can have hundreds of thousands.
//!
//! Invariant: changes of many topics run one at a time, and off the runtime's workers.

use std::{collections::BTreeSet, sync::Arc};

use lockstep_proto::raft::v2::broker_event::Event;
use parking_lot::MutexGuard;
use tokio::runtime::Handle;

use super::{Broker, Mailbox, Topic, subscriptions::MAX_WORKER_TOPICS};
use crate::process::blocking::block_in_place_if;

/// After so many abandoned subscriptions have ended, the next ones wait until the peers have heard. Each leaves an event in
/// the backlog, and they end faster than the events travel.
const ABANDONED_PER_SYNC: usize = 4_096;

impl Broker {
    /// Runs a change of so many subscriptions. If they are many, it waits for its turn first. Cancel safe.
    pub async fn in_turn<T>(&self, topics: usize, change: impl FnOnce() -> T + Send) -> T {
        let is_heavy = topics > MAX_WORKER_TOPICS;
        let _turn = match is_heavy {
            true => self.heavy_changes.acquire().await.ok(),
            false => None,
        };
        block_in_place_if(is_heavy, change)
    }

    /// Adds subscriptions that the mailbox lacks. False, with none added, if the node has no room for them.
    pub fn subscribe(&self, mailbox: &Arc<Mailbox>, topics: &BTreeSet<Topic>) -> bool {
        let mut state = self.state.lock();
        if !state.subscriptions.reserve(topics) {
            return false;
        }
        for topic in topics {
            let count = state.subscriptions.add(topic, mailbox);
            state.append(Event::Subscribers(count));
        }
        drop(state);
        self.send();
        true
    }

    /// Ends subscriptions. Others get the lock in between.
    pub fn unsubscribe<'a>(&self, mailbox: &Mailbox, topics: impl IntoIterator<Item = &'a Topic>) {
        let mut state = self.state.lock();
        for (nth, topic) in (1_usize..).zip(topics) {
            if let Some(count) = state.subscriptions.remove(topic, mailbox) {
                state.append(Event::Subscribers(count));
            }
            if nth.is_multiple_of(MAX_WORKER_TOPICS) {
                MutexGuard::bump(&mut state);
            }
        }
        drop(state);
        self.send();
    }

    /// Ends the subscriptions of a connection that is gone. If they are many, they end in their turn, and get no
    /// messages meanwhile.
    pub fn abandon(self: Arc<Self>, mailbox: Arc<Mailbox>, topics: BTreeSet<Topic>) {
        let runtime = Handle::try_current().ok();
        let Some(runtime) = runtime.filter(|_| topics.len() > MAX_WORKER_TOPICS) else {
            return self.unsubscribe(&mailbox, &topics);
        };
        mailbox.discard();
        runtime.spawn(async move {
            let mut topics = topics.into_iter();
            while topics.len() > 0 {
                let mut abandoned = self.abandoned.lock().await;
                let step = topics.len().min(ABANDONED_PER_SYNC);
                let end = || {
                    // Freeing them takes long too.
                    let ending: Vec<Topic> = topics.by_ref().take(step).collect();
                    self.unsubscribe(&mailbox, &ending);
                };
                self.in_turn(step, end).await;
                *abandoned += step;
                if *abandoned >= ABANDONED_PER_SYNC {
                    *abandoned = 0;
                    self.sync().await;
                }
            }
        });
    }
}

#[cfg(test)]
mod tests {
    use bytes::Bytes;
    use lockstep_model::NodeId;
    use tokio::{task::yield_now, time::sleep};

    use super::*;
    use crate::{
        process::memory::Memory,
        service::broker::{Databases, Kind, Message, PEER_WAIT, Scope, TenantId},
    };

    const SCOPE: Scope = Scope {
        tenant: TenantId::SHARED,
        selected: Databases(1),
        allowed: Databases(1),
    };

    fn subscribed(broker: &Broker, count: usize) -> (Arc<Mailbox>, BTreeSet<Topic>) {
        let mailbox = Arc::new(Mailbox::new(SCOPE));
        let topic = |nth: usize| Topic::new(Kind::Pattern, format!("*:{nth}").as_bytes());
        let topics = (0..count).map(topic).collect();
        assert!(broker.subscribe(&mailbox, &topics));
        (mailbox, topics)
    }

    #[tokio::test(start_paused = true)]
    async fn abandoned_subscriptions_wait_for_a_peer_until_it_is_late() {
        let buffers = Arc::new(Memory::new(None)).buffers();
        let broker = Arc::new(Broker::among(NodeId(1), [NodeId(2)], buffers));
        let (mailbox, topics) = subscribed(&broker, 2 * ABANDONED_PER_SYNC);
        Arc::clone(&broker).abandon(mailbox, topics);
        for (pause, left) in [(PEER_WAIT / 2, ABANDONED_PER_SYNC), (PEER_WAIT, 0)] {
            sleep(pause).await;
            assert_eq!(broker.names(SCOPE, Kind::Pattern).len(), left);
        }
    }

    #[tokio::test]
    async fn the_matches_of_a_message_keep_no_room_for_other_patterns() {
        let broker = Broker::among(NodeId(1), [], Arc::new(Memory::new(None)).buffers());
        let _subscribed = subscribed(&broker, 1_000);
        let message = Message {
            topic: Topic::new(Kind::Channel, b"user:7"),
            payload: Bytes::new(),
            is_notification: false,
        };
        let event = Event::Message(message.encode(SCOPE, None));
        let (matches, _charge) = broker.matches(vec![&event]).await;
        let found = &matches[&b"user:7"[..]];
        assert_eq!(found, &["*:7"]);
        assert!(found.capacity() < 10, "room for {}", found.capacity());
    }

    #[tokio::test]
    async fn patterns_whose_matches_outgrow_the_pool_lose_only_their_own_subscribers() {
        let broker = Broker::among(NodeId(1), [], Memory::using(86).buffers());
        let subscribe = |scope, patterns: usize| {
            let mailbox = Arc::new(Mailbox::new(scope));
            let topic = |nth| Topic::new(Kind::Pattern, format!("[c{nth}]*").as_bytes());
            assert!(broker.subscribe(&mailbox, &(0..patterns).map(topic).collect()));
            mailbox
        };
        let tenant = TenantId::of("other");
        let (greedy, other) = (
            subscribe(SCOPE, 1_000),
            subscribe(Scope { tenant, ..SCOPE }, 1),
        );
        let event = |nth| {
            let message = Message {
                topic: Topic::new(Kind::Channel, format!("c{nth}").as_bytes()),
                payload: Bytes::new(),
                is_notification: false,
            };
            Event::Message(message.encode(SCOPE, None))
        };
        let events: Vec<_> = (0..500).map(event).collect();
        let (matches, _charge) = broker.matches(events.iter().collect()).await;
        assert!(matches.values().flatten().count() * size_of::<Bytes>() < 13 << 20);
        assert_eq!([greedy.is_closed(), other.is_closed()], [true, false]);
    }

    #[tokio::test]
    async fn many_abandoned_subscriptions_wait_for_their_turn_and_few_do_not() {
        let buffers = Arc::new(Memory::new(None)).buffers();
        let broker = Arc::new(Broker::among(NodeId(1), [], buffers));
        let left = |kind| broker.names(SCOPE, kind).len();
        let abandon = |kind, count: usize| {
            let mailbox = Arc::new(Mailbox::new(SCOPE));
            let topic = |nth: usize| Topic::new(kind, nth.to_string().as_bytes());
            let topics: BTreeSet<_> = (0..count).map(topic).collect();
            assert!(broker.subscribe(&mailbox, &topics));
            Arc::clone(&broker).abandon(Arc::clone(&mailbox), topics);
            mailbox
        };
        let turn = broker.heavy_changes.acquire().await.unwrap();
        assert!(abandon(Kind::Pattern, 1_000).is_closed());
        abandon(Kind::Channel, MAX_WORKER_TOPICS);
        yield_now().await;
        assert_eq!((left(Kind::Pattern), left(Kind::Channel)), (1_000, 0));
        drop(turn);
        while left(Kind::Pattern) > 0 {
            yield_now().await;
        }
    }
}
