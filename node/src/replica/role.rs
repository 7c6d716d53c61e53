//! Tells of changes in a replica's state, vote, leader and members.
//!
//! openraft's server metrics also have the time of the last contact with the leader, so on a follower they change with
//! every append. Here that field is always none.
//!
//! Invariant: watchers are woken for every other change, and fail once Raft has stopped.

use openraft::{
    async_runtime::{WatchReceiver as _, WatchSender as _},
    metrics::RaftServerMetrics,
    type_config::{TypeConfigExt as _, alias::WatchReceiverOf},
};

use crate::raft::{task_group, types::TypeConfig};

/// A receiver of server metrics.
pub type RoleWatch = WatchReceiverOf<TypeConfig, RaftServerMetrics<TypeConfig>>;

/// Filters openraft's server metrics, in the caller's task group.
pub(super) fn watch(mut metrics: RoleWatch) -> RoleWatch {
    let (sender, receiver) = TypeConfig::watch_channel(role(&metrics));
    // As with openraft's, a new watcher looks once without waiting.
    sender.send_if_modified(|_| true);
    drop(task_group::spawn(Box::pin(async move {
        while metrics.changed().await.is_ok() {
            sender.send_if_different(role(&metrics));
        }
    })));
    receiver
}

fn role(metrics: &RoleWatch) -> RaftServerMetrics<TypeConfig> {
    let mut role = metrics.borrow_watched().clone();
    role.last_leader_contact = None;
    role
}
