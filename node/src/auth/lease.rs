//! How long a node may go by its copy of the users and roles.
//!
//! A linearizable read of the table gives a lease of [`LEASE`], counted on the boot-time clock from when the read was
//! *sent*: the answer may have lain in a socket while the node was paused. A change that takes something away is answered
//! once every node has confirmed it, or all leases of older tables are over.
//!
//! The node reads once a second, and the lease outlasts an election, so an ordinary failover goes unnoticed. If the lease
//! runs out all the same, the number of unanswered reads tells why:
//!
//! - Few: the node was paused, and has had no chance to ask. Everything waits for the next answer, and nothing is refused.
//! - Many: the meta shard is out of reach. New requests get `RIGHTS_NOT_READY`, and open streams stand still, but do not
//!   end. What is [`Urgency::Vital`] goes on by the old table. Otherwise the loss of that one shard would end every
//!   session, and hide the status from those who have to repair it.
//!
//! Invariants: the lease is checked *after* a request or response is in hand, and the rules after the lease. So whatever
//! came about after a change was answered is judged by a table that has the change. A caller that has nothing from the
//! table needs no lease.

use std::{
    sync::atomic::{AtomicU64, Ordering},
    time::Duration,
};

use futures::{Stream, StreamExt as _, stream};
use lockstep_model::rule::{Service, Verb};
use parking_lot::Mutex;
use tokio::sync::watch;

use super::{caller::Caller, declaration::Declaration};
use crate::{
    error::{fault::Fault, reason::Reason},
    process::boot_time::BootTime,
};

/// Longer than an election. Short enough for a change to outwait it within the clients' default timeout of 10 s, even if
/// they have spent a third of that on the silent node. It is no setting, because all nodes must agree on it.
const LEASE: Duration = Duration::from_secs(5);
/// A lease on another node's clock, which may be 5 % slower.
const FOREIGN_LEASE: Duration = Duration::from_millis(5_300);
/// Unanswered reads, one a second, that show the meta shard to be out of reach. A node that keeps running has sent as many
/// before its lease ends, so a keep-alive never waits for that verdict.
const CUT_OFF_AFTER: u32 = 4;

/// Whether something goes on while the meta shard is out of reach.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Urgency {
    /// It needs a lease.
    Ordinary,
    /// It keeps or gives back what a caller holds, or shows the cluster's status.
    Vital,
}

impl Urgency {
    /// That of an operation.
    #[must_use]
    pub fn of(declaration: &Declaration) -> Self {
        let observes = (declaration.service, declaration.verb) == (Service::Cluster, Verb::Read);
        match observes || !declaration.is_paced {
            true => Self::Vital,
            false => Self::Ordinary,
        }
    }
}

/// See the module.
pub(super) struct Lease {
    /// In milliseconds of [`BootTime`].
    until: AtomicU64,
    /// Reads that were sent since the last renewal. It also wakes those who wait for one.
    unanswered: watch::Sender<u32>,
    /// When this node last learnt of a change that may have taken something away.
    reduced_at: Mutex<Option<BootTime>>,
}

impl Default for Lease {
    /// Nobody waits for the first table: the node may not even be in a cluster.
    fn default() -> Self {
        Self {
            until: AtomicU64::new(0),
            unanswered: watch::Sender::new(CUT_OFF_AFTER),
            reduced_at: Mutex::default(),
        }
    }
}

impl Lease {
    pub(super) fn is_valid(&self) -> bool {
        BootTime::now().millis() < self.until.load(Ordering::Acquire)
    }

    fn allows(&self, urgency: Urgency) -> bool {
        self.is_valid() || (urgency == Urgency::Vital && *self.unanswered.borrow() >= CUT_OFF_AFTER)
    }

    /// Notes that the periodic read is due.
    pub(super) fn count_read(&self) {
        self.unanswered
            .send_modify(|count| *count = count.saturating_add(1));
    }

    /// A read that was `sent` then is answered, and its table is in use.
    pub(super) fn renew(&self, sent: BootTime) {
        self.until
            .fetch_max((sent + LEASE).millis(), Ordering::AcqRel);
        if self.is_valid() {
            self.unanswered.send_replace(0);
        }
    }

    pub(super) fn note_reduction(&self) {
        *self.reduced_at.lock() = Some(BootTime::now());
    }

    /// For how long another node may still allow what this node's table has taken away. That node's read was sent before
    /// the change was committed, and so before this node learnt of it.
    pub(super) fn left_to_others(&self) -> Duration {
        let reduced_at = *self.reduced_at.lock();
        reduced_at.map_or(Duration::ZERO, |at| {
            FOREIGN_LEASE.saturating_sub(at.elapsed())
        })
    }

    /// Returns once a node that was paused has renewed the lease, or has tried for some seconds.
    pub(super) async fn tried(&self) {
        self.wait_until(|| self.allows(Urgency::Vital)).await;
    }

    async fn wait_until(&self, condition: impl Fn() -> bool) {
        if condition() {
            return;
        }
        let mut news = self.unanswered.subscribe();
        while !condition() {
            // It cannot fail, because the sender is borrowed.
            let _ = Box::pin(news.changed()).await;
        }
    }
}

/// The refusal of what an old table would decide.
pub(super) fn ran_out() -> Fault {
    let words = "this node cannot reach the meta shard, so its copy of the users may be out of date: try again, or another node";
    Fault::unavailable(Reason::RightsNotReady, words)
}

impl Caller {
    fn has_lease(&self, urgency: Urgency) -> bool {
        self.known().is_none_or(|known| {
            known.gate.lease.allows(urgency)
                || !known.gate.rules.borrow().rests_on_accounts(&known.identity)
        })
    }

    /// Checks that the node's copy of its rights is recent enough.
    ///
    /// # Errors
    /// If not.
    pub fn check_lease(&self, urgency: Urgency) -> Result<(), Fault> {
        self.has_lease(urgency).then_some(()).ok_or_else(ran_out)
    }

    /// Waits until it is. For what is vital that takes some seconds at most. Cancel safe.
    pub async fn leased(&self, urgency: Urgency) {
        if let Some(known) = self.known() {
            let lease = &known.gate.lease;
            lease.wait_until(|| self.has_lease(urgency)).await;
        }
    }

    /// Holds each item of a stream back until [`Self::leased`]. Errors pass at once.
    pub fn while_leased<T, E>(
        self,
        urgency: Urgency,
        items: impl Stream<Item = Result<T, E>> + Unpin,
    ) -> impl Stream<Item = Result<T, E>> {
        let next = stream::unfold((self, items), move |(caller, mut items)| async move {
            let item = items.next().await?;
            if item.is_ok() {
                caller.leased(urgency).await;
            }
            Some((item, (caller, items)))
        });
        next.fuse()
    }
}
