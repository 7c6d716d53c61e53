//! Which clients consume queues through this node, and which are on its Redis port.
//!
//! Invariant: a client is listed exactly as long as its [`Listed`] lives, so the list is bounded as consumers are. It is
//! for people to look at: nothing is decided by it.

use std::{
    collections::BTreeMap,
    net::SocketAddr,
    sync::{
        Arc, OnceLock,
        atomic::{AtomicU32, AtomicU64, Ordering},
    },
    time::Instant,
};

use lockstep_model::queue::id::{ConsumerId, QueueId};
use lockstep_proto::queue::v1 as pb;
use parking_lot::Mutex;

use crate::auth::Caller;

/// Clients of one queue that a node reports: twice the consumers that a partition admits, for those that reconnect.
const MAX_CLIENTS: usize = 8_192;

/// The list of one node.
#[derive(Default)]
pub struct Connected {
    /// By a number of their own, because a consumer that reconnects is briefly listed twice.
    rows: Mutex<BTreeMap<(QueueId, u64), Arc<Row>>>,
    next: AtomicU64,
    /// Set once the Redis port is open.
    redis: OnceLock<Arc<dyn RedisClients>>,
}

/// The connections of the Redis port.
pub trait RedisClients: Send + Sync {
    /// The lines of `CLIENT LIST` for a user's connections: those with these ids, or all if there are none.
    fn list(&self, user: Option<&str>, ids: &[u64]) -> String;
}

/// A client that is about to consume.
#[derive(Clone)]
pub struct Client {
    connected: Arc<Connected>,
    address: Option<SocketAddr>,
    user: Option<Arc<str>>,
}

/// Keeps a client on the list.
pub struct Listed {
    connected: Arc<Connected>,
    key: (QueueId, u64),
    row: Arc<Row>,
}

struct Row {
    consumer: ConsumerId,
    address: Option<SocketAddr>,
    user: Option<Arc<str>>,
    since: Instant,
    /// None if it polls with `Receive`.
    prefetch: Option<AtomicU32>,
}

impl Connected {
    /// The client that makes a call.
    #[must_use]
    pub fn client(self: &Arc<Self>, caller: &Caller) -> Client {
        Client {
            connected: Arc::clone(self),
            address: caller.address(),
            user: caller.name().cloned(),
        }
    }

    /// Names the Redis port's list. Only the first call counts.
    pub fn set_redis(&self, clients: Arc<dyn RedisClients>) {
        let _ = self.redis.set(clients);
    }

    /// See [`RedisClients::list`]. Empty without a Redis port.
    #[must_use]
    pub fn of_redis(&self, user: Option<&str>, ids: &[u64]) -> String {
        let clients = self.redis.get();
        clients.map(|it| it.list(user, ids)).unwrap_or_default()
    }

    /// The clients of a queue, without this node's name and what they have in flight.
    #[must_use]
    pub fn of(&self, queue: QueueId) -> Vec<pb::ConsumerInfo> {
        let rows = self.rows.lock();
        let rows = rows.range((queue, 0)..=(queue, u64::MAX)).take(MAX_CLIENTS);
        rows.map(|(_, row)| row.info()).collect()
    }
}

impl Client {
    /// Lists it as a consumer. `prefetch` is none if it polls.
    #[must_use]
    pub fn list(
        &self,
        queue: QueueId,
        consumer: ConsumerId,
        since: Instant,
        prefetch: Option<u32>,
    ) -> Listed {
        let connected = Arc::clone(&self.connected);
        let key = (queue, connected.next.fetch_add(1, Ordering::Relaxed));
        let row = Arc::new(Row {
            consumer,
            address: self.address,
            user: self.user.clone(),
            since,
            prefetch: prefetch.map(AtomicU32::new),
        });
        connected.rows.lock().insert(key, Arc::clone(&row));
        Listed {
            connected,
            key,
            row,
        }
    }
}

impl Listed {
    /// The client has changed its prefetch.
    pub fn set_prefetch(&self, to: u32) {
        if let Some(prefetch) = &self.row.prefetch {
            prefetch.store(to, Ordering::Relaxed);
        }
    }
}

impl Drop for Listed {
    fn drop(&mut self) {
        self.connected.rows.lock().remove(&self.key);
    }
}

impl Row {
    fn info(&self) -> pb::ConsumerInfo {
        let prefetch = self.prefetch.as_ref();
        let client = pb::ConsumerClient {
            address: self
                .address
                .map(|address| address.to_string())
                .unwrap_or_default(),
            user: self.user.as_deref().unwrap_or_default().to_owned(),
            node: String::new(),
            age_ms: u64::try_from(self.since.elapsed().as_millis()).unwrap_or(u64::MAX),
            polls: prefetch.is_none(),
            prefetch: prefetch.map_or(0, |prefetch| prefetch.load(Ordering::Relaxed)),
        };
        pb::ConsumerInfo {
            consumer_id: self.consumer.0,
            in_flight: 0,
            client: Some(client),
        }
    }
}
