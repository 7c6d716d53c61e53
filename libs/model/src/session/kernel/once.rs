//! The frame of every exactly-once operation, of any service.
//!
//! Invariant: an operation runs once for each (session, serial), however often it is repeated, and
//! its answer is stored before anybody sees it.

use xxhash_rust::xxh3::xxh3_64;

use super::{
    Abandoned, Effect, Kernel, MAX_IN_FLIGHT, Outcome, Stored, presence::Presence,
    requests::Admission,
};
use crate::{
    codec::Encode,
    session::SessionRefusal,
    types::{
        id::{FencingToken, Serial, SessionId},
        request::{RequestId, Wait},
    },
};

/// Identifies an operation's content, so that a serial used for two operations is noticed. `kind`
/// distinguishes operations across all services, and is part of snapshots. Not for security: a
/// client can only deceive itself.
pub(crate) fn fingerprint(kind: u8, content: &[&dyn Encode]) -> u64 {
    let mut bytes = Vec::with_capacity(64);
    bytes.push(kind);
    for part in content {
        part.encode_into(&mut bytes);
    }
    xxh3_64(&bytes)
}

impl<R: Stored> Kernel<R> {
    /// Runs `operation` if the request is new, and otherwise returns its earlier outcome. A pending
    /// operation calls [`Kernel::complete`] once, later.
    pub(crate) fn once(
        &mut self,
        request: RequestId,
        fingerprint: u64,
        wait: Wait,
        operation: impl FnOnce(&mut Self) -> Outcome<R>,
    ) -> Outcome<R> {
        let RequestId {
            session,
            serial,
            acked_below,
            acked,
        } = request;
        let may_wait = wait != Wait::Try;
        let admission = self.change_requests(session, |requests| {
            requests.admit(serial, acked_below, acked, fingerprint, may_wait)
        });
        match admission.unwrap_or_else(|| Admission::Answered(self.absent(session))) {
            Admission::Answered(reply) => return Outcome::Done(reply),
            Admission::Waiting => return Outcome::Pending,
            Admission::New => {}
        }
        let outcome = operation(self);
        if let Outcome::Done(reply) = &outcome {
            self.change_requests(session, |it| it.keep(serial, fingerprint, reply));
        }
        outcome
    }

    /// Marks a request as waiting until it is completed.
    pub(crate) fn pend(&mut self, session: SessionId, serial: Serial, fingerprint: u64) {
        self.change_requests(session, |it| it.pending.insert(serial, fingerprint));
    }

    /// True while this request waits.
    pub(crate) fn is_pending(&self, session: SessionId, serial: Serial) -> bool {
        let member = self.member(session);
        member.is_some_and(|member| member.requests.pending.contains_key(&serial))
    }

    /// Answers a request that waited.
    pub(crate) fn complete(&mut self, session: SessionId, serial: Serial, reply: R) {
        self.change_requests(session, |requests| {
            if let Some(fingerprint) = requests.pending.remove(&serial) {
                requests.keep(serial, fingerprint, &reply);
            }
        });
        self.effects.push(Effect::Complete {
            session,
            serial,
            reply,
        });
    }

    /// Notes what an owner that may hold more was granted under a serial that a node assigned. No answer is kept:
    /// if it is lost, the node undoes the acquisition without knowing what it was granted.
    pub(crate) fn note_grant(
        &mut self,
        session: SessionId,
        serial: Serial,
        tokens: Vec<FencingToken>,
    ) {
        self.change_requests(session, |it| it.note(serial, tokens));
    }

    /// Records that an operation was abandoned, and returns how far it had come: see [`Abandoned`].
    /// An error is the answer for a session that may not act here.
    pub(crate) fn abandon(
        &mut self,
        session: SessionId,
        serial: Serial,
        refusal: R,
        needs_undo: impl FnOnce(&R) -> bool,
    ) -> Result<Abandoned<R>, R> {
        self.change_requests(session, |it| it.abandon(serial, refusal, needs_undo))
            .ok_or_else(|| self.absent(session))
    }

    /// Makes room for a request of a session, by forgetting old answers: last those that are `needed`. Returns
    /// the refusal if there is no room even then.
    pub(crate) fn make_room(
        &mut self,
        session: SessionId,
        needed: impl Fn(&R) -> bool,
    ) -> Option<R> {
        let Some(has_room) = self.change_requests(session, |it| it.make_room(needed)) else {
            return Some(self.absent(session));
        };
        let limit = MAX_IN_FLIGHT;
        (!has_room).then(|| R::from(SessionRefusal::TooManyInFlight { limit }))
    }

    /// Refuses a serial from now on. It must not be waiting.
    pub(crate) fn forget(&mut self, session: SessionId, serial: Serial) {
        self.change_requests(session, |it| it.forget_each([serial]));
    }

    /// The answer to a session that may not act here.
    pub(crate) fn absent(&self, session: SessionId) -> R {
        R::from(match self.sessions.get(&session) {
            Some(Presence::Ending { reason, .. } | Presence::Ended { reason, .. }) => {
                SessionRefusal::SessionEnded {
                    session,
                    reason: *reason,
                }
            }
            Some(Presence::Open(_)) | None => SessionRefusal::NotAttached { session },
        })
    }
}
