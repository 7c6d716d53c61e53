//! Commands and options that set and read TTLs.
//!
//! Invariant: a deadline that has passed deletes the key.

use bytes::Bytes;
use lockstep_model::{Millis, cache::operation::Ttl};

use super::{split, word};
use crate::service::redis::{
    number,
    reply::{Error, Outcome, Reply, quote},
    store::Store,
};

/// How a command counts time.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Unit {
    Seconds,
    Millis,
    UnixSeconds,
    UnixMillis,
}

impl Unit {
    /// Of an option of `SET` and `GETEX`.
    pub(super) fn of_option(option: &str) -> Option<Self> {
        match option {
            "ex" => Some(Self::Seconds),
            "px" => Some(Self::Millis),
            "exat" => Some(Self::UnixSeconds),
            "pxat" => Some(Self::UnixMillis),
            _ => None,
        }
    }

    const fn millis(self) -> i64 {
        match self {
            Self::Seconds | Self::UnixSeconds => 1_000,
            Self::Millis | Self::UnixMillis => 1,
        }
    }

    /// The Unix time in milliseconds from which it counts.
    const fn origin(self, now: i64) -> i64 {
        match self {
            Self::Seconds | Self::Millis => now,
            Self::UnixSeconds | Self::UnixMillis => 0,
        }
    }

    /// The milliseconds from now until `time`.
    pub(super) fn left(self, time: i64, now: i64, command: &str) -> Result<i64, Error> {
        let deadline = time
            .checked_mul(self.millis())
            .and_then(|ms| ms.checked_add(self.origin(now)));
        Ok(deadline
            .ok_or_else(|| invalid(command))?
            .saturating_sub(now))
    }

    /// The end of a field's TTL, of which so much is left.
    pub(super) fn rounded_up(self, left: Millis, now: i64) -> i64 {
        let ms = signed(left).saturating_add(now - self.origin(now));
        ms.saturating_add(self.millis() - 1) / self.millis()
    }

    /// The TTL that an option of `SET` asks for; none if its deadline has passed.
    pub(super) fn ttl(self, time: &[u8], now: i64, command: &str) -> Result<Option<Ttl>, Error> {
        let time = number::argument(time)?;
        if time <= 0 {
            return Err(invalid(command));
        }
        Ok(after(self.left(time, now, command)?))
    }
}

pub(super) fn invalid(command: &str) -> Error {
    Error::new(format_args!("invalid expire time in '{command}' command"))
}

fn after(left: i64) -> Option<Ttl> {
    let left = u64::try_from(left).ok().filter(|&left| left > 0)?;
    Some(Ttl::After(Millis(left)))
}

fn signed(time: Millis) -> i64 {
    i64::try_from(time.0).unwrap_or(i64::MAX)
}

/// Sets the TTL of a key, or deletes the key if there is none left.
pub(super) fn apply(store: &mut Store<'_>, key: &[u8], ttl: Option<Ttl>) -> Result<(), Error> {
    match ttl {
        Some(ttl) => store.set_ttl(key, ttl),
        None => store.delete(key).map(drop),
    }
}

pub(super) fn expire(store: &mut Store<'_>, args: &[Bytes], unit: Unit, command: &str) -> Outcome {
    let ([key, time], options) = split(args)?;
    let (mut nx, mut xx, mut gt, mut lt) = (false, false, false, false);
    for option in options {
        match word(option).as_str() {
            "nx" => nx = true,
            "xx" => xx = true,
            "gt" => gt = true,
            "lt" => lt = true,
            _ => {
                return Err(Error::new(format_args!(
                    "Unsupported option {}",
                    quote(option)
                )));
            }
        }
    }
    if nx && (xx || gt || lt) {
        return Err(Error::new(
            "NX and XX, GT or LT options at the same time are not compatible",
        ));
    }
    if gt && lt {
        return Err(Error::new(
            "GT and LT options at the same time are not compatible",
        ));
    }
    let left = unit.left(number::argument(time)?, store.unix_ms(), command)?;
    let is_refused = match store.ttl(key).map(signed) {
        Some(present) => nx || (gt && left <= present) || (lt && left >= present),
        None => xx || gt,
    };
    if !store.exists(key) || is_refused {
        return Ok(Reply::flag(false));
    }
    apply(store, key, after(left))?;
    Ok(Reply::flag(true))
}

pub(super) fn ttl(store: &mut Store<'_>, args: &[Bytes], unit: Unit) -> Outcome {
    let ([key], _) = split(args)?;
    let now = store.unix_ms();
    Ok(Reply::Integer(match (store.kind(key), store.ttl(key)) {
        (None, _) => -2,
        (Some(_), None) => -1,
        (Some(_), Some(left)) => {
            let ms = signed(left).saturating_add(now - unit.origin(now));
            ms.saturating_add(unit.millis() / 2) / unit.millis()
        }
    }))
}

pub(super) fn persist(store: &mut Store<'_>, args: &[Bytes]) -> Outcome {
    let ([key], _) = split(args)?;
    let has_ttl = store.exists(key) && store.ttl(key).is_some();
    if has_ttl {
        store.set_ttl(key, Ttl::Never)?;
    }
    Ok(Reply::flag(has_ttl))
}
