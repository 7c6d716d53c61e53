//! The requests of a lane that have come and that it has not read yet.
//!
//! Invariant: beyond [`OWN_BYTES`], each of them is paid for from its connection's budget, and has a permit.

use std::{
    collections::VecDeque,
    pin::Pin,
    sync::Arc,
    task::{Context, Poll},
};

use futures::Stream;
use lockstep_proto::lock::v1 as pb;
use prost::Message as _;
use tokio::sync::OwnedSemaphorePermit;
use tonic::Status;

use crate::{
    net::transport::origin::Budget,
    process::memory::{Buffers, Permit, PermitKind},
};

/// Bytes of unread requests that a lane may have although others have used up the connection's budget.
const OWN_BYTES: usize = 2 << 10;
/// What such a request takes beside its encoding.
const REQUEST_OVERHEAD: usize = 256;
/// Requests for which an empty inbox keeps room: most lanes never hold more.
const KEPT: usize = 1;

/// Who pays for a request.
enum Payment {
    Own(usize),
    Shared(
        #[expect(dead_code, reason = "it is given back when dropped")]
        (OwnedSemaphorePermit, Permit),
    ),
}

/// See the module. It wakes nobody: whoever adds to it has its lane run.
#[derive(Default)]
pub(super) struct Inbox {
    unread: VecDeque<(pb::SessionRequest, Payment)>,
    own_bytes: usize,
    is_dropped: bool,
}

impl Inbox {
    /// Adds a request; false if there is no room for it.
    pub(super) fn add(
        &mut self,
        request: pb::SessionRequest,
        budget: &Budget,
        buffers: &Buffers,
    ) -> bool {
        let bytes = request.encoded_len() + REQUEST_OVERHEAD;
        let room = if self.own_bytes + bytes <= OWN_BYTES {
            self.own_bytes += bytes;
            Payment::Own(bytes)
        } else {
            let permit =
                buffers.permit_within(&[&budget.few_unread], PermitKind::UnreadRequests, bytes);
            let bytes = u32::try_from(bytes).unwrap_or(u32::MAX);
            let shared = Arc::clone(&budget.unread).try_acquire_many_owned(bytes);
            let Some(room) = shared.ok().zip(permit.ok()) else {
                return false;
            };
            Payment::Shared(room)
        };
        if self.unread.capacity() == 0 {
            self.unread.reserve_exact(KEPT);
        }
        self.unread.push_back((request, room));
        true
    }

    /// The client has dropped the lane. What it sent before is still read.
    pub(super) const fn close(&mut self) {
        self.is_dropped = true;
    }
}

impl Stream for Inbox {
    type Item = Result<pb::SessionRequest, Status>;

    fn poll_next(mut self: Pin<&mut Self>, _: &mut Context<'_>) -> Poll<Option<Self::Item>> {
        if let Some((request, room)) = self.unread.pop_front() {
            if let Payment::Own(bytes) = room {
                self.own_bytes -= bytes;
            }
            // Nobody pays for the room that a burst has left behind.
            let left = self.unread.len();
            if left <= self.unread.capacity() / 4 {
                self.unread.shrink_to(KEPT.max(2 * left));
            }
            return Poll::Ready(Some(Ok(request)));
        }
        if self.is_dropped {
            return Poll::Ready(Some(Err(Status::cancelled("the lane was dropped"))));
        }
        Poll::Pending
    }
}

#[cfg(test)]
mod tests {
    use futures::{FutureExt as _, StreamExt as _};
    use tokio::sync::Semaphore;

    use super::*;
    use crate::process::memory::Memory;

    #[test]
    fn a_full_node_keeps_only_a_few_requests_once_other_connections_have_filled_its_share() {
        let buffers = Memory::using(82).buffers();
        let fill = || {
            let (budget, mut inbox) = (Budget::default(), Inbox::default());
            while inbox.add(pb::SessionRequest::default(), &budget, &buffers) {}
            inbox
        };
        let inboxes = [fill(), fill()];
        let shared = inboxes.map(|it| it.unread.len() - OWN_BYTES / REQUEST_OVERHEAD);
        assert_eq!(shared, [(16 << 20) / REQUEST_OVERHEAD, 256]);
    }

    #[test]
    fn room_is_its_own_then_the_connections_and_comes_back() {
        let (unread, buffers) = (
            Arc::new(Semaphore::new(REQUEST_OVERHEAD)),
            Memory::using(0).buffers(),
        );
        let budget = Budget {
            unread,
            ..Budget::default()
        };
        let mut inbox = Inbox::default();
        for _ in 0..2 {
            let added =
                (0..).take_while(|_| inbox.add(pb::SessionRequest::default(), &budget, &buffers));
            let added = added.count();
            assert_eq!(added, OWN_BYTES / REQUEST_OVERHEAD + 1);
            let read = std::iter::from_fn(|| inbox.next().now_or_never());
            assert_eq!(read.count(), added);
            assert!(inbox.unread.capacity() < added / 2);
        }

        assert!(inbox.add(pb::SessionRequest::default(), &budget, &buffers));
        inbox.close();
        let mut next = || inbox.next().now_or_never().flatten().unwrap();
        assert!(next().is_ok(), "a last release would be lost");
        assert!(next().is_err());
    }
}
