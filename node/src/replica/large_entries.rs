//! Admits a large log entry only if the node has memory for its temporary copies.
//!
//! Followers make fewer copies than the leader and hold the same state, so the leader's memory stands for theirs.
//!
//! Invariant: an entry of up to [`LARGE_BYTES`] neither waits nor is refused here.

use std::time::Duration;

use bytes::Bytes;
use lockstep_model::{Command, Reply};
use openraft::async_runtime::WatchReceiver as _;
use tokio::time::sleep;

use super::{Replica, proposer::Proposer};
use crate::{
    net::request::RequestError,
    process::memory::{Loan, Shortage},
    raft::batch_bytes::LARGE_BYTES,
};

/// The copies of an admitted entry, apart from one message for each follower: the entry, its record, and the journal's frame.
const LOCAL_COPIES: usize = 3;
/// How often a piece of a restore asks for memory again.
const PAUSE: Duration = Duration::from_millis(50);

impl Replica {
    /// Reserves memory for an entry of so many bytes, to be held until it is applied. A small one needs none.
    ///
    /// # Errors
    /// If it does not fit.
    pub fn reserve_entry(&self, bytes: usize) -> Result<Option<Loan>, Shortage> {
        let cost = self.cost_of_entry(bytes);
        cost.map(|cost| self.memory.borrow(cost)).transpose()
    }

    /// Proposes a write that the node of its client has admitted, and that cannot be refused any more.
    ///
    /// # Errors
    /// As [`Proposer::store`]. It is also busy while a large write has to wait for its turn.
    pub async fn store_accepted(
        &self,
        proposer: &Proposer,
        command: Command,
        bodies: Vec<Bytes>,
    ) -> Result<Reply, RequestError> {
        let cost = self.cost_of_entry(bodies.iter().map(Bytes::len).sum());
        let loan = cost.map(|cost| self.memory.borrow_anyway(cost).ok_or(RequestError::Busy));
        let _loan = loan.transpose()?;
        proposer.store(command, bodies).await
    }

    fn cost_of_entry(&self, bytes: usize) -> Option<usize> {
        if bytes <= LARGE_BYTES {
            return None;
        }
        let metrics = self.raft.metrics();
        let metrics = metrics.borrow_watched();
        let members = metrics.membership_config.membership().nodes().count();
        Some(bytes * (LOCAL_COPIES + members.saturating_sub(1)))
    }

    /// Proposes a command with its bodies, if there is memory for them.
    pub(super) async fn store(
        &self,
        command: Command,
        bodies: Vec<Bytes>,
    ) -> Result<Reply, RequestError> {
        let bytes: usize = bodies.iter().map(Bytes::len).sum();
        // A publish that waited here would be overtaken by later ones.
        let may_wait = matches!(command, Command::Restore(_));
        let _reserved = loop {
            match self.reserve_entry(bytes) {
                Ok(reserved) => break reserved,
                Err(Shortage::Passing) if may_wait => {}
                Err(Shortage::Passing) => return Err(RequestError::Busy),
                Err(Shortage::Lasting) => {
                    let users = String::new();
                    return Err(RequestError::MemoryLow { users });
                }
            }
            sleep(PAUSE).await;
        };
        self.proposer.store(command, bodies).await
    }
}
