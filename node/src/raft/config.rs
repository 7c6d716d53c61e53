//! openraft's settings, derived from ours.
//!
//! Invariant: pre-vote is on, a restarted leader never leads again without an election (its state
//! machine may be behind), and every queue inside openraft is bounded.

use std::{sync::Arc, time::Duration};

use lockstep_model::ShardId;
use openraft::{ConfigError, SnapshotPolicy};

use crate::process::config::Timing;

/// Most entries in one AppendEntries: with batches of at most 1 MiB, a message stays below
/// [`crate::net::transport::MAX_PEER_MESSAGE_BYTES`].
pub const MAX_PAYLOAD_ENTRIES: u64 = 32;
/// openraft's internal queues. Its callers here are bounded by the proposer, so they never fill.
const CHANNEL: u64 = 4_096;
/// A follower takes no entries while so many wait to be applied: those of several seconds, behind a heavy one. The queue to
/// its state machine has room for twice as many, because Raft answers no heartbeat while that is full.
pub const MAX_UNAPPLIED_ENTRIES: u64 = 32_768;

/// The configuration of one shard's group. The replica's election timer is off until it is told to
/// stand, because peers have to be able to reach it first.
///
/// # Errors
/// If openraft refuses it, which a valid [`Timing`] cannot cause.
pub fn config(
    shard: ShardId,
    timing: &Timing,
    snapshot_entries: u64,
) -> Result<Arc<openraft::Config>, ConfigError> {
    let (lease, heartbeat) = (millis(timing.leader_lease()), millis(timing.heartbeat));
    let config = openraft::Config {
        cluster_name: format!("shard-{shard}"),
        heartbeat_interval: heartbeat,
        // `replica::heartbeats` triggers them.
        enable_heartbeat: false,
        // The leader lease is openraft's `election_timeout_max`; see `Timing::leader_lease`.
        // Its minimum has to be above the heartbeat, which may be as long as this.
        election_timeout_min: (lease * 2 / 5).max(heartbeat + 1),
        election_timeout_max: lease,
        max_payload_entries: MAX_PAYLOAD_ENTRIES,
        snapshot_policy: SnapshotPolicy::LogsSinceLast(snapshot_entries),
        // Only `replica::log_keeper` purges, because it counts bytes as well.
        max_in_snapshot_log_to_keep: u64::MAX,
        replication_lag_threshold: snapshot_entries,
        api_channel_size: Some(CHANNEL),
        notification_channel_size: Some(CHANNEL),
        state_machine_channel_size: Some(2 * MAX_UNAPPLIED_ENTRIES),
        // A member may come back empty: after a rebuild, or if its node deletes it late, when it was already added again.
        // `replica::eligibility` keeps its votes safe. Without this, the leader would never send it the log again.
        allow_log_reversion: Some(true),
        enable_pre_vote: Some(true),
        enable_elect: false,
        enable_leader_restore: Some(false),
        broadcast_submitted_on_append: Some(true),
        ..openraft::Config::default()
    };
    config.validate().map(Arc::new)
}

fn millis(duration: Duration) -> u64 {
    u64::try_from(duration.as_millis()).unwrap_or(u64::MAX)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn openraft_accepts_both_ends_of_the_documented_timings() {
        for election_ms in [300, 500, 1_499, 1_500, 7_500, 60_000] {
            for heartbeat_ms in [10, election_ms / 5] {
                let timing = Timing {
                    heartbeat: Duration::from_millis(heartbeat_ms),
                    election_timeout: Duration::from_millis(election_ms),
                };
                let accepted = config(ShardId(1), &timing, 10).map(drop);
                assert_eq!(accepted, Ok(()), "{timing:?}");
            }
        }
    }
}
