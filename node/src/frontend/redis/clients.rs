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
/// A user may have so many connections on a node that lacks memory for more: an application's pool.
const FEW_CONNECTIONS: usize = 16;

pub(super) struct Clients {
    pub(super) started: Instant,
    first_id: u64,
    /// What each connection counts for.
    connection_bytes: usize,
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
    /// The first user that has logged in on it.
    admitted_for: Option<Arc<str>>,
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
    pub(super) fn new(connection_bytes: usize) -> Arc<Self> {
        Arc::new(Self {
            started: Instant::now(),
            first_id: u64::from(rand::random::<u32>()) << ID_SHIFT,
            connection_bytes,
            state: Mutex::default(),
        })
    }

    pub(super) fn register(self: &Arc<Self>, address: Option<SocketAddr>) -> Registration {
        let last_command = Arc::new(Mutex::new("NULL"));
        let client = Client {
            address,
            since: Instant::now(),
            admitted_for: None,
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

    /// False if the connection has to end at its first login: the node has no memory for it, and its user has many.
    /// `fits` says whether it has memory for connections of so many bytes together.
    pub(super) fn admit(&self, user: &Arc<str>, fits: impl Fn(usize) -> bool) -> bool {
        let fits = |count| fits(count * self.clients.connection_bytes);
        let all = &mut self.clients.state.lock().connected;
        let is_new = all
            .get(&self.id)
            .is_some_and(|it| it.admitted_for.is_none());
        if is_new && !fits(all.len()) {
            // Strangers do not count, because they give way to new connections.
            let users = || all.values().filter_map(|it| it.admitted_for.as_ref());
            let own = users().filter(|it| *it == user).count();
            if own >= FEW_CONNECTIONS && !fits(users().count() + 1) {
                return false;
            }
        }
        if let Some(client) = all.get_mut(&self.id) {
            client.admitted_for.get_or_insert_with(|| Arc::clone(user));
        }
        true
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

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn strangers_keep_no_user_out_and_a_crowd_only_its_own() {
        let clients = Clients::new(1);
        let _strangers: Vec<_> = (0..100).map(|_| clients.register(None)).collect();
        let log_in_all = |user: &str| -> Vec<Registration> {
            let all = std::iter::repeat_with(|| clients.register(None));
            let admitted = all.take_while(|it| it.admit(&user.into(), |bytes| bytes <= 50));
            admitted.take(1_000).collect()
        };
        let (crowd, other) = (log_in_all("crowd"), log_in_all("other"));
        assert_eq!([crowd.len(), other.len()], [50, FEW_CONNECTIONS]);
        assert!(
            crowd[0].admit(&"crowd".into(), |_| false),
            "it has its place"
        );
    }
}
