//! Changes the value of a hold, as an elected leader does.
//!
//! Invariant: only the current token of a hold can change its value, so a leader that was replaced
//! cannot speak for its successor.

use super::{
    Locks, Step,
    once::{Kind, fingerprint},
    reply::{Kernel, Outcome, Reply},
};
use crate::{
    locks::change::ChangeKind,
    types::{
        id::{FencingToken, LockName},
        request::{RequestId, Wait},
        value::Value,
    },
};

impl Locks {
    pub(super) fn proclaim(
        &mut self,
        kernel: &mut Kernel,
        request: RequestId,
        name: LockName,
        token: FencingToken,
        value: Value,
    ) -> Outcome {
        let fingerprint = fingerprint(Kind::Proclaim, &[&name, &token, &value]);
        self.once(
            kernel,
            request,
            fingerprint,
            Wait::Try,
            |locks, kernel| match locks.granted_hold(request.session, &name, token) {
                Err(refusal) => Step::refused(refusal),
                Ok((hold, _)) => {
                    let old = hold.memory();
                    hold.value = value;
                    let new = hold.memory();
                    locks.allocated.resize(old, new);
                    locks.note(kernel, ChangeKind::Proclaimed, &name, token);
                    Step::Done(Reply::Done)
                }
            },
        )
    }
}
