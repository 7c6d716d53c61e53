//! The locks of a shard as bytes.
//!
//! Invariants: only what cannot be derived is written, each fact once: the queues, the indexes and
//! what waiting acquisitions have taken are rebuilt from the waits and the holds. A state that is
//! restored keeps every invariant of [`Locks`], or it is refused.

mod records;

use std::collections::BTreeMap;

use super::{
    Locks,
    deadlock::{Deadlock, MAX_REMEMBERED},
    lock::{Arrival, Held, Hold, Lock, Upgrader, Waiter},
    mode::Mode,
    reply::Kernel,
    wait::{Acquisition, Goal, WaitKey, WaitingRequest},
};
use crate::{
    codec::{
        Decode, DecodeError, DenseOrder, Encode, Reader, Sink, bounded_list, check_bounds,
        put_count,
    },
    collections::rows::{Scope, decode_rows, last},
    session::kernel::LAST_COUNT,
    types::id::{FencingToken, LockName, Serial, SessionId, Timestamp},
};

const NOT_HELD: DecodeError = DecodeError::Inconsistent {
    what: "a wait in a free lock",
};

impl Locks {
    /// How many rows it has.
    pub(crate) fn rows(&self) -> usize {
        self.table.len()
    }

    /// See [`Rows::hand_marks_to`](crate::collections::rows::Rows::hand_marks_to).
    pub(crate) fn hand_marks_to(&mut self, point: &mut Self, goes_on: bool) {
        self.table.hand_marks_to(&mut point.table, goes_on);
    }

    pub(crate) fn encode_into(&self, scope: Scope, out: &mut dyn Sink) {
        self.last_token.encode_into(out);
        self.last_wait.encode_into(out);
        self.revision.encode_into(out);
        self.deadlock_count.encode_into(out);
        let deadlocks: Vec<_> = self.deadlocks.iter().cloned().collect();
        deadlocks.encode_into(out);
        // A lock that is waited for is also held; a barrier is only waited for.
        self.table.encode_rows(
            scope,
            |lock| (!lock.held.is_free()).then_some(HoldsOf(lock)),
            out,
        );
        self.waits.encode_into(out);
    }
}

/// The holders of a lock as they are written.
struct HoldsOf<'a>(&'a Lock);

impl Encode for HoldsOf<'_> {
    fn encode_into(&self, out: &mut dyn Sink) {
        self.0.held.written_mode().encode_into(out);
        put_count(out, self.0.held.iter().count());
        self.0.held.iter().for_each(|hold| hold.encode_into(out));
    }
}

/// The same as they are read.
struct Holds {
    mode: Mode,
    /// By token. Not a map, whose smallest node has room for eleven.
    holds: Vec<(FencingToken, Hold)>,
}

impl Decode for Holds {
    fn decode_from(input: &mut Reader<'_>) -> Result<Self, DecodeError> {
        let Some(mode) = Decode::decode_from(input)? else {
            return Err(DecodeError::Inconsistent {
                what: "a lock without holders",
            });
        };
        let holds: Vec<(FencingToken, Hold)> = Decode::decode_from(input)?;
        if !holds.is_sorted_by(|one, next| one.0 < next.0) {
            return Err(DecodeError::NotAscending);
        }
        if holds.is_empty() {
            return Err(DecodeError::Inconsistent {
                what: "a lock without holders",
            });
        }
        let first = holds.first().map(|(_, hold)| hold.permits);
        if matches!(mode, Mode::Permits { count, .. } if Some(count) != first) {
            return Err(DecodeError::Inconsistent {
                what: "a semaphore whose mode is not its first holder's",
            });
        }
        Ok(Self { mode, holds })
    }
}

impl Locks {
    /// Reads the locks of sessions that were read before. [`Self::decode_records`] finishes their checks.
    pub(crate) fn decode_from(
        kernel: &Kernel,
        links: &mut [Reader<'_>],
    ) -> Result<Self, DecodeError> {
        let mut locks = Self::new();
        let table: BTreeMap<LockName, Holds> = decode_rows(links, |input| {
            locks.last_token = Decode::decode_from(input)?;
            check_bounds("last token", locks.last_token.0, 0, LAST_COUNT)?;
            locks.last_wait = Decode::decode_from(input)?;
            check_bounds("last wait", locks.last_wait.0, 0, LAST_COUNT)?;
            locks.revision = Decode::decode_from(input)?;
            check_bounds("revision", locks.revision.0, 0, LAST_COUNT)?;
            locks.deadlock_count = Decode::decode_from(input)?;
            let deadlocks: Vec<Deadlock> =
                bounded_list(input, "number of deadlocks", 0, MAX_REMEMBERED)?;
            locks.deadlocks = deadlocks.into();
            Ok(())
        })?;
        let mut order = DenseOrder::new();
        for row in table {
            if let Some((name, holds)) = order.push(row) {
                locks.restore_holds(kernel, &name, holds)?;
            }
        }
        for (name, holds) in order.finish() {
            locks.restore_holds(kernel, &name, holds)?;
        }
        let waits: BTreeMap<WaitKey, WaitingRequest> = Decode::decode_from(last(links)?)?;
        for ((session, serial), wait) in &waits {
            locks.restore_wait(kernel, *session, *serial, wait.clone())?;
        }
        locks.waits = waits.into();
        let is_unused = |lock: &Lock| lock.held.iter().any(|(_, hold)| hold.is_unused());
        if locks.table.values().any(is_unused) {
            return Err(DecodeError::Inconsistent {
                what: "a hold that nobody has",
            });
        }
        Ok(locks)
    }

    fn restore_holds(
        &mut self,
        kernel: &Kernel,
        name: &LockName,
        Holds { mode, holds }: Holds,
    ) -> Result<(), DecodeError> {
        for (token, hold) in holds {
            self.restore_hold(kernel, name, mode, token, hold)?;
        }
        Ok(())
    }

    fn restore_hold(
        &mut self,
        kernel: &Kernel,
        name: &LockName,
        mode: Mode,
        token: FencingToken,
        hold: Hold,
    ) -> Result<(), DecodeError> {
        if token > self.last_token {
            return Err(DecodeError::Inconsistent {
                what: "a token that was never given",
            });
        }
        if !kernel.is_open(hold.session) {
            return Err(DecodeError::Inconsistent {
                what: "a hold of no open session",
            });
        }
        let holdings = self.holdings.entry(hold.session).or_default();
        let key = (name.clone(), hold.owner.clone());
        if holdings.insert(key, token).is_some() {
            return Err(DecodeError::Inconsistent {
                what: "two holds of one owner",
            });
        }
        let lock = self.table.get_or_default(name);
        let mode = match mode {
            Mode::Permits { of, .. } => Mode::Permits {
                count: hold.permits,
                of,
            },
            Mode::Shared | Mode::Exclusive | Mode::Meet { .. } | Mode::Lead => mode,
        };
        if lock.held.add(mode, token, hold) {
            Ok(())
        } else {
            Err(DecodeError::Inconsistent {
                what: "holds that exclude each other",
            })
        }
    }

    fn restore_wait(
        &mut self,
        kernel: &Kernel,
        session: SessionId,
        serial: Serial,
        wait: WaitingRequest,
    ) -> Result<(), DecodeError> {
        let WaitingRequest {
            deadline,
            since,
            epoch,
            goal,
            ..
        } = wait;
        if !kernel.is_pending(session, serial) {
            return Err(DecodeError::Inconsistent {
                what: "a wait of no pending request",
            });
        }
        check_bounds("number of a wait", epoch.0, 0, self.last_wait.0)?;
        if self.waiting.insert(epoch, (session, serial)).is_some() {
            return Err(DecodeError::Inconsistent {
                what: "two waits of one number",
            });
        }
        self.deadlines
            .extend(deadline.map(|deadline| (deadline, session, serial)));
        match goal {
            Goal::Acquire {
                acquisition,
                arrival,
            } => self.restore_acquisition(session, serial, since, acquisition, arrival),
            Goal::Upgrade { name, token } => {
                let Some(lock) = self.table.get_mut(&name) else {
                    return Err(NOT_HELD);
                };
                let is_own = is_upgradable(lock, session, token);
                let upgrader = Upgrader {
                    session,
                    serial,
                    token,
                    since,
                };
                if !is_own || lock.upgrader.replace(upgrader).is_some() {
                    return Err(DecodeError::Inconsistent {
                        what: "an upgrade out of place",
                    });
                }
                Ok(())
            }
        }
    }

    /// Puts the owner back into the queue of the next lock that it asks for.
    fn restore_acquisition(
        &mut self,
        session: SessionId,
        serial: Serial,
        since: Timestamp,
        acquisition: Acquisition,
        arrival: Arrival,
    ) -> Result<(), DecodeError> {
        for spec in acquisition.taken() {
            let held = self.own_hold(session, &acquisition.owner, &spec.name);
            let hold = held.and_then(|(lock, token)| lock.held.get_mut(token));
            let Some(hold) = hold else {
                return Err(NOT_HELD);
            };
            hold.pending = hold.pending.saturating_add(1);
        }
        let Some(spec) = acquisition.next() else {
            return Err(DecodeError::Inconsistent {
                what: "a wait for nothing",
            });
        };
        if matches!(spec.mode, Mode::Meet { .. }) {
            self.table.get_or_default(&spec.name);
        }
        let Some(lock) = self.table.get_mut(&spec.name) else {
            return Err(NOT_HELD);
        };
        check_bounds("place in a queue", arrival.0, 0, LAST_COUNT)?;
        let mode = spec.mode;
        let owner = acquisition.owner;
        let waiter = Waiter {
            session,
            serial,
            owner,
            mode,
            since,
        };
        if !lock.restore_waiter(arrival, waiter) {
            return Err(DecodeError::Inconsistent {
                what: "two waits in one place",
            });
        }
        Ok(())
    }
}

fn is_upgradable(lock: &Lock, session: SessionId, token: FencingToken) -> bool {
    let hold = lock.held.get(token);
    hold.is_some_and(|hold| hold.session == session && hold.granted > 0)
        && matches!(lock.held, Held::Shared(_))
}
