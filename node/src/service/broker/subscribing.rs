//! Begins and ends subscriptions. One connection can have hundreds of thousands.
//!
//! Invariant: changes of many topics run one at a time, and off the runtime's workers.

use std::{collections::BTreeSet, sync::Arc};

use lockstep_proto::raft::v1::broker_event::Event;
use parking_lot::MutexGuard;
use tokio::runtime::Handle;

use super::{Broker, Mailbox, Topic, subscriptions::MAX_WORKER_TOPICS};
use crate::process::blocking::block_in_place_if;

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
        if !state.subscriptions.has_room_for(topics) {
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
        let count = topics.len();
        let runtime = Handle::try_current().ok();
        let Some(runtime) = runtime.filter(|_| count > MAX_WORKER_TOPICS) else {
            return self.unsubscribe(&mailbox, &topics);
        };
        mailbox.discard();
        runtime.spawn(async move {
            let end = || {
                self.unsubscribe(&mailbox, &topics);
                // Freeing them takes long too.
                drop(topics);
            };
            self.in_turn(count, end).await;
        });
    }
}

#[cfg(test)]
mod tests {
    use lockstep_model::NodeId;
    use tokio::task::yield_now;

    use super::*;
    use crate::{
        process::memory::Memory,
        service::broker::{Databases, Kind, Scope, TenantId},
    };

    const SCOPE: Scope = Scope {
        tenant: TenantId::SHARED,
        selected: Databases(1),
        allowed: Databases(1),
    };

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
