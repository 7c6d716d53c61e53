//! Tells those who listen to a Redis database's keys about changes that no program makes: expiry, eviction, and writes
//! through a line. A new home also tells them that they may have missed something.
//!
//! Invariant: a change is announced before its key is free for the next one, so a key's events keep the log's order.

use std::{collections::HashMap, sync::Arc, time::Duration};

use lockstep_model::{
    Millis,
    cache::{
        home::Proposal,
        id::{CacheKey, NamespaceId},
        operation::{Store, Ttl},
    },
    meta::MAX_NAMESPACES,
};
use lockstep_proto::raft::v2::broker_event::Event;
use parking_lot::Mutex;
use tokio::{sync::OnceCell, time::timeout};

use super::ShardHome;
use crate::service::broker::DatabaseId;

/// How long a change waits for the name of its namespace. Writes must go on while the meta shard is away.
const NAME_TIMEOUT: Duration = Duration::from_millis(250);

/// Which database each namespace is, if any. A shard knows only their ids.
#[derive(Default)]
pub(super) struct DatabaseNames(Mutex<HashMap<NamespaceId, Arc<OnceCell<Option<DatabaseId>>>>>);

/// The keyspace notification of a change.
#[derive(Clone, Copy)]
pub(super) struct Notification {
    class: u8,
    event: &'static str,
    /// It counts only if this says whether the key has a value afterwards.
    leaves_value: bool,
}

impl ShardHome {
    fn has_value(&self, key: &CacheKey) -> bool {
        self.store(|store| store.found(key).value.is_some()) == Some(true)
    }

    /// What a proposal will be called, if anybody listens.
    pub(super) fn notification(&self, proposal: &Proposal) -> Option<Notification> {
        if !self.broker.has_listeners() {
            return None;
        }
        let (class, event, leaves_value) = match proposal {
            Proposal::Write(key, write) => match (&write.store, write.ttl) {
                (Store::Put(_), _) => (b'$', "set", true),
                (Store::Remove, _) if self.has_value(key) => (b'g', "del", false),
                (Store::Remove, _) | (Store::Keep, Ttl::Unchanged | Ttl::IfNew(_)) => return None,
                (Store::Keep, Ttl::Never) => (b'g', "persist", true),
                (Store::Keep, _) => (b'g', "expire", true),
            },
            Proposal::Expire(key, ..) if self.has_value(key) => match self.time_left(key) {
                Some((Millis(0), _)) => (b'x', "expired", false),
                Some(_) | None => (b'e', "evicted", false),
            },
            Proposal::Expire(..)
            | Proposal::Release(..)
            | Proposal::Admit(_)
            | Proposal::Dismiss(_) => return None,
        };
        Some(Notification {
            class,
            event,
            leaves_value,
        })
    }

    /// The home begins. The last one may have ended between a commit and its invalidations or notifications.
    pub(super) async fn report_lost_events(self: &Arc<Self>) {
        self.broker.invalidate_all().await;
        if self.broker.has_notifications() {
            tokio::spawn(Arc::clone(self).report_lost_notifications());
        }
    }

    fn namespaces_with_keys_here(&self) -> Vec<NamespaceId> {
        let namespaces = self.store(|store| {
            let here = store.definitions().filter(|(namespace, definition)| {
                !definition.one_shard
                    || self.directory.shard_of_namespace(*namespace) == self.shard()
            });
            here.map(|(namespace, _)| namespace).collect::<Vec<_>>()
        });
        namespaces.unwrap_or_default()
    }

    async fn report_lost_notifications(self: Arc<Self>) {
        for namespace in self.namespaces_with_keys_here() {
            match self.database(namespace).await {
                Some(Some(database)) if self.broker.notifier(database).is_some() => {
                    self.broker.miss_notifications(Some(database)).await;
                }
                Some(_) => {}
                None => return self.broker.miss_notifications(None).await,
            }
        }
    }

    /// A proposal for a key is applied.
    pub(super) async fn announce(&self, key: &CacheKey, notification: Option<Notification>) {
        self.mark_due(key);
        if self.broker.has_listeners() {
            Box::pin(self.tell_listeners(key, notification)).await;
        }
    }

    /// All keys of a namespace are deleted. As in Redis, that has no notifications. Returns once the nodes have told
    /// the clients that track it.
    pub(super) async fn announce_flush(&self, namespace: NamespaceId) {
        if !self.broker.has_listeners() {
            return;
        }
        let Some(database) = self.database(namespace).await else {
            return self.broker.invalidate_all().await;
        };
        let all = database.and_then(|it| self.broker.invalidation(it, std::iter::empty()));
        if let Some(all) = all {
            let broadcast = self.broker.broadcast(vec![all]).await;
            let _needs_no_majority = self.broker.confirm(broadcast).await;
        }
    }

    async fn tell_listeners(&self, key: &CacheKey, notification: Option<Notification>) {
        let database = match self.database(key.namespace()).await {
            Some(Some(database)) => database,
            Some(None) => return,
            None => {
                if notification.is_some() && self.broker.has_notifications() {
                    self.broker.miss_notifications(None).await;
                }
                return self.broker.invalidate_all().await;
            }
        };
        let mut events = Vec::new();
        if let Some((notifier, it)) = self.broker.notifier(database).zip(notification)
            && self.has_value(key) == it.leaves_value
        {
            let messages = notifier.messages(it.class, it.event, key.name());
            events.extend(messages.map(|it| Event::Message(notifier.encode(it))));
        }
        events.extend(
            self.broker
                .invalidation(database, std::iter::once((key.name(), 0))),
        );
        if !events.is_empty() {
            self.broker.emit(events).await;
        }
    }

    /// None if the namespace's name cannot be found now.
    async fn database(&self, namespace: NamespaceId) -> Option<Option<DatabaseId>> {
        let known = {
            let mut names = self.database_names.0.lock();
            if names.len() > MAX_NAMESPACES {
                names.clear();
            }
            Arc::clone(names.entry(namespace).or_default())
        };
        let found = known.get_or_try_init(|| Box::pin(self.look_up_database(namespace)));
        let limit = self.router.health.allow(NAME_TIMEOUT, 2);
        timeout(limit, found).await.ok()?.ok().copied()
    }

    async fn look_up_database(&self, namespace: NamespaceId) -> Result<Option<DatabaseId>, ()> {
        let name = self.router.namespace_name(namespace).await.map_err(drop)?;
        Ok(name.and_then(|name| DatabaseId::of_namespace(name.as_str())))
    }
}
