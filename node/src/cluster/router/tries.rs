//! What the tries of one request have shown, and whether there is to be another one.
//!
//! Invariant: nobody is told that nothing was done while an earlier try may have done it.

use lockstep_model::{NodeId, ShardId};

use super::RouteError;
use crate::net::request::{Request, RequestError};

/// See the module.
pub(super) struct Tries {
    shard: ShardId,
    /// Doing it twice is the same as doing it once.
    is_repeatable: bool,
    /// It changes the shard, so that it matters whether it was done.
    is_change: bool,
    /// A try of it may have been done.
    in_doubt: bool,
}

/// What follows from a try that failed.
#[derive(Debug, PartialEq, Eq)]
pub(super) enum Next {
    /// Another one, first of this node if one is named.
    Try(Option<NodeId>),
    GiveUp(RouteError),
}

impl Tries {
    pub(super) fn new(shard: ShardId, request: &Request) -> Self {
        let (is_change, is_repeatable) = match request {
            Request::Query(_) | Request::Body(_) | Request::KeepAlive(_) | Request::AwaitEnd(_) => {
                (false, true)
            }
            Request::Command(command) | Request::Store { command, .. } => {
                (true, command.repeatable())
            }
        };
        Self {
            shard,
            is_repeatable,
            is_change,
            in_doubt: false,
        }
    }

    pub(super) fn failed(&mut self, error: RequestError) -> Next {
        let shard = self.shard;
        let refusal = match error {
            RequestError::NotLeader { leader } => return Next::Try(leader),
            RequestError::Unreachable { .. } => return Next::Try(None),
            RequestError::UnknownOutcome => {
                self.in_doubt |= self.is_change;
                if self.is_repeatable {
                    return Next::Try(None);
                }
                RouteError::UnknownOutcome { shard }
            }
            RequestError::Busy => RouteError::Overloaded { shard },
            RequestError::DiskLow => RouteError::DiskLow { shard },
            RequestError::MemoryLow { users } => RouteError::MemoryLow { shard, users },
            RequestError::OverQuota(refusal) => RouteError::OverQuota(refusal),
            RequestError::NoSession => RouteError::NoSession,
            RequestError::Malformed { what } => RouteError::Incompatible { what },
        };
        Next::GiveUp(self.answer(refusal))
    }

    /// Nobody was found in time who could do it.
    pub(super) fn late(&self) -> RouteError {
        let shard = self.shard;
        self.answer(RouteError::NoLeader { shard })
    }

    /// A refusal says that this try was not done, and nothing of earlier ones.
    fn answer(&self, refusal: RouteError) -> RouteError {
        if self.in_doubt {
            let shard = self.shard;
            return RouteError::UnknownOutcome { shard };
        }
        refusal
    }
}

#[cfg(test)]
mod tests {
    use lockstep_model::{MetaQuery, Query, QueueCommand, queue::id::QueueId};

    use super::*;

    const SHARD: ShardId = ShardId(1);

    fn tries(request: &Request) -> Tries {
        Tries::new(SHARD, request)
    }

    fn change() -> Request {
        let queue = QueueId(1);
        Request::Command(QueueCommand::Remove { queue }.into())
    }

    /// A message would be reported as not stored that is stored.
    #[test]
    fn who_gives_up_after_a_try_of_unknown_outcome_says_so() {
        let unknown = RouteError::UnknownOutcome { shard: SHARD };
        let mut late = tries(&change());
        assert_eq!(late.late(), RouteError::NoLeader { shard: SHARD });
        assert_eq!(late.failed(RequestError::UnknownOutcome), Next::Try(None));
        let leader = None;
        assert_eq!(
            late.failed(RequestError::NotLeader { leader }),
            Next::Try(None)
        );
        assert_eq!(late.late(), unknown);
        let refused = late.failed(RequestError::Busy);
        assert_eq!(refused, Next::GiveUp(unknown));
    }

    #[test]
    fn what_changes_nothing_has_no_outcome() {
        let mut read = tries(&Request::Query(Query::Meta(MetaQuery::Cluster)));
        assert_eq!(read.failed(RequestError::UnknownOutcome), Next::Try(None));
        assert_eq!(read.late(), RouteError::NoLeader { shard: SHARD });
    }
}
