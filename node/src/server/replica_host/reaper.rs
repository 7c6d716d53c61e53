//! Releases ended sessions in the other shards that they used.
//!
//! Invariants: the home keeps an ended session until every shard that it touched has confirmed the
//! release. The release is idempotent, and the home's leader repeats it until then. Each shard is
//! told separately, so one that does not answer holds up none of the others.

use std::{
    collections::BTreeSet,
    sync::{Arc, Weak},
};

use futures::{StreamExt as _, stream};
use lockstep_model::{Command, Machine, Reply, SessionCommand, ShardId, kernel::EndingSession};
use parking_lot::Mutex;

use crate::{
    cluster::router::Router,
    net::request::{Request, Response},
    replica::Replica,
};

/// Concurrent releases by one home.
const MAX_AT_ONCE: usize = 64;
/// Releases that one home starts per round; the rest follow in the next.
const MAX_PER_ROUND: usize = 1_024;

/// The releasing side of one home.
pub struct Reaper {
    replica: Arc<Replica>,
    router: Arc<Router>,
    /// The shards of which a round is under way.
    busy: Arc<Mutex<BTreeSet<ShardId>>>,
}

impl Reaper {
    /// Idle until woken.
    #[must_use]
    pub fn new(replica: Arc<Replica>, router: Arc<Router>) -> Self {
        Self {
            replica,
            router,
            busy: Arc::default(),
        }
    }

    /// Starts a round for each shard that has something to release and no round in progress.
    pub fn wake(&self) {
        let busy = self.busy.lock().clone();
        let due = match &*self.replica.machine.read() {
            Machine::Data(shard) => shard.releases(&busy, MAX_PER_ROUND),
            Machine::Meta(_) => Vec::new(),
        };
        for (shard, sessions) in due {
            self.busy.lock().insert(shard);
            let round = Round {
                shard,
                busy: Arc::downgrade(&self.busy),
            };
            let (replica, router) = (Arc::clone(&self.replica), Arc::clone(&self.router));
            tokio::spawn(async move {
                let released = stream::iter(sessions)
                    .map(|session| release(&replica, &router, session, shard))
                    .buffer_unordered(MAX_AT_ONCE)
                    .fold(false, async |any, done| any || done)
                    .await;
                drop(round);
                // There may be more; failed releases are repeated at the next tick.
                if released {
                    replica.clock.changed.notify_one();
                }
            });
        }
    }
}

/// A round that is under way.
struct Round {
    shard: ShardId,
    busy: Weak<Mutex<BTreeSet<ShardId>>>,
}

impl Drop for Round {
    fn drop(&mut self) {
        if let Some(busy) = self.busy.upgrade() {
            busy.lock().remove(&self.shard);
        }
    }
}

/// True if the home has recorded it.
async fn release(replica: &Replica, router: &Router, ended: EndingSession, shard: ShardId) -> bool {
    let EndingSession {
        session,
        reason,
        touch,
        shards: _,
    } = ended;
    let detach = Command::Session(SessionCommand::Detach {
        session,
        reason,
        touch,
    });
    match router.execute(shard, &Request::Command(detach)).await {
        Ok(Response::Reply(Reply::Done)) => {
            let released = Command::Session(SessionCommand::ShardReleased { session, shard });
            match replica.execute(Request::Command(released)).await {
                Ok(_) => return true,
                Err(error) => {
                    tracing::debug!(%session, %shard, %error, "release not recorded; retrying");
                }
            }
        }
        Ok(other) => tracing::error!(%session, %shard, ?other, "a release was refused"),
        Err(error) => tracing::debug!(%session, %shard, %error, "release not done; it comes again"),
    }
    false
}
