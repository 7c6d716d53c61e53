//! The fake's locks: one shard of the real model has them all.
//!
//! Invariant: the model decides; this only converts, and knows which stream waits for which answer.

mod convert;

use std::collections::{BTreeSet, HashMap};

use lockstep_model::{
    Answer, Batch, Command, Effect, FencingToken, LockAnswer, LockCommand, LockName, LockQuery,
    LogIndex, Outcome, Query, Refusal, Reply, Serial, SessionCommand, SessionId, SessionRefusal,
    ShardId, ShardTime, Timestamp,
    page::MAX_PAGE,
    request::{AckedRanges, RequestId},
    session::{DEFAULT_SESSION_TTL, EndReason, Labels},
    shard::Shard,
};
use lockstep_proto::lock::v1::{
    AcquireOperation, Holder, LockInfo, LockMode, LockSpec, OperationResult, ReleaseOperation,
    Renewed, operation::Operation as Work, operation_result::Result as Done,
};
use tonic::Code;

pub(super) use self::convert::refusal;
use super::history::History;

/// The owner of the holds that a test makes itself. It is shown as empty.
const OUTSIDER: &str = "the test";
/// Stands for the stream of their operations: no real one has this id.
const NO_STREAM: u64 = 0;

/// An answer, and the stream to send it on.
pub(super) struct Push {
    pub(super) stream: u64,
    pub(super) result: OperationResult,
}

/// All locks.
pub struct Table {
    shard: Shard,
    /// The sessions that the shard has heard of.
    sessions: BTreeSet<u64>,
    /// The stream that an unanswered operation came on last.
    waiting: HashMap<(u64, u64), u64>,
    /// The last serial of the operations that a test makes itself.
    outside: u64,
    /// Of the holds.
    pub history: History,
}

impl Default for Table {
    fn default() -> Self {
        Self {
            shard: Shard::new(ShardId(1)),
            sessions: BTreeSet::new(),
            waiting: HashMap::new(),
            outside: 0,
            history: History::default(),
        }
    }
}

impl Table {
    /// Who holds a lock.
    #[must_use]
    pub fn holders(&self, name: &str) -> Vec<Holder> {
        self.show(name).holders
    }

    /// How many wait for a lock.
    #[must_use]
    pub fn waiters(&self, name: &str) -> usize {
        self.show(name).waiter_count as usize
    }

    /// A lock as it is shown.
    #[must_use]
    pub fn show(&self, name: &str) -> LockInfo {
        let query = LockName::new(name).map(|name| Query::Lock(LockQuery::Lock { name }));
        let Ok(Answer::Lock(LockAnswer::Lock(view))) = query.map(|query| self.shard.query(&query))
        else {
            return LockInfo::default();
        };
        convert::lock(self.history.shard_of(name), view)
    }

    /// The locks with a prefix that are held or waited for.
    pub(super) fn list(&self, prefix: &str) -> Vec<LockInfo> {
        let query = LockQuery::Locks {
            prefix: prefix.to_owned(),
            after: None,
            limit: MAX_PAGE,
        };
        let Answer::Lock(LockAnswer::Locks(page)) = self.shard.query(&Query::Lock(query)) else {
            return Vec::new();
        };
        let views = page.rows.into_iter();
        views
            .map(|view| convert::lock(self.history.shard_of(view.name.as_str()), view))
            .collect()
    }

    /// Makes somebody else hold a lock exclusively.
    pub fn occupy(&mut self, name: &str, session: u64) {
        self.occupy_saying(name, session, b"");
    }

    /// As [`Self::occupy`], and say something.
    pub fn occupy_saying(&mut self, name: &str, session: u64, value: &[u8]) {
        self.take(name, LockMode::Exclusive, session, value);
    }

    /// Makes somebody lead an election, and say something.
    pub fn elect(&mut self, name: &str, session: u64, value: &[u8]) {
        self.take(name, LockMode::Lead, session, value);
    }

    fn take(&mut self, name: &str, mode: LockMode, session: u64, value: &[u8]) {
        let acquire = AcquireOperation {
            locks: vec![LockSpec {
                name: name.to_owned(),
                mode: mode.into(),
                ..LockSpec::default()
            }],
            owner: OUTSIDER.to_owned(),
            value: value.to_owned(),
            wait: None,
        };
        self.operate_outside(session, &Work::Acquire(acquire));
    }

    /// Makes the holders of a lock release it; the next are granted.
    pub(super) fn vacate(&mut self, name: &str) -> Vec<Push> {
        let releases = self.holders(name).into_iter().flat_map(|holder| {
            let release = ReleaseOperation {
                name: name.to_owned(),
                token: holder.token,
            };
            self.operate_outside(holder.session_id, &Work::Release(release))
        });
        releases.collect()
    }

    /// Uses a serial as a node would assign it, which no client's operation has.
    fn operate_outside(&mut self, session: u64, work: &Work) -> Vec<Push> {
        self.outside += 1;
        self.operate(
            NO_STREAM,
            session,
            Serial::FIRST_EPHEMERAL.0 + self.outside,
            0,
            work,
        )
    }

    /// Carries an operation out. What it and others are answered now.
    pub(super) fn operate(
        &mut self,
        stream: u64,
        session: u64,
        serial: u64,
        acked_below: u64,
        work: &Work,
    ) -> Vec<Push> {
        let request = RequestId {
            session: SessionId(session),
            serial: Serial(serial),
            acked_below: Serial(acked_below),
            acked: AckedRanges::NONE,
        };
        let done = if let Work::Renew(renew) = work {
            self.renew(request.session, &renew.name, renew.token)
        } else if let Some(command) = convert::command(request, work) {
            self.waiting.insert((session, serial), stream);
            let (outcome, mut pushes) = self.apply(session, Command::Lock(command));
            if let Some(Outcome::Done(reply)) = outcome {
                pushes.extend(self.answer(session, serial, reply));
            }
            return pushes;
        } else {
            refusal(Code::InvalidArgument, "INVALID_ARGUMENT")
        };
        vec![Push::new(stream, serial, done)]
    }

    fn renew(&self, session: SessionId, name: &str, token: u64) -> Done {
        let query = LockName::new(name).map(|name| LockQuery::Validate {
            name,
            token: FencingToken(token),
            session: Some(session),
        });
        let answer = query.map(|query| self.shard.query(&Query::Lock(query)));
        if answer == Ok(Answer::Lock(LockAnswer::Valid(true))) {
            Done::Renewed(Renewed { ttl_ms: 10_000 })
        } else {
            refusal(Code::FailedPrecondition, "STALE_TOKEN")
        }
    }

    /// Ends a wait.
    pub(super) fn give_up(&mut self, session: u64, serial: u64, timed_out: bool) -> Vec<Push> {
        let cancel = LockCommand::CancelWait {
            session: SessionId(session),
            serial: Serial(serial),
            timed_out,
        };
        self.apply(session, Command::Lock(cancel)).1
    }

    /// Undoes an acquisition, however far it came.
    pub(super) fn abandon(&mut self, session: u64, serial: u64) -> Vec<Push> {
        let undo = LockCommand::UndoAcquire {
            session: SessionId(session),
            serial: Serial(serial),
            grants: Vec::new(),
            refusal: Refusal::Session(SessionRefusal::Abandoned { serial }).into(),
        };
        self.apply(session, Command::Lock(undo)).1
    }

    /// Releases all that a session holds and wants.
    pub(super) fn end_session(&mut self, session: u64, reason: EndReason) -> Vec<Push> {
        let end = SessionCommand::End {
            session: SessionId(session),
            reason,
        };
        self.apply(session, Command::Session(end)).1
    }

    /// Applies a command of a session, which is opened first if it is new. Its outcome, and the waits that it ended.
    fn apply(&mut self, session: u64, command: Command) -> (Option<Outcome>, Vec<Push>) {
        let open = self.sessions.insert(session).then(|| {
            Command::Session(SessionCommand::Open {
                session: SessionId(session),
                ttl: DEFAULT_SESSION_TTL,
                priority: lockstep_model::Priority(0),
                labels: Labels::default(),
            })
        });
        let batch = Batch {
            at: ShardTime(0),
            wall: Timestamp(convert::HELD_SINCE_MS),
            commands: open.into_iter().chain([command]).collect(),
        };
        // Only bodies of messages and values refer to their place in the log.
        let mut applied = self.shard.apply(LogIndex(1), batch);
        for change in applied.changes {
            self.history.note(convert::change(&change));
        }
        let mut pushes = Vec::new();
        for effect in applied.effects {
            if let Effect::Complete {
                session,
                serial,
                reply,
            } = effect
            {
                pushes.extend(self.answer(session.0, serial.0, reply));
            }
        }
        (applied.outcomes.pop(), pushes)
    }

    fn answer(&mut self, session: u64, serial: u64, reply: Reply) -> Option<Push> {
        let stream = self.waiting.remove(&(session, serial))?;
        Some(Push::new(stream, serial, convert::result(reply)))
    }
}

impl Push {
    pub(super) const fn new(stream: u64, serial: u64, done: Done) -> Self {
        Self {
            stream,
            result: OperationResult {
                serial,
                result: Some(done),
            },
        }
    }
}
