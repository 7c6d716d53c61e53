//! A call that a line is to carry out, and whether it still may.
//!
//! Invariant: nothing changes for a client that has given the call up, or that may have had it carried out elsewhere.

use super::LineEffect;
use crate::cache::{
    content::Content,
    id::{BootTime, Version},
    operation::{Call, CallReply, Condition, Operation, Outcome},
    store::saving::LOAD_LIFE,
};

/// A call that is to be carried out.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub(super) struct Task {
    pub(super) call: Call,
    /// When it was sent, as far as is known.
    pub(super) since: BootTime,
    /// The version that it was part of when the line was lost, if that was sent: the home may have committed it.
    pub(super) tried: Option<Version>,
    /// True if it was carried out and acknowledged before the line was lost.
    pub(super) is_answered: bool,
}

impl Task {
    /// The memory that it takes.
    pub(super) fn bytes(&self) -> usize {
        let value = match &self.call.operation {
            Operation::Put { value, .. } => value.as_bytes().len(),
            Operation::Get
            | Operation::Add { .. }
            | Operation::Delete { .. }
            | Operation::MarkLoading { .. }
            | Operation::Touch { .. } => 0,
        };
        size_of::<(Self, CallReply)>() + value
    }

    /// What comes of it. It changes nothing once its client has given it up; nor while its client may have asked
    /// another agent, and the answer that it got there may be forgotten. A client that has its answer does not ask.
    pub(super) fn evaluate(&self, now: BootTime, content: &Content) -> Outcome {
        let repeated = self.tried.map(|_| Call {
            is_repeat: true,
            ..self.call.clone()
        });
        let (call, answers) = (repeated.as_ref().unwrap_or(&self.call), &content.answers);
        let is_late = || !self.is_answered && call.is_late(now.since(self.since), answers);
        match call.evaluate(content.state(), answers) {
            Outcome::Changes(_) if is_late() => Outcome::Answered(match self.tried {
                None => CallReply::NotDone,
                Some(_) => CallReply::UnknownOutcome,
            }),
            outcome @ (Outcome::Answered(_) | Outcome::Changes(_)) => outcome,
        }
    }

    /// Where others seem to have written since the line was lost: true if they have written since this was
    /// acknowledged, and it leaves nothing in what was written.
    pub(super) fn is_overwritten(&self, now: BootTime, content: &Content) -> bool {
        // What comes from Redis has another version, and was written longer ago than this by anybody else.
        let is_loaded = content.version.sequence == 0 && content.answers.is_empty();
        let is_older = is_loaded && now.since(self.since) < LOAD_LIFE;
        self.is_answered && !is_older && !matches!(self.call.operation, Operation::Add { .. })
    }

    /// It was lost with the line, after it had come to this. The condition of what was acknowledged as written is not
    /// asked again: it held, and may name a version that was lost too.
    pub(super) fn lost(mut self, reply: &CallReply) -> Self {
        if self.is_answered
            && matches!(reply, CallReply::Written { .. })
            && let Operation::Put { condition, .. } | Operation::Delete { condition } =
                &mut self.call.operation
        {
            *condition = Condition::Always;
        }
        self
    }

    pub(super) fn answer(self, reply: CallReply, effects: &mut Vec<LineEffect>) {
        if !self.is_answered {
            effects.push(LineEffect::Answer(self.call, reply));
        }
    }
}
