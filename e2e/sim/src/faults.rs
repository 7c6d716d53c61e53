//! Injects faults, and heals them.
//!
//! Invariant: healing the faults of all nodes but one, and those that slow down all, leaves each shard a healthy majority.

mod disks;
mod links;

use std::{fmt, time::Duration};

use rand::{RngExt as _, seq::IteratorRandom as _};
use tokio::{task::JoinHandle, time::Instant};

use crate::{
    admin::{self, Admin},
    cluster::{Node, hosts},
    leases,
    os::{self, Host, HostId, Link},
    plan::{Fault, Plan},
    random::{SECOND, log_uniform, pick},
};

/// Faults last from less than a heartbeat to more than a session's TTL.
const SHORTEST: Duration = Duration::from_millis(200);
const LONGEST: Duration = Duration::from_secs(12);
/// While so many faults last, most shards are down, and further ones would test little.
const MAX_ACTIVE: usize = 2;

/// How slow a link or a disk gets.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Severity {
    /// A single node may become too slow to count.
    Any,
    /// Every slow node still counts towards a majority.
    Tolerable,
}

struct ActiveFault {
    fault: Fault,
    host: HostId,
    /// None: until all is healed.
    until: Option<Instant>,
    /// Sender, receiver and state of the links that it has changed.
    links: Vec<(HostId, HostId, Link)>,
    /// The hosts whose syncs it has changed, each with its [`Host::sync_time`].
    disks: Vec<(HostId, Option<Duration>)>,
}

impl fmt::Display for ActiveFault {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{:?}", self.fault)?;
        // A fault of all nodes is the same everywhere.
        let shown = if Fault::ALL_SLOW.contains(&self.fault) {
            1
        } else {
            write!(f, " of {}", self.host)?;
            usize::MAX
        };
        for (from, to, link) in self.links.iter().take(shown) {
            write!(f, ", {from} to {to} {link:?}")?;
        }
        if let Some((_, Some(time))) = self.disks.first() {
            write!(f, ", syncs of up to {time:?}")?;
        }
        Ok(())
    }
}

/// The nodes, and what is wrong with them.
pub struct Injector<'a> {
    plan: &'a Plan,
    /// Those that were started so far.
    nodes: Vec<Node>,
    active: Vec<ActiveFault>,
    /// Removes the last node, which then stops and joins again with an empty disk.
    removal: Option<JoinHandle<()>>,
    client_latency: Duration,
    has_lost_disk: bool,
}

impl<'a> Injector<'a> {
    pub fn new(plan: &'a Plan) -> Self {
        Self {
            plan,
            nodes: Vec::new(),
            active: Vec::new(),
            removal: None,
            client_latency: plan.peer_latency,
            has_lost_disk: false,
        }
    }

    pub fn node_count(&self) -> usize {
        self.nodes.len()
    }

    pub fn is_healed(&self) -> bool {
        self.active.is_empty() && self.removal.is_none()
    }

    /// The faults that are not healed.
    pub fn describe(&self) -> String {
        let faults: Vec<_> = self.active.iter().map(ToString::to_string).collect();
        format!("[{}]", faults.join("; "))
    }

    /// Starts the next node for the first time.
    pub fn add_node(&mut self) -> anyhow::Result<()> {
        let host = HostId(self.nodes.len() + 1);
        let uptime = log_uniform(&mut rand::rng(), 60 * SECOND, 1_000_000 * SECOND);
        os::configure(host, |it| it.uptime = uptime);
        self.update_disks();
        let mut node = Node::new(host, self.plan)?;
        node.start(self.plan.worker_threads);
        self.nodes.push(node);
        self.update_links();
        Ok(())
    }

    pub fn set_client_latency(&mut self, latency: Duration) {
        self.client_latency = latency;
        self.update_links();
    }

    fn update_links(&self) {
        for from in (0..=self.plan.nodes).map(HostId) {
            for to in (0..=self.plan.nodes).map(HostId) {
                let has_client = [from, to].contains(&HostId::CLIENTS);
                os::set_link(
                    from,
                    to,
                    Link::Up(if has_client {
                        self.client_latency
                    } else {
                        self.plan.peer_latency
                    }),
                );
            }
        }
        for (from, to, link) in self.active.iter().flat_map(|active| &active.links) {
            os::set_link(*from, *to, *link);
        }
    }

    fn update_disks(&self) {
        let healthy = hosts(self.plan.nodes).map(|host| (host, Some(self.plan.sync_time)));
        let changed = self.active.iter().flat_map(|active| &active.disks);
        for (host, time) in healthy.chain(changed.copied()) {
            os::configure(host, |it| it.sync_time = time);
        }
    }

    fn random_fault(&self, except: &[Fault]) -> Fault {
        // Slow tasks accompany the other faults.
        let others = self
            .plan
            .faults
            .iter()
            .copied()
            .filter(|fault| *fault != Fault::SlowTask && !except.contains(fault));
        others.choose(&mut rand::rng()).unwrap_or(Fault::SlowTask)
    }

    /// Chooses the node for the next fault, which is more often a leader.
    pub fn random_node(&self) -> HostId {
        let leader = self.random_leader();
        let any = HostId(rand::random_range(1..=self.nodes.len()));
        pick(&mut rand::rng(), [leader, any])
    }

    fn random_leader(&self) -> HostId {
        leases::holder(rand::random_range(1..=self.plan.shards))
    }

    /// Injects one of the plan's faults. Now and then, all nodes die together.
    pub fn inject_random(&mut self, host: HostId) -> anyhow::Result<()> {
        let fault = self.random_fault(&[]);
        let host = if Fault::DESTRUCTIVE.contains(&fault) {
            self.plan.victim
        } else {
            host
        };
        if self.active.len() >= MAX_ACTIVE && fault != Fault::Handover {
            return Ok(());
        }
        let hits_all = matches!(fault, Fault::Crash | Fault::PowerLoss) && rand::random_ratio(1, 8);
        for host in hosts(self.nodes.len()).filter(|other| hits_all || *other == host) {
            let longest = if matches!(fault, Fault::Restart | Fault::Damage) {
                SECOND
            } else {
                LONGEST
            };
            let until = Instant::now()
                + log_uniform(&mut rand::rng(), SHORTEST, longest)
                    .max(rand::random_range(Duration::ZERO..longest / 3));
            self.inject(fault, host, Some(until), Severity::Any)?;
        }
        Ok(())
    }

    /// Heals all nodes but one, which keeps its faults and gets another.
    pub fn heal_majority(&mut self) -> anyhow::Result<HostId> {
        let fault = self.random_fault(Fault::ALL_SLOW);
        // The victim may not have its replicas back yet, so all others are needed.
        let broken = if self.plan.has_any(Fault::DESTRUCTIVE) {
            self.plan.victim
        } else {
            self.random_node()
        };
        for active in &mut self.active {
            let stays = active.host == broken && !Fault::ALL_SLOW.contains(&active.fault);
            active.until = (!stays).then(Instant::now);
        }
        self.heal_due()?;
        self.inject(fault, broken, None, Severity::Any)?;
        Ok(broken)
    }

    /// Injects the next of [`Plan::lasting`] into a cluster that has no other faults. The second hits another node than
    /// the first, or a leader if all are slow. If it stops that node, the node may come back.
    pub fn inject_lasting(&mut self, fault: Fault) -> anyhow::Result<()> {
        let host = match self.active.first() {
            None => self.random_node(),
            Some(first) if Fault::ALL_SLOW.contains(&first.fault) => self.random_leader(),
            Some(first) => match self.random_node() {
                host if host == first.host => HostId(host.0 % self.nodes.len() + 1),
                host => host,
            },
        };
        let returns =
            !self.active.is_empty() && Fault::STOPPING.contains(&fault) && rand::random::<bool>();
        let until = returns.then(|| Instant::now() + rand::random_range(SHORTEST..LONGEST));
        self.inject(fault, host, until, Severity::Tolerable)
    }

    /// Makes all faults due.
    pub fn end_all(&mut self) {
        for active in &mut self.active {
            active.until = Some(Instant::now());
        }
    }

    fn inject(
        &mut self,
        fault: Fault,
        host: HostId,
        until: Option<Instant>,
        severity: Severity,
    ) -> anyhow::Result<()> {
        // A roll restarts one node at a time.
        if self
            .active
            .iter()
            .any(|it| it.fault == fault && (it.host == host || fault == Fault::Restart))
        {
            return Ok(());
        }
        let active = ActiveFault {
            fault,
            host,
            until,
            links: links::draw(fault, host, self.plan.nodes, severity),
            disks: disks::draw(fault, host, self.plan.nodes, severity),
        };
        tracing::info!("injecting {active}");
        self.break_node(fault, host)?;
        // Another node misses what this one is going to forget.
        if let (Fault::OldDisk, Some(until)) = (fault, until) {
            self.isolate(self.founder_after(host), until);
        }
        if !matches!(
            fault,
            Fault::Handover | Fault::Scale | Fault::Reset | Fault::SlowTask
        ) {
            self.active.push(active);
            self.update_links();
            self.update_disks();
        }
        Ok(())
    }

    fn founder_after(&self, host: HostId) -> HostId {
        HostId(host.0 % self.plan.founders + 1)
    }

    /// Cuts a node off from all others.
    fn isolate(&mut self, host: HostId, until: Instant) {
        let active = ActiveFault {
            fault: Fault::Cut,
            host,
            until: Some(until),
            links: links::isolation(host, self.plan.nodes),
            disks: Vec::new(),
        };
        tracing::info!("injecting {active}");
        self.active.push(active);
        self.update_links();
    }

    /// Does all of a fault but its changes to links and syncs.
    fn break_node(&mut self, fault: Fault, host: HostId) -> anyhow::Result<()> {
        let rng = &mut rand::rng();
        let node = &mut self.nodes[host.0 - 1];
        match fault {
            // The cluster may refuse these requests, or not answer.
            Fault::Handover => drop(tokio::spawn(Admin::at(host).hand_over())),
            Fault::Scale => self.scale(host)?,
            Fault::Reset => os::reset_connections(host),
            // After an orderly stop the records are in RocksDB, where they are damaged before the next start.
            Fault::Restart | Fault::Damage => node.terminate(),
            Fault::Crash => node.kill()?,
            Fault::PowerLoss => {
                os::configure(host, |it| it.has_power = false);
                node.kill()?;
            }
            Fault::LostDisk => {
                node.kill()?;
                // Only once: the next time, a shard might have both of the node's earlier ids among its voters.
                if !self.has_lost_disk {
                    node.replace_disk();
                    self.has_lost_disk = true;
                }
            }
            Fault::OldDisk => {
                node.save_directory()?;
                node.start(self.plan.worker_threads);
            }
            Fault::Freeze => node.freeze(),
            Fault::WrongClock => {
                let (right, error) = (
                    Host::HEALTHY.unix_time,
                    log_uniform(rng, SECOND, 86_400 * SECOND),
                );
                let wrong = pick(rng, [right - error, right + error]);
                os::configure(host, |it| it.unix_time = wrong);
            }
            Fault::LowSpace => os::configure(host, |it| it.free_bytes = os::VOLUME_BYTES / 100),
            Fault::LowMemory => {
                let used = self.plan.memory_bytes() / 100 * rng.random_range(80..=100);
                os::configure(host, |it| it.used_memory = used);
            }
            Fault::Cut
            | Fault::SlowLink
            | Fault::LateRequests
            | Fault::AllLinksSlow
            | Fault::SlowDisk
            | Fault::StalledDisk
            | Fault::AllDisksSlow
            | Fault::SlowTask => {}
        }
        Ok(())
    }

    fn scale(&mut self, host: HostId) -> anyhow::Result<()> {
        let count = self.nodes.len();
        if count < self.plan.nodes {
            self.add_node()?;
        } else if count > self.plan.founders && self.removal.is_none() && rand::random() {
            self.removal = Some(tokio::spawn(admin::remove(HostId(count))));
        } else {
            drop(tokio::spawn(Admin::at(host).drain_or_activate()));
        }
        Ok(())
    }

    fn finish_removal(&mut self) {
        let is_removed = self.removal.as_ref().is_some_and(JoinHandle::is_finished);
        let Some(node) = self.nodes.last_mut().filter(|_| is_removed) else {
            return;
        };
        node.terminate();
        if node.process().is_none() {
            tracing::info!("the removed node joins again");
            node.replace_disk();
            node.start(self.plan.worker_threads);
            self.removal = None;
        }
    }

    /// Heals the faults whose time is over. A restart also waits until its node has stopped.
    pub fn heal_due(&mut self) -> anyhow::Result<()> {
        for node in self.nodes.iter_mut().filter(|node| node.has_stopped()) {
            node.kill()?;
        }
        self.finish_removal();
        let is_due = |it: &mut ActiveFault| {
            let waits = matches!(it.fault, Fault::Restart | Fault::Damage)
                && self.nodes[it.host.0 - 1].is_stopping();
            !waits && it.until.is_some_and(|until| until <= Instant::now())
        };
        for ActiveFault { fault, host, .. } in
            self.active.extract_if(.., is_due).collect::<Vec<_>>()
        {
            tracing::info!(%host, "healing {fault:?}");
            let node = &mut self.nodes[host.0 - 1];
            match fault {
                Fault::Restart
                | Fault::Crash
                | Fault::PowerLoss
                | Fault::Damage
                | Fault::LostDisk => {
                    if node.has_stopped() {
                        node.kill()?;
                    }
                    if fault == Fault::Damage {
                        node.damage()?;
                    }
                    node.start(self.plan.worker_threads);
                }
                Fault::OldDisk => {
                    node.go_back()?;
                    node.start(self.plan.worker_threads);
                    // So it meets the node that lags before the one that remembers.
                    let witness = self.founder_after(self.founder_after(host));
                    self.isolate(witness, Instant::now() + LONGEST / 2);
                }
                Fault::Freeze => node.thaw(),
                Fault::Cut | Fault::SlowLink | Fault::AllLinksSlow | Fault::LateRequests => {
                    self.update_links()
                }
                Fault::WrongClock => {
                    os::configure(host, |it| it.unix_time = Host::HEALTHY.unix_time)
                }
                Fault::SlowDisk | Fault::StalledDisk | Fault::AllDisksSlow => self.update_disks(),
                Fault::LowSpace => {
                    os::configure(host, |it| it.free_bytes = Host::HEALTHY.free_bytes)
                }
                Fault::LowMemory => {
                    os::configure(host, |it| it.used_memory = Host::HEALTHY.used_memory)
                }
                Fault::Handover | Fault::Scale | Fault::Reset | Fault::SlowTask => {}
            }
        }
        Ok(())
    }
}
