//! The connections of this node, as `CLIENT LIST` and `INFO` show them.
//!
//! Invariant: a user sees only its own connections.

use std::{
    collections::{BTreeMap, BTreeSet},
    net::SocketAddr,
    sync::Arc,
    time::Instant,
};

use parking_lot::Mutex;

use crate::service::{connected::RedisClients, redis::reply::MAX_REPLY_BYTES};

/// Ids begin at a random multiple of 2^20 below 2^52: those of different nodes then differ, and fit a double.
const ID_SHIFT: u32 = 20;

pub(super) struct Clients {
    pub(super) started: Instant,
    first_id: u64,
    state: Mutex<State>,
}

#[derive(Default)]
struct State {
    accepted: u64,
    connected: BTreeMap<u64, Client>,
}

struct Client {
    address: Option<SocketAddr>,
    since: Instant,
    profile: Profile,
    last_command: LastCommand,
}

/// Every command sets it, so it is not behind the lock that all connections share.
type LastCommand = Arc<Mutex<&'static str>>;

/// What a client's commands have set.
#[derive(Default)]
pub(super) struct Profile {
    pub(super) user: Option<Arc<str>>,
    pub(super) name: String,
    pub(super) library: String,
    pub(super) library_version: String,
    pub(super) database: u8,
    pub(super) is_subscribed: bool,
}

/// A connection's entry, until it is dropped.
pub(super) struct Registration {
    pub(super) clients: Arc<Clients>,
    pub(super) id: u64,
    last_command: LastCommand,
}

impl Clients {
    pub(super) fn new() -> Arc<Self> {
        Arc::new(Self {
            started: Instant::now(),
            first_id: u64::from(rand::random::<u32>()) << ID_SHIFT,
            state: Mutex::default(),
        })
    }

    pub(super) fn register(self: &Arc<Self>, address: Option<SocketAddr>) -> Registration {
        let last_command = Arc::new(Mutex::new("NULL"));
        let client = Client {
            address,
            since: Instant::now(),
            profile: Profile::default(),
            last_command: Arc::clone(&last_command),
        };
        let mut state = self.state.lock();
        state.accepted += 1;
        let (clients, id) = (Arc::clone(self), self.first_id + state.accepted);
        state.connected.insert(id, client);
        Registration {
            clients,
            id,
            last_command,
        }
    }

    pub(super) fn connected(&self) -> usize {
        self.state.lock().connected.len()
    }

    pub(super) fn accepted(&self) -> u64 {
        self.state.lock().accepted
    }
}

impl Registration {
    pub(super) fn note_command(&self, name: &'static str) {
        *self.last_command.lock() = name;
    }

    pub(super) fn with_profile<T: Default>(&self, visit: impl FnOnce(&mut Profile) -> T) -> T {
        let mut state = self.clients.state.lock();
        let client = state.connected.get_mut(&self.id);
        client.map_or_else(T::default, |client| visit(&mut client.profile))
    }

    /// Its line in `CLIENT LIST`.
    pub(super) fn info(&self) -> String {
        let state = self.clients.state.lock();
        let client = state.connected.get(&self.id);
        client.map(|it| it.line(self.id)).unwrap_or_default()
    }
}

impl RedisClients for Clients {
    fn list(&self, user: Option<&str>, ids: &[u64]) -> String {
        let ids: BTreeSet<u64> = ids.iter().copied().collect();
        let (state, mut lines) = (self.state.lock(), String::new());
        for (id, client) in &state.connected {
            let is_wanted = ids.is_empty() || ids.contains(id);
            if is_wanted && client.profile.user.as_deref() == user && lines.len() <= MAX_REPLY_BYTES
            {
                lines.push_str(&client.line(*id));
            }
        }
        lines
    }
}

impl Client {
    fn line(&self, id: u64) -> String {
        let (profile, address) = (&self.profile, self.address.map(|it| it.to_string()));
        let user = profile.user.as_deref().unwrap_or("default");
        format!(
            "id={id} addr={} name={} age={} flags={} db={} cmd={} user={} lib-name={} lib-ver={}\n",
            address.unwrap_or_default(),
            profile.name,
            self.since.elapsed().as_secs(),
            if profile.is_subscribed { 'P' } else { 'N' },
            profile.database,
            self.last_command.lock(),
            user.replace(char::is_whitespace, "_"),
            profile.library,
            profile.library_version,
        )
    }
}

impl Drop for Registration {
    fn drop(&mut self) {
        self.clients.state.lock().connected.remove(&self.id);
    }
}
