//! Ending the TTLs and delays of messages on time, and keeping expired values out of scans.
//!
//! Invariant: a query about queues sees no TTL or delay that was over when it came.

use lockstep_model::{Answer, Command, Machine, Query, ShardTime};

use super::Replica;
use crate::net::request::RequestError;

impl Replica {
    /// Ends the TTLs and delays that are over now. Takes no log entry if there are none.
    ///
    /// # Errors
    /// If this replica does not lead.
    pub async fn end_timers(&self) -> Result<(), RequestError> {
        let now = self.time.now();
        while let Some(due) = self.machine.read_with(next_timer).await
            && due <= now
            && let Some(advance) = self.time.advance()
        {
            self.proposer.propose(Command::Clock(advance)).await?;
        }
        Ok(())
    }

    /// Brings the state up to the present, as far as a query depends on the time.
    pub(super) async fn prepare_for(&self, query: &Query) -> Result<(), RequestError> {
        match query {
            Query::Queue(_) | Query::Cache(_) | Query::Backup(_) if !self.time.is_synced() => {
                Err(RequestError::NotLeader { leader: None })
            }
            Query::Queue(_) | Query::Backup(_) => self.end_timers().await,
            Query::Cache(_) | Query::Session(_) | Query::Lock(_) | Query::Meta(_) => Ok(()),
        }
    }

    /// Answers a query from the state, at the present time.
    pub(super) async fn answer(&self, query: &Query) -> Answer {
        let answer = |machine: &Machine| {
            if let (Machine::Data(shard), Query::Cache(query)) = (machine, query) {
                return Answer::Cache(shard.cache().query_at(query, self.time.now()));
            }
            machine.query(query)
        };
        self.machine.read_with(answer).await
    }

    /// When the next TTL or delay of a message is over.
    #[must_use]
    pub fn next_timer(&self) -> Option<ShardTime> {
        next_timer(&self.machine.read())
    }
}

fn next_timer(machine: &Machine) -> Option<ShardTime> {
    match machine {
        Machine::Data(shard) => shard.next_timer_in_queues(),
        Machine::Meta(_) => None,
    }
}
