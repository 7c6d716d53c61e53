//! The encoding of commands about locks.
//!
//! Invariant: a tag never changes its meaning, and decoded values are within their bounds.

use super::{
    GiveBack, HoldRef, LAST_START, LimitId, LockCommand, LockSpec, MAX_HOLD_RANGE,
    MAX_LOCKS_PER_ACQUIRE,
};
use crate::{
    codec::{
        Decode, DecodeError, Encode, Reader, bounded_list, count_within, fields, tagged, within,
    },
    locks::{deadlock::MAX_CYCLE, mode::MAX_PERMITS},
    types::id::{FencingToken, LockName},
};

tagged!(LockCommand, "lock command", {
    1 => Acquire { request, owner, locks: decode_locks, wait, value },
    2 => Release { request, name, token },
    3 => Upgrade { request, name, token, wait },
    4 => Downgrade { request, name, token },
    5 => Proclaim { request, name, token, value },
    6 => CancelWait { session, serial; timed_out: false },
    7 => AbortWait { session, serial, epoch, cycle: count_within("number of waits", 1..=MAX_CYCLE) },
    8 => UndoAcquire { session, serial, grants: count_within("number of grants", 0..=MAX_LOCKS_PER_ACQUIRE), refusal },
    9 => RaiseTokens { above: within("token", FencingToken(0)..=FencingToken(LAST_START)) },
    10 => CancelWait { session, serial; timed_out: true },
    11 => LimitHold { hold, max_hold: within("hold limit", MAX_HOLD_RANGE) },
    12 => ExpireHold { limit },
    13 => BeginRun { hold, schedule },
    14 => CompleteRun { hold, start },
    15 => Resize { name, size: within("number of permits", 1..=MAX_PERMITS) },
    16 => DeleteRecord { name },
    17 => ForgetAnswers { session },
    18 => ReleaseWhenFull { request, name, token },
});

fn decode_locks(input: &mut Reader<'_>) -> Result<Vec<LockSpec>, DecodeError> {
    let locks: Vec<LockSpec> = bounded_list(input, "number of locks", 1, MAX_LOCKS_PER_ACQUIRE)?;
    let mut names: Vec<&LockName> = locks.iter().map(|spec| &spec.name).collect();
    names.sort_unstable();
    if names.is_sorted_by(|before, after| before < after) {
        Ok(locks)
    } else {
        Err(DecodeError::Inconsistent {
            what: "an acquisition names a lock twice",
        })
    }
}

fields!(LockSpec { name, mode });
fields!(HoldRef {
    session,
    name,
    token
});
fields!(LimitId(number));
fields!(GiveBack { name, token });
