//! Logs a slow script where it runs. Its client's node cannot tell it from the commands that waited behind it.
//!
//! Invariant: a script is logged by its SHA-1 and its first key, never by its source or its other arguments.

use std::time::Duration;

use lockstep_proto::diagnostics::v1::{Kind, SlowRequest};
use prost::Message as _;

use crate::service::{
    recorder::{Recorder, slow_log::Slow},
    redis::{program::Call, publish::Publisher, script::Script},
};

pub(super) fn log_if_slow(
    recorder: &Recorder,
    publisher: &Publisher,
    (call, script): (&Call, &Script),
    duration: Duration,
) {
    if duration < recorder.slow_log.script_threshold() {
        return;
    }
    let Ok(client) = SlowRequest::decode(&*publisher.client) else {
        return;
    };
    let slow = Slow {
        // Nodes turn `EVAL` into `EVALSHA`, and back.
        operation: "evalsha",
        is_redis: true,
        kind: Kind::Namespace,
        name: &client.name,
        user: &client.user,
        count: 1,
        duration,
    };
    let details = SlowRequest {
        script: hex::encode(script.sha()),
        ..call.logged(&client)
    };
    recorder.slow_log.add_script(&slow, details);
}
