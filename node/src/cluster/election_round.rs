//! How long an election or a handover may take before a replica that takes part in it begins the next one.
//!
//! openraft's timer allows a fixed time, in which slow disks cannot write the votes. Every election begins with a
//! pre-vote, so a replica gives the present round more time by holding its own pre-votes back.
//!
//! Invariant: this delays only the election after another one or after a handover, never the first after a leader is lost.

use std::time::Duration;

use lockstep_model::NodeId;
use openraft::async_runtime::WatchReceiver as _;

use super::router::Router;
use crate::{
    process::{
        boot_time::BootTime,
        crash::{self, Fix},
    },
    replica::Replica,
};

/// The longest round, and how long a request for a vote stays in flight: enough for syncs of two seconds.
pub const LONGEST: Duration = Duration::from_secs(8);
/// Doubled twice, it is still about as short as openraft's own timer, so a quick cluster repeats a split vote as soon.
const SHORTEST: Duration = Duration::from_millis(80);
/// The candidate's vote, the voter's, and the winner's are written one after another, and each may wait for a sync
/// that is under way.
const SYNCS: u32 = 6;
/// From a handover to the first heartbeat of the successor.
const ROUND_TRIPS: u32 = 2;

/// How long a request for a vote stays in flight.
#[must_use]
pub fn vote_timeout() -> Duration {
    /// What openraft suggests with the default timing.
    const SUGGESTED: Duration = Duration::from_millis(225);
    match crash::reverts(Fix::SlowElections) {
        true => SUGGESTED,
        false => LONGEST,
    }
}

/// True while the election or handover in which this replica takes part still has time.
pub async fn is_under_way(router: &Router, replica: &Replica) -> bool {
    if crash::reverts(Fix::SlowElections) {
        return false;
    }
    // The metrics show a vote only once it is on disk, and not when it was cast.
    let state = replica.raft.with_raft_state(|state| {
        let last_led = state.log_ids.last().map_or(0, |id| id.leader_id.term);
        (*state.vote_ref(), state.vote_last_modified(), last_led)
    });
    let Ok((vote, cast, last_led)) = state.await else {
        return false;
    };
    let term = vote.leader_id.term;
    let began = match vote.committed {
        true => replica.handover.began_in(term),
        false => cast,
    };
    let failed = term.saturating_sub(last_led).saturating_sub(1);
    began.is_some_and(|began| BootTime::now() < began + length(needed(router, replica), failed))
}

/// How long a round takes the quickest majority of the voters that answer, by their health reports.
fn needed(router: &Router, replica: &Replica) -> Duration {
    let voters: Vec<_> = {
        let metrics = replica.raft.metrics();
        let metrics = metrics.borrow_watched();
        metrics.membership_config.voter_ids().map(NodeId).collect()
    };
    let verdict = router.health.verdict();
    let of_voter = |node: &NodeId| {
        if *node == router.directory().me {
            return Some(verdict.report.write_latency.saturating_mul(SYNCS));
        }
        let peer = router.health.peer(*node);
        let peer = peer.filter(|_| verdict.reachable.contains(node))?;
        let syncs = peer.report?.write_latency.saturating_mul(SYNCS);
        Some(syncs.saturating_add(peer.round_trip * ROUND_TRIPS))
    };
    let mut times: Vec<_> = voters.iter().filter_map(of_voter).collect();
    times.sort_unstable();
    let majority = times.into_iter().take(voters.len() / 2 + 1);
    majority.max().unwrap_or_default()
}

/// Each round that has failed doubles the next, because not all slowness is measured.
fn length(needed: Duration, failed: u64) -> Duration {
    let factor = 2_u32.saturating_pow(u32::try_from(failed).unwrap_or(u32::MAX));
    needed.max(SHORTEST).saturating_mul(factor).min(LONGEST)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn rounds_begin_as_long_as_the_voters_need_and_grow_to_a_bound() {
        let lengths = |needed| {
            let needed = Duration::from_millis(needed);
            [0, 1, 2, 5, u64::MAX].map(|failed| length(needed, failed).as_millis())
        };
        assert_eq!(lengths(5), [80, 160, 320, 2_560, 8_000]);
        assert_eq!(lengths(3_000), [3_000, 6_000, 8_000, 8_000, 8_000]);
    }
}
