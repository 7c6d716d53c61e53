//! The home refuses a line.
//!
//! Invariant: nothing is remembered of a refusal: the next call asks again.

use super::{Line, LineEffect, State};
use crate::cache::{
    id::{GrantNumber, RequestNumber},
    message::LineToHome,
    operation::CallReply,
};

impl Line {
    /// Fails all calls that wait. None of them was committed before: the home would still have the key's row.
    pub(super) fn refused(
        &mut self,
        request: RequestNumber,
        grant: GrantNumber,
        effects: &mut Vec<LineEffect>,
    ) {
        if matches!(self.state, State::Asked { request: asked, .. } if asked == request) {
            (self.state, self.content, self.own) = (State::Free, None, None);
            self.expires = None;
            for task in self.calls.drain(..) {
                effects.push(match task.is_answered {
                    true => LineEffect::Lost,
                    false => LineEffect::Answer(task.call, CallReply::WrongType),
                });
            }
        }
        effects.push(LineEffect::Send(LineToHome::Yield {
            grant,
            keeps_reading: false,
        }));
    }
}
