//! The agent's leases from the homes of one shard, and the way to the present one.
//!
//! Invariant: all letters of a lease go over one connection; when that is lost, so is the lease.

use std::{
    collections::HashSet,
    sync::atomic::{AtomicBool, AtomicU64, Ordering},
};

use lockstep_model::{
    ShardId,
    cache::{
        id::{BootTime, CacheKey, LeaseNumber, NamespaceId, RequestNumber, Term},
        lease::{Link, Renewal, Timing},
        line::HomeClock,
        message::LineToHome,
        operation::Ttl,
    },
};
use parking_lot::{RwLock, RwLockReadGuard};

use super::{now as read_clock, outbox::Outbox, reports::Reports};
use crate::{replica::capacity::ShortResource, service::cache::coherence::message::Letter};

/// See the module.
pub struct Lease {
    /// The shard.
    pub shard: ShardId,
    /// What the home has yet to hear.
    pub reports: Reports,
    state: RwLock<Present>,
    /// How many requests for lines were made.
    requests: AtomicU64,
    /// True once somebody used a key of this shard.
    wanted: AtomicBool,
}

/// The present lease.
#[derive(Clone)]
pub struct Present {
    /// What the model says of it.
    pub link: Link,
    /// Which connection it began on.
    connection: u64,
    out: Option<Outbox<LineToHome>>,
    /// Why the home's node takes nothing on that needs more room, if so.
    no_room: Option<ShortResource>,
    /// Namespaces that have all the bytes that they may have in this shard.
    full: HashSet<NamespaceId>,
    /// Namespaces whose Redis the home cannot use.
    cut_off: Vec<NamespaceId>,
    /// None until the home of this term has told its time.
    clock: Option<HomeClock>,
}

impl Present {
    /// True if it began on this connection.
    #[must_use]
    pub const fn is_on(&self, connection: u64) -> bool {
        self.connection == connection
    }

    /// Gives the TTL of a write that is sent `now` a fixed end, so that a slow commit does not extend it.
    pub fn pin_ttl(&self, now: BootTime, message: &mut LineToHome) {
        if let LineToHome::Write { write, .. } = message
            && let (Ttl::After(span), Some(clock)) = (write.ttl, self.clock)
        {
            write.ttl = Ttl::Until(clock.at(now).plus(span));
        }
    }

    /// Tells the home something about a line.
    pub fn send(&self, shard: ShardId, key: &CacheKey, message: LineToHome) {
        if let Some(out) = &self.out {
            out.send(Letter {
                shard,
                term: self.link.term(),
                lease: self.link.lease(),
                ttl: None,
                key: key.clone(),
                message,
            });
        }
    }
}

impl Lease {
    /// None yet.
    #[must_use]
    pub fn new(shard: ShardId) -> Self {
        let present = Present {
            link: Link::new(LeaseNumber(1)),
            connection: 0,
            out: None,
            no_room: None,
            full: HashSet::new(),
            cut_off: Vec::new(),
            clock: None,
        };
        Self {
            shard,
            reports: Reports::default(),
            state: RwLock::new(present),
            requests: AtomicU64::new(0),
            wanted: AtomicBool::new(false),
        }
    }

    /// As it is now. Nothing changes while this is held.
    pub fn read(&self) -> RwLockReadGuard<'_, Present> {
        self.state.read()
    }

    /// A number below that of the next request. Each is given once, so a step may count on by one.
    pub fn next_request(&self) -> RequestNumber {
        RequestNumber(self.requests.fetch_add(1, Ordering::Relaxed))
    }

    /// Somebody uses a key of this shard. True for the first.
    pub fn want(&self) -> bool {
        !self.wanted.load(Ordering::Relaxed) && !self.wanted.swap(true, Ordering::Relaxed)
    }

    /// True if somebody has used a key of this shard.
    pub fn is_wanted(&self) -> bool {
        self.wanted.load(Ordering::Relaxed)
    }

    /// Why nothing is written that needs more room.
    pub fn refuses_growth(&self) -> Option<ShortResource> {
        self.state.read().no_room
    }

    /// True if a namespace had reached its limit in this shard at the last renewal.
    pub fn is_full(&self, namespace: NamespaceId) -> bool {
        self.state.read().full.contains(&namespace)
    }

    /// What to ask the home for, over a connection. A lease that began on another one is over.
    pub fn renew(
        &self,
        now: BootTime,
        timing: Timing,
        connection: u64,
        out: &Outbox<LineToHome>,
    ) -> Renewal {
        let mut present = self.state.write();
        if present.connection != connection {
            present.link.close();
            present.connection = connection;
            present.out = Some(out.clone());
        }
        present.link.renew(now, timing)
    }

    /// The home has renewed. True if lines that wait may go on now.
    pub fn renewed(&self, now: BootTime, renewal: Renewal, timing: Timing) -> bool {
        let mut present = self.state.write();
        // A line may have found the lease lapsed since the caller read the clock, and must be woken.
        present.link.renewed(now.max(read_clock()), renewal, timing)
    }

    /// The home has answered a keep-alive. True if lines that wait may go on now.
    pub fn kept_alive(&self, renewal: Renewal, timing: Timing) -> bool {
        let mut present = self.state.write();
        present.link.kept_alive(read_clock(), renewal, timing)
    }

    /// There is a home of this term. If that is news, the lease is over by it.
    pub fn hear(&self, term: Term, no_room: Option<ShortResource>, full: HashSet<NamespaceId>) {
        let mut present = self.state.write();
        present.no_room = no_room;
        present.full = full;
        if present.link.hear(term) {
            present.clock = None;
        }
    }

    /// The home of a term has read its expiry clock.
    pub fn hear_time(&self, term: Term, newer: HomeClock) {
        let mut present = self.state.write();
        if present.link.term() == term {
            present.clock = Some(present.clock.map_or(newer, |it| it.or_newer(newer)));
        }
    }

    /// These namespaces are cut off from their Redis.
    pub fn hear_of_redis(&self, cut_off: Vec<NamespaceId>) {
        self.state.write().cut_off = cut_off;
    }

    /// True if the home does not find out what only the Redis behind a namespace knows.
    pub fn is_cut_off(&self, namespace: NamespaceId) -> bool {
        self.state.read().cut_off.contains(&namespace)
    }

    /// A connection is lost.
    pub fn lost(&self, connection: u64) {
        let mut present = self.state.write();
        if present.connection == connection {
            present.link.close();
            present.connection = 0;
            present.out = None;
        }
    }
}
