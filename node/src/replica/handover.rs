//! Hands the leadership of this node's shards to other nodes, and waits for the outcome.
//!
//! Invariant: this takes a bounded time, also on a stalled disk; what nobody takes over in time is left to an election.

use std::{sync::Arc, time::Duration};

use futures::future::join_all;
use lockstep_model::{NodeId, ShardId};
use parking_lot::Mutex;
use tokio::time::timeout;

use super::Replica;
use crate::{net::directory::Directory, process::boot_time::BootTime};

/// The term of the last leader that a replica has seen hand over, and when that began.
#[derive(Debug, Default)]
pub struct LastHandover(Mutex<Option<(u64, BootTime)>>);

impl LastHandover {
    /// The leader of a term hands over. Only its first attempt counts, so repeating it cannot put off an election.
    pub fn begins(&self, term: u64, now: BootTime) {
        let mut last = self.0.lock();
        if last.is_none_or(|(earlier, _)| earlier < term) {
            *last = Some((term, now));
        }
    }

    /// When the leader of a term began to hand over, if it has.
    #[must_use]
    pub fn began_in(&self, term: u64) -> Option<BootTime> {
        let (last, began) = (*self.0.lock())?;
        (last == term).then_some(began)
    }
}

/// The result of a hand-over.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct HandedOver {
    /// Other nodes lead these now.
    pub transferred: Vec<ShardId>,
    /// No node took these over in time.
    pub kept: Vec<ShardId>,
}

/// Hands each leading replica's shard to its successor. One without a successor is kept, and so is one that takes
/// longer than `limit`.
pub async fn hand_over(
    directory: &Directory,
    moves: &[(Arc<Replica>, Option<NodeId>)],
    limit: Duration,
) -> HandedOver {
    let outcomes = moves.iter().map(|(replica, to)| async move {
        let is_transferred = match to {
            Some(to) => hand_over_one(directory, replica, *to, limit).await,
            None => false,
        };
        (replica.shard, is_transferred)
    });
    let mut done = HandedOver::default();
    for (shard, is_transferred) in join_all(outcomes).await {
        match is_transferred {
            true => done.transferred.push(shard),
            false => done.kept.push(shard),
        }
    }
    done
}

/// Whether another node leads now.
async fn hand_over_one(
    directory: &Directory,
    replica: &Replica,
    to: NodeId,
    limit: Duration,
) -> bool {
    let shard = replica.shard;
    let followed = async {
        // The directory hears it from peers too; the replica only once its disk has the new vote.
        let mut leader = directory.watch_leader(shard)?;
        if let Err(fatal) = replica.hand_over(to).await {
            tracing::warn!(%shard, %fatal, "cannot hand over leadership");
            return None;
        }
        let other = leader.wait_for(|leader| leader.is_some_and(|node| node != directory.me));
        *other.await.ok()?
    };
    let leader = timeout(limit, followed).await.ok().flatten();
    match leader {
        Some(leader) => tracing::info!(%shard, to = leader.0, "leadership handed over"),
        None => tracing::warn!(%shard, "no node took over leadership in time"),
    }
    leader.is_some()
}
