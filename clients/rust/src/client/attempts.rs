//! What the failed attempts of one unary call add up to.
//!
//! Invariant: the error of a change is in doubt if any of its attempts may have taken effect.

use std::time::Duration;

use crate::{
    address::Address,
    error::{DOUBT, Disposition, Reason, RequestError, ServerError},
};

/// What a request does, which decides how its attempts may overlap.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Effect {
    /// Nothing that its caller has to know of if it fails.
    None,
    /// A change that is safe to repeat.
    Change,
    /// A change that must not run twice at a time, such as a purge.
    Exclusive,
}

pub(super) struct Failures {
    effect: Effect,
    last: String,
    /// The last refusal, if it was for lack of memory or disk space. A node that is silent or down does not hide it.
    full: Option<String>,
    lapse: Option<ServerError>,
    /// Why no further attempt begins.
    refusal: Option<ServerError>,
    is_in_doubt: bool,
}

impl Failures {
    pub(super) fn new(effect: Effect) -> Self {
        Self {
            effect,
            last: "no node is known".to_owned(),
            full: None,
            lapse: None,
            refusal: None,
            is_in_doubt: false,
        }
    }

    pub(super) const fn is_refused(&self) -> bool {
        self.refusal.is_some()
    }

    /// An attempt is overdue.
    pub(super) fn silence(&mut self, address: &Address) {
        self.last = format!("{address}: no answer");
    }

    /// An attempt has failed.
    pub(super) fn add(&mut self, address: &Address, error: ServerError, may_have_run: bool) {
        match error.disposition() {
            Disposition::Retry if error.is_token_lapse() => self.lapse = Some(error),
            Disposition::Retry => {
                let has_reason = !error.reason.as_str().is_empty();
                // A node can refuse after a first step, such as the definition of a queue.
                self.is_in_doubt |= may_have_run || (has_reason && was_admitted(&error.reason));
                // Any other answer of a node shows that it has accepted the token.
                if !matches!(error.reason, Reason::Unknown(_) | Reason::LimitExceeded) {
                    self.lapse = None;
                }
                self.last = format!("{address}: {error}");
                if has_reason {
                    self.full = error.is_full().then(|| self.last.clone());
                }
            }
            Disposition::SessionOver | Disposition::Final => {
                self.refusal.get_or_insert(error);
            }
        }
    }

    /// The call's error. `has_open` says that an attempt has not ended.
    pub(super) fn conclude(self, after: Duration, has_open: bool) -> RequestError {
        let is_in_doubt = self.effect != Effect::None && (self.is_in_doubt || has_open);
        match self.refusal.or(self.lapse) {
            Some(error) if is_in_doubt => RequestError::Refused(error.in_doubt()),
            Some(error) => RequestError::Refused(error),
            None => {
                let mut last = self.full.unwrap_or(self.last);
                if is_in_doubt {
                    last.push_str(DOUBT);
                }
                RequestError::Unreachable { after, last }
            }
        }
    }
}

/// False for what a node says before it begins with a call.
const fn was_admitted(reason: &Reason) -> bool {
    !matches!(
        reason,
        Reason::IssuerUnreachable
            | Reason::LimitExceeded
            | Reason::NotInCluster
            | Reason::RightsNotReady
    )
}
