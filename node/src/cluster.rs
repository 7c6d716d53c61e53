//! Who leads what: routing, replication, founding a cluster, and moving its replicas.

mod backoff;
pub mod clock_sync;
pub mod comparison;
pub mod election_round;
pub mod fan_out;
pub mod follow;
pub mod formation;
pub mod health;
pub mod health_monitor;
pub mod leadership;
pub mod neighbours;
pub mod older_copy;
pub mod placement;
pub mod placement_progress;
pub mod repair;
pub mod replication;
#[expect(
    clippy::wildcard_enum_match_arm,
    reason = "a command has its kinds of reply; every other one is a peer's mistake"
)]
pub mod router;
pub mod shard_state;
pub mod status;
pub mod tenants;
mod wall_clocks;
pub mod wall_time;
