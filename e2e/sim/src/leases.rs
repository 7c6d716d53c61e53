//! Checks leaders' leases. Clients would see a wrong one only if they read at that very moment.
//!
//! A replica with assertions emits an event whenever it relies on its lease, and whenever it hears from a leader.
//!
//! Checks: no lease outlasts the start of a later term's, and a majority has heard from the leader since its lease began.

use std::{collections::BTreeMap, fmt::Debug, time::Duration};

use anyhow::ensure;
use parking_lot::Mutex;
use tracing::{
    Event, Metadata,
    field::{Field, Visit},
};

use crate::os::{self, HostId};

const LEASE: &str = "lockstep_node::lease";
const CONTACT: &str = "lockstep_node::lease::contact";

/// By shard, then term.
static TERMS: Mutex<BTreeMap<u64, BTreeMap<u64, Term>>> = Mutex::new(BTreeMap::new());

#[derive(Default)]
struct Term {
    /// Its leader, and when that first relied on a lease.
    first_lease: Option<(HostId, Duration)>,
    /// When each follower last heard from the leader.
    contacts: BTreeMap<HostId, Duration>,
}

/// Times are by the host's boot clock.
#[derive(Default)]
struct Fields {
    shard: u64,
    term: u64,
    voters: u64,
    asked: Duration,
    confirmed: Duration,
}

impl Visit for Fields {
    fn record_u64(&mut self, field: &Field, value: u64) {
        match field.name() {
            "shard" => self.shard = value,
            "term" => self.term = value,
            "voters" => self.voters = value,
            "asked_ms" => self.asked = Duration::from_millis(value),
            "confirmed_ms" => self.confirmed = Duration::from_millis(value),
            _ => {}
        }
    }

    fn record_debug(&mut self, _: &Field, _: &dyn Debug) {}
}

pub fn wants(metadata: &Metadata<'_>) -> bool {
    [LEASE, CONTACT].contains(&metadata.target())
}

pub fn check(event: &Event<'_>) -> anyhow::Result<()> {
    let (mut fields, os::Position { time, host, .. }) = (Fields::default(), os::position());
    // Its shards are those of another cluster.
    if host == HostId::SPARE {
        return Ok(());
    }
    event.record(&mut fields);
    let Fields { shard, term, .. } = fields;
    let mut shards = TERMS.lock();
    let terms = shards.entry(shard).or_default();
    let current = terms.entry(term).or_default();
    if event.metadata().target() == CONTACT {
        current.contacts.insert(host, time);
        return Ok(());
    }
    current.first_lease.get_or_insert((host, time));
    let uptime = os::configure(host, |it| it.uptime);
    let (asked, confirmed) = (fields.asked - uptime, fields.confirmed - uptime);
    let followers = current
        .contacts
        .values()
        .filter(|heard| **heard >= confirmed);
    ensure!(
        followers.count() as u64 >= fields.voters / 2,
        "its lease on shard {shard} counts from {confirmed:?}, but its followers last heard from it at {:?}",
        current.contacts
    );
    for (successor, since) in terms
        .range(term + 1..)
        .filter_map(|(_, later)| later.first_lease)
    {
        ensure!(
            asked <= since,
            "it relies on its lease on shard {shard} in term {term}, but {successor} has had a later one since {since:?}"
        );
    }
    Ok(())
}

/// Who has led a shard last.
pub fn holder(shard: u32) -> HostId {
    let shards = TERMS.lock();
    let terms = shards
        .get(&shard.into())
        .into_iter()
        .flat_map(BTreeMap::values);
    let latest = terms.rev().find_map(|term| term.first_lease);
    latest.expect("every shard has had a lease").0
}
