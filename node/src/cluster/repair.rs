//! Repairs the damage that readers and the scrub find on this node's disk.
//!
//! | damaged | repair |
//! |---|---|
//! | a log entry, with its bodies | it is fetched from a peer (`entries`) |
//! | the snapshot of an open replica | a new one is built from memory |
//! | a replica that cannot be opened, or has diverged | it is emptied, and its leader sends it everything (`rebuild`) |
//! | one of RocksDB's tables | it is written again, once what it hides has been fetched |
//! | the end of the journal | a new segment is begun, and the database flushed |
//!
//! Invariants: nothing that can still be read is deleted unless a majority has it elsewhere. What cannot be repaired
//! stays listed, which keeps the node unhealthy, and is tried again.

mod entries;
mod rebuild;

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
    time::{Duration, Instant},
};

use futures::future::join_all;
use lockstep_model::{NodeId, ShardId};
use openraft::async_runtime::WatchReceiver as _;
use tokio::time::sleep;
use tokio_util::sync::CancellationToken;
use tonic::Status;

use self::entries::Fetched;
pub use self::{
    entries::serve_entry,
    rebuild::{rebuild, serve_rebuild, vouched_reach},
};
use super::router::Router;
use crate::{
    net::peer::PeerClient,
    replica::Replica,
    storage::{CorruptRecord, LocalReplicas, Problem, RecordId, Storage, TableError},
};

/// The pause before damage that is left is looked at again, unless more is found.
const RETRY: Duration = Duration::from_secs(1);
/// The pause between two snapshots of a shard that are built for a repair: each encodes the whole state.
const SNAPSHOT_RETRY: Duration = Duration::from_secs(5);
/// The same while no replica has a good copy of a purged entry. Only a snapshot shows that its bodies were deleted.
const LOST_RETRY: Duration = Duration::from_secs(30);
/// Records that are repaired at once. One damaged block can hide thousands of entries, whose copies then share syncs.
const RECORDS_AT_ONCE: usize = 32;
/// After a failed attempt at tables, which reads much, the pause is so many times as long as the attempt.
const TABLE_BACKOFF: u32 = 4;
/// After so many attempts in a row at a table that RocksDB does not delete, its whole column family is replaced.
const ATTEMPTS_AT_RANGE: u32 = 3;

/// What to do about a closed replica that waits for its shard.
const LAST_RESORT: &str = "If it never will, stop all nodes and run `lockstepctl recover` with all their directories, \
                           damaged ones too: it takes each entry from a good copy";

/// Repairs until cancelled.
pub async fn run(router: Arc<Router>, storage: Arc<Storage>, stop: CancellationToken) {
    let mut changes = storage.watch_damage();
    let mut repair = Repair {
        router,
        storage,
        tried: BTreeMap::new(),
        renewed: BTreeMap::new(),
        tables_due: Instant::now(),
        tables_in_use: 0,
        logged: BTreeMap::new(),
    };
    let rounds = async {
        loop {
            changes.mark_unchanged();
            repair.round().await;
            tokio::select! {
                _ = changes.changed() => {}
                () = sleep(RETRY) => {}
            }
        }
    };
    stop.run_until_cancelled(Box::pin(rounds)).await;
}

/// What is remembered from round to round: something for each shard, and for each record on the list.
struct Repair {
    router: Arc<Router>,
    storage: Arc<Storage>,
    /// When each record was last tried, so that new damage does not wait behind old.
    tried: BTreeMap<RecordId, Instant>,
    /// When a snapshot was last asked for.
    renewed: BTreeMap<ShardId, Instant>,
    tables_due: Instant,
    tables_in_use: u32,
    /// Why a shard's repair, or that of the node's files, has last failed. Each cause is logged once.
    logged: BTreeMap<Option<ShardId>, String>,
}

/// What a shard needs beside copies of entries.
#[derive(Clone, Copy, Debug, Default)]
struct Needs {
    /// A new snapshot; for a closed replica, a rebuild.
    snapshot: bool,
    /// The log is to be purged up to here.
    purge: Option<u64>,
}

impl Needs {
    fn add(&mut self, more: Self) {
        self.snapshot |= more.snapshot;
        self.purge = self.purge.max(more.purge);
    }
}

/// What came of one attempt at a record.
struct Attempt {
    shard: ShardId,
    corrupt: CorruptRecord,
    needs: Needs,
    /// A good copy was written.
    is_restored: bool,
    failure: Option<String>,
}

impl Repair {
    async fn round(&mut self) {
        let mut found = self.storage.corruptions();
        let listed: BTreeSet<_> = found.iter().map(|it| it.record.clone()).collect();
        self.tried
            .retain(|record, at| listed.contains(record) && at.elapsed() < RETRY);
        if found.is_empty() {
            return self.logged.clear();
        }
        found.retain(|corrupt| !self.tried.contains_key(&corrupt.record));
        let mut needs = BTreeMap::<ShardId, Needs>::new();
        // A restored entry may have been in the segment that a restart would replay.
        let mut is_journal_suspect = listed.contains(&RecordId::Journal);
        for some in found.chunks(RECORDS_AT_ONCE) {
            let mut attempts = Vec::new();
            for corrupt in some {
                if let Some(shard) = corrupt.shard() {
                    attempts.push(self.repair_record(shard, corrupt));
                }
            }
            let attempts = join_all(attempts).await;
            for Attempt {
                shard,
                corrupt,
                needs: more,
                is_restored,
                failure,
            } in attempts
            {
                needs.entry(shard).or_default().add(more);
                is_journal_suspect |= is_restored && !matches!(corrupt.problem, Problem::Engine(_));
                self.tried.insert(corrupt.record, Instant::now());
                self.log(Some(shard), failure.map_or(Ok(()), Err));
            }
        }
        for (shard, needs) in needs {
            match self.router.replica(shard) {
                Some(replica) => self.relieve(&replica, needs),
                None if needs.snapshot => {
                    let rebuilt = rebuild(&self.router, &self.storage, shard).await;
                    self.log(
                        Some(shard),
                        rebuilt.map_err(|status| status.message().to_owned()),
                    );
                }
                None => {}
            }
        }
        if listed.iter().any(|it| matches!(it, RecordId::Table { .. })) {
            self.replace_tables().await;
        }
        if is_journal_suspect {
            let left = self.storage.leave_journal_behind().await;
            self.log(None, left.map_err(|error| error.to_string()));
        }
    }

    async fn repair_record(&self, shard: ShardId, corrupt: &CorruptRecord) -> Attempt {
        let mut attempt = Attempt {
            shard,
            corrupt: corrupt.clone(),
            needs: Needs::default(),
            is_restored: false,
            failure: None,
        };
        let needs = &mut attempt.needs;
        let replica = self.router.replica(shard);
        let bodies = replica.as_ref().map(|replica| replica.bodies.clone());
        // A closed replica cannot say what it needs of a damaged table.
        if replica.is_none() && matches!(corrupt.problem, Problem::Engine(_)) {
            needs.snapshot = true;
            return attempt;
        }
        let record = &corrupt.record;
        if self.storage.recheck(record.clone(), bodies.clone()).await {
            return attempt;
        }
        let RecordId::LogEntry { index, .. } = *record else {
            let is_content = matches!(
                record,
                RecordId::Snapshot { .. } | RecordId::SnapshotChunk { .. }
            );
            needs.snapshot = is_content || replica.is_none();
            return attempt;
        };
        match entries::fetch(&self.router, &self.storage, shard, index).await {
            Fetched::Restored => {
                attempt.is_restored = self.storage.recheck(record.clone(), bodies).await;
            }
            Fetched::Obsolete => (needs.snapshot, needs.purge) = (true, Some(index)),
            Fetched::Uncommitted => needs.snapshot = replica.is_none(),
            // A restart could not apply it again, so the state in memory has to reach the disk without it.
            Fetched::Lost => needs.purge = Some(index),
            Fetched::Failed(why) if replica.is_none() => {
                attempt.failure = Some(format!(
                    "{why}. The replica stays closed until the shard has an open one with a good copy. {LAST_RESORT}"
                ));
            }
            Fetched::Failed(why) => attempt.failure = Some(why),
        }
        attempt
    }

    /// Has an open replica do without what is damaged.
    fn relieve(&mut self, replica: &Replica, needs: Needs) {
        let pause = match (needs.snapshot, needs.purge) {
            (true, _) => SNAPSHOT_RETRY,
            // The log is purged only as far as an earlier snapshot reaches, so this takes two.
            (false, Some(index)) if !is_purged(replica, index) => SNAPSHOT_RETRY,
            (false, Some(_)) => LOST_RETRY,
            (false, None) => return,
        };
        let shard = replica.shard;
        let renewed = self.renewed.get(&shard);
        if renewed.is_none_or(|at| at.elapsed() >= pause) {
            self.renewed.insert(shard, Instant::now());
            replica.keeper.renew(&replica.raft, needs.purge);
        }
    }

    async fn replace_tables(&mut self) {
        let began = Instant::now();
        if began < self.tables_due {
            return;
        }
        let open = self.router.replicas().into_iter();
        let open: BTreeMap<_, _> = open.map(|it| (it.shard, it.bodies.clone())).collect();
        let directory = self.router.directory();
        let is_closed = |shard: &ShardId| {
            !open.contains_key(shard) && directory.replicas(*shard).contains(&directory.me)
        };
        let closed = directory.shards().filter(is_closed).collect();
        let thorough = self.tables_in_use >= ATTEMPTS_AT_RANGE;
        let replicas = LocalReplicas { open, closed };
        let replaced = self.storage.replace_tables(replicas, thorough).await;
        match &replaced {
            Ok(()) => self.tables_in_use = 0,
            Err(TableError::InUse { .. }) => {
                self.tables_in_use += 1;
                self.tables_due = Instant::now() + RETRY.max(began.elapsed() * TABLE_BACKOFF);
            }
            Err(_) => self.tables_due = Instant::now() + began.elapsed() * TABLE_BACKOFF,
        }
        self.log(None, replaced.map_err(|error| error.to_string()));
    }

    fn log(&mut self, shard: Option<ShardId>, outcome: Result<(), String>) {
        if let Err(why) = outcome
            && self.logged.insert(shard, why.clone()).as_ref() != Some(&why)
        {
            tracing::error!(
                shard = shard.map(|shard| shard.0),
                why,
                "damage cannot be repaired yet: retrying"
            );
        }
    }
}

fn is_purged(replica: &Replica, index: u64) -> bool {
    let metrics = replica.raft.metrics();
    let purged = metrics.borrow_watched().purged;
    purged.is_some_and(|purged| purged.index >= index)
}

/// The other nodes that hold a shard.
fn peers_of(router: &Router, shard: ShardId) -> Vec<NodeId> {
    let directory = router.directory();
    let mut peers = directory.replicas(shard);
    peers.retain(|node| *node != directory.me);
    peers
}

pub(super) fn client(router: &Router, node: NodeId) -> Result<PeerClient, Status> {
    let record = router.directory().node(node);
    let record = record.ok_or_else(|| Status::unavailable(format!("node {node} is not known")))?;
    let peer = router.peers().get(node, &record.peer_address);
    let peer = peer.map_err(|error| Status::unavailable(error.to_string()))?;
    Ok(peer.client())
}
