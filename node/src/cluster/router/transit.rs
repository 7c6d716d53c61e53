//! For how long a change may be on its way to another node.
//!
//! Its client may give up meanwhile, and write something newer through a third node. So the leader does nothing for a
//! change that comes late. The client's node then sends it again, if the client still waits.
//!
//! Invariant: a refusal for lateness is never reported as an unknown outcome.

use std::time::Duration;

use lockstep_model::NodeId;
use lockstep_proto::raft::v2 as pb;

use super::Router;
use crate::process::crash::{self, Fix};

/// On a quick cluster. Clients' default timeouts begin at 2 s.
const MAX_TRANSIT: Duration = Duration::from_secs(1);
/// What a large change gets on top for each byte: 2 MB/s, so that the largest one has its client's ten seconds.
const TRANSIT_PER_BYTE: Duration = Duration::from_nanos(500);

impl Router {
    /// The deadline of a change of so many bytes that is sent to a node now, on that node's clock. Its client
    /// waits for `time_left`, if that is known.
    #[must_use]
    pub fn transit_deadline(
        &self,
        node: NodeId,
        bytes: usize,
        time_left: Option<Duration>,
    ) -> Option<pb::ClockReading> {
        let for_size = TRANSIT_PER_BYTE * u32::try_from(bytes).unwrap_or(u32::MAX);
        // The receiver's quickest link says whether the cluster is slow. This node's own may be the one that delays.
        let report = self.health.peer(node).and_then(|peer| peer.report);
        let round_trip = report.and_then(|it| it.round_trips.values().min().copied());
        let limit = MAX_TRANSIT + for_size + round_trip.unwrap_or_default() * 2;
        let limit = time_left.map_or(limit, |left| left.min(limit));
        let deadline = self.peers.clocks.at_peer(node, limit);
        let deadline = deadline.filter(|_| !crash::reverts(Fix::AbandonedCommands));
        deadline.map(Into::into)
    }
}
