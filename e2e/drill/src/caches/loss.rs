//! What still holds of a key's history when a fault may lose acknowledged writes, as under `back-local`.
//!
//! Invariant: losing writes, whichever and however many, breaks neither of these checks.

use super::key::Deed;
use crate::{history::Moment, linear::Span};

/// The history as it was known when the fault began: writes that were under way have no answer.
pub(super) fn seen_before(mut spans: Vec<Span<Deed>>, fault: Moment) -> Vec<Span<Deed>> {
    spans.retain_mut(|span| {
        if span.ended < fault {
            return true;
        }
        (span.ended, span.deed) = (Moment::NEVER, span.deed.without_answer());
        span.begun < fault && !matches!(span.deed, Deed::Get(_))
    });
    spans
}

/// The place of an answer with a value that no write and no additions, each applied at most once, lead to.
pub(super) fn never_written(spans: &[Span<Deed>]) -> Option<usize> {
    spans.iter().position(|span| {
        let (Deed::Get(Some(seen)) | Deed::Add(Some(seen))) = span.deed else {
            return false;
        };
        // Additions count up from the nearest value that was written, or from nothing.
        let (mut base, mut additions) = (0_i64, 0_i64);
        for earlier in spans.iter().filter(|other| other.begun <= span.ended) {
            match earlier.deed {
                Deed::Put(value)
                | Deed::Swap {
                    to: value,
                    done: None | Some(true),
                    ..
                } if value <= seen => {
                    base = base.max(value);
                }
                Deed::Add(_) => additions += 1,
                Deed::Get(_) | Deed::Put(_) | Deed::Swap { .. } | Deed::Delete(_) => {}
            }
        }
        !(base.max(1)..=base + additions).contains(&seen)
    })
}
