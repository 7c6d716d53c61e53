//! A program with all that its home needs to run it, and what may come of an attempt.
//!
//! Invariant: a task was checked on the node that has made or decoded it.

use std::{collections::BTreeMap, sync::Arc};

use bytes::Bytes;
use lockstep_model::{
    FencingToken, LockName,
    cache::{
        id::{BootTime, CacheKey},
        store::receipt::ProgramId,
    },
};
use tokio::time::Instant;

use crate::{
    cluster::router::RouteError,
    error::fault::Fault,
    service::{
        cache::coherence::{
            namespaces::Namespace,
            reply_credit::{Excess, ReplyBudget},
        },
        redis::{commands::Command, program::Program},
    },
};

/// Bytes that a program or a key takes beside its own, about.
const FIXED_BYTES: usize = 128;

/// What a program does.
#[derive(Clone)]
pub(crate) enum Code {
    Redis(Program),
    /// Its reply is the key after which a scan continues, or empty if the cursor is not known.
    FindCursor(u64),
    /// Remembers a key after which a scan continues.
    SaveCursor(Bytes),
    /// An encoded `TransactRequest`.
    Transact(Bytes),
    /// An encoded `ExecuteRequest` of writes with identities, and when their client sent it.
    Writes(Bytes, BootTime),
    /// An encoded `GetElementsRequest`.
    Elements(Bytes),
    /// An encoded `ImportKeysRequest`.
    Import(Bytes),
    /// Reads its keys. Those without a value have the program's own version.
    Read,
    /// The same, but its values are empty.
    Watch,
    /// Deletes its keys.
    Delete,
    /// Has the home delete all keys, and is answered before that has ended.
    Flush,
    /// Deletes what has expired in its keys, and serves their waiters. Only the home's own node submits it.
    Refresh,
}

impl Code {
    /// True if it may run any number of times.
    pub(crate) fn only_reads(&self) -> bool {
        match self {
            Self::Redis(program) => !program.has(Command::writes),
            Self::FindCursor(_)
            | Self::SaveCursor(_)
            | Self::Elements(_)
            | Self::Read
            | Self::Watch => true,
            Self::Transact(_)
            | Self::Writes(..)
            | Self::Import(_)
            | Self::Delete
            | Self::Flush
            | Self::Refresh => false,
        }
    }

    /// True if only a receipt can tell that it has run. Native writes leave their answers with their keys instead.
    pub(crate) fn needs_receipt(&self) -> bool {
        !self.only_reads() && !matches!(self, Self::Writes(..))
    }

    /// True if it may take milliseconds: it runs on a thread of its own then.
    pub(crate) fn may_block(&self) -> bool {
        matches!(self, Self::Import(_))
            || matches!(self, Self::Redis(program) if program.has(Command::uses_lua))
    }

    const fn bytes(&self) -> usize {
        match self {
            Self::Redis(program) => program.bytes,
            Self::SaveCursor(code)
            | Self::Transact(code)
            | Self::Writes(code, _)
            | Self::Elements(code)
            | Self::Import(code) => code.len(),
            Self::FindCursor(_)
            | Self::Read
            | Self::Watch
            | Self::Delete
            | Self::Flush
            | Self::Refresh => 0,
        }
    }
}

/// The grant of a lock that a write depends on.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct Fence {
    pub(crate) lock: LockName,
    pub(crate) token: FencingToken,
}

/// Each with true if it was held when the runner had reserved the keys.
pub(crate) type Fences = BTreeMap<Fence, bool>;

/// A program with its keys, its identity and its deadline.
#[derive(Clone)]
pub(crate) struct Task {
    /// None if it needs no receipt.
    pub(crate) id: Option<ProgramId>,
    /// True if an earlier attempt may have taken effect.
    pub(crate) is_repeat: bool,
    pub(crate) namespace: Arc<Namespace>,
    pub(crate) code: Code,
    /// Ascending, distinct, and of one shard.
    pub(crate) keys: Vec<CacheKey>,
    /// Those that its code names.
    pub(crate) fences: Fences,
    /// From then on it is not begun.
    pub(crate) deadline: Instant,
    /// If another node has sent it: what is left for the replies of its batch. That node looks for the home again if it
    /// is not here.
    pub(crate) forwarded: Option<Arc<ReplyBudget>>,
    /// The size of a reply for which its client's node has made room.
    pub(crate) reply_credit: usize,
}

impl Task {
    /// About how many bytes it takes.
    pub(crate) fn weight(&self) -> usize {
        let keys = self.keys.iter().map(|key| key.name().len() + FIXED_BYTES);
        let fences = self.fences.keys();
        let fences = fences.map(|it| it.lock.as_str().len() + FIXED_BYTES);
        FIXED_BYTES + self.code.bytes() + keys.chain(fences).sum::<usize>()
    }

    /// Takes room for a reply. Without any, the program has to come again.
    pub(crate) fn take_room_for(&self, reply: &[u8]) -> Result<(), Failure> {
        let Some(budget) = &self.forwarded else {
            return Ok(());
        };
        let taken = budget.take(reply.len(), self.reply_credit);
        taken.map_err(|excess| match excess {
            Excess::OverMessage => Failure::NotDone,
            Excess::OverCredit => Failure::NeedsCredit(reply.len()),
        })
    }
}

/// What became of an attempt. With a reply, all that it has read and written is committed.
pub(crate) type Outcome = Result<Vec<u8>, Failure>;

/// Reads a reply that is a protobuf message.
pub(crate) fn decode<T: prost::Message + Default>(reply: &[u8]) -> Result<T, Fault> {
    T::decode(reply).map_err(|bad| {
        let what = bad.to_string();
        RouteError::Incompatible { what }.into()
    })
}

/// Why an attempt has no reply.
#[derive(Clone, Debug)]
pub(crate) enum Failure {
    /// It has changed nothing, and may be tried again.
    NotDone,
    /// The same, once its client's node has room for a reply of so many bytes.
    NeedsCredit(usize),
    /// It may have taken effect, or may yet.
    Unknown,
    /// It must not be tried again.
    Refused(Fault),
}

impl From<Fault> for Failure {
    fn from(fault: Fault) -> Self {
        Self::Refused(fault)
    }
}
