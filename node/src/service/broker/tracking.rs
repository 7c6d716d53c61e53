//! Which keys this node's clients may have cached, and who has to hear that they have changed.
//!
//! A leader tells all nodes every key that is written in a tracked database. So only this node knows who has read what.
//!
//! Invariant: a key is forgotten only together with an invalidation for each client that tracks it.

use std::collections::{BTreeMap, BTreeSet, HashMap};

use bytes::Bytes;
use lockstep_proto::raft::v2 as pb;

use super::{DatabaseId, Databases, Kind, Message, Scope, TenantId, Topic};
use crate::process::memory::Buffers;

/// The keys that a node tracks: some hundred thousand.
const MAX_BYTES: usize = 64 << 20;
/// The share of the node's memory that they may always take, in percent.
const SHARE: usize = 3;
/// What a key takes beside its name and its clients.
const KEY_BYTES: usize = 160;
/// What each of its clients takes.
const CLIENT_BYTES: usize = 16;
/// Keys that are invalidated at a time to make room.
const EVICTED_KEYS: usize = 256;
/// Most prefixes of all connections of a node. Each is looked up for every commit.
pub const MAX_PREFIXES: usize = 16_384;
/// The payload that says that a client's target is gone. No key is empty.
const BROKEN: &[u8] = &[0, 0];

/// What a connection has asked for.
#[derive(Clone, Debug, Default)]
pub struct Tracker {
    /// Whose databases it uses.
    pub tenant: TenantId,
    /// The connection that gets its invalidations, if that is not itself.
    pub redirect: Option<u64>,
    /// With any, it hears of all keys that begin with one, and not of those that it has read.
    pub prefixes: Vec<Bytes>,
    /// True if it does not hear of its own writes.
    pub skips_own: bool,
}

/// What a connection is told.
#[derive(Debug, PartialEq, Eq)]
pub enum Invalidation<'a> {
    /// These have changed.
    Keys(Vec<&'a [u8]>),
    /// Any may have.
    All,
    /// The connection to which it redirects is gone.
    RedirectBroken,
}

impl<'a> Invalidation<'a> {
    /// Reads the payload of a message for [`Topic::of_client`]: keys, each after its length in two bytes.
    #[must_use]
    pub fn decode(mut payload: &'a [u8]) -> Self {
        if payload == BROKEN {
            return Self::RedirectBroken;
        }
        let mut keys = Vec::new();
        while let Some((length, rest)) = payload.split_first_chunk::<2>()
            && let Some((key, rest)) = rest.split_at_checked(u16::from_be_bytes(*length).into())
        {
            keys.push(key);
            payload = rest;
        }
        match keys.is_empty() {
            true => Self::All,
            false => Self::Keys(keys),
        }
    }
}

fn pack(key: &[u8], to: &mut Vec<u8>) {
    // A key is far shorter.
    to.extend(u16::try_from(key.len()).unwrap_or(u16::MAX).to_be_bytes());
    to.extend_from_slice(key);
}

impl Topic {
    /// Where a connection gets invalidations.
    #[must_use]
    pub fn of_client(id: u64) -> Self {
        Self::new(Kind::Tracking, &id.to_be_bytes())
    }

    /// Nothing is published there. Its subscribers make the database's leader send invalidations.
    pub(super) fn of_database(database: DatabaseId) -> Self {
        let mut name = database.tenant.encode().to_vec();
        name.push(database.number);
        Self::new(Kind::Tracking, &name)
    }
}

/// Whether the connection exists to which a client redirects.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Target {
    /// It may be yet to subscribe.
    Unseen,
    /// It is unseen, and an invalidation was meant for it.
    Needed,
    Seen,
    Broken,
}

/// See the module. All is by the ids of connections.
pub(super) struct Trackers {
    /// Each with the databases that it follows.
    clients: HashMap<u64, (Tracker, Databases)>,
    with_prefixes: BTreeSet<u64>,
    prefixes: usize,
    /// Of those that redirect.
    targets: BTreeMap<u64, Target>,
    /// Each key's clients, ascending. They may have stopped tracking.
    keys: HashMap<(DatabaseId, Bytes), Vec<u64>>,
    bytes: usize,
    buffers: Buffers,
    /// Messages that are yet to be delivered.
    pub(super) outbox: Vec<pb::BrokerMessage>,
    /// True if [`Self::check_targets`] may have something new to say.
    pub(super) has_news: bool,
}

fn weight(key: &[u8], clients: &[u64]) -> usize {
    KEY_BYTES + key.len() + CLIENT_BYTES * clients.len()
}

fn message(to: u64, from: Scope, payload: Vec<u8>) -> pb::BrokerMessage {
    let message = Message {
        topic: Topic::of_client(to),
        payload: payload.into(),
        is_notification: false,
    };
    message.encode(from, None)
}

/// For what says nothing about keys, and so needs no right.
const fn anywhere(tenant: TenantId) -> Scope {
    Scope {
        tenant,
        selected: Databases(u64::MAX),
        allowed: Databases(u64::MAX),
    }
}

impl Trackers {
    pub(super) fn new(buffers: Buffers) -> Self {
        Self {
            clients: HashMap::new(),
            with_prefixes: BTreeSet::new(),
            prefixes: 0,
            targets: BTreeMap::new(),
            keys: HashMap::new(),
            bytes: 0,
            buffers,
            outbox: Vec::new(),
            has_news: false,
        }
    }

    /// Adds a client, or changes its options. False if there is no room for its prefixes.
    pub(super) fn set(&mut self, client: u64, tracker: Tracker) -> bool {
        let known = self.clients.get(&client);
        let before = known.map_or(0, |(known, _)| known.prefixes.len());
        let prefixes = self.prefixes - before + tracker.prefixes.len();
        if prefixes > MAX_PREFIXES {
            return false;
        }
        let databases = self.forget(client).unwrap_or_default();
        if !tracker.prefixes.is_empty() {
            self.with_prefixes.insert(client);
        }
        if tracker.redirect.is_some() {
            self.targets.insert(client, Target::Unseen);
        }
        (self.prefixes, self.has_news) = (prefixes, true);
        self.clients.insert(client, (tracker, databases));
        true
    }

    fn forget(&mut self, client: u64) -> Option<Databases> {
        let (tracker, databases) = self.clients.remove(&client)?;
        self.prefixes -= tracker.prefixes.len();
        self.with_prefixes.remove(&client);
        self.targets.remove(&client);
        Some(databases)
    }

    pub(super) fn remove(&mut self, client: u64) {
        if self.forget(client).is_some() && self.clients.is_empty() {
            (self.keys, self.bytes) = (HashMap::new(), 0);
        }
    }

    pub(super) fn follow(&mut self, client: u64, database: DatabaseId) {
        if let Some((_, databases)) = self.clients.get_mut(&client) {
            databases.0 |= database.only().0;
        }
    }

    pub(super) fn is_broken(&self, client: u64) -> bool {
        self.targets.get(&client) == Some(&Target::Broken)
    }

    /// A client is about to read a key.
    pub(super) fn track(&mut self, client: u64, database: DatabaseId, key: &[u8]) {
        let more = weight(key, &[client]);
        if self.bytes + more > MAX_BYTES || !self.buffers.admits(self.bytes, more, SHARE) {
            let evicted: Vec<_> = self
                .keys
                .extract_if(|_, _| true)
                .take(EVICTED_KEYS)
                .collect();
            for ((database, key), clients) in evicted {
                self.bytes -= weight(&key, &clients);
                let mut payload = Vec::new();
                pack(&key, &mut payload);
                for client in clients {
                    self.tell(client, Some(database), payload.clone());
                }
            }
        }
        let entry = self.keys.entry((database, Bytes::copy_from_slice(key)));
        let clients = entry.or_default();
        if let Err(at) = clients.binary_search(&client) {
            self.bytes += if clients.is_empty() {
                more
            } else {
                CLIENT_BYTES
            };
            clients.insert(at, client);
        }
    }

    /// An empty payload stands for all keys.
    fn tell(&mut self, client: u64, database: Option<DatabaseId>, payload: Vec<u8>) {
        let Some((tracker, _)) = self.clients.get(&client) else {
            return;
        };
        let from = database.map_or(anywhere(tracker.tenant), DatabaseId::scope);
        let to = tracker.redirect.unwrap_or(client);
        self.outbox.push(message(to, from, payload));
        if let Some(target @ Target::Unseen) = self.targets.get_mut(&client) {
            (*target, self.has_news) = (Target::Needed, true);
        }
    }

    /// Tells those who follow the database, or all without one, that any key may have changed.
    pub(super) fn flush(&mut self, database: Option<DatabaseId>) {
        let clients = self.clients.iter();
        let clients =
            clients.filter(|(_, it)| database.is_none_or(|database| follows(it, database)));
        for client in clients.map(|(client, _)| *client).collect::<Vec<_>>() {
            self.tell(client, None, Vec::new());
        }
        let is_flushed = |of: DatabaseId| database.is_none_or(|it| it == of);
        for ((_, key), clients) in self.keys.extract_if(|(of, _), _| is_flushed(*of)) {
            self.bytes -= weight(&key, &clients);
        }
    }

    pub(super) fn invalidate(&mut self, changed: &pb::BrokerInvalidation) {
        let database = DatabaseId::decode(&changed.tenant, changed.database);
        match database {
            _ if self.clients.is_empty() => {}
            Some(database) if !changed.keys.is_empty() => {
                self.invalidate_read(database, changed);
                self.invalidate_prefixes(database, changed);
            }
            Some(_) | None => self.flush(database),
        }
    }

    fn invalidate_read(&mut self, database: DatabaseId, changed: &pb::BrokerInvalidation) {
        let mut payloads = BTreeMap::<u64, Vec<u8>>::new();
        for (key, writer) in changed.keys.iter().zip(&changed.writers) {
            let Some(clients) = self.keys.remove(&(database, key.clone())) else {
                continue;
            };
            self.bytes -= weight(key, &clients);
            for client in clients {
                match self.clients.get(&client) {
                    // It may have read the key again behind its write.
                    Some((tracker, _)) if tracker.skips_own && client == *writer => {
                        self.bytes += weight(key, &[client]);
                        self.keys
                            .insert((database, Bytes::copy_from_slice(key)), vec![client]);
                    }
                    Some((tracker, _)) if tracker.prefixes.is_empty() => {
                        pack(key, payloads.entry(client).or_default());
                    }
                    Some(_) | None => {}
                }
            }
        }
        for (client, payload) in payloads {
            self.tell(client, Some(database), payload);
        }
    }

    /// One message for each prefix, as in Redis.
    fn invalidate_prefixes(&mut self, database: DatabaseId, changed: &pb::BrokerInvalidation) {
        let mut payloads = Vec::new();
        for &client in &self.with_prefixes {
            let Some((tracker, _)) = self.clients.get(&client).filter(|it| follows(it, database))
            else {
                continue;
            };
            for prefix in &tracker.prefixes {
                let first = changed.keys.partition_point(|key| key < prefix);
                let keys = changed.keys.iter().zip(&changed.writers).skip(first);
                let mut payload = Vec::new();
                for (key, writer) in keys.take_while(|(key, _)| key.starts_with(prefix)) {
                    if !tracker.skips_own || client != *writer {
                        pack(key, &mut payload);
                    }
                }
                if !payload.is_empty() {
                    payloads.push((client, payload));
                }
            }
        }
        for (client, payload) in payloads {
            self.tell(client, Some(database), payload);
        }
    }

    /// Tells each client once that the connection to which it redirects is gone.
    pub(super) fn check_targets(&mut self, exists: impl Fn(u64) -> bool) {
        for (client, target) in &mut self.targets {
            let Some((tracker, _)) = self.clients.get(client) else {
                continue;
            };
            if tracker.redirect.is_some_and(&exists) {
                *target = Target::Seen;
            } else if matches!(target, Target::Needed | Target::Seen) {
                *target = Target::Broken;
                self.outbox
                    .push(message(*client, anywhere(tracker.tenant), BROKEN.to_vec()));
            }
        }
    }
}

fn follows((tracker, databases): &(Tracker, Databases), database: DatabaseId) -> bool {
    tracker.tenant == database.tenant && databases.overlaps(database.only())
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::process::memory::Memory;

    const DATABASE: DatabaseId = DatabaseId {
        tenant: TenantId::SHARED,
        number: 0,
    };

    /// Of a node that uses so many percent of its 100 MiB. Its one client has the id 1.
    fn trackers(percent: u64, tracker: Tracker) -> Trackers {
        let mut trackers = Trackers::new(Memory::using(percent).buffers());
        assert!(trackers.set(1, tracker));
        trackers.follow(1, DATABASE);
        trackers
    }

    /// The payloads that follow from a write.
    fn write(trackers: &mut Trackers, key: &'static str, writer: u64) -> Vec<Bytes> {
        trackers.invalidate(&pb::BrokerInvalidation {
            tenant: Bytes::new(),
            database: Some(0),
            keys: vec![key.into()],
            writers: vec![writer],
        });
        trackers.outbox.drain(..).map(|it| it.payload).collect()
    }

    #[test]
    fn a_key_stays_tracked_through_its_clients_own_write_and_goes_with_anothers() {
        let tracker = Tracker {
            skips_own: true,
            ..Tracker::default()
        };
        let mut trackers = trackers(10, tracker);
        trackers.track(1, DATABASE, b"k");
        let told = [1, 2, 2].map(|writer| write(&mut trackers, "k", writer));
        assert_eq!(told, [vec![], vec![Bytes::from("\0\x01k")], vec![]]);
        assert_eq!(trackers.bytes, 0);
    }

    #[test]
    fn a_full_node_invalidates_the_keys_that_it_forgets() {
        let mut trackers = trackers(81, Tracker::default());
        for key in 0..30_000_u32 {
            trackers.track(1, DATABASE, &key.to_be_bytes());
        }
        assert!(trackers.bytes <= 3 << 20);
        assert_eq!(trackers.keys.len() + trackers.outbox.len(), 30_000);
    }
}
