//! Whether a consumer has anything to wait for.
//!
//! Invariant: once it expects no deliveries, all that is leased to it has arrived, also across changes of leaders.

use lockstep_model::queue::id::DeliveryNumber;
use lockstep_proto::raft::v2::consume_partition_request::Request;

use super::{Consumer, News};

/// The deliveries that a lost connection to a partition has swallowed.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Missed {
    Nothing,
    /// The partition had credit. The next connection tells what became of it.
    Unknown,
    /// They are being sent again, and this is the last.
    UpTo(DeliveryNumber),
}

impl Consumer {
    /// True if a partition has credit.
    #[must_use]
    pub fn has_credit(&self) -> bool {
        self.credit.is_lent()
    }

    /// True if a partition may still deliver something, now or once it has a leader again.
    #[must_use]
    pub fn expects_deliveries(&self) -> bool {
        self.has_credit()
            || self
                .places
                .iter()
                .any(|place| place.missed != Missed::Nothing)
    }

    /// Waits for news as long as deliveries are expected.
    pub async fn next_expected(&mut self) -> Option<News> {
        while self.expects_deliveries() {
            if let Some(news) = self.step().await {
                return Some(news);
            }
        }
        None
    }

    /// A delivery has arrived, or its lease is over.
    pub(super) fn stop_expecting(&mut self, place: usize, number: DeliveryNumber) {
        if let Some(place) = self.places.get_mut(place)
            && place.missed == Missed::UpTo(number)
        {
            place.missed = Missed::Nothing;
        }
    }

    /// It serves another call: that begins at the partition whose turn it is, and earlier probes say nothing of it.
    pub const fn begin_call(&mut self) {
        self.shares_turn = true;
        self.call += 1;
    }

    /// True during its first call, until every partition has answered.
    #[must_use]
    pub fn is_attaching(&self) -> bool {
        self.call == 1 && self.places.iter().any(|place| place.epoch.is_none())
    }

    /// Asks the partitions that have not been idle during this call whether they are now.
    pub fn probe(&self) {
        for (at, place) in self.places.iter().enumerate() {
            if place.idle_in != self.call {
                self.order(at, Request::Probe(self.call));
            }
        }
    }

    /// True if every partition has been idle at some time during this call.
    #[must_use]
    pub fn found_all_idle(&self) -> bool {
        self.places.iter().all(|place| place.idle_in == self.call)
    }
}
