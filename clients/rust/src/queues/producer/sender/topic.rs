//! A producer's requests to a topic: plain calls, to one node until it fails.
//!
//! Invariant: a call that ends without the service's own reason may have been carried out.

use lockstep_proto::queue::v1::{CloseTopicProducerRequest, PublishRequest, PublishToTopicRequest};
use tokio::time::timeout;

use super::{Fate, LEAVE_LIMIT, Sender, answer_of};
use crate::{address::Address, error::Disposition, placement::Key};

impl Sender {
    /// Sends a request, and waits for its answer.
    pub(super) async fn carry_to_topic(&mut self, publish: PublishRequest) -> Fate {
        let Some(address) = self.node.take().or_else(|| self.another_node()) else {
            return Fate::Unsent("no node is known".to_owned());
        };
        let request = PublishToTopicRequest {
            topic: publish.queue,
            messages: publish.messages,
            producer_id: publish.producer_id,
            answered_below: publish.answered_below,
        };
        let mut service = self.shared.client.channels().topics(&address);
        let words = match answer_of(&self.shared.client, &address, service.publish(request)).await {
            Some(Ok(published)) => {
                (self.node, self.failed) = (Some(address), None);
                return Fate::Answered(published.into_inner().results);
            }
            Some(Err(status)) => {
                let error = self.shared.client.channels().error(&status);
                if !error.reason.as_str().is_empty() || error.disposition() != Disposition::Retry {
                    // This node may be cut off from the others.
                    self.failed = Some(address);
                    return Fate::Refused(error);
                }
                format!("{address}: {error}")
            }
            None => format!("{address}: no answer"),
        };
        self.fail(address);
        Fate::Unanswered(words)
    }

    /// Frees the producer's place in each subscription.
    pub(super) async fn leave_topic(&mut self) {
        let producer = self.shared.outbox.lock().forgettable();
        let (Some(address), Some(producer_id)) = (self.node.take(), producer) else {
            return;
        };
        let topic = self.shared.queue.clone();
        let mut service = self.shared.client.channels().topics(&address);
        let closed = service.close_producer(CloseTopicProducerRequest { topic, producer_id });
        let _either_way = timeout(LEAVE_LIMIT, closed).await;
    }

    fn another_node(&self) -> Option<Address> {
        let candidates = self.shared.client.candidates(&Key::Any).into_iter();
        candidates.min_by_key(|address| self.failed.as_ref() == Some(address))
    }
}
