//! A line of which near caches may have copies.
//!
//! Invariant: it is not written, yielded, evicted or asked for again until the copies are back.

use super::{Access, Line, LineEffect, LineEvent};
use crate::cache::message::LineToAgent;

/// What waits for the copies, beside calls.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub(super) enum Lent {
    /// Nothing.
    Idle,
    /// The line's room is needed.
    Evicting,
    /// The home wants the line.
    Recalled,
}

impl Line {
    /// True if near caches may have copies.
    #[must_use]
    pub const fn is_lent(&self) -> bool {
        self.lent.is_some()
    }

    /// True if something waits for the copies: see [`crate::cache::lender::Lender::reclaim`].
    #[must_use]
    pub fn wants_back(&self) -> bool {
        self.lent
            .is_some_and(|lent| lent != Lent::Idle || !self.calls.is_empty())
    }

    pub(in crate::cache) fn lend(&mut self) {
        self.lent.get_or_insert(Lent::Idle);
    }

    /// Nobody reads a copy any more: what waited goes on.
    pub(in crate::cache) fn take_back(&mut self, access: &mut Access<'_>) -> Vec<LineEffect> {
        let is_recalled = self.lent.take() == Some(Lent::Recalled);
        // Calls go first, so that a writer does not lose the line that it has waited with.
        let grant = self.grant().filter(|_| is_recalled);
        let mut effects = self.step(access, LineEvent::LeaseChanged);
        if let Some(grant) = grant.filter(|grant| self.grant() == Some(*grant)) {
            let may_read = false;
            let recall = LineToAgent::Recall { grant, may_read };
            effects.extend(self.step(access, LineEvent::Receive(recall)));
        }
        effects
    }
}
