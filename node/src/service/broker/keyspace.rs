//! What the broker does for those who listen to keys: keyspace notifications, and the invalidations of client tracking.
//!
//! Invariant: while nobody listens, a write pays one atomic load for this.

use std::{
    collections::BTreeSet,
    sync::{Arc, atomic::Ordering::SeqCst},
};

use bytes::Bytes;
use lockstep_proto::raft::v1::{self as pb, broker_event::Event};

use super::{Broker, Classes, DatabaseId, Mailbox, Notifier, Scope, Topic, Tracker};

/// Most bytes of keys in an invalidation. Beyond them, clients are told to drop all that they have cached.
const MAX_INVALIDATED_BYTES: usize = 256 << 10;
/// What a key takes there beside its name.
const KEY_BYTES: usize = 16;
/// Keys that are tracked under the lock at a time.
const TRACKED_AT_ONCE: usize = 1_024;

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

    /// Sets that on all nodes, for the databases that the scope allows. False if too many have a setting.
    pub async fn set_notifications(&self, scope: Scope, classes: Classes) -> bool {
        self.wait_for_snapshots().await;
        let setting = self
            .state
            .lock()
            .notifications
            .next(scope.tenant, scope.allowed, classes);
        let Some(setting) = setting else {
            return false;
        };
        self.share(Event::Notifications(setting)).await;
        true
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
