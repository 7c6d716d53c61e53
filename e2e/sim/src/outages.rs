//! Which nodes are frozen or dead, for checks that hold only while a node cannot act.

use std::collections::BTreeMap;

use parking_lot::Mutex;
use tokio::time::Instant;

use crate::os::HostId;

static SINCE: Mutex<BTreeMap<HostId, Instant>> = Mutex::new(BTreeMap::new());

pub fn begin(host: HostId) {
    SINCE.lock().entry(host).or_insert_with(Instant::now);
}

pub fn end(host: HostId) {
    SINCE.lock().remove(&host);
}

/// True if a node has not run since before this moment.
pub fn has_lasted(host: HostId, moment: Instant) -> bool {
    SINCE.lock().get(&host).is_some_and(|since| *since < moment)
}
