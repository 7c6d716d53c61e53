//! What a backup reads from shards, and how a restore loads it into the shards of a new cluster.
//!
//! Invariants: a shard takes a whole backup only while no client has stored anything in it. The pieces of a backup are numbered, and a shard
//! applies each number once, so a restore can be repeated after any interruption. The encoding of [`Piece`] is a file
//! format.

mod base;
mod expiry;
mod partial;

use std::collections::BTreeMap;

pub use self::{
    base::Base,
    expiry::Expired,
    partial::{
        MAX_CHOSEN, MAX_RESTORES, PartialCommand, PartialRestore, Provenance, Replacement,
        Resource, RestoreId,
    },
};
use crate::{
    cache::{
        id::{CacheKey, NamespaceId, Term},
        store::backup::{SavedPart, SavedValue},
    },
    codec::{Decode, DecodeError, Encode, FORMAT_VERSION, Reader, fields, tagged},
    locks::record::LockRecord,
    meta::{accounts::Accounts, namespaces::NamespaceRecord, queues::QueueRecord, quotas::Quotas},
    queue::{
        export::{Cursor, Item},
        id::{PartitionId, QueueId},
    },
    topic::Topic,
    types::{
        body::{Body, BodyRef},
        id::{FencingToken, LockName, Millis, ShardTime, Timestamp},
        number::number,
    },
};

/// Most bytes of a piece with its bodies: the largest message or value, and room for what is known of it.
pub const MAX_PIECE_BYTES: usize = 20 << 20;

number! {
    /// Tells one backup from all others.
    BackupId(u64)
}

/// Some of what a cluster holds. The bodies that it refers to travel beside it.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Piece {
    /// Queues, each after its dead-letter queue.
    Queues(Vec<QueueRecord>),
    /// Namespaces of the cache.
    Namespaces(Vec<NamespaceRecord>),
    /// A page of a partition.
    Messages {
        /// The partition.
        partition: PartitionId,
        /// When it was read.
        taken: Moment,
        /// In the order in which they were read.
        items: Vec<Item>,
    },
    /// Keys of the cache.
    Values {
        /// When they were read.
        taken: Moment,
        /// What they held.
        values: Vec<SavedValue>,
    },
    /// Collections of the cache.
    Collections {
        /// When they were read.
        taken: Moment,
        /// A collection may go on in the next piece.
        parts: Vec<SavedPart>,
    },
    /// The greatest id that a queue had. Dead letters name deleted queues too, so no id up to it is given again.
    LastQueue(QueueId),
    /// Users and roles.
    Accounts(Accounts),
    /// Topics, after the queues that subscribe to them.
    Topics(Vec<Topic>),
    /// The progress of jobs, and the sizes of semaphores.
    LockRecords(Vec<(LockName, LockRecord)>),
    /// Move tasks, after their queues.
    MoveTasks(Vec<super::move_tasks::MoveTask>),
    /// The tenants' quotas, if there are any.
    Quotas(Quotas),
    /// Schedules, with their progress.
    Schedules(Vec<super::schedules::ScheduleRecord>),
}

/// One moment by two clocks. It gives each deadline of a piece its Unix time.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Moment {
    /// By the shard's expiry clock.
    pub time: ShardTime,
    /// By the wall clock.
    pub wall: Timestamp,
}

impl Moment {
    /// Converts a time of this moment's shard into that of the shard of `now`. A wall clock that has gone back counts as
    /// no time passed.
    pub(crate) fn convert(self, time: ShardTime, now: Self) -> ShardTime {
        let passed = Millis(now.wall.0.saturating_sub(self.wall.0));
        let then = self.time.plus(passed);
        now.time.plus(time.since(then)).minus(then.since(time))
    }
}

impl Piece {
    /// Where its bodies were in the shard that it was read from, in order.
    pub fn bodies(&self) -> impl Iterator<Item = BodyRef> + '_ {
        let (items, values): (&[Item], &[SavedValue]) = match self {
            Self::Messages { items, .. } => (items, &[]),
            Self::Values { values, .. } => (&[], values),
            Self::Queues(_)
            | Self::Namespaces(_)
            | Self::Collections { .. }
            | Self::LastQueue(_)
            | Self::Accounts(_)
            | Self::MoveTasks(_)
            | Self::Quotas(_)
            | Self::Topics(_)
            | Self::Schedules(_)
            | Self::LockRecords(_) => (&[], &[]),
        };
        bodies_of(items, values)
    }

    /// How many messages, or keys with a value, begin in it.
    #[must_use]
    pub fn count(&self) -> u64 {
        let Self::Collections { parts, .. } = self else {
            return self.bodies().count() as u64;
        };
        parts.iter().filter(|part| part.offset == 0).count() as u64
    }

    /// Reads a piece as a backup holds it: its versioned encoding, and then its bodies.
    ///
    /// # Errors
    /// If the bytes are not exactly that.
    pub fn decode_with_bodies(bytes: &[u8]) -> Result<(Self, Vec<&[u8]>), DecodeError> {
        let mut input = Reader::new(bytes);
        let version = input.byte()?;
        if version != FORMAT_VERSION {
            return Err(DecodeError::UnknownVersion { version });
        }
        let piece = Self::decode_from(&mut input)?;
        let mut bodies = Vec::new();
        for body in piece.bodies() {
            let start = bytes.len() - input.remaining();
            let length = input.take(body.length as usize)?.len();
            bodies.extend(bytes.get(start..start + length));
        }
        input.finish()?;
        Ok((piece, bodies))
    }
}

impl Found {
    /// The [`Piece::bodies`] of the piece that this page becomes.
    pub fn bodies(&self) -> impl Iterator<Item = BodyRef> + '_ {
        match self {
            Self::Messages { items, .. } => bodies_of(items, &[]),
            Self::Values { values, .. } => bodies_of(&[], values),
            Self::Summary(_)
            | Self::Collections { .. }
            | Self::LockRecords(_)
            | Self::Memory { .. }
            | Self::PartialRestores(_)
            | Self::Provenance(_) => bodies_of(&[], &[]),
        }
    }
}

fn bodies_of<'a>(
    items: &'a [Item],
    values: &'a [SavedValue],
) -> impl Iterator<Item = BodyRef> + 'a {
    let messages = items.iter().filter_map(Item::body);
    messages.chain(values.iter().filter_map(|value| value.body))
}

/// A step of a restore, for a shard of either kind.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum RestoreCommand {
    /// Claims an unused shard for a backup. Repeating it changes nothing.
    Begin(Begin),
    /// Loads a piece, unless one with this number or a greater one was loaded.
    Import {
        /// The piece's number in its backup, from 1.
        step: u64,
        /// The piece.
        piece: Piece,
        /// One for each of [`Piece::bodies`]. Their bytes follow in the log entry.
        bodies: Vec<Body>,
    },
    /// Everything is loaded.
    Finish {
        /// Nothing happens if the shard has another one.
        backup: BackupId,
    },
    /// Keeps clients from changing a shard that [`Self::Replace`] would accept, so that it still does then.
    Fence {
        /// It takes over from any other.
        backup: BackupId,
    },
    /// Lets clients in again, whichever restore has fenced the shard.
    Unfence,
    /// Changes nothing, and is refused if [`Self::Fence`] would be.
    Check,
    /// As [`Self::Begin`], but first drops what holds no client's data: declared queues and namespaces that are empty,
    /// and the pieces of an unfinished restore. Repeating it only ends a fence.
    Replace {
        /// The restore.
        begin: Begin,
        /// The meta shard's. That shard ignores it, and chooses one.
        base: Base,
    },
    /// Of a restore of chosen queues and namespaces.
    Partial(Box<PartialCommand>),
}

/// How a restore begins.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Begin {
    /// The backup.
    pub backup: BackupId,
    /// How its contents arrive.
    pub phase: Phase,
    /// New fencing tokens are greater than this.
    pub tokens_above: FencingToken,
    /// From where the old cluster counted the terms of its cache; none if it has no namespace.
    pub terms_before: Option<Term>,
    /// How long ago the old cluster began. The expiry clock has to reach that far back for the ages of messages.
    pub history: Millis,
}

/// How far a restore has come.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Phase {
    /// Pieces are imported. Clients see no queue or namespace yet, and can create none.
    Importing,
    /// A client replays a backup of an older format through the public interface.
    Replaying {
        /// When it began.
        since: Timestamp,
    },
    /// It is complete.
    Finished,
}

/// What a shard remembers of the restore that filled it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Progress {
    /// The backup.
    pub backup: BackupId,
    /// How far it has come.
    pub phase: Phase,
    /// The number of the last piece that was loaded here.
    pub step: u64,
    /// True once a client has changed something since.
    pub is_used: bool,
}

impl Progress {
    pub(crate) const fn new(begin: &Begin, base: Base) -> Self {
        Self {
            backup: begin.backup,
            phase: begin.phase,
            step: base.get(),
            is_used: false,
        }
    }

    /// What the restore adds to the numbers and ids of its pieces.
    #[must_use]
    pub const fn base(&self) -> Base {
        Base::of(self.step)
    }
}

impl RestoreCommand {
    /// True if it brings data.
    #[must_use]
    pub const fn grows(&self) -> bool {
        if let Self::Partial(command) = self {
            return matches!(**command, PartialCommand::Load { .. });
        }
        matches!(self, Self::Import { .. })
    }

    /// The bodies that come with it, in order.
    #[must_use]
    pub fn bodies(&self) -> &[Body] {
        match self {
            Self::Import { bodies, .. } => bodies,
            Self::Partial(command) => {
                let PartialCommand::Load { bodies, .. } = &**command else {
                    return &[];
                };
                bodies
            }
            Self::Begin(_)
            | Self::Finish { .. }
            | Self::Fence { .. }
            | Self::Unfence
            | Self::Check
            | Self::Replace { .. } => &[],
        }
    }

    /// The bytes that it takes in a log entry, its bodies among them.
    #[must_use]
    pub fn weight(&self) -> usize {
        let mut encoded = Vec::new();
        self.encode_into(&mut encoded);
        let bodies = self.bodies().iter().map(|body| body.length as usize);
        encoded.len() + bodies.sum::<usize>()
    }
}

/// A question of a backup or a restore.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum BackupQuery {
    /// To any shard: its [`ShardSummary`].
    Summary,
    /// A page of a partition.
    Messages {
        /// The partition.
        partition: PartitionId,
        /// Where the previous page ended.
        after: Cursor,
    },
    /// A page of a namespace.
    Values {
        /// The namespace.
        namespace: NamespaceId,
        /// Where the previous page ended.
        after: Option<CacheKey>,
    },
    /// A page of a namespace's collections. Only for a frozen shard.
    Collections {
        /// The namespace.
        namespace: NamespaceId,
        /// The key and the rank at which it begins.
        from: Option<(CacheKey, usize)>,
    },
    /// A page of a shard's lock records.
    LockRecords {
        /// Where the previous page ended.
        after: Option<LockName>,
    },
    /// To the meta shard: the partial restores that it has not forgotten.
    PartialRestores,
    /// To the meta shard: from what a partial restore has made a queue or a namespace.
    Provenance(Resource),
    /// To a data shard: what takes its memory now. It walks all locks.
    Memory,
}

/// The answer to a [`BackupQuery`].
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct BackupAnswer {
    /// The shard's expiry time. Its leader counts it, not the machine.
    pub now: ShardTime,
    /// True if the queue or namespace that was asked about requires encryption.
    pub requires_encryption: bool,
    /// What was asked for.
    pub found: Found,
}

/// What a shard has found for a backup. A queue or namespace that it does not know is empty.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Found {
    /// See [`BackupQuery::Summary`].
    Summary(ShardSummary),
    /// A page of a partition.
    Messages {
        /// What is on it.
        items: Vec<Item>,
        /// Where it ends; none if it is the last.
        next: Option<Cursor>,
    },
    /// A page of a namespace.
    Values {
        /// What is on it.
        values: Vec<SavedValue>,
        /// Where it ends; none if it is the last.
        next: Option<CacheKey>,
    },
    /// A page of a namespace's collections.
    Collections {
        /// What is on it.
        parts: Vec<SavedPart>,
        /// Where the next begins; none if it is the last.
        next: Option<(CacheKey, usize)>,
    },
    /// A page of lock records; empty after the last.
    LockRecords(Vec<(LockName, LockRecord)>),
    /// See [`BackupQuery::PartialRestores`].
    PartialRestores(BTreeMap<RestoreId, PartialRestore>),
    /// See [`BackupQuery::Provenance`]. None if none has.
    Provenance(Option<Provenance>),
    /// See [`BackupQuery::Memory`]. Both are estimates in bytes, as quotas count them.
    Memory {
        /// Of each queue and namespace, also those that are staged.
        resources: BTreeMap<Resource, u64>,
        /// Of each tenant's locks and sessions.
        locks: BTreeMap<String, u64>,
    },
}

/// A shard's counters, and whether it can take a backup.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct ShardSummary {
    /// The restore that has claimed it.
    pub restore: Option<Progress>,
    /// True if a restore could begin.
    pub is_unused: bool,
    /// Of a data shard: the greatest token that it has given.
    pub last_token: FencingToken,
    /// Of a data shard: from where it counts the terms of its cache.
    pub terms_before: Term,
    /// Of the meta shard: the greatest id that a queue has had.
    pub last_queue: QueueId,
}

fields!(Moment { time, wall });
fields!(Begin {
    backup,
    phase,
    tokens_above,
    terms_before,
    history
});
fields!(Progress {
    backup,
    phase,
    step,
    is_used
});
fields!(BackupAnswer {
    now,
    requires_encryption,
    found
});
fields!(ShardSummary {
    restore,
    is_unused,
    last_token,
    terms_before,
    last_queue
});

tagged!(Piece, "piece of a backup", {
    1 => Queues(records),
    2 => Namespaces(records),
    3 => Messages { partition, taken, items },
    4 => Values { taken, values },
    5 => LastQueue(queue),
    6 => Accounts(accounts),
    60 => LockRecords(records),
    90 => Collections { taken, parts },
    100 => Topics(topics),
    110 => MoveTasks(tasks),
    140 => Quotas(quotas),
    180 => Schedules(records),
});

tagged!(RestoreCommand, "restore command", {
    1 => Begin(begin),
    2 => Import { step, piece, bodies },
    3 => Finish { backup },
    4 => Fence { backup },
    5 => Unfence,
    6 => Replace { begin, base },
    7 => Check,
    8 => Partial(command: decode_boxed),
});

fn decode_boxed(input: &mut Reader<'_>) -> Result<Box<PartialCommand>, DecodeError> {
    Decode::decode_from(input).map(Box::new)
}

tagged!(Phase, "phase of a restore", {
    1 => Importing,
    2 => Replaying { since },
    3 => Finished,
});

tagged!(BackupQuery, "backup query", {
    1 => Summary,
    2 => Messages { partition, after },
    3 => Values { namespace, after },
    60 => LockRecords { after },
    90 => Collections { namespace, from },
    190 => PartialRestores,
    191 => Provenance(resource),
    192 => Memory,
});

tagged!(Found, "answer to a backup query", {
    1 => Summary(summary),
    2 => Messages { items, next },
    3 => Values { values, next },
    60 => LockRecords(records),
    90 => Collections { parts, next },
    190 => PartialRestores(restores),
    191 => Provenance(provenance),
    192 => Memory { resources, locks },
});
