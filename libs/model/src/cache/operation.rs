//! What clients do to one key, and what it makes of the key's value.
//!
//! Invariants: an operation is carried out at most once for each (client, serial), by the answers that
//! are kept beside the value; one that changes nothing leaves no trace, so that any up-to-date copy can
//! answer it, unless it is repeated ([`Told::Unchanged`]).

use super::{
    content::{Content, KeptAnswer, Told},
    id::{CacheValue, CallId, ClientId, Version},
};
use crate::{
    codec::{Decode, DecodeError, Encode, Reader, tagged},
    types::id::{Millis, Serial, ShardTime},
};

/// An operation on one key, and who waits for its answer.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct Call {
    /// The caller, who is answered by this.
    pub id: CallId,
    /// Which client asks.
    pub client: ClientId,
    /// The client's number of the operation: it never gives it to another one.
    pub serial: Serial,
    /// True if it may have been carried out before.
    pub is_repeat: bool,
    /// For how long it was on its way to the agent, as far as is known.
    pub age: Millis,
    /// How long after it was sent its client gives it up. From then on it changes nothing: the client may have
    /// written something newer.
    pub patience: Millis,
    /// What is asked.
    pub operation: Operation,
}

/// What is asked of a key.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum Operation {
    /// Its value.
    Get,
    /// It gets a value.
    Put {
        /// The value.
        value: CacheValue,
        /// For how long.
        ttl: Ttl,
        /// Only if so.
        condition: Condition,
    },
    /// It has no value any more.
    Delete {
        /// Only if so.
        condition: Condition,
    },
    /// A client loads the missing value from elsewhere. The key gets a new version, which even a delete changes.
    MarkLoading {
        /// Only if so, and only without a value.
        condition: Condition,
    },
    /// Its value is a number, which grows; without a value, from 0.
    Add {
        /// By so much.
        by: i64,
        /// For how long it lives then.
        ttl: Ttl,
    },
    /// It lives for another time; nothing happens without a value.
    Touch {
        /// For how long.
        ttl: Ttl,
    },
}

/// How long a value lives from when its write is committed.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum Ttl {
    /// As long as it did before; if there was none, as [`Ttl::Usual`].
    #[default]
    Unchanged,
    /// As long as the namespace says.
    Usual,
    /// For ever.
    Never,
    /// For so long.
    After(Millis),
    /// For so long if there was no value, and otherwise as long as before. Only in operations: the owner of the line
    /// makes one of the others of it, so it is never sent or stored.
    IfNew(Millis),
    /// Until this time of the shard's expiry clock. Only in writes: the TTL of a write
    /// that is acknowledged already must not count from its commit.
    Until(ShardTime),
}

impl Ttl {
    /// What it means for a key with this content.
    const fn resolve(self, content: &Content) -> Self {
        match self {
            Self::IfNew(span) if content.value.is_none() => Self::After(span),
            Self::IfNew(_) => Self::Unchanged,
            Self::Unchanged | Self::Usual | Self::Never | Self::After(_) | Self::Until(_) => self,
        }
    }
}

/// When a value is written.
#[derive(Clone, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum Condition {
    /// In any case.
    #[default]
    Always,
    /// If there is none.
    Absent,
    /// If there is one.
    Present,
    /// If this is its version.
    Version(Version),
    /// If it is this.
    Value(CacheValue),
}

/// The answer to a [`Call`].
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum CallReply {
    /// The value.
    Value {
        /// None if there is none.
        value: Option<CacheValue>,
        /// Its version.
        version: Version,
    },
    /// It is written, or deleted.
    Written {
        /// The version that it made.
        version: Version,
    },
    /// The number after it grew.
    Number {
        /// The number.
        number: i64,
        /// Its version.
        version: Version,
    },
    /// Nothing was changed: the condition does not hold, or there is no value to delete or touch.
    Unchanged {
        /// The version that was found.
        version: Version,
    },
    /// The value is no number, or the sum none of 64 bits: nothing was changed.
    NotANumber {
        /// The version that was found.
        version: Version,
    },
    /// It was asked for before, and what became of that is not known any more: it may have been done.
    UnknownOutcome,
    /// It waited for too long, and is not done by this call: if it was asked for only here, it can be asked for anew.
    NotDone,
    /// The Redis behind the key holds what the cache cannot, such as a list. Nothing was done.
    WrongType,
    /// It would take the namespace above its limit: nothing was changed.
    NoRoom,
}

/// What a write makes of the value.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum Store {
    /// It stays.
    Keep,
    /// It is this.
    Put(CacheValue),
    /// There is none.
    Remove,
}

/// What an operation changes.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Change {
    pub(crate) store: Store,
    pub(crate) ttl: Ttl,
    pub(crate) told: Told,
}

/// What comes of an operation.
pub(crate) enum Outcome {
    /// This is the answer, and nothing changes.
    Answered(CallReply),
    /// It changes the value. The answer is that of [`KeptAnswer::reply`].
    Changes(Change),
}

impl KeptAnswer {
    /// What its client is told, as often as it asks.
    pub(crate) const fn reply(&self) -> CallReply {
        self.told.reply(self.version)
    }
}

impl Told {
    const fn reply(self, version: Version) -> CallReply {
        match self {
            Self::Written | Self::Loading => CallReply::Written { version },
            Self::Number(number) => CallReply::Number { number, version },
            Self::Unchanged => CallReply::Unchanged { version },
            Self::NotANumber => CallReply::NotANumber { version },
        }
    }
}

impl Operation {
    /// True if it never changes anything.
    #[must_use]
    pub const fn only_reads(&self) -> bool {
        match self {
            Self::Get => true,
            Self::Put { .. }
            | Self::Delete { .. }
            | Self::MarkLoading { .. }
            | Self::Add { .. }
            | Self::Touch { .. } => false,
        }
    }
}

impl Condition {
    fn holds(&self, content: &Content) -> bool {
        match self {
            Self::Always => true,
            Self::Absent => content.value.is_none(),
            Self::Present => content.value.is_some(),
            Self::Version(version) => content.version == *version,
            Self::Value(value) => content.value.as_ref() == Some(value),
        }
    }
}

impl Call {
    /// What comes of it where the key has this content.
    pub(crate) fn evaluate(&self, content: &Content) -> Outcome {
        let version = content.version;
        if !self.operation.only_reads() {
            if let Some(answer) = content.answers.find(self.client, self.serial) {
                return Outcome::Answered(answer.reply());
            }
            if self.is_repeat && content.answers.may_lack(self.client, self.serial) {
                return Outcome::Answered(CallReply::UnknownOutcome);
            }
        }
        let change = match &self.operation {
            Operation::Get => {
                let value = content.value.clone();
                return Outcome::Answered(CallReply::Value { value, version });
            }
            Operation::Put {
                value,
                ttl,
                condition,
            } => condition
                .holds(content)
                .then(|| (Store::Put(value.clone()), *ttl, Told::Written)),
            // There is nothing to delete, but the new version voids the load.
            Operation::Delete { condition } if content.answers.is_loading(version) => condition
                .holds(content)
                .then_some((Store::Keep, Ttl::Unchanged, Told::Unchanged)),
            Operation::MarkLoading { condition } => (content.value.is_none()
                && condition.holds(content))
            .then_some((Store::Keep, Ttl::Unchanged, Told::Loading)),
            Operation::Delete { condition } => (content.value.is_some()
                && condition.holds(content))
            .then_some((Store::Remove, Ttl::Unchanged, Told::Written)),
            Operation::Add { by, ttl } => {
                let before = content.value.as_ref().map_or(Some(0), CacheValue::number);
                let Some(number) = before.and_then(|before| before.checked_add(*by)) else {
                    return self.changes_nothing(Told::NotANumber, version);
                };
                let value = CacheValue::of_number(number);
                Some((Store::Put(value), *ttl, Told::Number(number)))
            }
            Operation::Touch { ttl } => {
                let is_there = content.value.is_some();
                is_there.then_some((Store::Keep, *ttl, Told::Written))
            }
        };
        match change {
            Some((store, ttl, told)) => {
                let ttl = ttl.resolve(content);
                Outcome::Changes(Change { store, ttl, told })
            }
            None => self.changes_nothing(Told::Unchanged, version),
        }
    }

    /// A repeated operation leaves its answer nevertheless.
    const fn changes_nothing(&self, told: Told, version: Version) -> Outcome {
        if self.is_repeat {
            let (store, ttl) = (Store::Keep, Ttl::Unchanged);
            Outcome::Changes(Change { store, ttl, told })
        } else {
            Outcome::Answered(told.reply(version))
        }
    }
}

tagged!(Store, "change of a value", {
    1 => Keep,
    2 => Put(value),
    3 => Remove,
});
