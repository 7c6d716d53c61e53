//! Ending the TTLs and delays of messages on time.
//!
//! Invariant: from cluster version 3 on, a query about queues sees no TTL or delay that was over when it came.

use lockstep_model::{Command, Machine, Query, ShardTime};

use super::Replica;
use crate::request::RequestError;

impl Replica {
    /// Ends the TTLs and delays that are over now. Takes no log entry if there are none.
    ///
    /// # Errors
    /// If this replica does not lead.
    pub async fn end_timers(&self) -> Result<(), RequestError> {
        let now = self.time.now();
        while self.next_timer().is_some_and(|due| due <= now)
            && let Some(advance) = self.time.advance()
        {
            self.proposer.propose(Command::Clock(advance)).await?;
        }
        Ok(())
    }

    /// Brings the state up to the present, as far as a query depends on the time.
    pub(super) async fn prepare_for(&self, query: &Query) -> Result<(), RequestError> {
        match query {
            Query::Queue(_) | Query::Cache(_) if !self.time.is_synced() => {
                Err(RequestError::NotLeader { leader: None })
            }
            Query::Queue(_) => self.end_timers().await,
            Query::Cache(_) | Query::Session(_) | Query::Lock(_) | Query::Meta(_) => Ok(()),
        }
    }

    fn next_timer(&self) -> Option<ShardTime> {
        match &*self.machine.read() {
            Machine::Data(shard) => shard.next_timer_in_queues(),
            Machine::Meta(_) => None,
        }
    }
}
