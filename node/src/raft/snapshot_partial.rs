//! Snapshots that have arrived only in part.
//!
//! Invariants: what is kept is the beginning of a snapshot, verified piece by piece. Only the
//! latest call adds to it. A shard has at most one, and all those of a node have at most
//! [`MAX_SNAPSHOT_BYTES`] together, unless there is only one. An interrupted one is forgotten after [`LIFE`].

use std::{
    collections::BTreeMap,
    sync::{Arc, Weak},
    time::{Duration, Instant},
};

use bytes::Bytes;
use lockstep_model::ShardId;
use lockstep_proto::raft::v1 as pb;
use parking_lot::Mutex;
use tokio::time::sleep;
use tonic::Status;

/// Most bytes of all incoming snapshots together, because they are held in memory until complete. A larger one is
/// received alone: its shard could not be moved or repaired otherwise.
pub const MAX_SNAPSHOT_BYTES: u64 = 4 << 30;
/// How long the beginning of an interrupted snapshot is kept: longer than a reconnection or an
/// election takes.
pub const LIFE: Duration = Duration::from_secs(60);

/// The beginnings of snapshots that this node has.
pub struct Partials {
    state: Mutex<State>,
    life: Duration,
}

#[derive(Default)]
struct State {
    partials: BTreeMap<ShardId, Partial>,
    /// Numbers the calls.
    calls: u64,
}

struct Partial {
    identity: Identity,
    data: Vec<u8>,
    /// The number of the call that adds to it.
    call: u64,
    /// When that call ended.
    broken_off: Option<Instant>,
}

/// What identifies a snapshot.
#[derive(Clone, Debug, PartialEq)]
struct Identity {
    last_log_id: Option<pb::LogId>,
    membership_log_id: Option<pb::LogId>,
    total_bytes: u64,
    checksum: u32,
}

impl Identity {
    const fn of(head: &pb::SnapshotHead) -> Self {
        Self {
            last_log_id: head.last_log_id,
            membership_log_id: head.membership_log_id,
            total_bytes: head.total_bytes,
            checksum: head.checksum,
        }
    }
}

fn taken_over() -> Status {
    Status::aborted("another transfer has taken over")
}

impl Partials {
    /// Starts empty; interrupted snapshots are kept for this long.
    #[must_use]
    pub fn new(life: Duration) -> Self {
        Self {
            state: Mutex::default(),
            life,
        }
    }

    /// How much of a snapshot is here.
    #[must_use]
    pub fn offset(&self, shard: ShardId, head: &pb::SnapshotHead) -> u64 {
        let state = self.state.lock();
        let partial = state.partials.get(&shard);
        let same = partial.filter(|partial| partial.identity == Identity::of(head));
        same.map_or(0, |partial| partial.data.len() as u64)
    }

    /// Resumes a snapshot at the head's offset, or starts it over. Any earlier call that was adding
    /// to the shard's snapshot stops.
    ///
    /// # Errors
    /// If the bytes before the offset are missing, or there is not enough memory.
    pub fn begin(
        self: &Arc<Self>,
        shard: ShardId,
        head: &pb::SnapshotHead,
    ) -> Result<Receiving, Status> {
        let mut state = self.state.lock();
        state.calls += 1;
        let call = state.calls;
        let identity = Identity::of(head);
        match state.partials.get_mut(&shard) {
            Some(partial) if partial.identity == identity && head.offset > 0 => {
                let kept = partial.data.len();
                let offset = usize::try_from(head.offset).ok();
                let Some(offset) = offset.filter(|offset| *offset <= kept) else {
                    return Err(missing(head.offset, kept));
                };
                partial.data.truncate(offset);
                partial.call = call;
                partial.broken_off = None;
            }
            Some(_) | None if head.offset > 0 => return Err(missing(head.offset, 0)),
            Some(_) | None => {
                state.partials.remove(&shard);
                let data = state.room(head.total_bytes)?;
                let partial = Partial {
                    identity,
                    data,
                    call,
                    broken_off: None,
                };
                state.partials.insert(shard, partial);
            }
        }
        Ok(Receiving {
            partials: Arc::clone(self),
            shard,
            call,
        })
    }

    /// Forgets the remains of a call, unless another one has resumed it.
    fn forget(&self, shard: ShardId, call: u64) {
        let mut state = self.state.lock();
        let partial = state.partials.get(&shard);
        if partial.is_some_and(|partial| partial.call == call) {
            state.partials.remove(&shard);
            tracing::info!(%shard, "the rest of a snapshot did not arrive: discarding its beginning");
        }
    }
}

fn missing(offset: u64, kept: usize) -> Status {
    Status::aborted(format!(
        "{kept} bytes of the snapshot are here: its transfer cannot go on at {offset}"
    ))
}

impl State {
    /// Reserves memory for a snapshot. If there is not enough, interrupted ones are dropped, oldest
    /// first.
    fn room(&mut self, bytes: u64) -> Result<Vec<u8>, Status> {
        let full = || Status::resource_exhausted("no room for one more snapshot: try again later");
        loop {
            let others = self.partials.values();
            let taken: u64 = others.map(|partial| partial.identity.total_bytes).sum();
            if self.partials.is_empty() || taken.saturating_add(bytes) <= MAX_SNAPSHOT_BYTES {
                break;
            }
            let broken = self.partials.iter().filter_map(|(shard, partial)| {
                let broken_off = partial.broken_off?;
                Some((broken_off, *shard))
            });
            let (_, oldest) = broken.min().ok_or_else(full)?;
            self.partials.remove(&oldest);
        }
        let mut data = Vec::new();
        let capacity = usize::try_from(bytes).map_err(|_| full())?;
        data.try_reserve_exact(capacity).map_err(|_| full())?;
        Ok(data)
    }
}

/// The right to add to what a shard has of a snapshot, until another call takes it over.
pub struct Receiving {
    partials: Arc<Partials>,
    shard: ShardId,
    call: u64,
}

impl Receiving {
    /// Adds a chunk.
    ///
    /// # Errors
    /// If it is out of order or damaged, or another transfer has taken over.
    pub fn add(&self, chunk: &pb::SnapshotChunk) -> Result<(), Status> {
        let intact = crc32fast::hash(&chunk.data) == chunk.crc && !chunk.data.is_empty();
        let mut state = self.partials.state.lock();
        let partial = state.partials.get_mut(&self.shard);
        let partial = partial
            .filter(|partial| partial.call == self.call)
            .ok_or_else(taken_over)?;
        let in_order = chunk.offset == partial.data.len() as u64;
        let end = chunk.offset.saturating_add(chunk.data.len() as u64);
        if !intact || !in_order || end > partial.identity.total_bytes {
            return Err(Status::data_loss(format!(
                "the chunk at {} is damaged or out of order",
                chunk.offset
            )));
        }
        partial.data.extend_from_slice(&chunk.data);
        Ok(())
    }

    /// True once everything has arrived.
    ///
    /// # Errors
    /// If another transfer has taken over.
    pub fn is_whole(&self) -> Result<bool, Status> {
        let state = self.partials.state.lock();
        let partial = state.partials.get(&self.shard);
        partial
            .filter(|partial| partial.call == self.call)
            .map(|partial| partial.data.len() as u64 == partial.identity.total_bytes)
            .ok_or_else(taken_over)
    }

    /// Returns the complete snapshot.
    ///
    /// # Errors
    /// If another transfer has taken over.
    pub fn finish(self) -> Result<Bytes, Status> {
        let mut state = self.partials.state.lock();
        let partial = state.partials.get(&self.shard);
        if partial.is_none_or(|partial| partial.call != self.call) {
            return Err(taken_over());
        }
        let partial = state.partials.remove(&self.shard);
        Ok(partial
            .map(|partial| partial.data.into())
            .unwrap_or_default())
    }
}

impl Drop for Receiving {
    fn drop(&mut self) {
        let (shard, call) = (self.shard, self.call);
        {
            let mut state = self.partials.state.lock();
            let partial = state.partials.get_mut(&shard);
            let Some(partial) = partial.filter(|partial| partial.call == call) else {
                return;
            };
            partial.broken_off = Some(Instant::now());
        }
        let partials: Weak<Partials> = Arc::downgrade(&self.partials);
        let life = self.partials.life;
        tokio::spawn(async move {
            sleep(life).await;
            if let Some(partials) = partials.upgrade() {
                partials.forget(shard, call);
            }
        });
    }
}

#[cfg(test)]
mod tests;
