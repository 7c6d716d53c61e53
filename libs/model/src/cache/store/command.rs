//! What a shard's cache memory can be told to do: the only way in which it changes.
//!
//! Invariant: a command carries all that decides its effect, and is within its bounds wherever it was
//! decoded.

mod codec;

use std::collections::BTreeMap;

use super::{
    commit::Commit, definition::Definition, receipt::SlotId, redis::Redis, transact::Transaction,
};
use crate::{
    cache::{
        content::{Answers, Write},
        id::{AgentId, CacheKey, CacheValue, Change, NamespaceId, Version},
        operation::{Store, Ttl},
    },
    types::{
        body::Body,
        id::{Millis, ShardTime},
        properties::properties,
    },
};

/// Longest that a value may live, if it says how long: ten years.
pub const MAX_TTL: Millis = Millis(315_360_000_000);
/// Most that one [`CacheCommand::Forget`] handles: bounds the work of one step.
pub const MAX_FORGOTTEN: usize = 4_096;
/// Bytes of an encoded key beside its name, at most.
const KEY_BYTES: usize = 12;

/// A change of a shard's cache memory.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum CacheCommand {
    /// A namespace is so from now on. One that is not newer than what is known can only set [`Definition::was_back_local`].
    Set {
        /// The namespace.
        namespace: NamespaceId,
        /// Of its definition: ascending.
        revision: u64,
        /// What it is.
        definition: Definition,
    },
    /// A namespace is gone, with all its keys. What is written there later is refused.
    Remove {
        /// The namespace.
        namespace: NamespaceId,
    },
    /// The owner of a key has written. Its value follows in the log entry, if there is a new one: see
    /// [`super::Place`].
    Write {
        /// The key.
        key: CacheKey,
        /// How.
        write: RowWrite,
    },
    /// As [`Self::Expire`], and whoever watches the absent key can tell that it had a value: see [`super::tombstones`].
    ExpireTraced {
        /// The key.
        key: CacheKey,
        /// The value.
        version: Version,
        /// The key's version without it.
        then: Version,
    },
    /// A value's time is over. Nothing happens if the key was written since and got more time. Only in stored entries.
    Expire {
        /// The key.
        key: CacheKey,
        /// The value.
        version: Version,
        /// The key's version without it.
        then: Version,
    },
    /// As [`Self::Expire`], but it is no change that the Redis behind the key gets: that counts the TTL itself, and
    /// another program may have renewed or replaced the value there.
    Lapse {
        /// The key.
        key: CacheKey,
        /// The value.
        version: Version,
        /// The key's version without it.
        then: Version,
    },
    /// An agent may get leases.
    Admit {
        /// The agent.
        agent: AgentId,
    },
    /// An agent gets no leases any more.
    Dismiss {
        /// The agent.
        agent: AgentId,
    },
    /// What is remembered too long is forgotten. At most [`MAX_FORGOTTEN`] of it. Only in stored entries.
    Forget,
    /// As [`Self::Forget`], and tombstones leave their version to [`super::CacheStore::forgotten_deletion`].
    ForgetTraced,
    /// A key that is not here has this value in the Redis behind it. The value follows in the log entry. Nothing
    /// happens if the key is here by now.
    Load {
        /// The key.
        key: CacheKey,
        /// What was read.
        load: Load,
    },
    /// The Redis behind a namespace surely has all changes up to one. At most [`MAX_FORGOTTEN`] are taken off the list.
    Saved {
        /// The namespace.
        namespace: NamespaceId,
        /// The last of them.
        to: Change,
    },
    /// Nobody uses a key, and Redis has its value too: it is not kept here any more. Nothing happens if it was
    /// written since.
    Release {
        /// The key.
        key: CacheKey,
        /// The value.
        version: Version,
    },
    /// Several keys change at once. Nothing happens unless all hold what it expects.
    Transact(Transaction),
    /// The same, with collections, stored replies, or more keys.
    Commit(Box<Commit>),
    /// The same, and keys remember what their writers are told.
    CommitAnswers {
        /// The commit.
        commit: Box<Commit>,
        /// By the key's position in the transaction. Only keys that it writes take them.
        answers: BTreeMap<usize, Answers>,
    },
    /// The oldest tombstones without an answer go early, down to [`super::tombstones::MAX_DELETION_BYTES`]. At most
    /// [`MAX_FORGOTTEN`] of them.
    ForgetDeletions,
    /// The rows of deleted keys go early, but their answers stay. Nothing happens to a key that has a value again.
    ArchiveAnswers {
        /// At most [`MAX_FORGOTTEN`].
        keys: Vec<CacheKey>,
    },
    /// All keys of a namespace are to be deleted: see [`super::CacheStore::is_flushing`]. It stores a receipt with an empty
    /// reply, and is refused if its program has run before.
    BeginFlush {
        /// The namespace.
        namespace: NamespaceId,
        /// Of its program.
        slot: SlotId,
        /// Of its program.
        sequence: u64,
    },
    /// They are deleted. Nothing happens if the namespace has a value.
    EndFlush {
        /// The namespace.
        namespace: NamespaceId,
    },
}

/// What was read from the Redis behind a key.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Load {
    /// The version that the value gets.
    pub version: Version,
    /// The value.
    pub body: Body,
    /// How long it lives on; none: for ever.
    pub left: Option<Millis>,
    /// When it was read.
    pub at: ShardTime,
}

/// A [`Write`] whose value is elsewhere.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct RowWrite {
    /// The version that it was made on.
    pub base: Version,
    /// The version that it makes.
    pub version: Version,
    /// What becomes of the value.
    pub value: ValueWrite,
    /// How long it lives.
    pub ttl: Ttl,
    /// What the writers are told.
    pub answers: Answers,
}

/// What becomes of a value.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub enum ValueWrite {
    /// It stays.
    Keep,
    /// There is a new one.
    Put(Body),
    /// There is none.
    Remove,
}

// No write grows: what an owner has taken on is committed, and growth is refused where it is asked for.
properties!(CacheCommand, {
    // command                grows  repeatable waits weight
    Set { definition, .. } =>
        true, true, None, definition.redis.as_ref().map_or(0, Redis::weight);
    Remove { .. }          => false, true,      None, 0;
    Write { key, write }   => false, true,      None, key.name().len() + write.weight();
    Expire { key, .. }     => false, true,      None, key.name().len();
    ExpireTraced { key, .. } => false, true,    None, key.name().len();
    Lapse { key, .. }      => false, true,      None, key.name().len();
    Admit { .. }           => false, true,      None, 0;
    Dismiss { .. }         => false, true,      None, 0;
    Forget                 => false, true,      None, 0;
    ForgetTraced           => false, true,      None, 0;
    Load { key, load }     => true,  true,      None, key.name().len() + load.body.length as usize;
    Saved { .. }           => false, true,      None, 0;
    Release { key, .. }    => false, true,      None, key.name().len();
    Transact(transaction)  => false, false,     None, transaction.weight();
    Commit(commit)         => false, false,     None, commit.weight();
    CommitAnswers { commit, answers } =>
        false, false, None, commit.weight() + answers.values().map(weight).sum::<usize>();
    ForgetDeletions        => false, true,      None, 0;
    ArchiveAnswers { keys } => false, true,      None, keys.iter().map(|key| key.name().len() + KEY_BYTES).sum::<usize>();
    BeginFlush { .. }      => false, false,     None, 0;
    EndFlush { .. }        => false, true,      None, 0;
});

impl CacheCommand {
    /// Its transaction, if it is one.
    #[must_use]
    pub fn transaction(&self) -> Option<&Transaction> {
        if let Self::Transact(transaction) = self {
            Some(transaction)
        } else if let Self::Commit(commit) | Self::CommitAnswers { commit, .. } = self {
            Some(&commit.transaction)
        } else {
            None
        }
    }

    /// The bodies that come with it, in order.
    pub fn bodies(&self) -> impl Iterator<Item = Body> + '_ {
        let one = if let Self::Write { write, .. } = self {
            write.value.body()
        } else if let Self::Load { load, .. } = self {
            Some(load.body)
        } else {
            None
        };
        let several = self.transaction().map(Transaction::bodies);
        one.into_iter().chain(several.into_iter().flatten())
    }

    /// The namespace in which it may store a value.
    pub(crate) fn written_namespace(&self) -> Option<NamespaceId> {
        if let Self::Write { key, .. } | Self::Load { key, .. } = self {
            return Some(key.namespace());
        }
        self.transaction()?.0.keys().next().map(CacheKey::namespace)
    }
}

/// Bytes that answers take in a log entry, at most.
fn weight(answers: &Answers) -> usize {
    const ANSWER: usize = 64;
    answers.kept().len() * ANSWER
}

impl ValueWrite {
    pub(super) const fn body(self) -> Option<Body> {
        match self {
            Self::Put(body) => Some(body),
            Self::Keep | Self::Remove => None,
        }
    }
}

impl RowWrite {
    fn weight(&self) -> usize {
        weight(&self.answers) + self.value.body().map_or(0, |it| it.length as usize)
    }

    /// What an owner has sent, and the value that goes into the log entry beside it.
    #[must_use]
    pub fn split(write: Write, checksum: impl FnOnce(&[u8]) -> u32) -> (Self, Option<CacheValue>) {
        let Write {
            base,
            version,
            store,
            ttl,
            answers,
        } = write;
        let (value, body) = match store {
            Store::Keep => (ValueWrite::Keep, None),
            Store::Remove => (ValueWrite::Remove, None),
            Store::Put(value) => {
                let bytes = value.as_bytes();
                let body = Body {
                    // A value is far shorter.
                    length: u32::try_from(bytes.len()).unwrap_or(u32::MAX),
                    checksum: checksum(bytes),
                };
                (ValueWrite::Put(body), Some(value))
            }
        };
        let row = Self {
            base,
            version,
            value,
            ttl,
            answers,
        };
        (row, body)
    }
}
