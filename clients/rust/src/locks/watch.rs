//! Watches: who holds what, as it changes.
//!
//! Invariant: each change is reported once, in the order of its shard, even if nodes or connections
//! are lost. Otherwise the watch says that it has missed some, and starts again with the current
//! holders.

mod follow;
mod state;

use std::{collections::BTreeMap, time::SystemTime};

use lockstep_model::{
    id::{ClusterId, FencingToken, LockName, Revision, SessionId, ShardId},
    locks::{change::ChangeKind, mode::Mode},
};
use lockstep_proto::lock::v1::watch_request::Target as WireTarget;
use tokio::{sync::mpsc, task::AbortHandle};

use self::state::{Step, WatchState};
use crate::{client::Client, error::RequestError, placement::Key};

/// Events that wait to be read: those of two of a node's messages. Beyond this the node waits, and
/// at worst reports that history was lost.
const WATCH_QUEUE: usize = 1_024;

/// What is watched.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Target {
    /// One lock.
    Name(String),
    /// All locks with this prefix; all locks if it is empty.
    Prefix(String),
}

/// How far a watch has followed the changes of a shard. Not valid in another cluster, even one that
/// was restored from a backup of this one.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Position {
    /// The cluster.
    pub cluster: ClusterId,
    /// The shard.
    pub shard: ShardId,
    /// The last change.
    pub revision: Revision,
}

/// An event of a watch.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum WatchEvent {
    /// The nodes now belong to another cluster, which was restored from a backup or recovered.
    /// Forget everything; the current holders in its shards follow.
    OtherCluster {
        /// Its id.
        cluster: ClusterId,
    },
    /// The current holders in a shard follow, as changes of kind [`ChangeKind::Present`]: forget
    /// what you knew of its locks. If there are many, later changes of those already told come in
    /// between.
    Began {
        /// The shard.
        shard: ShardId,
        /// True if changes in between are lost.
        history_lost: bool,
    },
    /// A lock's holders have changed.
    Changed(Change),
    /// All current holders in a shard have been reported; from here on every change is.
    Current {
        /// The shard.
        shard: ShardId,
    },
    /// No node serves the watch right now, so what you know may be stale. The watch keeps trying
    /// until [`WatchEvent::Resumed`].
    Interrupted {
        /// The last error, with its node.
        cause: String,
    },
    /// The interruption is over. What was missed follows.
    Resumed,
}

/// A change of a lock's holders.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Change {
    /// The lock's shard.
    pub shard: ShardId,
    /// The number of the change in its shard; for a current holder, that of the latest change.
    pub revision: Revision,
    /// When it happened, by the cluster's clock; for a current holder, roughly when it was
    /// reported.
    pub at: SystemTime,
    /// The lock.
    pub name: String,
    /// What happened to the hold. `None` if the server sent a kind that this version does not know.
    pub kind: Option<ChangeKind>,
    /// The session of the holder.
    pub session: SessionId,
    /// Which of the session's owners.
    pub owner: String,
    /// How it is, or was, held. `None` if the server did not say.
    pub mode: Option<Mode>,
    /// The hold's token.
    pub token: FencingToken,
    /// The latest value of the holder.
    pub value: Vec<u8>,
}

/// A watch; created by [`Client::watch`]. If a node is lost, it continues at another one, until it
/// is dropped.
#[derive(Debug)]
pub struct Watch {
    steps: mpsc::Receiver<Result<Step, RequestError>>,
    /// All of one cluster.
    positions: BTreeMap<ShardId, Position>,
    ended: Option<RequestError>,
    task: AbortHandle,
}

impl Drop for Watch {
    fn drop(&mut self) {
        self.task.abort();
    }
}

impl Client {
    /// Watches who holds a lock, or all locks with a prefix: the current holders first, then every
    /// change. With the [positions](Watch::positions) of an earlier watch of the same target it
    /// continues from there. Must be called within a tokio runtime.
    ///
    /// # Errors
    /// If the name is not valid.
    pub fn watch(
        &self,
        target: Target,
        after: impl IntoIterator<Item = Position>,
    ) -> Result<Watch, RequestError> {
        Watch::start(self.clone(), target, after)
    }
}

impl Watch {
    /// Must be called within a tokio runtime.
    pub(crate) fn start(
        client: Client,
        target: Target,
        after: impl IntoIterator<Item = Position>,
    ) -> Result<Self, RequestError> {
        let (key, target) = match target {
            Target::Name(name) => (Key::Lock(LockName::new(&name)?), WireTarget::Name(name)),
            Target::Prefix(prefix) => (Key::Any, WireTarget::Prefix(prefix)),
        };
        let after = after.into_iter();
        let positions: BTreeMap<_, _> = after.map(|at| (at.shard, at)).collect();
        let (sender, steps) = mpsc::channel(WATCH_QUEUE);
        let state = WatchState::new(positions.values().copied());
        let task = tokio::spawn(follow::run(client, key, target, state, sender));
        Ok(Self {
            steps,
            positions,
            ended: None,
            task: task.abort_handle(),
        })
    }

    /// The next event. Cancel-safe: nothing is missed.
    ///
    /// # Errors
    /// If the cluster refuses the watch, which is then over. If it does not answer, the watch keeps
    /// trying.
    pub async fn next(&mut self) -> Result<WatchEvent, RequestError> {
        loop {
            if let Some(error) = &self.ended {
                return Err(error.clone());
            }
            match self.steps.recv().await {
                Some(Ok(step)) => {
                    if let Some(event) = self.take(step) {
                        return Ok(event);
                    }
                }
                Some(Err(error)) => self.ended = Some(error),
                // The task ends with an error, or with its runtime, which nobody survives.
                None => std::future::pending().await,
            }
        }
    }

    /// How far the events returned by [`Self::next`] have come. Pass this to [`Client::watch`]
    /// later to continue from here. A shard whose current holders are still being reported is not
    /// included.
    #[must_use]
    pub fn positions(&self) -> Vec<Position> {
        self.positions.values().copied().collect()
    }

    fn take(&mut self, step: Step) -> Option<WatchEvent> {
        match step {
            Step::Tell { event, position } => {
                match event {
                    WatchEvent::OtherCluster { .. } => self.positions.clear(),
                    WatchEvent::Began { shard, .. } => {
                        self.positions.remove(&shard);
                    }
                    WatchEvent::Changed(_)
                    | WatchEvent::Current { .. }
                    | WatchEvent::Interrupted { .. }
                    | WatchEvent::Resumed => {}
                }
                self.reach(position);
                Some(event)
            }
            Step::Reach(position) => {
                self.reach(Some(position));
                None
            }
        }
    }

    fn reach(&mut self, position: Option<Position>) {
        self.positions.extend(position.map(|at| (at.shard, at)));
    }
}
