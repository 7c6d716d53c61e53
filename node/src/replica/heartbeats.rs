//! Times a leader's heartbeats. openraft would give each shard its own phase, and so each heartbeat its own message. On
//! the node's [ticks](crate::process::ticks), those of all shards share [one](crate::net::peer::heartbeat).
//!
//! Invariant: a new leader sends a heartbeat at once, and the next is due at most one interval later. The timer runs in
//! the Raft core's task, as openraft's does, so nothing else can hold it up.

use std::time::Duration;

use openraft::{ServerState, async_runtime::WatchReceiver as _};
use tokio_util::sync::{CancellationToken, DropGuard};

use super::{Group, role::RoleWatch};
use crate::{process::ticks::Ticks, raft::task_group};

/// When heartbeats are due.
#[derive(Clone, Copy, Debug)]
pub struct Schedule {
    /// The node's origin.
    pub ticks: Ticks,
    /// The setting `heartbeat_ms`.
    pub interval: Duration,
}

/// Starts the timer in the caller's task group. It ends with Raft, or when the guard is dropped.
pub(super) fn start(raft: Group, role: RoleWatch, schedule: Schedule) -> DropGuard {
    let stop = CancellationToken::new();
    let timer = run(raft, role, schedule);
    let timer = stop.clone().run_until_cancelled_owned(timer);
    drop(task_group::spawn(Box::pin(timer)));
    stop.drop_guard()
}

async fn run(raft: Group, mut role: RoleWatch, schedule: Schedule) {
    loop {
        let may_lead = may_lead(&role);
        // Before the heartbeat, so that a tick which passes meanwhile is not skipped.
        let due = schedule.ticks.sleep(schedule.interval);
        if may_lead && raft.trigger().heartbeat().await.is_err() {
            return;
        }
        tokio::select! {
            changed = role.changed() => if changed.is_err() { return },
            () = due, if may_lead => {}
        }
    }
}

/// Errs towards true, because Raft ignores the trigger unless it leads. The vote covers a leader that is being removed.
fn may_lead(role: &RoleWatch) -> bool {
    let role = role.borrow_watched();
    role.state == ServerState::Leader || role.vote.leader_id.node_id == role.id
}
