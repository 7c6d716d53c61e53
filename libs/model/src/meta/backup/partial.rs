//! The commands of a *partial restore*, which brings chosen queues and namespaces into a cluster that serves.
//!
//! They are *staged*: loaded under new ids, for which no client can ask. One command of the meta shard then gives all of
//! them their names.
//!
//! Invariant: a restore that has ended, with that command or without, changes nothing any more.

use std::collections::{BTreeMap, BTreeSet};

use super::{BackupId, Piece};
use crate::{
    cache::id::{CacheKey, GrantNumber, NamespaceId, Term, Version},
    codec::{Decode, DecodeError, Encode, Reader, count_within, fields, tagged},
    meta::{namespaces::NamespaceRecord, queues::QueueRecord},
    queue::{export::Item, id::QueueId},
    types::{body::Body, name::Name, number::number},
};

/// Most queues of one partial restore, and most namespaces: one log entry has all their definitions.
pub const MAX_CHOSEN: usize = 100;
/// Most partial restores that the meta shard keeps track of. A node runs one at a time.
pub const MAX_RESTORES: usize = 32;

number! {
    /// Tells one partial restore from all others of its cluster.
    RestoreId(u64)
}

/// A queue or a namespace.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Resource {
    /// A queue.
    Queue(QueueId),
    /// A namespace of the cache.
    Namespace(NamespaceId),
}

/// What a queue or a namespace was restored from.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Provenance {
    /// The backup.
    pub backup: BackupId,
    /// Its id there.
    pub saved: Resource,
}

/// What the meta shard knows of a partial restore.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum PartialRestore {
    /// A node carries it out.
    Running {
        /// See [`PartialCommand::Begin`].
        nonce: u64,
        /// The new ids, each with the name that it is to get.
        staged: BTreeMap<Resource, Name>,
        /// Grows while that node lives.
        keep_alives: u64,
    },
    /// It was committed or aborted, and some data shard may not have heard of that.
    Ended {
        /// What they are to remove: what it has replaced, or else what it had staged.
        unused: BTreeSet<Resource>,
    },
}

/// A staged queue or namespace that gets its name.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Replacement<R> {
    /// Its revision does not count.
    pub record: R,
    /// What it was restored from.
    pub provenance: Provenance,
    /// The revision of the one that has the name now, which is fenced and empty. None if the name is free.
    pub expected: Option<u64>,
}

/// A step of a partial restore. Each may be repeated.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum PartialCommand {
    /// To the meta shard: gives each name a new id to be staged under, and aborts other restores of these names.
    Begin {
        /// Chosen by the node, which finds its restore by it.
        nonce: u64,
        /// At most [`MAX_CHOSEN`].
        queues: BTreeSet<Name>,
        /// Likewise.
        namespaces: BTreeSet<Name>,
    },
    /// To the meta shard: its node lives.
    KeepAlive(RestoreId),
    /// To a data shard: loads a piece, unless one with this number or a greater one was loaded.
    Load {
        /// The restore.
        restore: RestoreId,
        /// The piece's number, from 1.
        step: u64,
        /// The name that its queue or namespace is to get. It decides whose quota counts.
        name: Name,
        /// After [`Piece::stage`].
        piece: Piece,
        /// One for each of [`Piece::bodies`]. Their bytes follow in the log entry.
        bodies: Vec<Body>,
    },
    /// To a data shard: stores nothing in these until the restore ends.
    Fence {
        /// The restore.
        restore: RestoreId,
        /// What it is about to replace.
        resources: BTreeSet<Resource>,
    },
    /// To the meta shard: gives everything that is staged its name, or changes nothing.
    Commit {
        /// The restore.
        restore: RestoreId,
        /// One for each staged queue.
        queues: Vec<Replacement<QueueRecord>>,
        /// One for each staged namespace.
        namespaces: Vec<Replacement<NamespaceRecord>>,
    },
    /// To the meta shard: ends a restore, unless it has ended.
    Abort(RestoreId),
    /// To each data shard, once it has removed what is unused, and then to the meta shard: forgets a restore that has ended.
    Forget(RestoreId),
}

impl Piece {
    /// The queue or namespace whose data it holds. None for other pieces, and for a page without keys.
    #[must_use]
    pub fn resource(&self) -> Option<Resource> {
        let namespace = |key: &CacheKey| Resource::Namespace(key.namespace());
        match self {
            Self::Messages { partition, .. } => Some(Resource::Queue(partition.queue)),
            Self::Values { values, .. } => values.first().map(|it| namespace(&it.key)),
            Self::Collections { parts, .. } => parts.first().map(|it| namespace(&it.key)),
            Self::Queues(_)
            | Self::Namespaces(_)
            | Self::LastQueue(_)
            | Self::Accounts(_)
            | Self::MoveTasks(_)
            | Self::Quotas(_)
            | Self::Topics(_)
            | Self::Schedules(_)
            | Self::LockRecords(_) => None,
        }
    }

    /// Sends each of its follow-ups to the queue that `target` gives for the one that it names, or else leaves it out.
    /// `bodies` has one for each of [`Self::bodies`], before and afterwards. Returns how many it left out.
    pub fn redirect_follow_ups<B>(
        &mut self,
        bodies: &mut Vec<B>,
        target: impl Fn(&Name) -> Option<Name>,
    ) -> u64 {
        let Self::Messages { items, .. } = self else {
            return 0;
        };
        let before = items.len();
        let mut saved = std::mem::take(bodies).into_iter();
        items.retain_mut(|item| {
            let body = item.body().and_then(|_| saved.next());
            if let Some(queue) = item.follow_up_queue() {
                let Some(new) = target(queue) else {
                    return false;
                };
                *queue = new;
            }
            bodies.extend(body);
            true
        });
        (before - items.len()) as u64
    }

    /// Gives its data the staged ids that `ids` has for those of the backup. New messages get sequences that are greater by
    /// at least `gap`.
    ///
    /// A shard's versions cannot jump while it serves, so keys get one that is below all that a home gives, and that no
    /// other namespace has.
    pub fn stage(&mut self, ids: &BTreeMap<Resource, Resource>, gap: u64) {
        let queue = |saved| match ids.get(&Resource::Queue(saved)) {
            Some(Resource::Queue(staged)) => Some(*staged),
            Some(Resource::Namespace(_)) | None => None,
        };
        let stage_key = |key: &mut CacheKey, version: &mut Version| {
            if let Some(Resource::Namespace(staged)) =
                ids.get(&Resource::Namespace(key.namespace()))
            {
                *key.namespace_mut() = *staged;
                *version = Version {
                    term: Term(0),
                    grant: GrantNumber(staged.0),
                    sequence: 1,
                };
            }
        };
        if let Self::Messages {
            partition, items, ..
        } = self
        {
            partition.queue = queue(partition.queue).unwrap_or_default();
            Item::stage_page(items, queue, gap);
        } else if let Self::Values { values, .. } = self {
            for value in values {
                stage_key(&mut value.key, &mut value.version);
            }
        } else if let Self::Collections { parts, .. } = self {
            for part in parts {
                stage_key(&mut part.key, &mut part.version);
            }
        }
    }
}

fields!(Provenance { backup, saved });
fields!(Replacement<R> {
    record,
    provenance,
    expected
});

tagged!(Resource, "queue or namespace", {
    1 => Queue(queue),
    2 => Namespace(namespace),
});

tagged!(PartialRestore, "partial restore", {
    1 => Running { nonce, staged, keep_alives },
    2 => Ended { unused },
});

tagged!(PartialCommand, "command of a partial restore", {
    1 => Begin {
        nonce,
        queues: count_within("number of queues", 0..=MAX_CHOSEN),
        namespaces: count_within("number of namespaces", 0..=MAX_CHOSEN),
    },
    2 => KeepAlive(restore),
    3 => Load { restore, step, name, piece, bodies },
    4 => Fence { restore, resources },
    5 => Commit { restore, queues, namespaces },
    6 => Abort(restore),
    7 => Forget(restore),
});
