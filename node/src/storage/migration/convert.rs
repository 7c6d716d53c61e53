//! Reads everything in an old storage, and writes it into a new one.
//!
//! Invariant: a replica keeps its promises. Its vote only rises, and it never votes for a candidate whose old log ended
//! before its own.

use std::collections::BTreeMap;

use anyhow::Context as _;
use lockstep_model::{DecodeError, Machine, NodeId, ShardId};
use openraft::storage::{RaftLogStorage as _, RaftLogStorageExt as _};

use super::{first_entries, meta, replay::Replay};
use crate::{
    raft::types::{Entry, LeaderId, Payload, Vote},
    storage::{
        ReadError, Replayed, Storage, SurveyError,
        identity::{self, Identity},
    },
};

/// The node's records that have not changed: the mark of a recovery, and the number by which it joins.
const UNCHANGED: [&str; 2] = ["recovery", "join-nonce"];

/// The converted content of a directory.
#[derive(Default)]
pub(super) struct Converted {
    records: Vec<(&'static str, Vec<u8>)>,
    /// Above each shard's vote and log.
    terms: BTreeMap<ShardId, u64>,
    logs: BTreeMap<ShardId, Vec<Entry>>,
    /// The replicas that cannot be read, and why.
    pub(super) damaged: BTreeMap<ShardId, String>,
}

impl Converted {
    /// Reads an old storage. Blocks.
    pub(super) fn read(old: &Storage) -> anyhow::Result<Self> {
        let mut converted = Self::default();
        for name in UNCHANGED {
            converted
                .records
                .extend(old.get_meta(name)?.map(|bytes| (name, bytes)));
        }
        let Some(record) = old
            .get_meta(identity::KEY)?
            .filter(|bytes| !bytes.is_empty())
        else {
            return Ok(converted);
        };
        let record = meta::identity(&record).context("the node's identity is malformed")?;
        let identity = Identity::decode(&record)?;
        converted.records.push(identity.record());
        for shard in (0..=identity.plan.settings.shards).map(ShardId) {
            let Err(error) = converted.read_replica(old, shard, identity.node) else {
                continue;
            };
            let Some(SurveyError::Read(ReadError::Corrupt(corrupt))) =
                error.downcast_ref::<SurveyError>()
            else {
                return Err(error.context(format!("shard {shard}")));
            };
            let problem = format!("{}: {}", corrupt.record, corrupt.problem);
            converted.damaged.insert(shard, problem);
        }
        Ok(converted)
    }

    fn read_replica(&mut self, old: &Storage, shard: ShardId, node: NodeId) -> anyhow::Result<()> {
        let vote = old.ends(shard).map_err(SurveyError::from)?.vote;
        let mut term = vote.map(|vote| vote.leader_id.term);
        let replayed = match replay(old, shard) {
            Err(SurveyError::Absent(_)) => None,
            replayed => Some(replayed?),
        };
        if let Some(mut replayed) = replayed {
            let (last, snapshot) = (replayed.last, replayed.machine?);
            let members = replayed.memberships.pop().context("it has no members")?;
            let entries = first_entries::make(last, node, members.membership().clone(), &snapshot)?;
            // No node would get past a state that cannot be read.
            Machine::restore(&snapshot)?;
            self.logs.insert(shard, entries);
            term = term.max(Some(last.leader_id.term));
        }
        self.terms
            .extend(term.map(|term| (shard, term.saturating_add(1))));
        Ok(())
    }

    /// Writes it into an empty storage, durably.
    pub(super) async fn write(&self, new: &Storage) -> anyhow::Result<()> {
        for (name, bytes) in &self.records {
            new.put_meta(name, bytes).await?;
        }
        for (shard, term) in &self.terms {
            let vote = Vote {
                leader_id: LeaderId {
                    term: *term,
                    node_id: 0,
                },
                committed: false,
            };
            new.log_store(*shard).await?.save_vote(&vote).await?;
        }
        for (shard, entries) in &self.logs {
            // A follower truncates its own state before it has stored the leader's, and must not vote as if it had never
            // had one. Dropping a replica records how far its log reached, which has that effect.
            let blank = entries.iter().map(|entry| Entry {
                log_id: entry.log_id,
                payload: Payload::Blank,
            });
            append(new, *shard, blank).await?;
            new.drop_shard(*shard).await?;
            append(new, *shard, entries.iter().cloned()).await?;
        }
        Ok(())
    }
}

/// One at a time, because a write is held in memory several times, and has to fit into one frame of the journal.
async fn append(
    storage: &Storage,
    shard: ShardId,
    entries: impl Iterator<Item = Entry>,
) -> anyhow::Result<()> {
    let mut log = storage.log_store(shard).await?;
    for entry in entries {
        log.blocking_append([entry]).await?;
    }
    Ok(())
}

/// Applies a replica's whole log; the result has the snapshot with which the migrated replica begins.
fn replay(
    old: &Storage,
    shard: ShardId,
) -> Result<Replayed<Result<Vec<u8>, DecodeError>>, SurveyError> {
    if shard == ShardId::META {
        let replayed = old.replay_with(shard, meta::resume, to_batches(meta::apply));
        return Ok(replayed?.map(|machine| meta::finish(&machine)));
    }
    let start = |snapshot: Option<&[u8]>| Replay::new(shard, snapshot);
    let replayed = old.replay_with(shard, start, to_batches(Replay::apply));
    Ok(replayed?.map(Replay::finish))
}

/// In layout 2 an entry's content is its batch alone.
fn to_batches<M>(
    apply: fn(&mut M, &[u8]) -> Result<(), DecodeError>,
) -> impl Fn(&mut M, &Entry) -> Result<(), String> {
    move |state, entry| match &entry.payload {
        Payload::Normal(batch) => apply(state, &batch.0).map_err(|error| error.to_string()),
        Payload::Blank | Payload::Membership(_) => Ok(()),
    }
}
