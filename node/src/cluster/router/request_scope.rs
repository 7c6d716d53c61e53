//! Ties the commands that a node sends for a client's request to that request's id and deadline.
//!
//! Invariants: within the scope, no command reaches the meta shard unmarked, however deep the call that sends it. So the
//! shard refuses them all once the request is over, even if this node was paused or cut off halfway through. And no shard
//! is sent a command after the request's deadline.

use std::time::Duration;

use lockstep_model::{Command, MetaCommand, meta::requests::RequestId};

use crate::process::boot_time::BootTime;

tokio::task_local! {
    static REQUEST: RequestId;
    static DEADLINE: Option<BootTime>;
}

/// Runs `body` in the scope of a request. Tasks that it spawns are outside.
pub async fn for_request<T>(request: RequestId, body: impl Future<Output = T>) -> T {
    REQUEST.scope(request, body).await
}

/// The same for the deadline that the request's client may have named.
pub async fn with_deadline<T>(deadline: Option<BootTime>, body: impl Future<Output = T>) -> T {
    DEADLINE.scope(deadline, body).await
}

pub(super) fn marked(command: Command) -> Command {
    let Command::Meta(command) = command else {
        return command;
    };
    Command::Meta(match REQUEST.try_with(|id| *id) {
        Ok(id) => MetaCommand::ForRequest {
            id,
            command: Box::new(command),
        },
        Err(_) => command,
    })
}

/// For how long the client still waits; none if that is not known.
#[must_use]
pub fn time_left() -> Option<Duration> {
    let deadline = DEADLINE.try_with(|deadline| *deadline).ok()??;
    Some(deadline.since(BootTime::now()))
}
