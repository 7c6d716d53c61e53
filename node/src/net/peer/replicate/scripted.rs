//! A follower that a test plays: it gets what a [`Lane`] sends, without a connection.

use std::{future::poll_fn, sync::Arc};

use lockstep_proto::raft::v2 as pb;
use tokio::time::Instant;

use super::{Lane, outbox::Outbox};
use crate::raft::wire::{self, AppendResult};

/// An append without entries.
pub(crate) fn notice(shard: u32) -> pb::AppendRequest {
    let to = pb::Addressee {
        shard,
        ..pb::Addressee::default()
    };
    pb::AppendRequest {
        to: Some(to),
        ..pb::AppendRequest::default()
    }
}

/// See the module.
pub(crate) struct Follower(Arc<Outbox>);

impl Follower {
    /// Becomes the lane's stream.
    pub(crate) fn of(lane: &Lane) -> Self {
        Self(Arc::clone(lane.outbox.lock().insert(Arc::default())))
    }

    /// The numbers of the appends in the next message.
    pub(crate) async fn receive(&self) -> Vec<u64> {
        let message = poll_fn(|cx| self.0.poll_message(cx)).await;
        let appends = message.unwrap_or_default().appends;
        appends.iter().map(|append| append.number).collect()
    }

    pub(crate) fn answer(&self, number: u64, result: &AppendResult) {
        let answer = Some(wire::append_result(result));
        self.0.hand_out(vec![pb::NumberedAnswer { number, answer }]);
    }

    /// As if it had got the unanswered appends then, and answered none since.
    pub(crate) fn silent_since(&self, then: Instant) {
        self.0.backdate(then);
    }

    pub(crate) fn cut(&self) {
        self.0.close("cut");
    }
}
