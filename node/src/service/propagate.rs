//! Telling shards what people have defined by name.
//!
//! Invariant: a change reaches every shard that needs it, even if the node that made it dies: the meta shard remembers
//! until all have it, and its leader goes on telling them.

use std::{collections::BTreeSet, sync::Arc, time::Duration};

use lockstep_model::{Answer, Machine, MetaAnswer, MetaQuery, Query, ShardId};
use tokio_util::sync::CancellationToken;

use crate::{cluster::router::Router, error::fault::Fault};

/// How often the meta shard's leader looks for changes that some shard has not heard of.
const PERIOD: Duration = Duration::from_secs(1);
/// Changes that are told in one round.
pub const MAX_AT_ONCE: u32 = 100;

/// A change that not every shard is known to have heard of.
pub trait Told: Sized + Send + Sync {
    /// What tells it from an earlier change of the same thing.
    type Key: Ord + Send + Sync;

    /// What the meta shard is asked for them.
    const QUESTION: MetaQuery;

    /// Those in its answer.
    fn of(answer: MetaAnswer) -> Vec<Self>;

    /// See [`Told::Key`].
    fn key(&self) -> Self::Key;

    /// Tells all shards, and then the meta shard that they have heard.
    fn tell(&self, router: &Router) -> impl Future<Output = Result<(), Fault>> + Send;
}

/// Finishes what other nodes have begun, while this one leads the meta shard, until cancelled.
pub async fn keep_telling<T: Told>(router: Arc<Router>, stop: CancellationToken) {
    let mut ticks = router.ticks.every(PERIOD);
    // A change is left to the node that made it for one round.
    let mut seen = BTreeSet::new();
    loop {
        tokio::select! {
            _ = ticks.tick() => {}
            () = stop.cancelled() => return,
        }
        let untold = untold::<T>(&router);
        for change in untold.iter().filter(|change| seen.contains(&change.key())) {
            if let Err(fault) = change.tell(&router).await {
                tracing::debug!(fault.message, "not every shard knows of a definition yet");
            }
        }
        seen = untold.iter().map(T::key).collect();
    }
}

/// Changes that some shard has not heard of, if this node leads the meta shard.
fn untold<T: Told>(router: &Router) -> Vec<T> {
    let Some(replica) = router
        .replica(ShardId::META)
        .filter(|meta| meta.is_followed())
    else {
        return Vec::new();
    };
    let answer = match &*replica.machine.read() {
        Machine::Meta(meta) => meta.query(&Query::Meta(T::QUESTION)),
        Machine::Data(_) => return Vec::new(),
    };
    let Answer::Meta(answer) = answer else {
        return Vec::new();
    };
    T::of(answer)
}
