//! The replicated memory behind the cache: what a shard's keys hold.
//!
//! Invariants: a key changes only by a write that was made on its present version, and its versions only
//! grow, over deletion, restart and restore; what a client was told is kept for [`REPEAT_LIFE`], beside the
//! value; no value is deleted because of another one's age; and what the Redis behind a namespace may lack is here
//! ([`saving`]).
//!
//! Only collections and patches are part of this state. Of other values it knows where they are ([`crate::types::body::BodyRef`]), and
//! may have a copy (`inline`). Who holds which line is no part of it either: see [`super::home`].

mod answer_archive;
pub mod backup;
pub mod command;
pub mod commit;
mod define;
pub mod definition;
mod expire;
mod flushing;
pub(super) mod footprint;
pub mod history;
mod inline;
pub mod limit;
mod packed;
pub mod query;
pub mod receipt;
pub mod redis;
pub mod reply;
mod row;
pub mod saving;
mod snapshot;
mod table;
pub mod tombstones;
pub mod transact;
mod view;
mod work;
mod write;

pub use command::CacheCommand;
pub use definition::{Definition, Eviction, WritePolicy};
pub use inline::{ALWAYS_INLINE_BYTES, MAX_INLINE_BYTES};
pub use packed::RowRef;
pub use query::{CacheAnswer, CacheQuery};
pub use reply::{CacheRefusal, CacheReply};

use std::collections::{BTreeMap, BTreeSet};

use super::id::{AgentId, CacheKey, Change, NamespaceId, Term, Version};
use crate::{
    collections::{cow_map::CowMap, sequence_set::SequenceSet},
    types::{
        body::{BodySource, NoBodies},
        id::{LogIndex, Millis, ShardTime},
    },
};
use answer_archive::{AnswerArchive, BucketId};
use commit::Garbage;
use footprint::Footprint;
use history::History;
use receipt::{Receipts, SlotId};
use table::RowTable;
use tombstones::{Tombstones, Trace};

/// How long answers are kept for those who ask again. Clients give up before.
pub const REPEAT_LIFE: Millis = Millis(60_000);

/// More terms than a cluster comes to: an election a second for centuries.
const TERM_GAP: u64 = 1 << 40;

/// See the module.
#[derive(Clone, Debug, Default)]
pub struct CacheStore {
    namespaces: CowMap<NamespaceId, Known>,
    /// Ids of namespaces that were removed.
    gone: SequenceSet,
    rows: RowTable,
    /// Agents that may have leases.
    agents: BTreeSet<AgentId>,
    /// Above the version of every key that has no row.
    floor: Version,
    /// How many terms were counted before this cluster was restored.
    terms_before: Term,
    /// Keys whose present state the Redis behind them may lack, each with its last change.
    unsaved: CowMap<CacheKey, Change>,
    last_change: Change,
    receipts: Receipts,
    /// See [`Self::forgotten_deletion`].
    forgotten_deletions: BTreeMap<NamespaceId, Version>,
    archive: AnswerArchive,
    /// See [`flushing`].
    flushing: BTreeSet<NamespaceId>,
    index: Index,
    history: History,
    /// See [`Self::take_garbage`].
    garbage: Garbage,
    /// The last key that [`Self::evict_inline`] has looked at.
    eviction_cursor: Option<CacheKey>,
}

/// A definition that came.
#[derive(Clone, Debug)]
struct Known {
    revision: u64,
    definition: Definition,
}

/// What follows from the rows.
#[derive(Clone, Debug, Default)]
struct Index {
    tombstones: Tombstones,
    /// What is due beside tombstones and TTLs.
    due: BTreeSet<(ShardTime, Due)>,
    /// See [`footprint`].
    footprints: BTreeMap<NamespaceId, Footprint>,
    usage: BTreeMap<NamespaceId, Usage>,
    /// How many values have a TTL, and the sum of the times at which these end. Never of none.
    ttls: BTreeMap<NamespaceId, (u64, u128)>,
    /// The hashes whose fields have TTLs, by the first end of one.
    field_ttls: BTreeSet<(ShardTime, CacheKey)>,
    /// See [`CacheStore::patch_bytes`].
    patch_bytes: u64,
    /// Namespaces that have a Redis behind them.
    backed: BTreeSet<NamespaceId>,
    /// Namespaces that evict.
    evicting: BTreeSet<NamespaceId>,
    /// What Redis may lack, in the order of the changes, and the bytes of each.
    unsaved: BTreeMap<(NamespaceId, Change), (CacheKey, u64)>,
    unsaved_usage: BTreeMap<NamespaceId, Usage>,
}

/// Something that is forgotten when its time has come.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
enum Due {
    /// What a removed namespace has left.
    Sweep(NamespaceId),
    /// The answers of a key, and the key if it holds nothing.
    Answers(CacheKey),
    /// The reply of a program, or its slot.
    Receipt(SlotId),
    /// Archived answers.
    Bucket(BucketId),
}

/// What a namespace takes up in a shard.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Usage {
    /// Keys that have a value.
    pub keys: u64,
    /// Bytes of these keys and their values.
    pub bytes: u64,
}

/// Where a command stands in the log.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Place {
    /// The entry.
    pub index: LogIndex,
    /// How many bodies come before the command's in that entry.
    pub ordinal: u32,
    /// The shard's time. Never earlier than that of the command before.
    pub at: ShardTime,
}

impl CacheStore {
    /// An empty one.
    #[must_use]
    pub fn new() -> Self {
        Self::default()
    }

    /// Applies a command.
    ///
    /// # Errors
    /// Why it was not done. Nothing is changed then.
    pub fn execute(
        &mut self,
        place: Place,
        command: CacheCommand,
    ) -> Result<CacheReply, CacheRefusal> {
        self.execute_with_bodies(place, command, &NoBodies)
    }

    /// As [`Self::execute`], and keeps those small values inline that `bodies` has.
    ///
    /// # Errors
    /// As [`Self::execute`].
    pub fn execute_with_bodies(
        &mut self,
        place: Place,
        command: CacheCommand,
        bodies: &dyn BodySource,
    ) -> Result<CacheReply, CacheRefusal> {
        self.history.reach(place.index);
        match command {
            CacheCommand::Set {
                namespace,
                revision,
                definition,
            } => self.set(namespace, revision, definition)?,
            CacheCommand::Remove { namespace } => self.remove(namespace),
            CacheCommand::Write { key, write } => self.write(place, &key, &write, bodies)?,
            CacheCommand::Expire { key, version, then } => {
                if self.expire_value(&key, version, then, place.at, Trace::None) {
                    self.change(&key, 0);
                }
            }
            CacheCommand::ExpireTraced { key, version, then } => {
                if self.expire_value(&key, version, then, place.at, Trace::Left) {
                    self.change(&key, 0);
                }
            }
            CacheCommand::Lapse { key, version, then } => {
                if self.expire_value(&key, version, then, place.at, Trace::None) {
                    self.lapse(&key);
                }
            }
            CacheCommand::Admit { agent } => {
                self.agents.insert(agent);
            }
            CacheCommand::Dismiss { agent } => {
                self.agents.remove(&agent);
            }
            CacheCommand::Forget => return Ok(self.forget(place.at, Trace::None)),
            CacheCommand::ForgetTraced => return Ok(self.forget(place.at, Trace::Left)),
            CacheCommand::ForgetDeletions => return Ok(self.forget_deletions()),
            CacheCommand::ArchiveAnswers { keys } => self.archive_answers(&keys),
            CacheCommand::Load { key, load } => self.load(place, &key, &load, bodies),
            CacheCommand::Saved { namespace, to } => return Ok(self.saved(namespace, to)),
            CacheCommand::Release { key, version } => self.release(&key, version),
            CacheCommand::Transact(transaction) => {
                self.transact(place, transaction, Vec::new(), BTreeMap::new(), bodies)?;
            }
            CacheCommand::Commit(commit) => self.commit(place, *commit, BTreeMap::new(), bodies)?,
            CacheCommand::CommitAnswers { commit, answers } => {
                self.commit(place, *commit, answers, bodies)?;
            }
            CacheCommand::BeginFlush {
                namespace,
                slot,
                sequence,
            } => self.begin_flush(place.at, namespace, (slot, sequence))?,
            CacheCommand::EndFlush { namespace } => self.end_flush(namespace),
        }
        Ok(CacheReply::Done)
    }

    /// The term of the home that leads in a Raft term: what [`super::home::Home::new`] takes.
    #[must_use]
    pub const fn term(&self, raft: u64) -> Term {
        Term(self.terms_before.0.saturating_add(raft))
    }

    /// Who may have leases: what [`super::home::Home::new`] takes.
    #[must_use]
    pub const fn agents(&self) -> &BTreeSet<AgentId> {
        &self.agents
    }

    /// The memory of the shard that goes on after this one, in another cluster or from what is left of this:
    /// its Raft terms begin anew, nobody has a lease, and a Redis may be of another time.
    #[must_use]
    pub fn successor(&self) -> Self {
        let mut successor = Self {
            agents: BTreeSet::new(),
            terms_before: self.term(TERM_GAP),
            history: History::default(),
            ..self.clone()
        };
        successor.change_all();
        successor
    }
}
