//! Which node an operation goes to.
//!
//! A write that arrives elsewhere has to travel to its key's home, or take the key from there. So writes go to the key's home, and so do the reads
//! of a client that writes. Other reads stay with the client's own node, which spreads hot keys over the cluster.
//!
//! Invariant: the route decides how long an operation takes, and never what comes of it. No operation waits for a
//! connection to a home.

use std::{
    collections::HashMap,
    sync::{Arc, Weak},
    time::Duration,
};

use lockstep_proto::cache::v1::{KeyRouting, Operation};
use parking_lot::Mutex;
use tokio::{
    runtime::Handle,
    sync::{OwnedSemaphorePermit, Semaphore, watch},
    time::timeout,
};

use super::{Asked, Pipe, ended, only_reads, size};
use crate::{
    address::Address, cluster::Cluster, error::cache::CacheError, lease_time::LeaseTime,
    placement::Placement,
};

/// Bytes of operations without an answer that a client keeps: a few of the largest values.
const ROOM_BYTES: usize = 64 << 20;
/// What an operation takes beside its key and values; so it bounds their number too, to 262,144.
const OPERATION_OVERHEAD: usize = 256;
/// Longest time for which a write is tried: the cluster remembers its identity for a minute.
const MAX_LIMIT: Duration = Duration::from_secs(45);
/// For how long after a write a client's reads of that namespace go to the homes too.
const WRITING: Duration = Duration::from_secs(1);
/// Most namespaces whose homes are remembered; beyond, all are learnt anew.
const MAX_NAMESPACES: usize = 4_096;

/// The pipes of one client.
#[derive(Debug)]
pub(crate) struct Pipes {
    cluster: Weak<Cluster>,
    common: Arc<Common>,
    /// To the client's own node.
    own: Pipe,
    /// To the homes, from their first use.
    homes: Mutex<HashMap<Address, Pipe>>,
}

/// What they share.
#[derive(Debug)]
pub(super) struct Common {
    /// How long an operation is tried.
    pub(super) limit: Duration,
    /// Runs all their tasks: a caller's own runtime may end sooner.
    pub(super) runtime: Handle,
    /// Bytes that may still be given to them.
    room: Arc<Semaphore>,
    /// The namespaces that the client has written, and when it last did.
    written: Mutex<HashMap<Arc<str>, (KeyRouting, LeaseTime)>>,
}

/// Where reads may go.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Reads {
    Anywhere,
    /// A near cache borrows from there what was read.
    OwnNode,
}

/// The routes of a namespace at one moment. Operations on a key that share them take one pipe.
pub(crate) struct Routes<'a> {
    pipes: &'a Pipes,
    namespace: &'a Arc<str>,
    /// None: all go to the client's own node.
    homes: Option<(KeyRouting, Arc<Placement>)>,
    /// Whether each home could be reached when it was first needed.
    reached: Vec<(Address, bool)>,
}

impl Common {
    /// A write was answered.
    pub(super) fn wrote(&self, namespace: Arc<str>, routing: KeyRouting, now: LeaseTime) {
        let mut written = self.written.lock();
        if written.len() >= MAX_NAMESPACES && !written.contains_key(&namespace) {
            written.clear();
        }
        written.insert(namespace, (routing, now));
    }

    /// Waits until there is room for an operation.
    async fn room_for(
        &self,
        operation: &Operation,
        started: LeaseTime,
    ) -> Result<OwnedSemaphorePermit, CacheError> {
        // An operation is far smaller than the room.
        let cost = u32::try_from(size(operation) + OPERATION_OVERHEAD).unwrap_or(u32::MAX);
        if let Ok(room) = Arc::clone(&self.room).try_acquire_many_owned(cost) {
            return Ok(room);
        }
        let room = timeout(self.limit, Arc::clone(&self.room).acquire_many_owned(cost));
        let room = Box::pin(room).await.map_err(|_| CacheError::Unreachable {
            after: self.limit,
            last: "earlier operations are not answered".to_owned(),
        });
        room?.map_err(|_| ended(started))
    }
}

impl Pipes {
    /// Must be called within a tokio runtime.
    pub(crate) fn start(cluster: Weak<Cluster>, request_timeout: Duration) -> Self {
        let common = Arc::new(Common {
            limit: request_timeout.min(MAX_LIMIT),
            runtime: Handle::current(),
            room: Arc::new(Semaphore::new(ROOM_BYTES)),
            written: Mutex::default(),
        });
        Self {
            own: Pipe::start(cluster.clone(), Arc::clone(&common), None),
            homes: Mutex::default(),
            cluster,
            common,
        }
    }

    /// The client's own node.
    pub(crate) fn watch_node(&self) -> watch::Receiver<Option<Address>> {
        self.own.shared.node.subscribe()
    }

    /// The routes for operations like `first`: all are reads, or all are writes.
    pub(crate) fn routes<'a>(
        &'a self,
        namespace: &'a Arc<str>,
        first: &Operation,
        reads: Reads,
    ) -> Routes<'a> {
        let written = self.common.written.lock().get(namespace).copied();
        let written = written.filter(|(_, when)| {
            !only_reads(first) || reads == Reads::Anywhere && LeaseTime::now() < *when + WRITING
        });
        let homes =
            written.and_then(|(routing, _)| Some((routing, self.cluster.upgrade()?.placement())));
        Routes {
            pipes: self,
            namespace,
            homes,
            reached: Vec::new(),
        }
    }
}

impl Routes<'_> {
    /// Sends an operation, once there is room.
    pub(crate) async fn submit(&mut self, operation: Operation) -> Result<Asked, CacheError> {
        let Pipes {
            cluster,
            common,
            own,
            homes,
        } = self.pipes;
        let started = LeaseTime::now();
        let room = common.room_for(&operation, started).await?;
        let home = self.homes.as_ref().and_then(|(routing, placement)| {
            Some((placement.home_of(*routing, &operation.key)?, placement))
        });
        let Some((home, placement)) = home else {
            return own.submit(self.namespace, operation, started, room);
        };
        let mut homes = homes.lock();
        if !homes.contains_key(home) {
            homes.retain(|address, pipe| {
                placement.addresses().contains(address) || !pipe.shared.outbox.lock().is_empty()
            });
            let pipe = Pipe::start(cluster.clone(), Arc::clone(common), Some(home.clone()));
            homes.insert(home.clone(), pipe);
        }
        let pipe = homes.get(home).filter(|pipe| {
            let known = self.reached.iter().find(|(address, _)| address == home);
            let known = known.map(|(_, is_reached)| *is_reached);
            known.unwrap_or_else(|| {
                let is_reached = pipe.reaches_home();
                self.reached.push((home.clone(), is_reached));
                is_reached
            })
        });
        pipe.unwrap_or(own)
            .submit(self.namespace, operation, started, room)
    }
}
