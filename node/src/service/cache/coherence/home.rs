//! The home of a shard's keys, where the shard is led.
//!
//! Invariants: there is one home in a term, made once all entries of earlier terms are applied here; it renews a lease
//! only after a majority has confirmed the leader; and what it proposes is repeated until it is applied, or refused for
//! good.

mod archiving;
mod blocked;
mod departures;
mod expiry;
mod flushing;
mod leases;
mod limits;
mod listeners;
mod proposals;
mod reads;
mod saving;
mod transactions;

use std::{
    collections::BTreeMap,
    sync::{Arc, atomic::AtomicBool},
    time::Duration,
};

use bytes::Bytes;
use lockstep_model::{
    CacheCommand, CacheRefusal, Machine, Refusal, Reply, ShardId,
    body::BodyRef,
    cache::{
        content::{Answers, Content},
        home::{Granted, HolderView, Home, HomeEffect, HomeEvent, Proposal},
        id::{AgentId, BootTime, CacheKey, CacheValue, LeaseNumber, Term, Version},
        lease::Timing,
        message::{LineToAgent, LineToHome, ToHome},
        store::command::RowWrite,
    },
};
use openraft::{ServerState, async_runtime::WatchReceiver as _};
use parking_lot::{Mutex, RwLock};
use tokio::{sync::Notify, time::sleep};
use tokio_util::{sync::CancellationToken, task::TaskTracker};

use self::{
    blocked::BlockedTable,
    departures::Departures,
    limits::Limits,
    listeners::DatabaseNames,
    proposals::ProposalTask,
    saving::{Loaded, Savers},
    transactions::Reservations,
};
pub use self::{
    blocked::{Blocked, BlockedStream, Claim, Signal},
    leases::{LeaseKind, LeaseRequest, Renewed},
    limits::EVICTED_KEYS,
    transactions::Reservation,
};
use super::{Cache, agent::Agent, downlink::Downlinks, now};
use crate::{
    cluster::router::Router,
    net::directory::Directory,
    process::long_lock::LongMutex,
    replica::{Replica, proposer::Proposer},
    service::{broker::Broker, cache::coherence::message::Letter},
};

/// How often leases and ages are looked at: a writer waits for so much longer, and an expired value keeps its room.
const TICK: Duration = Duration::from_millis(100);
/// Pause before something is proposed, or read, again.
const PAUSE: Duration = Duration::from_millis(50);
/// Round trips and commits that a slow cluster gets on top of a limit: a recall waits for up to two writes of its holder.
const SLACK_ROUNDS: u32 = 5;

/// The homes on this node.
pub struct Homes {
    timing: Timing,
    homes: RwLock<BTreeMap<ShardId, Arc<ShardHome>>>,
    departures: Arc<Departures>,
    fields_expired: Arc<Notify>,
}

/// See the module. It is there while the replica is, and has a home while that leads.
pub struct ShardHome {
    replica: Arc<Replica>,
    /// Of this node.
    agent: Arc<Agent>,
    router: Arc<Router>,
    broker: Arc<Broker>,
    database_names: DatabaseNames,
    directory: Arc<Directory>,
    downlinks: Arc<Downlinks>,
    timing: Timing,
    home: LongMutex<Option<Home>>,
    /// The latest time at which a home on this node may have granted a lease that no voter reports: when the replica opened,
    /// or its last home was replaced. A restore does that without an election.
    replaced: Mutex<BootTime>,
    /// Notified when a home begins, admits an agent, or ends a flush.
    changed: Notify,
    /// True while commands to forget are proposed.
    forgets: AtomicBool,
    /// True while answers are archived.
    archives: AtomicBool,
    /// True while expired values are swept.
    sweeps: AtomicBool,
    /// See [`Homes::fields_expired`].
    fields_expired: Arc<Notify>,
    /// Deletions of expired values that the home has not yet heard the end of.
    expiring: TaskTracker,
    /// What serves namespaces that have a Redis behind them.
    savers: Savers,
    /// What holds namespaces to their limits.
    limits: Limits,
    proposals: ProposalTask,
    /// Transactions that wait for their keys.
    reservations: Reservations,
    /// Clients that wait for elements. Locked before the state machine.
    blocked: LongMutex<BlockedTable>,
    departures: Arc<Departures>,
}

impl Homes {
    /// None yet.
    #[must_use]
    pub fn new(timing: Timing) -> Self {
        Self {
            timing,
            homes: RwLock::default(),
            departures: Arc::default(),
            fields_expired: Arc::default(),
        }
    }

    /// Returns when a home has found an expired field of a hash. For one caller.
    pub async fn fields_expired(&self) {
        self.fields_expired.notified().await;
    }

    /// The home of a shard with a replica here.
    #[must_use]
    pub fn get(&self, shard: ShardId) -> Option<Arc<ShardHome>> {
        self.homes.read().get(&shard).cloned()
    }

    /// All that are here.
    #[must_use]
    pub fn all(&self) -> Vec<Arc<ShardHome>> {
        self.homes.read().values().cloned().collect()
    }

    /// An agent says something about a line.
    pub fn receive(&self, agent: AgentId, letter: Letter<LineToHome>) {
        if let Some(home) = self.get(letter.shard) {
            if matches!(letter.message, LineToHome::Ask { .. }) {
                home.expire_first(letter.term, &letter.key);
            }
            let event = HomeEvent::Receive {
                from: agent,
                lease: letter.lease,
                message: ToHome::Line(letter.key, letter.message),
            };
            home.step(letter.term, event);
        }
    }
}

/// Is the home of a replica's keys while that leads, until cancelled.
pub async fn run(
    replica: Arc<Replica>,
    cache: Arc<Cache>,
    router: Arc<Router>,
    broker: Arc<Broker>,
    stop: CancellationToken,
) {
    let shard = replica.shard;
    if shard == ShardId::META {
        return;
    }
    let homes = &cache.homes;
    let home = Arc::new(ShardHome {
        downlinks: Arc::clone(&cache.downlinks),
        agent: Arc::clone(&cache.agent),
        timing: homes.timing,
        home: LongMutex::default(),
        replaced: Mutex::new(now()),
        changed: Notify::new(),
        forgets: AtomicBool::new(false),
        archives: AtomicBool::new(false),
        sweeps: AtomicBool::new(false),
        fields_expired: Arc::clone(&homes.fields_expired),
        expiring: TaskTracker::new(),
        savers: Savers::default(),
        directory: Arc::clone(router.directory()),
        router,
        broker,
        database_names: DatabaseNames::default(),
        limits: Limits::default(),
        proposals: ProposalTask::start(),
        reservations: Reservations::default(),
        blocked: LongMutex::default(),
        departures: Arc::clone(&homes.departures),
        replica,
    });
    homes.homes.write().insert(shard, Arc::clone(&home));
    let mut metrics = home.replica.role();
    let mut ticks = home.router.ticks.every(TICK);
    loop {
        tokio::select! {
            () = stop.cancelled() => break,
            _ = ticks.tick(), if !home.is_dormant(&metrics) => {}
            changed = metrics.changed() => if changed.is_err() { break },
        }
        home.look().await;
    }
    home.savers.stop();
    homes.homes.write().remove(&shard);
}

impl ShardHome {
    /// Whose home it is.
    #[must_use]
    pub fn shard(&self) -> ShardId {
        self.replica.shard
    }

    /// The term of the home that is here.
    #[must_use]
    pub fn term(&self) -> Option<Term> {
        self.home.lock().as_ref().map(Home::term)
    }

    /// The term in which the replica leads, as versions count it; none if it does not lead.
    fn led_term(&self) -> Option<Term> {
        let raft = {
            let metrics = self.replica.raft.metrics();
            let metrics = metrics.borrow_watched();
            (metrics.state == ServerState::Leader).then_some(metrics.current_term)?
        };
        match &*self.replica.machine.read() {
            Machine::Data(shard) => Some(shard.cache().term(raft)),
            Machine::Meta(_) => None,
        }
    }

    /// True if the home of a term is here, and the replica leads in it.
    fn leads(&self, term: Term) -> bool {
        self.term() == Some(term) && self.led_term() == Some(term)
    }

    /// The proposer of a term's home, while that leads. In a later term its commands would come behind the back of the
    /// next home, which may have given their keys to somebody else.
    fn proposer(&self, term: Term) -> Option<Proposer> {
        let proposer = self.replica.proposer.in_term(self.replica.term());
        self.leads(term).then_some(proposer)
    }

    /// Begins and ends with the lead, and does what is due.
    async fn look(self: &Arc<Self>) {
        let led = self.led_term();
        match (led, self.term()) {
            (Some(led), Some(term)) if led == term => {
                self.bound_earlier_leases(term);
                self.end_earlier_read_leases(term);
                self.tick(term);
                self.tend_savers(term);
                self.tend_limits();
                self.tend_archive(term);
                self.tend_flushes();
            }
            (Some(_), _) => self.begin().await,
            (None, Some(_)) => {
                *self.home.lock() = None;
                self.savers.stop();
                self.limits.reset(None);
            }
            (None, None) => {}
        }
    }

    /// A home in a new term, in the place of that of an earlier one.
    async fn begin(self: &Arc<Self>) {
        let replaced = self.home.lock().take();
        if replaced.is_some() {
            *self.replaced.lock() = now();
        }
        let Some(term) = self.led_term() else { return };
        // All entries of earlier terms are applied when this returns.
        if self.replica.confirm_leadership().await.is_err() || self.led_term() != Some(term) {
            return;
        }
        if !self.replica.time.is_synced() {
            return;
        }
        let admitted = match &*self.replica.machine.read() {
            Machine::Data(shard) => shard.cache().agents().clone(),
            Machine::Meta(_) => return,
        };
        let home = Home::new(term, self.timing, now(), admitted);
        let flushing = self.flushing();
        self.start_flushes(self.home.lock().insert(home), flushing);
        self.limits.reset(Some(term));
        self.dismiss_departed(term);
        self.end_earlier_read_leases(term);
        self.changed.notify_waiters();
        self.report_lost_events().await;
        tracing::debug!(shard = %self.replica.shard, %term, "the home of its keys is here");
    }

    /// What the cluster's slowness adds to the limits here; next to nothing on a quick cluster.
    fn slack(&self) -> Duration {
        self.router.health.allow(Duration::ZERO, SLACK_ROUNDS)
    }

    /// Something happens to the home of a term; nothing does if it is not here any more.
    fn step(self: &Arc<Self>, term: Term, event: HomeEvent) {
        let effects = {
            let mut home = self.home.lock();
            let Some(home) = home.as_mut().filter(|home| home.term() == term) else {
                return;
            };
            home.step(now(), event)
        };
        self.carry_out(term, effects);
    }

    /// True if a lease was renewed by it.
    fn carry_out(self: &Arc<Self>, term: Term, effects: Vec<HomeEffect>) -> bool {
        let mut is_renewed = false;
        for effect in effects {
            match effect {
                HomeEffect::Renew(_, _) => is_renewed = true,
                HomeEffect::Send(agent, lease, key, message) => {
                    if let Some(out) = self.downlinks.get(agent) {
                        out.send(Letter {
                            shard: self.replica.shard,
                            term,
                            lease,
                            ttl: self.ttl_with(&key, &message),
                            key,
                            message,
                        });
                    }
                }
                HomeEffect::Grant(key, granted) => {
                    tokio::spawn(Arc::clone(self).grant(term, key, granted));
                }
                HomeEffect::Propose(proposal) => {
                    let is_expiry = matches!(proposal, Proposal::Expire(..));
                    let counted = is_expiry.then(|| self.expiring.token());
                    let home = Arc::clone(self);
                    self.proposals.run(Box::pin(async move {
                        home.propose(term, proposal).await;
                        drop(counted);
                    }));
                }
                HomeEffect::Reserved(id, base) => self.reservations.complete(id, base),
            }
        }
        is_renewed
    }

    /// Sends a line to the agent that has it now, with what the key holds.
    async fn grant(self: Arc<Self>, term: Term, key: CacheKey, granted: Granted) {
        // A restore raises the term under this home, which ends at its next look. Its grants would be older than the
        // restored values.
        if self.led_term().is_some_and(|led| led != term) {
            return;
        }
        let Some(out) = self.downlinks.get(granted.agent) else {
            return;
        };
        let mut is_logged = false;
        let (content, _turn) = loop {
            let found = match self.is_elsewhere(&key) {
                true => self.load(term, &key, granted.grant).await,
                false => Some(Loaded::Here),
            };
            let turn = out.turn(self.replica.value_bytes(&key)).await;
            match found {
                Some(Loaded::Here) => match self.read(term, &key, &granted).await {
                    Ok(content) => break (content, turn),
                    Err(_) if is_logged => {}
                    Err(error) => {
                        is_logged = true;
                        tracing::error!(shard = %self.replica.shard, ?key, error, "a cached value cannot be read");
                    }
                },
                Some(Loaded::Foreign) => {
                    let Granted {
                        agent,
                        lease,
                        request,
                        grant,
                        ..
                    } = granted;
                    let refuse = LineToAgent::Refuse { request, grant };
                    self.carry_out(term, vec![HomeEffect::Send(agent, lease, key, refuse)]);
                    return;
                }
                Some(Loaded::Nothing) => break (Some(self.nothing(term, &granted)), turn),
                None => {}
            }
            drop(turn);
            sleep(PAUSE).await;
            if !self.is_leased(term, granted.agent, granted.lease) {
                return;
            }
        };
        out.send(Letter {
            shard: self.replica.shard,
            term,
            lease: granted.lease,
            ttl: self.time_left(&key).map(|(left, _)| left),
            key,
            message: LineToAgent::Grant {
                request: granted.request,
                grant: granted.grant,
                mode: granted.mode,
                content,
            },
        });
    }

    fn is_leased(&self, term: Term, agent: AgentId, lease: LeaseNumber) -> bool {
        let home = self.home.lock();
        let home = home.as_ref().filter(|home| home.term() == term);
        home.is_some_and(|home| home.is_leased(now(), agent, lease))
    }

    /// What a key holds that is nowhere.
    fn nothing(&self, term: Term, granted: &Granted) -> Content {
        let floor = match &*self.replica.machine.read() {
            Machine::Data(shard) => shard.cache().floor(),
            Machine::Meta(_) => Version::NONE,
        };
        Content {
            value: None,
            version: floor.min(first(term, granted)),
            answers: Answers::default(),
        }
    }

    /// What a key holds; none if the agent knows it.
    async fn read(
        &self,
        term: Term,
        key: &CacheKey,
        granted: &Granted,
    ) -> Result<Option<Content>, String> {
        let (view, patches) = match &*self.replica.machine.read() {
            Machine::Data(shard) => (shard.cache().get(key), shard.cache().patches(key)),
            Machine::Meta(_) => return Ok(None),
        };
        if granted.known == Some(view.version) {
            return Ok(None);
        }
        let value = match (view.body, patches) {
            (Some(body), Some(patches)) => {
                let whole = patches.apply(self.value(key, &body).await?.as_bytes());
                Some(CacheValue::new(&whole).map_err(|error| error.to_string())?)
            }
            (Some(body), None) => Some(self.value(key, &body).await?.with_kind(view.kind)),
            (None, _) => view
                .collection
                .map(|_| CacheValue::default().with_kind(view.kind)),
        };
        Ok(Some(Content {
            value,
            // Without a row, it may be that of a key which was granted later.
            version: view.version.min(first(term, granted)),
            answers: view.answers,
        }))
    }

    /// A key's value, from its row or the log.
    async fn value(&self, key: &CacheKey, body: &BodyRef) -> Result<CacheValue, String> {
        if let Some(value) = self.inline_value(key, *body) {
            return Ok(value);
        }
        let bytes = self.replica.bodies.body(body).await;
        let bytes = bytes.map_err(|error| error.to_string())?;
        let bytes = bytes.ok_or("its log entry is missing")?;
        self.replica.keep_inline(key, *body, &bytes);
        CacheValue::new(&bytes).map_err(|error| error.to_string())
    }

    /// Has a change committed, and tells the home.
    async fn propose(self: Arc<Self>, term: Term, proposal: Proposal) {
        let (mut written, notification) = (None, self.notification(&proposal));
        let (event, command, value) = match proposal {
            Proposal::Write(key, write) => {
                written = Some(key.clone());
                let (write, value) = RowWrite::split(write, crc32fast::hash);
                let event = HomeEvent::Applied(key.clone());
                (event, CacheCommand::Write { key, write }, value)
            }
            Proposal::Expire(key, version, then) => {
                let event = HomeEvent::Applied(key.clone());
                (event, self.expiry(key, version, then), None)
            }
            Proposal::Release(key, version) => {
                let event = HomeEvent::Applied(key.clone());
                (event, CacheCommand::Release { key, version }, None)
            }
            Proposal::Admit(agent) => {
                let event = HomeEvent::Admitted(agent);
                (event, CacheCommand::Admit { agent }, None)
            }
            Proposal::Dismiss(agent) => {
                let event = HomeEvent::Dismissed(agent);
                (event, CacheCommand::Dismiss { agent }, None)
            }
        };
        let bodies: Vec<Bytes> = value.into_iter().map(Bytes::from_owner).collect();
        while let Some(proposer) = self.proposer(term) {
            let (command, bodies) = (command.clone().into(), bodies.clone());
            let proposed = self.replica.store_accepted(&proposer, command, bodies);
            match proposed.await {
                Ok(Reply::Cache(_)) => {
                    if let HomeEvent::Applied(key) = &event {
                        self.applied(key);
                        self.announce(key, notification).await;
                    }
                    self.step(term, event);
                    self.changed.notify_waiters();
                    return;
                }
                Ok(Reply::Refused(Refusal::Cache(CacheRefusal::NamespaceGone { .. }))) => {
                    // Whoever still has a lease then has renewed it, and heard that the namespace is gone: nobody is
                    // told that the write was stored.
                    let lease = Timing::surely(self.timing.agent_lease);
                    sleep(Duration::from_millis(lease.0)).await;
                    self.step(term, event);
                    return;
                }
                // It is told of it.
                Ok(Reply::Refused(Refusal::Cache(CacheRefusal::NoNamespace { .. }))) => {}
                Ok(reply) => {
                    tracing::error!(shard = %self.replica.shard, ?reply, ?written, "a change of the cache is refused");
                    if let Some(key) = &written {
                        self.disown(key).await;
                        self.step(term, event);
                        return;
                    }
                }
                Err(error) => {
                    tracing::debug!(shard = %self.replica.shard, %error, "a change of the cache is not committed yet");
                }
            }
            sleep(PAUSE).await;
        }
    }

    /// What the owner of a key has written is refused, and always will be: it is wrong about what the key holds. It
    /// loses its connection, and so its leases from here. Then it asks for the key again, and does once more what
    /// somebody still waits for.
    async fn disown(&self, key: &CacheKey) {
        for holder in self.holders(key) {
            self.downlinks.end(holder.agent);
        }
        let lease = Timing::surely(self.timing.agent_lease);
        sleep(Duration::from_millis(lease.0)).await;
    }

    /// For how long the oldest recall has waited for an answer, or for the end of its holder's lease.
    #[must_use]
    pub fn longest_recall(&self) -> Option<Duration> {
        let waited = self.home.lock().as_ref()?.longest_recall(now())?;
        Some(Duration::from_millis(waited.0))
    }

    /// Who has a key, as far as the home knows.
    #[must_use]
    pub fn holders(&self, key: &CacheKey) -> Vec<HolderView> {
        let home = self.home.lock();
        let holders = home.iter().flat_map(|home| home.holders(now(), key));
        holders.collect()
    }
}

/// The version before all that is written under a grant.
const fn first(term: Term, granted: &Granted) -> Version {
    Version {
        term,
        grant: granted.grant,
        sequence: 0,
    }
}

#[cfg(test)]
mod tests;
