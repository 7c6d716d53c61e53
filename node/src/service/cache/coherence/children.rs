//! The near caches that borrow from this node's agent, and the ways to them.
//!
//! Invariant: each hears what the lender decides, in the order of the decisions. This lock is taken last: after a
//! segment's, and after a lease's.

use std::{collections::HashMap, time::Duration};

use lockstep_model::cache::{
    id::ChildId,
    lender::{Lender, News, StillLent},
};
use parking_lot::Mutex;
use tokio::{sync::mpsc, time::sleep};

use super::now;

/// How often to look whether all copies of a shard are back: a new lease begins so much later.
const LOOK_AGAIN: Duration = Duration::from_millis(10);

/// See the module.
#[derive(Default)]
pub struct Children {
    state: Mutex<State>,
}

#[derive(Default)]
struct State {
    lender: Lender,
    /// Each holds at most the answers to one request and a recall for each loan: a stream reads no request while
    /// news waits.
    ways: HashMap<ChildId, mpsc::UnboundedSender<News>>,
    recalls: u64,
}

/// What is lent, for metrics.
#[derive(Clone, Copy, Debug)]
pub struct Lending {
    /// Near caches that are connected.
    pub children: u64,
    /// Copies that they have.
    pub copies: u64,
    /// Copies that were recalled, since the start.
    pub recalls: u64,
}

impl Children {
    /// A new child, and what it is told. None if there are too many.
    pub fn adopt(&self) -> Option<(ChildId, mpsc::UnboundedReceiver<News>)> {
        let mut state = self.state.lock();
        let child = state.lender.adopt()?;
        let (way, news) = mpsc::unbounded_channel();
        state.ways.insert(child, way);
        Some((child, news))
    }

    /// Forgets a child whose stream has ended, once its lease is over.
    pub async fn forget(&self, child: ChildId) {
        self.state.lock().ways.remove(&child);
        self.outwait(|lender| lender.forget(now(), child)).await;
    }

    /// Lets the lender decide, and tells the children.
    pub fn decide<T>(&self, decision: impl FnOnce(&mut Lender) -> T) -> T {
        let mut state = self.state.lock();
        let decided = decision(&mut state.lender);
        for (child, news) in state.lender.news() {
            state.recalls += u64::from(matches!(news, News::Recalled(..)));
            if let Some(way) = state.ways.get(&child) {
                // Where the stream has ended, the lease runs out.
                let _ = way.send(news);
            }
        }
        decided
    }

    /// Repeats a decision until no copy is in its way: for a child's lease at most.
    pub async fn outwait(&self, decision: impl Fn(&mut Lender) -> Result<(), StillLent>) {
        while self.decide(&decision).is_err() {
            sleep(LOOK_AGAIN).await;
        }
    }

    /// What is lent now.
    pub fn lending(&self) -> Lending {
        let state = self.state.lock();
        Lending {
            children: state.ways.len() as u64,
            copies: state.lender.loans() as u64,
            recalls: state.recalls,
        }
    }
}
