//! Runs all proposals of a home on one task.
//!
//! With a task each, every write of a log entry would wake its agent and its client's connection by itself, and be answered
//! in a packet of its own. Here they end in one turn, so their answers travel together.
//!
//! Invariant: no proposal waits for another. The home bounds them: one for each key and agent.

use futures::{StreamExt as _, future::BoxFuture};
use tokio::sync::mpsc;
use tokio_stream::wrappers::UnboundedReceiverStream;

/// A handle of the task, which ends when this is dropped and its proposals have ended.
pub(super) struct ProposalTask(mpsc::UnboundedSender<BoxFuture<'static, ()>>);

impl ProposalTask {
    pub(super) fn start() -> Self {
        let (sender, proposals) = mpsc::unbounded_channel::<BoxFuture<'static, ()>>();
        let proposals = UnboundedReceiverStream::new(proposals);
        tokio::spawn(proposals.for_each_concurrent(None, std::convert::identity));
        Self(sender)
    }

    pub(super) fn run(&self, proposal: BoxFuture<'static, ()>) {
        // One proposal's panic must not stop all later writes of the shard.
        if let Err(unsent) = self.0.send(proposal) {
            tokio::spawn(unsent.0);
        }
    }
}
