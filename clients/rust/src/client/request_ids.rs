//! Numbers a client's changes, so that the cluster can tell a late copy of one from a new change.
//!
//! Invariant: an id names the lowest serial whose call is still under way. The cluster refuses all below it.

use std::collections::BTreeSet;

use parking_lot::Mutex;
use tonic::metadata::{Ascii, MetadataValue};

pub(super) struct RequestIds {
    client: u128,
    serials: Mutex<Serials>,
}

#[derive(Default)]
struct Serials {
    last: u64,
    open: BTreeSet<u64>,
}

/// The id of a call that is under way. The call is over when this is dropped.
pub(super) struct RequestId<'a> {
    ids: &'a RequestIds,
    serial: u64,
    acked_below: u64,
}

impl RequestIds {
    pub(super) fn new() -> Self {
        Self {
            client: rand::random(),
            serials: Mutex::default(),
        }
    }

    pub(super) fn next(&self) -> RequestId<'_> {
        let mut serials = self.serials.lock();
        serials.last += 1;
        let serial = serials.last;
        let acked_below = serials.open.first().copied().unwrap_or(serial);
        serials.open.insert(serial);
        RequestId {
            ids: self,
            serial,
            acked_below,
        }
    }
}

impl RequestId<'_> {
    /// The value of the metadata `lockstep-request-id`.
    pub(super) fn header(&self) -> Option<MetadataValue<Ascii>> {
        let (client, serial) = (self.ids.client, self.serial);
        let text = format!("{client:032x}/{serial}/{}", self.acked_below);
        text.try_into().ok()
    }
}

impl Drop for RequestId<'_> {
    fn drop(&mut self) {
        self.ids.serials.lock().open.remove(&self.serial);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_id_ends_no_call_that_is_under_way() {
        let ids = RequestIds::new();
        let numbers = |id: &RequestId<'_>| id.header().unwrap().to_str().unwrap()[33..].to_owned();
        let (first, second) = (ids.next(), ids.next());
        assert_eq!([numbers(&first), numbers(&second)], ["1/1", "2/1"]);
        drop(first);
        assert_eq!(numbers(&ids.next()), "3/2");
        drop(second);
        assert_eq!(numbers(&ids.next()), "4/4");
    }
}
