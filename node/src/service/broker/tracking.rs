//! Which keys this node's clients may have cached, and who has to hear that they have changed.
//!
//! A leader tells all nodes every key that is written in a tracked database. So only this node knows who has read what.
//!
//! Invariants: a key is forgotten only together with an invalidation for each client that tracks it. Clients that hear of the
//! same keys share one copy of them.

use std::collections::{BTreeMap, BTreeSet, HashMap};

use bytes::Bytes;
use lockstep_proto::raft::v2 as pb;

use super::{DatabaseId, Databases, Kind, Message, Scope, TenantId, Topic};
use crate::process::memory::{Buffers, Permit, PermitKind};

/// The keys that a node tracks: some hundred thousand.
const MAX_BYTES: usize = 64 << 20;
/// What a key takes beside its name and its clients.
const KEY_BYTES: usize = 200;
/// What each of its clients takes.
const CLIENT_BYTES: usize = 16;
/// Keys that are invalidated at a time to make room.
const EVICTED_KEYS: usize = 256;
/// The payloads that follow from one commit take at most this fraction of the pool. Further clients are told to flush.
const POOL_DIVISOR: usize = 8;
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

/// An encoded [`Invalidation`], and the connections that get it.
pub(super) struct Notice {
    pub(super) to: Vec<u64>,
    pub(super) from: Scope,
    pub(super) payload: Bytes,
}

impl Notice {
    /// For a connection of another node.
    pub(super) fn message(&self, to: u64) -> pb::BrokerMessage {
        let message = Message {
            topic: Topic::of_client(to),
            payload: self.payload.clone(),
            is_notification: false,
        };
        message.encode(self.from, None)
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
    /// For the [`weight`] of all keys.
    permit: Permit,
    buffers: Buffers,
    /// What is yet to be delivered.
    pub(super) outbox: Vec<Notice>,
    /// True if [`Self::check_targets`] may have something new to say.
    pub(super) has_news: bool,
}

fn weight(key: &[u8], clients: &[u64]) -> usize {
    KEY_BYTES + key.len() + CLIENT_BYTES * clients.len()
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
            permit: buffers.permit_anyway(PermitKind::TrackedKeys, 0),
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
            self.keys = HashMap::new();
            self.permit.resize_anyway(0);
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
        let mut bytes = self.permit.bytes();
        if bytes + more > MAX_BYTES || self.permit.resize(bytes + more).is_err() {
            let evicted = self.keys.extract_if(|_, _| true).take(EVICTED_KEYS);
            for ((database, key), clients) in evicted.collect::<Vec<_>>() {
                bytes -= weight(&key, &clients);
                let mut payload = Vec::new();
                pack(&key, &mut payload);
                self.tell(clients, database.scope(), payload);
            }
        }
        let entry = self.keys.entry((database, Bytes::copy_from_slice(key)));
        let clients = entry.or_default();
        if let Err(at) = clients.binary_search(&client) {
            bytes += if clients.is_empty() {
                more
            } else {
                CLIENT_BYTES
            };
            clients.insert(at, client);
        }
        self.permit.resize_anyway(bytes);
    }

    /// An empty payload stands for all keys.
    fn tell(&mut self, mut to: Vec<u64>, from: Scope, payload: Vec<u8>) {
        to.retain_mut(|client| {
            if let Some(target @ Target::Unseen) = self.targets.get_mut(client) {
                (*target, self.has_news) = (Target::Needed, true);
            }
            let tracker = self.clients.get(client).map(|(tracker, _)| tracker);
            *client = tracker.and_then(|it| it.redirect).unwrap_or(*client);
            tracker.is_some()
        });
        let payload = payload.into();
        self.outbox.push(Notice { to, from, payload });
    }

    /// Tells clients of these keys, or of all keys if `room` has too few bytes left.
    fn tell_keys<'a>(
        &mut self,
        (clients, database): (Vec<u64>, DatabaseId),
        keys: impl Iterator<Item = &'a Bytes>,
        room: &mut usize,
    ) {
        // A redirection may lead to another node, and each gets a copy there.
        let redirected = clients.iter().filter(|it| self.targets.contains_key(it));
        let (copies, mut payload) = (1 + redirected.count(), Vec::new());
        for key in keys {
            *room = room.saturating_sub(copies * (size_of::<u16>() + key.len()));
            if *room == 0 {
                return self.tell(clients, database.scope(), Vec::new());
            }
            pack(key, &mut payload);
        }
        if !payload.is_empty() {
            self.tell(clients, database.scope(), payload);
        }
    }

    /// Tells those who follow the database, or all without one, that any key may have changed.
    pub(super) fn flush(&mut self, database: Option<DatabaseId>) {
        let mut tenants = BTreeMap::<TenantId, Vec<u64>>::new();
        for (client, it) in &self.clients {
            if database.is_none_or(|database| follows(it, database)) {
                tenants.entry(it.0.tenant).or_default().push(*client);
            }
        }
        for (tenant, clients) in tenants {
            self.tell(clients, anywhere(tenant), Vec::new());
        }
        let is_flushed = |of: DatabaseId| database.is_none_or(|it| it == of);
        let flushed = self.keys.extract_if(|(of, _), _| is_flushed(*of));
        let freed: usize = flushed.map(|((_, key), it)| weight(&key, &it)).sum();
        self.permit.resize_anyway(self.permit.bytes() - freed);
    }

    pub(super) fn invalidate(&mut self, changed: &pb::BrokerInvalidation) {
        let database = DatabaseId::decode(&changed.tenant, changed.database);
        match database {
            _ if self.clients.is_empty() => {}
            Some(database) if !changed.keys.is_empty() => {
                let room = &mut (self.buffers.capacity() / POOL_DIVISOR);
                self.invalidate_read(database, changed, room);
                self.invalidate_prefixes(database, changed, room);
            }
            Some(_) | None => self.flush(database),
        }
    }

    fn invalidate_read(
        &mut self,
        database: DatabaseId,
        changed: &pb::BrokerInvalidation,
        room: &mut usize,
    ) {
        // The positions of each client's keys take less than tracking them did.
        let (mut positions, mut bytes) = (BTreeMap::<u64, Vec<usize>>::new(), self.permit.bytes());
        for (at, (key, writer)) in changed.keys.iter().zip(&changed.writers).enumerate() {
            let Some(clients) = self.keys.remove(&(database, key.clone())) else {
                continue;
            };
            bytes -= weight(key, &clients);
            for client in clients {
                match self.clients.get(&client) {
                    // It may have read the key again behind its write.
                    Some((tracker, _)) if tracker.skips_own && client == *writer => {
                        bytes += weight(key, &[client]);
                        self.keys
                            .insert((database, Bytes::copy_from_slice(key)), vec![client]);
                    }
                    Some((tracker, _)) if tracker.prefixes.is_empty() => {
                        positions.entry(client).or_default().push(at);
                    }
                    Some(_) | None => {}
                }
            }
        }
        self.permit.resize_anyway(bytes);
        let mut alike = BTreeMap::<Vec<usize>, Vec<u64>>::new();
        for (client, positions) in positions {
            alike.entry(positions).or_default().push(client);
        }
        for (positions, clients) in alike {
            let keys = positions.iter().filter_map(|at| changed.keys.get(*at));
            self.tell_keys((clients, database), keys, room);
        }
    }

    /// One message for each prefix, as in Redis.
    fn invalidate_prefixes(
        &mut self,
        database: DatabaseId,
        changed: &pb::BrokerInvalidation,
        room: &mut usize,
    ) {
        if self.with_prefixes.is_empty() {
            return;
        }
        let writers: BTreeSet<u64> = changed.writers.iter().copied().collect();
        // By their range of keys, and the writer whose keys they skip.
        let mut alike = BTreeMap::<(usize, usize, Option<u64>), Vec<u64>>::new();
        for &client in &self.with_prefixes {
            let Some((tracker, _)) = self.clients.get(&client).filter(|it| follows(it, database))
            else {
                continue;
            };
            let skipped = (tracker.skips_own && writers.contains(&client)).then_some(client);
            for prefix in &tracker.prefixes {
                let start = changed.keys.partition_point(|key| key < prefix);
                let rest = changed.keys.get(start..).unwrap_or_default();
                let count = rest.partition_point(|key| key.starts_with(prefix));
                if count > 0 {
                    alike
                        .entry((start, count, skipped))
                        .or_default()
                        .push(client);
                }
            }
        }
        for ((start, count, skipped), clients) in alike {
            let written = changed
                .keys
                .iter()
                .zip(&changed.writers)
                .skip(start)
                .take(count);
            let keys = written.filter(|(_, writer)| Some(**writer) != skipped);
            self.tell_keys((clients, database), keys.map(|(key, _)| key), room);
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
                self.outbox.push(Notice {
                    to: vec![*client],
                    from: anywhere(tracker.tenant),
                    payload: Bytes::from_static(BROKEN),
                });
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
        assert_eq!(trackers.permit.bytes(), 0);
    }

    #[test]
    fn clients_share_the_keys_that_they_hear_of_and_get_a_flush_beyond_the_room() {
        let name = |nth| Bytes::from(format!("{nth:0100}"));
        let keys: Vec<Bytes> = (0..2_000_usize).map(name).collect();
        let mut trackers = trackers(10, Tracker::default());
        for client in 2..=1_001 {
            let tracker = Tracker {
                prefixes: vec![Bytes::new()],
                skips_own: true,
                ..Tracker::default()
            };
            assert!(trackers.set(client, tracker));
            trackers.follow(client, DATABASE);
        }
        // Each of a hundred writers hears of other keys.
        trackers.invalidate(&pb::BrokerInvalidation {
            tenant: Bytes::new(),
            database: Some(0),
            writers: (2..102).cycle().take(keys.len()).collect(),
            keys,
        });
        let told = trackers
            .outbox
            .iter()
            .map(|it| (it.to.len(), it.payload.len() / 102));
        let expected = [vec![(900, 2_000)], vec![(1, 1_980); 6], vec![(1, 0); 94]];
        assert_eq!(told.collect::<Vec<_>>(), expected.concat());
    }

    #[test]
    fn a_full_node_invalidates_the_keys_that_it_forgets() {
        let mut trackers = trackers(82, Tracker::default());
        for key in 0..30_000_u32 {
            trackers.track(1, DATABASE, &key.to_be_bytes());
        }
        assert!(trackers.permit.bytes() <= 3 << 20);
        assert_eq!(trackers.keys.len() + trackers.outbox.len(), 30_000);
    }
}
