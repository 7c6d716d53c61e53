//! Serves `Receive`, also for the SQS port.
//!
//! Invariant: a call that finds its queue deleted goes on with the next queue of that name, if there is one.

use std::{sync::Arc, time::Duration};

use lockstep_model::queue::command::SqsMode;
use lockstep_proto::queue::v1 as pb;

use super::QueueServer;
use crate::{
    auth::Call,
    error::fault::Fault,
    service::queues::{
        consumer::Delivered,
        convert,
        definitions::is_gone,
        receive::{MAX_WAIT, ReceiveOptions},
    },
};

impl QueueServer {
    pub(in super::super) async fn receive(
        &self,
        call: &Call,
        request: pb::ReceiveRequest,
    ) -> Result<pb::ReceiveResponse, Fault> {
        let all = self.receive_as(call, request, None).await?;
        let deliveries = all.into_iter().map(|one| one.delivery).collect();
        Ok(pb::ReceiveResponse { deliveries })
    }

    pub(in super::super) async fn receive_as(
        &self,
        call: &Call,
        request: pb::ReceiveRequest,
        sqs: Option<SqsMode>,
    ) -> Result<Vec<Delivered>, Fault> {
        let most = convert::limit("max_messages", request.max_messages, 1)?;
        if request.wait_ms > MAX_WAIT.0 {
            let words = format!("must be at most {}", MAX_WAIT.0);
            return Err(Fault::invalid("wait_ms", words));
        }
        let (router, queue) = self.find(&request.queue).await?;
        let options = ReceiveOptions {
            most,
            wait: Duration::from_millis(request.wait_ms),
            sqs,
        };
        let client = self.entry.connected().client(call.caller());
        let receive = |queue| {
            self.receivers
                .receive(&router, &client, queue, options, self.entry.drain())
        };
        let mut received = receive(Arc::clone(&queue)).await;
        if received.as_ref().is_err_and(is_gone)
            && let Some(next) = self.queues.successor(&router, &queue).await?
        {
            received = receive(next).await;
        }
        received
    }
}
