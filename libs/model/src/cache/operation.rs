//! What clients do to one key, and what it makes of the key's value.
//!
//! Invariants: an operation is carried out at most once for each (client, serial), by the answers that
//! are kept beside the value; one that changes nothing leaves no trace, so that any up-to-date copy can
//! answer it, unless it is repeated ([`Told::Unchanged`]).

use super::{
    content::{Answers, Content, KeptAnswer, Told},
    id::{CacheValue, CallId, ClientId, Version},
};
use crate::{
    codec::{Decode, DecodeError, Encode, Reader, tagged},
    types::id::{Millis, Serial, ShardTime},
};

/// How long clients wait at least before they repeat an operation whose answer is missing.
pub const REPEATED_AFTER: Millis = Millis(500);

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
    /// What it means for a key with or without a value.
    const fn resolve(self, has_value: bool) -> Self {
        match self {
            Self::IfNew(span) if !has_value => Self::After(span),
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

/// What an operation finds in its key.
#[derive(Clone, Copy)]
pub(crate) struct KeyState<'a> {
    pub(crate) value: Option<&'a CacheValue>,
    pub(crate) version: Version,
    /// True if it has no value, and a client is loading one.
    pub(crate) is_loading: bool,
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
    pub(crate) const fn reply(self, version: Version) -> CallReply {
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

    /// True if it looks at the bytes of the key's value.
    pub(crate) const fn reads_value(&self) -> bool {
        match self {
            Self::Get | Self::Add { .. } => true,
            Self::Put { condition, .. }
            | Self::Delete { condition }
            | Self::MarkLoading { condition } => matches!(condition, Condition::Value(_)),
            Self::Touch { .. } => false,
        }
    }

    /// What comes of it, whoever asks.
    pub(crate) fn evaluate(&self, key: KeyState<'_>) -> Outcome {
        let (has_value, version) = (key.value.is_some(), key.version);
        let change =
            match self {
                Self::Get => {
                    let value = key.value.cloned();
                    return Outcome::Answered(CallReply::Value { value, version });
                }
                Self::Put {
                    value,
                    ttl,
                    condition,
                } => condition
                    .holds(key)
                    .then(|| (Store::Put(value.clone()), *ttl, Told::Written)),
                // There is nothing to delete, but the new version voids the load.
                Self::Delete { condition } if key.is_loading => {
                    condition
                        .holds(key)
                        .then_some((Store::Keep, Ttl::Unchanged, Told::Unchanged))
                }
                Self::MarkLoading { condition } => (!has_value && condition.holds(key))
                    .then_some((Store::Keep, Ttl::Unchanged, Told::Loading)),
                Self::Delete { condition } => (has_value && condition.holds(key)).then_some((
                    Store::Remove,
                    Ttl::Unchanged,
                    Told::Written,
                )),
                Self::Add { by, ttl } => {
                    let before = key.value.map_or(Some(0), CacheValue::number);
                    let Some(number) = before.and_then(|before| before.checked_add(*by)) else {
                        return Outcome::Answered(CallReply::NotANumber { version });
                    };
                    let value = CacheValue::of_number(number);
                    Some((Store::Put(value), *ttl, Told::Number(number)))
                }
                Self::Touch { ttl } => has_value.then_some((Store::Keep, *ttl, Told::Written)),
            };
        let Some((store, ttl, told)) = change else {
            return Outcome::Answered(CallReply::Unchanged { version });
        };
        let ttl = ttl.resolve(has_value);
        Outcome::Changes(Change { store, ttl, told })
    }
}

impl Condition {
    fn holds(&self, key: KeyState<'_>) -> bool {
        match self {
            Self::Always => true,
            Self::Absent => key.value.is_none(),
            Self::Present => key.value.is_some(),
            Self::Version(version) => key.version == *version,
            Self::Value(value) => key.value == Some(value),
        }
    }
}

impl Content {
    pub(crate) fn state(&self) -> KeyState<'_> {
        KeyState {
            value: self.value.as_ref(),
            version: self.version,
            is_loading: self.answers.is_loading(self.version),
        }
    }
}

impl Call {
    /// What comes of it in a key whose writers were told these answers.
    pub(crate) fn evaluate(&self, key: KeyState<'_>, answers: &Answers) -> Outcome {
        if !self.operation.only_reads() {
            if let Some(answer) = answers.find(self.client, self.serial) {
                return Outcome::Answered(answer.reply());
            }
            if self.is_repeat && answers.may_lack(self.client, self.serial) {
                return Outcome::Answered(CallReply::UnknownOutcome);
            }
        }
        let told = match self.operation.evaluate(key) {
            Outcome::Answered(CallReply::Unchanged { .. }) if self.is_repeat => Told::Unchanged,
            Outcome::Answered(CallReply::NotANumber { .. }) if self.is_repeat => Told::NotANumber,
            outcome @ (Outcome::Answered(_) | Outcome::Changes(_)) => return outcome,
        };
        // A repeat that changes nothing leaves its answer nevertheless.
        let (store, ttl) = (Store::Keep, Ttl::Unchanged);
        Outcome::Changes(Change { store, ttl, told })
    }

    /// True if it must change nothing, so long after it was sent: its client has given it up, or may have repeated it
    /// elsewhere and got an answer that is forgotten.
    pub(crate) fn is_late(&self, waited: Millis, answers: &Answers) -> bool {
        let may_be_repeated = !self.is_repeat && waited >= REPEATED_AFTER;
        waited >= self.patience || (may_be_repeated && answers.may_lack(self.client, self.serial))
    }
}

tagged!(Store, "change of a value", {
    1 => Keep,
    2 => Put(value),
    3 => Remove,
});
