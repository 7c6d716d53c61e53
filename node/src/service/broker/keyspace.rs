//! What the broker does for those who listen to keys: keyspace notifications, and the invalidations of client tracking.
//!
//! Invariant: while nobody listens, a write pays one atomic load for this.

use std::{
    collections::BTreeSet,
    sync::{Arc, atomic::Ordering::SeqCst},
    time::Duration,
};

use bytes::Bytes;
use lockstep_model::{
    Answer, MetaAnswer, MetaCommand, MetaQuery, MetaReply, Query, Reply, ShardId,
    meta::notifications::NotificationChange,
};
use lockstep_proto::raft::v2::{self as pb, broker_event::Event};
use tokio::time::sleep;

use super::{Broker, Classes, DatabaseId, Databases, Mailbox, Notifier, TenantId, Topic, Tracker};
use crate::{
    cluster::router::{RouteError, Router},
    error::fault::Fault,
};

/// Most bytes of keys in an invalidation. Beyond them, clients are told to drop all that they have cached.
const MAX_INVALIDATED_BYTES: usize = 256 << 10;
/// What a key takes there beside its name.
const KEY_BYTES: usize = 16;
/// Keys that are tracked under the lock at a time.
const TRACKED_AT_ONCE: usize = 1_024;
/// The pause before a node that has started asks for the stored settings again.
const LOAD_PAUSE: Duration = Duration::from_millis(250);

impl Broker {
    /// False if no database has notifications, and no client of any node tracks keys.
    pub fn has_listeners(&self) -> bool {
        self.has_listeners.load(SeqCst)
    }

    /// None if the database publishes no notifications.
    pub fn notifier(&self, database: DatabaseId) -> Option<Notifier> {
        self.has_listeners()
            .then(|| self.state.lock().notifications.notifier(database))?
    }

    /// The database's `notify-keyspace-events`.
    pub fn notifications(&self, database: DatabaseId) -> Classes {
        self.state.lock().notifications.get(database)
    }

    /// True if any database publishes notifications.
    pub fn has_notifications(&self) -> bool {
        self.has_listeners() && self.state.lock().notifications.active > 0
    }

    /// Stores `notify-keyspace-events` for these databases in the meta shard, and tells all nodes.
    ///
    /// # Errors
    /// If too many databases have a setting, or the meta shard does not answer.
    pub async fn set_notifications(
        &self,
        router: &Router,
        (tenant, databases): (TenantId, Databases),
        classes: Classes,
    ) -> Result<(), Fault> {
        if !self
            .state
            .lock()
            .notifications
            .has_room_for(tenant, databases)
        {
            let words = "is set for too many databases of this cluster";
            return Err(Fault::invalid("notify-keyspace-events", words));
        }
        let command = MetaCommand::SetNotifications(NotificationChange {
            tenant: tenant.encode().to_vec(),
            databases: databases.0,
            classes: classes.0,
        });
        let reply = router.command(ShardId::META, command.into()).await?;
        if let Reply::Refused(refusal) = reply {
            return Err(refusal.into());
        }
        let Reply::Meta(MetaReply::Changed { revision }) = reply else {
            let what = "a wrong kind of reply".to_owned();
            return Err(RouteError::Incompatible { what }.into());
        };
        let setting = pb::BrokerNotifications {
            tenant: tenant.encode(),
            databases: databases.0,
            classes: classes.0,
            stamp: revision,
        };
        self.share(Event::Notifications(setting)).await;
        Ok(())
    }

    /// Reads the stored settings once. After all nodes have stopped, no peer's snapshot has them.
    pub(super) async fn load_notifications(&self, router: &Router) {
        let stored = loop {
            let answer = router.query(ShardId::META, Query::Meta(MetaQuery::Notifications));
            if let Ok(Answer::Meta(MetaAnswer::Notifications(stored))) = answer.await {
                break stored;
            }
            sleep(LOAD_PAUSE).await;
        };
        if stored.classes.is_empty() {
            return;
        }
        self.wait_for_snapshots().await;
        let is_news = {
            let mut state = self.state.lock();
            state.trackers.has_news = true;
            state.notifications.load(&stored)
        };
        self.send();
        if is_news {
            // This node may have led a database meanwhile.
            self.miss_notifications(None).await;
        }
    }

    /// Notifications of a database, or of any without one, may be lost. So all nodes close their subscribers.
    pub async fn miss_notifications(&self, database: Option<DatabaseId>) {
        let missed = pb::BrokerMissedNotifications {
            tenant: database.map_or_else(Bytes::new, |it| it.tenant.encode()),
            database: database.map(|it| it.number.into()),
        };
        self.emit(vec![Event::MissedNotifications(missed)]).await;
    }

    /// Makes a connection track keys, or changes its options. False if the node has no room for its prefixes.
    pub fn start_tracking(&self, client: u64, tracker: Tracker) -> bool {
        let is_set = self.state.lock().trackers.set(client, tracker);
        self.send();
        is_set
    }

    /// It tracks none any more.
    pub fn stop_tracking(&self, client: u64) {
        self.state.lock().trackers.remove(client);
    }

    /// True if the connection to which it redirects is gone.
    pub fn is_redirect_broken(&self, client: u64) -> bool {
        self.state.lock().trackers.is_broken(client)
    }

    /// Has a database's leader send invalidations while the mailbox has the subscription that this returns; none if the node
    /// has no room for it. Call [`Self::sync_tracking`] before the client reads.
    pub fn follow(
        &self,
        client: u64,
        mailbox: &Arc<Mailbox>,
        database: DatabaseId,
    ) -> Option<Topic> {
        let topic = Topic::of_database(database);
        self.subscribe(mailbox, &BTreeSet::from([topic.clone()]))
            .then(|| {
                self.state.lock().trackers.follow(client, database);
                topic
            })
    }

    /// As [`Self::sync`]. A peer that is late may write keys without a word, so all caches are flushed once it has caught up.
    pub async fn sync_tracking(&self) {
        let end = self.state.lock().backlog.end();
        self.wait_for_peers(end).await;
        self.state.lock().flush_when_acknowledged(end);
    }

    /// A connection is about to read these keys.
    pub fn track(&self, client: u64, database: DatabaseId, keys: &[&Bytes]) {
        for keys in keys.chunks(TRACKED_AT_ONCE) {
            let mut state = self.state.lock();
            for key in keys {
                state.trackers.track(client, database, key);
            }
            let has_evicted = !state.trackers.outbox.is_empty();
            drop(state);
            if has_evicted {
                self.send();
            }
        }
    }

    /// The event about ascending keys that were just written, each with its writer's connection; about all keys if there are
    /// none. None if no client tracks the database.
    ///
    /// Ask only once the write is applied: whoever begins to track later reads the new value.
    pub fn invalidation<'a>(
        &self,
        database: DatabaseId,
        written: impl Iterator<Item = (&'a [u8], u64)>,
    ) -> Option<Event> {
        if !self.has_listeners() || !self.state.lock().is_tracked(database) {
            return None;
        }
        let (mut keys, mut writers, mut bytes) = (Vec::new(), Vec::new(), 0);
        for (key, writer) in written {
            bytes += key.len() + KEY_BYTES;
            if bytes > MAX_INVALIDATED_BYTES {
                (keys, writers) = (Vec::new(), Vec::new());
                break;
            }
            keys.push(Bytes::copy_from_slice(key));
            writers.push(writer);
        }
        Some(Event::Invalidation(pb::BrokerInvalidation {
            tenant: database.tenant.encode(),
            database: Some(database.number.into()),
            keys,
            writers,
        }))
    }

    /// Keys may have changed without an invalidation, so all clients of all nodes are to drop what they have cached.
    pub async fn invalidate_all(&self) {
        if self.has_listeners() && self.state.lock().has_trackers() {
            let all = pb::BrokerInvalidation::default();
            self.emit(vec![Event::Invalidation(all)]).await;
        }
    }
}
