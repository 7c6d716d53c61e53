//! Holds transactions to the limit of their namespace: the runner takes credit as an agent does.
//!
//! Invariant: bytes count as held from when the home grants them until they are committed, or given back.

use std::sync::Arc;

use lockstep_model::{
    NodeId,
    cache::{
        id::{AgentId, NamespaceId},
        quota::{Credit, Report},
    },
};
use parking_lot::Mutex;

use crate::service::cache::coherence::home::ShardHome;

/// The runner in a home's ledger. No node has this id.
const RUNNER: AgentId = AgentId {
    node: NodeId(u64::MAX),
    incarnation: 0,
};

/// What a runner holds and wants.
pub(super) struct Account {
    namespace: NamespaceId,
    report: Mutex<Report>,
}

/// The credit of one transaction. It goes back when this is dropped.
pub(super) struct Budget {
    account: Arc<Account>,
    home: Arc<ShardHome>,
    granted: u64,
    spent: u64,
}

/// Why there is no credit.
#[derive(Clone, Copy, Debug)]
pub(super) enum Short {
    /// Others hold it, or keys are yet to be evicted.
    ForNow,
    /// What is committed leaves no room.
    Full,
}

impl Account {
    pub(super) fn new(namespace: NamespaceId) -> Arc<Self> {
        let report = Mutex::default();
        Arc::new(Self { namespace, report })
    }

    /// Begins a transaction. Programs that found no room before ask again.
    pub(super) fn open(self: &Arc<Self>, home: &Arc<ShardHome>) -> Budget {
        self.report.lock().wanted = 0;
        Budget {
            account: Arc::clone(self),
            home: Arc::clone(home),
            granted: 0,
            spent: 0,
        }
    }
}

impl Budget {
    pub(super) fn spend(&mut self, bytes: u64) -> Result<(), Short> {
        let needed = (self.spent + bytes).saturating_sub(self.granted);
        if needed > 0 {
            let mut report = self.account.report.lock();
            let credit = self.tell(Report {
                needed,
                wanted: report.wanted + needed,
                ..*report
            });
            report.held += credit.granted;
            self.granted += credit.granted;
            if credit.granted < needed {
                if credit.free.is_some_and(|free| bytes > free) {
                    return Err(Short::Full);
                }
                report.wanted += needed;
                return Err(Short::ForNow);
            }
        }
        self.spent += bytes;
        Ok(())
    }

    /// Gives back what is not spent.
    pub(super) fn close(&mut self) {
        let mut report = self.account.report.lock();
        report.held -= self.granted - self.spent;
        self.granted = self.spent;
        self.tell(*report);
    }

    fn tell(&self, report: Report) -> Credit {
        self.home
            .grant_credit(RUNNER, self.account.namespace, report)
    }
}

impl Drop for Budget {
    fn drop(&mut self) {
        self.spent = 0;
        self.close();
    }
}
