//! A producer's stream to a node.
//!
//! Invariant: answers are handed on in the order of their requests, in whatever order they come.

use std::collections::HashMap;

use lockstep_proto::queue::v1::{
    PublishRequest, PublishStreamRequest, PublishStreamResponse, publish_stream_response::Outcome,
};
use tokio::sync::mpsc;
use tonic::{Status, Streaming};

use crate::{address::Address, lease_time::LeaseTime, queues::producer::Shared};

pub(super) struct Link {
    pub(super) address: Address,
    /// Has room for all requests that may be under way.
    requests: mpsc::Sender<PublishStreamRequest>,
    answers: Streaming<PublishStreamResponse>,
    /// The id of the last request that was sent, and of the last whose answer was handed on.
    sent: u64,
    handed_on: u64,
    /// Answers that were not handed on yet.
    received: HashMap<u64, Option<Outcome>>,
    /// The node has said that it keeps the order of pipelined requests.
    can_pipeline: bool,
}

impl Link {
    pub(super) fn new(
        address: Address,
        requests: mpsc::Sender<PublishStreamRequest>,
        answers: Streaming<PublishStreamResponse>,
    ) -> Self {
        Self {
            address,
            requests,
            answers,
            sent: 0,
            handed_on: 0,
            received: HashMap::new(),
            can_pipeline: false,
        }
    }

    pub(super) fn send(&mut self, publish: PublishRequest, follows: u64) {
        self.sent += 1;
        // If the stream has ended, its end says why.
        let _ended = self.requests.try_send(PublishStreamRequest {
            request_id: self.sent,
            publish: Some(publish),
            follows,
        });
    }

    /// The answer to the oldest request. Meanwhile it sends what need not wait for that.
    pub(super) async fn answer(&mut self, shared: &Shared) -> Result<Option<Outcome>, Status> {
        loop {
            if let Some(outcome) = self.received.remove(&(self.handed_on + 1)) {
                self.handed_on += 1;
                return Ok(outcome);
            }
            let mut is_open = self.can_pipeline;
            while is_open {
                let mut outbox = shared.outbox.lock();
                let Some((publish, follows)) = outbox.pipelined(&shared.queue, LeaseTime::now())
                else {
                    is_open = outbox.may_pipeline();
                    break;
                };
                self.send(publish, follows);
            }
            let answer = tokio::select! {
                biased;
                answer = self.answers.message() => answer?,
                () = shared.wake.notified(), if is_open => continue,
            };
            let answer = answer.ok_or_else(|| Status::unavailable("the node ended the stream"))?;
            self.can_pipeline = answer.can_pipeline;
            if (self.handed_on + 1..=self.sent).contains(&answer.request_id) {
                self.received.insert(answer.request_id, answer.outcome);
            }
        }
    }
}
