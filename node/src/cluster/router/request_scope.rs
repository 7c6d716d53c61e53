//! Marks the commands that a node sends the meta shard for a client's numbered request.
//!
//! Invariant: within the scope, no command reaches the meta shard unmarked, however deep the call that sends it. So the
//! shard refuses them all once the request is over, even if this node was paused or cut off halfway through.

use lockstep_model::{Command, MetaCommand, meta::requests::RequestId};

tokio::task_local! {
    static REQUEST: RequestId;
}

/// Runs `body` in the scope of a request. Tasks that it spawns are outside.
pub async fn for_request<T>(request: RequestId, body: impl Future<Output = T>) -> T {
    REQUEST.scope(request, body).await
}

pub(super) fn marked(command: Command) -> Command {
    let Command::Meta(command) = command else {
        return command;
    };
    Command::Meta(match REQUEST.try_with(|request| *request) {
        Ok(id) => MetaCommand::ForRequest {
            id,
            command: Box::new(command),
        },
        Err(_) => command,
    })
}
