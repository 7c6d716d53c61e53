//! Runs all proposals of a home on one task.
//!
//! With a task each, every write of a log entry would wake its agent and its client's connection by itself, and be answered
//! in a packet of its own. Here they end in one turn, so their answers travel together.
//!
//! Invariant: no proposal waits for another. The home bounds them: one for each key and agent.

use std::panic::AssertUnwindSafe;

use futures::{FutureExt as _, StreamExt as _, future::BoxFuture};
use tokio::sync::mpsc;
use tokio_stream::wrappers::UnboundedReceiverStream;

use crate::process::repoll::Repoll;

/// A handle of the task, which ends when this is dropped and its proposals have ended.
pub(super) struct ProposalTask(mpsc::UnboundedSender<BoxFuture<'static, ()>>);

impl ProposalTask {
    pub(super) fn start() -> Self {
        let (sender, proposals) = mpsc::unbounded_channel::<BoxFuture<'static, ()>>();
        let proposals = UnboundedReceiverStream::new(proposals);
        // One proposal's panic must not end the others.
        let all = proposals
            .for_each_concurrent(None, |one| AssertUnwindSafe(one).catch_unwind().map(drop));
        tokio::spawn(Repoll::new(Box::pin(all)));
        Self(sender)
    }

    pub(super) fn run(&self, proposal: BoxFuture<'static, ()>) {
        // It fails only while the runtime shuts down.
        let _ = self.0.send(proposal);
    }
}
