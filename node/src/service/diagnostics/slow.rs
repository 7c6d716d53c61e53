//! The slow log of the whole cluster.
//!
//! Invariant: an entry is shown to those who may see its name. One without a name is shown to those who may see its user.

use std::cmp::Reverse;

use lockstep_proto::{
    diagnostics::v1::{self as pb, Kind, SlowRequest},
    raft::v2::diagnose_request::Question,
};

use super::{
    gather::{DiagnosticsServer, limit},
    viewer::Viewer,
};
use crate::{
    auth::{Call, Caller},
    error::fault::Fault,
};

const DEFAULT_ROWS: u32 = 20;
/// About what four nodes keep.
const MAX_ROWS: u32 = 1_000;
/// An entry's id is the one that its node gave it times this, plus the node's own. It still fits a double.
const NODE_IDS: u64 = 1_024;

impl DiagnosticsServer {
    pub(super) async fn list_slow_requests(
        &self,
        call: &Call,
        request: pb::ListSlowRequestsRequest,
    ) -> Result<pb::ListSlowRequestsResponse, Fault> {
        let limit = limit(request.limit, DEFAULT_ROWS, MAX_ROWS)?;
        let mut log = self.slow_log(call.caller(), false).await?;
        for list in [&mut log.scripts, &mut log.requests] {
            list.truncate(limit as usize);
            if request.hide_keys {
                list.iter_mut().for_each(|entry| entry.key.clear());
            }
        }
        Ok(log)
    }

    /// All that the caller may see, or of that only what Redis's `SLOWLOG` shows.
    pub(super) async fn slow_log(
        &self,
        caller: &Caller,
        only_slowlog: bool,
    ) -> Result<pb::ListSlowRequestsResponse, Fault> {
        let gathered = self.ask_all(Question::SlowRequests(only_slowlog)).await?;
        let (viewer, mut all) = (Viewer::new(caller), Vec::new());
        for (node, answer) in gathered.answers {
            let shown = answer.slow.into_iter().filter_map(|it| shown(&viewer, it));
            all.extend(shown.map(|entry| SlowRequest {
                id: entry.id.saturating_mul(NODE_IDS) | (node.node.0 % NODE_IDS),
                node: node.name.clone(),
                ..entry
            }));
        }
        all.sort_by_key(|entry| Reverse(entry.id));
        let (mut requests, scripts): (Vec<_>, Vec<_>) =
            all.into_iter().partition(|entry| entry.script.is_empty());
        for request in &mut requests {
            let meanwhile = scripts.iter().filter(|script| overlap(script, request));
            if let Some(longest) = meanwhile.max_by_key(|script| script.duration_us) {
                request.script.clone_from(&longest.script);
            }
        }
        Ok(pb::ListSlowRequestsResponse {
            scripts,
            requests,
            unanswered_nodes: gathered.unanswered,
        })
    }
}

fn shown(viewer: &Viewer, mut entry: SlowRequest) -> Option<SlowRequest> {
    let sees_user = viewer.sees(Kind::User, &entry.user);
    if !sees_user {
        (entry.user, entry.client_address, entry.client_name) = Default::default();
    }
    let is_shown = match entry.kind() == Kind::Unspecified {
        true => sees_user,
        false => viewer.sees(entry.kind(), &entry.name),
    };
    is_shown.then_some(entry)
}

/// True if both were under way in one namespace at once. It goes by the clocks of two nodes, and so is only a hint.
fn overlap(one: &SlowRequest, other: &SlowRequest) -> bool {
    let began = |entry: &SlowRequest| entry.at_ms.saturating_sub(entry.duration_us / 1_000);
    began(one) < other.at_ms
        && began(other) < one.at_ms
        && (one.kind, &one.name) == (other.kind, &other.name)
}
