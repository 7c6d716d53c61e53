//! Chooses the disks that a fault slows down or stalls.

use std::time::Duration;

use super::Severity;
use crate::{
    cluster::hosts,
    os::HostId,
    plan::Fault,
    random::{MILLISECOND, SECOND, log_uniform},
};

/// The longest sync with which a cluster must serve.
const TOLERABLE: Duration = Duration::from_millis(500);

/// Hosts, and how long their syncs take at most; none if they hang.
pub(super) fn draw(
    fault: Fault,
    host: HostId,
    nodes: usize,
    severity: Severity,
) -> Vec<(HostId, Option<Duration>)> {
    let time = match (fault, severity) {
        (Fault::StalledDisk, _) => None,
        (Fault::SlowDisk, Severity::Any) => {
            Some(log_uniform(&mut rand::rng(), 50 * MILLISECOND, SECOND))
        }
        (Fault::SlowDisk, Severity::Tolerable) | (Fault::AllDisksSlow, Severity::Any) => {
            Some(rand::random_range(TOLERABLE / 3..=TOLERABLE))
        }
        (Fault::AllDisksSlow, Severity::Tolerable) => Some(TOLERABLE),
        _ => return Vec::new(),
    };
    let hit = hosts(nodes).filter(|other| fault == Fault::AllDisksSlow || *other == host);
    hit.map(|host| (host, time)).collect()
}
