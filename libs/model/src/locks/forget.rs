//! Makes room in a session whose client does not acknowledge its answers.
//!
//! Invariant: a serial whose answer is forgotten is refused from then on, so nothing takes effect twice.

use std::collections::BTreeSet;

use super::{
    Locks,
    reply::{Kernel, LockReply, Outcome, Refusal, Reply},
};
use crate::{
    session::SessionRefusal,
    types::{
        id::{FencingToken, LockName, Serial, SessionId},
        request::RequestId,
    },
};

impl Locks {
    /// The answer to a long wait has an old serial, but may still be on its way. Without it, the client
    /// could neither release the lock nor abandon it: so the answers of present holds go last.
    pub(super) fn forget_answers(&self, kernel: &mut Kernel, session: SessionId) -> Reply {
        let holdings = self.holdings.get(&session).into_iter().flatten();
        let held: BTreeSet<FencingToken> = holdings.map(|(_, token)| *token).collect();
        let is_held = |reply: &Reply| {
            let Reply::Lock(reply) = reply else {
                return false;
            };
            match reply {
                LockReply::Granted(grants) => grants.iter().any(|it| held.contains(&it.token)),
                LockReply::Downgraded { token } => held.contains(token),
                LockReply::Released { .. } | LockReply::NextRun { .. } => false,
            }
        };
        kernel.make_room(session, is_held).unwrap_or(Reply::Done)
    }

    pub(super) fn release_when_full(
        &mut self,
        kernel: &mut Kernel,
        request: RequestId,
        name: LockName,
        token: FencingToken,
    ) -> Outcome {
        let outcome = self.release(kernel, request, name.clone(), token);
        let Outcome::Done(Reply::Refused(Refusal::Session(SessionRefusal::TooManyInFlight {
            ..
        }))) = outcome
        else {
            return outcome;
        };
        kernel.forget(request.session, request.serial);
        let unrecorded = RequestId {
            serial: Serial::FIRST_EPHEMERAL,
            ..request
        };
        self.release(kernel, unrecorded, name, token)
    }
}
