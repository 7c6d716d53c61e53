//! Counts the unanswered requests of a session's stream in the node's memory.
//!
//! A request without room is refused, and the client repeats it. The stream is never paused instead, because the keep-alives
//! and releases that would make room come behind it.
//!
//! Invariant: a stream may always have a few small requests of each class, whatever else it or its connection has under way.

use crate::{
    error::fault::Fault,
    net::transport::origin::Budget,
    process::memory::{Allowance, Buffers, Permit, PermitKind},
};

/// What a request takes beside its copies: its future, and its place at the shard's leader.
const REQUEST_BYTES: usize = 4 << 10;
/// A request exists decoded, and as a command.
const COPIES: usize = 2;
/// So many requests of each class are always admitted.
const FEW: usize = 8;
/// None of them has a longer encoding.
const SMALL_BYTES: usize = 1 << 10;

/// Classes count apart, because the later ones may be waiting for the earlier.
#[derive(Clone, Copy)]
pub(super) enum Class {
    KeepAlive,
    /// Also renewals, downgrades and cancellations.
    Release,
    Other,
}

/// Of one stream.
pub(super) struct Unanswered([Allowance; 3]);

impl Unanswered {
    pub(super) fn new() -> Self {
        Self([(); 3].map(|()| Allowance::new(FEW, REQUEST_BYTES + COPIES * SMALL_BYTES)))
    }

    /// Counts a request whose encoding has so many bytes.
    pub(super) fn admit(
        &self,
        (buffers, budget): (&Buffers, &Budget),
        class: Class,
        bytes: usize,
    ) -> Result<Permit, Fault> {
        let [keep_alives, releases, others] = &self.0;
        let few = match class {
            Class::KeepAlive => [keep_alives, &budget.few_releases],
            Class::Release => [releases, &budget.few_releases],
            Class::Other => [others, &budget.few_operations],
        };
        let bytes = REQUEST_BYTES + COPIES * bytes;
        Ok(buffers.permit_within(&few, PermitKind::Calls, bytes)?)
    }
}

#[cfg(test)]
mod tests {
    use std::iter::from_fn;

    use super::*;
    use crate::process::memory::Memory;

    #[test]
    fn floods_leave_each_stream_a_few_small_requests_of_each_class() {
        let (buffers, budget) = (Memory::using(82).buffers(), Budget::default());
        let send = |stream: &Unanswered, class, bytes| -> Vec<Permit> {
            from_fn(|| stream.admit((&buffers, &budget), class, bytes).ok()).collect()
        };
        let (greedy, modest) = (Unanswered::new(), Unanswered::new());
        let operations = send(&greedy, Class::Other, 0);
        assert_eq!(operations.len() * REQUEST_BYTES, 32 << 20);
        let releases = send(&greedy, Class::Release, 100);
        assert_eq!(releases.len(), FEW + 256);
        assert_eq!(send(&greedy, Class::KeepAlive, 0).len(), FEW);
        for class in [Class::KeepAlive, Class::Release, Class::Other] {
            assert_eq!(send(&modest, class, SMALL_BYTES).len(), FEW);
            assert_eq!(send(&modest, class, SMALL_BYTES + 1).len(), 0);
        }
    }
}
