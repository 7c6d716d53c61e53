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
        self.once(kernel, request, fingerprint, Wait::Try, |locks, kernel| {
            let value = locks.values.add(&value);
            let hold = locks.granted_hold(request.session, &name, token);
            match hold.map(|(hold, _)| std::mem::replace(&mut hold.value, value.clone())) {
                Err(refusal) => {
                    locks.values.remove(&value);
                    Step::refused(refusal)
                }
                Ok(old) => {
                    locks.values.remove(&old);
                    locks.note(kernel, ChangeKind::Proclaimed, &name, token);
                    Step::Done(Reply::Done)
                }
            }
        })
    }
}
