//! The cache's coherence protocol on this node: its agent, and the homes of the shards that it leads.
//!
//! `agent` keeps lines in memory (`lines`), each under a lease from the home of its shard (`lease`). Near caches are the
//! agent's `children`. `home` decides who has which line, and speaks with the `redis` behind a namespace; `downlink`s are
//! the ways back to the agents. `namespaces` remembers what people have defined.
//!
//! Invariant: nothing here decides about a line but the model, and nothing changes what keys hold but the log.

pub mod admission;
pub mod agent;
pub mod children;
pub mod counts;
pub mod downlink;
pub mod events;
pub mod home;
pub mod latency;
pub mod lease;
pub mod lines;
pub mod message;
pub mod namespaces;
pub mod outbox;
pub mod read_streams;
pub mod redis;
pub mod reply_credit;
pub mod reports;
pub mod waiters;

use std::{sync::Arc, time::Duration};

use lockstep_model::{
    Millis, NodeId, ShardId,
    cache::{id::BootTime, lease::Timing, lender::CHILD_LEASE},
};

use self::{
    admission::Admission, agent::Agent, downlink::Downlinks, home::Homes, namespaces::Namespaces,
    read_streams::ReadStreams, waiters::Waiters,
};

/// How long an agent's lease is: a writer waits for so long for a reader that is gone.
const AGENT_LEASE: Millis = Millis(2_000);
/// How long an agent may owe the answer to a recall: a busy one answers within milliseconds.
const PATIENCE: Millis = Millis(500);
// An agent that waits for a paused near cache keeps its lease.
const _: () = assert!(Timing::surely(CHILD_LEASE).0 < PATIENCE.0);

/// See the module.
pub struct Cache {
    /// This node's lines.
    pub agent: Arc<Agent>,
    /// The homes that are here.
    pub homes: Homes,
    /// Clients that wait for elements.
    pub waiters: Waiters,
    /// The ways to agents.
    pub downlinks: Arc<Downlinks>,
    /// What is known of namespaces.
    pub namespaces: Namespaces,
    /// Which reads take a line.
    pub admission: Admission,
    /// Carry the other reads to their homes.
    pub read_streams: ReadStreams,
}

impl Cache {
    /// An empty one. Leaders' leases last `leader_lease`, and lines take up to `capacity` bytes.
    #[must_use]
    pub fn new(
        me: NodeId,
        shards: impl Iterator<Item = ShardId>,
        leader_lease: Duration,
        capacity: usize,
    ) -> Self {
        let timing = Timing {
            agent_lease: AGENT_LEASE,
            leader_lease: Millis(u64::try_from(leader_lease.as_millis()).unwrap_or(u64::MAX)),
            patience: PATIENCE,
        };
        Self {
            agent: Arc::new(Agent::new(me, shards, timing, capacity)),
            homes: Homes::new(timing),
            waiters: Waiters::default(),
            downlinks: Arc::default(),
            namespaces: Namespaces::default(),
            admission: Admission::default(),
            read_streams: ReadStreams::default(),
        }
    }
}

/// This moment, by the clock that leases are counted by.
pub(crate) fn now() -> BootTime {
    BootTime(crate::process::boot_time::BootTime::now().millis())
}
