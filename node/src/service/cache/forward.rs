//! Forwards programs to the node of a key's home, and decides when it is tried again.
//!
//! Invariant: a program that may have taken effect is never reported as not done.

use std::{error::Error, time::Duration};

use lockstep_model::{NodeId, ShardId};
use lockstep_proto::{cache::v1 as pb, raft::v2::Addressee};
use tokio::time::{Instant, sleep, sleep_until};
use tonic::{Code, Status};

use super::{coherence::agent::CallError, program::task::Failure};
use crate::{
    error::{fault::Fault, reason::Reason},
    net::peer::PeerClient,
    service::context::NodeContext,
};

/// How long a home that has a successor may still take to answer. One that has handed over does so at once.
pub(super) const GRACE: Duration = Duration::from_millis(500);
/// The first and the longest pause between two attempts.
const PAUSES: (Duration, Duration) = (Duration::from_millis(2), Duration::from_millis(100));

/// The node of a shard's home, if that is known and not this one.
pub(super) fn remote_home(context: &NodeContext, shard: ShardId) -> Option<NodeId> {
    let directory = context.directory();
    directory.leader(shard).filter(|home| *home != directory.me)
}

/// The way to a node, if that is known.
pub(super) fn client(context: &NodeContext, node: NodeId) -> Option<(PeerClient, Addressee)> {
    let (address, peers) = (
        context.directory().node(node)?.peer_address,
        context.peers(),
    );
    let client = peers.get(node, &address).ok()?.client();
    Some((client, peers.addressee(node, ShardId::META)))
}

/// Returns when an answer is not worth waiting for: its home is replaced, or the deadline has passed. A home that was frozen
/// then finds the end of the call right behind it.
pub(super) async fn give_up(
    context: &NodeContext,
    (shard, home): (ShardId, NodeId),
    deadline: Instant,
) {
    while context
        .directory()
        .leader(shard)
        .is_none_or(|it| it == home)
    {
        if Instant::now() >= deadline {
            return;
        }
        sleep_until(deadline.min(Instant::now() + GRACE / 4)).await;
    }
    sleep_until(deadline.min(Instant::now() + GRACE)).await;
}

/// True if a call has failed before anything was sent.
pub(super) fn never_connected(status: &Status) -> bool {
    let mut causes = std::iter::successors(status.source(), |&cause| cause.source());
    causes.any(|cause| cause.is::<tonic::ConnectError>())
}

/// A failure that another node has reported.
pub(super) fn failed(failure: pb::Failure) -> Fault {
    let reason = Reason::parse(&failure.reason).unwrap_or(Reason::UnknownOutcome);
    let mut fault = Fault::new(Code::from(failure.code), reason, failure.message);
    fault.metadata = failure.metadata;
    fault.retry_ms = u32::try_from(failure.retry_after_ms).unwrap_or(u32::MAX);
    fault
}

/// The attempts of one program.
#[derive(Clone, Copy, Debug)]
pub(super) struct Retry {
    only_reads: bool,
    deadline: Instant,
    pause: Duration,
    /// True once an attempt may have taken effect.
    pub(super) is_in_doubt: bool,
}

impl Retry {
    pub(super) const fn new(only_reads: bool, deadline: Instant) -> Self {
        Self {
            only_reads,
            deadline,
            pause: PAUSES.0,
            is_in_doubt: false,
        }
    }

    /// Waits for the next attempt, or returns what the client is told.
    pub(super) async fn after(&mut self, shard: ShardId, failure: Failure) -> Result<(), Fault> {
        let unknown = || Fault::from(CallError::Unknown(shard));
        match failure {
            Failure::NotDone | Failure::NeedsCredit(_) => {}
            Failure::Unknown => self.is_in_doubt = !self.only_reads,
            Failure::Refused(fault)
                if !self.is_in_doubt || fault.reason == Reason::NamespaceGone =>
            {
                return Err(fault);
            }
            Failure::Refused(fault) if fault.reason == Reason::Overloaded => {}
            // The refusal is not stored, so it does not stop an earlier attempt that is still on its way.
            Failure::Refused(_) => return Err(unknown()),
        }
        sleep(self.pause).await;
        self.pause = PAUSES.1.min(self.pause * 2);
        match (
            Instant::now() + self.pause < self.deadline,
            self.is_in_doubt,
        ) {
            (true, _) => Ok(()),
            (false, true) => Err(unknown()),
            (false, false) => Err(CallError::NoHome(shard).into()),
        }
    }
}
