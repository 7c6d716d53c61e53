//! The connections of this node, as `CLIENT LIST` and `INFO` show them.
//!
//! Invariant: a user sees only its own connections.

use std::{collections::BTreeMap, net::SocketAddr, sync::Arc, time::Instant};

use parking_lot::Mutex;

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
}

/// What a client's commands have set.
#[derive(Default)]
pub(super) struct Profile {
    pub(super) user: Option<Arc<str>>,
    pub(super) name: String,
    pub(super) library: String,
    pub(super) library_version: String,
    pub(super) database: u8,
}

/// A connection's entry, until it is dropped.
pub(super) struct Registration {
    pub(super) clients: Arc<Clients>,
    pub(super) id: u64,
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
        let client = Client {
            address,
            since: Instant::now(),
            profile: Profile::default(),
        };
        let mut state = self.state.lock();
        state.accepted += 1;
        let (clients, id) = (Arc::clone(self), self.first_id + state.accepted);
        state.connected.insert(id, client);
        Registration { clients, id }
    }

    pub(super) fn connected(&self) -> usize {
        self.state.lock().connected.len()
    }

    pub(super) fn accepted(&self) -> u64 {
        self.state.lock().accepted
    }
}

impl Registration {
    pub(super) fn with_profile<T: Default>(&self, visit: impl FnOnce(&mut Profile) -> T) -> T {
        let mut state = self.clients.state.lock();
        let client = state.connected.get_mut(&self.id);
        client.map_or_else(T::default, |client| visit(&mut client.profile))
    }

    /// A line for each wanted connection of the same user.
    pub(super) fn list(&self, is_wanted: impl Fn(u64) -> bool) -> String {
        let user = self.with_profile(|profile| profile.user.clone());
        let state = self.clients.state.lock();
        let all = state.connected.iter();
        all.filter(|(id, client)| is_wanted(**id) && client.profile.user == user)
            .map(|(id, client)| client.line(*id))
            .collect()
    }
}

impl Client {
    fn line(&self, id: u64) -> String {
        let (profile, address) = (&self.profile, self.address.map(|it| it.to_string()));
        let user = profile.user.as_deref().unwrap_or("default");
        format!(
            "id={id} addr={} name={} age={} db={} user={} lib-name={} lib-ver={}\n",
            address.unwrap_or_default(),
            profile.name,
            self.since.elapsed().as_secs(),
            profile.database,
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
