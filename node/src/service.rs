//! The operations on locks, queues, the cache, accounts and the cluster.
//!
//! Invariant: front ends reach an operation only through its service's `entry`: see [`operation`].

pub mod accounts;
pub mod admin;
pub mod broker;
pub mod cache;
mod calendar;
pub mod connected;
pub mod context;
pub mod declared;
mod deduplication;
pub mod diagnostics;
pub mod drain;
pub mod expiry;
pub mod locks;
pub mod operation;
pub mod propagate;
pub mod queues;
mod readable;
pub mod recent_map;
pub mod recorder;
pub(crate) mod redis;
mod rights;
pub mod schedules;

use std::sync::Arc;

use tokio_util::sync::CancellationToken;

use self::{
    accounts::{entry::Accounts, service::AuthServer},
    admin::{cluster::ClusterServer, entry::Admin},
    cache::{entry::Caches, service::CacheServer},
    context::EntryPoint,
    diagnostics::entry::Diagnostics,
    locks::{
        entry::{Locks, Sessions},
        owner::Owners,
        service::LockServer,
        session_ends::SessionEnds,
    },
    operation::Registry,
    queues::{entry::Queues, service::QueueServer, topics::entry::Topics},
    schedules::entry::Schedules,
};
use crate::{auth::Authorizer, cluster::wall_time::CalendarClock, process::config::Config};

/// All that a front end needs. Cheap to clone.
#[derive(Clone)]
pub struct Services {
    /// Identifies callers.
    pub authorizer: Authorizer,
    /// Leads to the running node.
    pub entry: EntryPoint,
    /// Sessions.
    pub sessions: Sessions,
    /// Locks.
    pub locks: Locks,
    /// Queues.
    pub queues: Queues,
    /// Topics.
    pub topics: Topics,
    /// Schedules.
    pub schedules: Schedules,
    /// The cache.
    pub cache: Caches,
    /// Users and roles.
    pub accounts: Accounts,
    /// The cluster.
    pub admin: Admin,
    /// Slow requests, and what is hot or large.
    pub diagnostics: Diagnostics,
}

impl Services {
    /// The services of a node. Their streams end with `stop`.
    #[must_use]
    pub fn new(
        config: &Config,
        entry: &EntryPoint,
        authorizer: &Authorizer,
        stop: &CancellationToken,
    ) -> Self {
        let locks = Arc::new(LockServer {
            ends: SessionEnds::default(),
            owners: Owners::default(),
            clock: CalendarClock::default(),
            authorizer: authorizer.clone(),
            entry: entry.clone(),
            stop: stop.clone(),
        });
        let queues = QueueServer::new(entry.clone(), authorizer.clone(), config, stop.clone());
        let cache = CacheServer::new(entry.clone(), config, stop.clone());
        Self {
            authorizer: authorizer.clone(),
            entry: entry.clone(),
            sessions: Sessions(Arc::clone(&locks)),
            locks: Locks(locks),
            queues: Queues(Arc::new(queues)),
            topics: Topics::new(entry.clone(), authorizer.clone()),
            schedules: Schedules::new(entry.clone()),
            cache: Caches(Arc::new(cache)),
            accounts: Accounts(Arc::new(AuthServer {
                entry: entry.clone(),
                authorizer: authorizer.clone(),
                admitting: Arc::default(),
            })),
            diagnostics: Diagnostics::new(entry.clone()),
            admin: Admin(Arc::new(ClusterServer {
                entry: entry.clone(),
                stop: stop.clone(),
                turns: Arc::default(),
                authorizer: authorizer.clone(),
            })),
        }
    }

    /// Hands every operation to a front end.
    pub fn register(&self, registry: &mut impl Registry) {
        self.sessions.register(registry);
        self.locks.register(registry);
        self.queues.register(registry);
        self.topics.register(registry);
        self.schedules.register(registry);
        self.cache.register(registry);
        self.accounts.register(registry);
        self.admin.register(registry);
        self.diagnostics.register(registry);
    }
}
