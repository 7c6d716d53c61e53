//! Reading the arguments of a call. Hosts pass their users' options on as they are, so errors name them.
//!
//! Invariant: an argument is read or refused, never ignored.

use std::{collections::BTreeMap, path::PathBuf, time::Duration};

use bytes::Bytes;
use lockstep_client::{CacheVersion, FencingToken, SessionId, Wait};

use crate::{Error, Fields, Value};

/// The arguments that have not been read yet.
pub(crate) struct Arguments(pub(crate) Fields);

impl Arguments {
    pub(crate) fn optional<T: Argument>(&mut self, name: &str) -> Result<Option<T>, Error> {
        let at = self.0.iter().position(|(known, _)| known == name);
        match at.map(|at| self.0.swap_remove(at).1) {
            None | Some(Value::Null) => Ok(None),
            Some(value) => T::read(value)
                .map(Some)
                .ok_or_else(|| Error::invalid(format!("{name} must be {}", T::EXPECTED))),
        }
    }

    /// As [`Self::optional`], but null is refused: for an argument without which a call would do more than it should.
    pub(crate) fn unless_absent<T: Argument>(&mut self, name: &str) -> Result<Option<T>, Error> {
        let is_named = self.0.iter().any(|(known, _)| known == name);
        is_named.then(|| self.required(name)).transpose()
    }

    pub(crate) fn required<T: Argument>(&mut self, name: &str) -> Result<T, Error> {
        self.optional(name)?
            .ok_or_else(|| Error::invalid(format!("{name} is missing: give {}", T::EXPECTED)))
    }

    pub(crate) fn flag(&mut self, name: &str) -> Result<bool, Error> {
        Ok(self.optional(name)?.unwrap_or(false))
    }

    /// Passes an argument to a method of a builder, if it is there.
    pub(crate) fn apply<B, T: Argument>(
        &mut self,
        name: &str,
        builder: B,
        set: impl FnOnce(B, T) -> B,
    ) -> Result<B, Error> {
        Ok(match self.optional(name)? {
            Some(value) => set(builder, value),
            None => builder,
        })
    }

    /// The value that belongs to the argument's word.
    pub(crate) fn choice<T: Copy>(
        &mut self,
        name: &str,
        choices: &[(&str, T)],
    ) -> Result<Option<T>, Error> {
        let Some(word) = self.optional::<String>(name)? else {
            return Ok(None);
        };
        let found = choices.iter().find(|(known, _)| *known == word);
        found.map(|(_, value)| Some(*value)).ok_or_else(|| {
            let words: Vec<&str> = choices.iter().map(|(word, _)| *word).collect();
            Error::invalid(format!("{name} must be one of {words:?}, not {word:?}"))
        })
    }

    /// Refuses what nobody has read.
    pub(crate) fn finish(&self) -> Result<(), Error> {
        match self.0.iter().find(|(_, value)| *value != Value::Null) {
            Some((name, _)) => Err(Error::invalid(format!(
                "this call has no option {name:?}: check its spelling"
            ))),
            None => Ok(()),
        }
    }
}

/// A type that an argument can have.
pub(crate) trait Argument: Sized {
    /// Ends the sentence "it must be".
    const EXPECTED: &'static str;

    fn read(value: Value) -> Option<Self>;
}

/// A bound that infinity removes.
pub(crate) struct Limit<T>(pub(crate) Option<T>);

impl<T: Argument> Argument for Limit<T> {
    const EXPECTED: &'static str = T::EXPECTED;

    fn read(value: Value) -> Option<Self> {
        if value == Value::Float(f64::INFINITY) {
            return Some(Self(None));
        }
        T::read(value).map(|bound| Self(Some(bound)))
    }
}

impl<T: Argument> Argument for Vec<T> {
    const EXPECTED: &'static str = "a list with items of the right type";

    fn read(value: Value) -> Option<Self> {
        let Value::List(items) = value else {
            return None;
        };
        items.into_iter().map(T::read).collect()
    }
}

macro_rules! arguments {
    ($($type:ty, $expected:literal, $($pattern:pat => $read:expr),+;)*) => {$(
        impl Argument for $type {
            const EXPECTED: &'static str = $expected;

            fn read(value: Value) -> Option<Self> {
                match value {
                    $($pattern => $read,)+
                    _ => None,
                }
            }
        }
    )*};
}

arguments! {
    bool, "true or false", Value::Bool(it) => Some(it);
    u8, "a whole number from 0 to 255", Value::Int(it) | Value::Long(it) => it.try_into().ok();
    u32, "a whole number from 0 to 4,294,967,295", Value::Int(it) | Value::Long(it) => it.try_into().ok();
    u64, "a whole number that is not negative", Value::Int(it) | Value::Long(it) => it.try_into().ok();
    usize, "a whole number that is not negative", Value::Int(it) | Value::Long(it) => it.try_into().ok();
    i32, "a whole number of 32 bits", Value::Int(it) | Value::Long(it) => it.try_into().ok();
    i64, "a whole number of 64 bits", Value::Int(it) | Value::Long(it) => Some(it);
    String, "text", Value::Text(it) => Some(it);
    PathBuf, "the path of a file", Value::Text(it) => Some(it.into());
    Bytes, "text or bytes", Value::Text(it) => Some(it.into()), Value::Bytes(it) => Some(it);
    Duration, "a duration that is not negative",
        Value::Int(it) | Value::Long(it) => it.try_into().ok().map(Self::from_millis),
        Value::Float(it) => Self::try_from_secs_f64(it / 1_000.0).ok();
    FencingToken, "a fencing token", Value::Int(it) | Value::Long(it) => Some(Self(it.cast_unsigned()));
    SessionId, "the id of a session", Value::Text(it) => u64::from_str_radix(&it, 16).ok().map(Self);
    CacheVersion, "a version as the cache gave it, such as 3.17.2", Value::Text(it) => it.parse().ok();
    Arguments, "named values", Value::Map(it) => Some(Self(it));
    BTreeMap<String, String>, "names with text as their values",
        Value::Map(it) => it.into_iter().map(|(name, text)| Some((name.into_owned(), String::read(text)?))).collect();
}

/// Zero does not wait, and infinity has no limit.
impl Argument for Wait {
    const EXPECTED: &'static str = Duration::EXPECTED;

    fn read(value: Value) -> Option<Self> {
        Some(match Limit::<Duration>::read(value)?.0 {
            None => Self::Forever,
            Some(Duration::ZERO) => Self::Try,
            Some(limit) => Self::AtMost(limit),
        })
    }
}
