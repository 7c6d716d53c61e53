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
            if let Some(script) = waited_for(request, &scripts) {
                request.script.clone_from(&script.script);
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

/// The script that took most of a request's time, if slow scripts of its namespace ran for half of it. That goes by the
/// clocks of two nodes, and so is only a hint.
fn waited_for<'a>(request: &SlowRequest, scripts: &'a [SlowRequest]) -> Option<&'a SlowRequest> {
    let began = |entry: &SlowRequest| entry.at_ms.saturating_sub(entry.duration_us / 1_000);
    let overlap_ms = |script: &SlowRequest| {
        let end = script.at_ms.min(request.at_ms);
        end.saturating_sub(began(script).max(began(request)))
    };
    let is_there = |it: &&SlowRequest| it.kind == request.kind && it.name == request.name;
    let there = scripts.iter().filter(is_there);
    let total_ms: u64 = there.clone().map(overlap_ms).sum();
    let longest = there.max_by_key(|script| overlap_ms(script));
    longest.filter(|_| total_ms > request.duration_us / 2_000)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn entry(name: &str, from_ms: u64, to_ms: u64) -> SlowRequest {
        SlowRequest {
            name: name.to_owned(),
            at_ms: to_ms,
            duration_us: (to_ms - from_ms) * 1_000,
            ..SlowRequest::default()
        }
    }

    #[test]
    fn a_brief_script_is_not_blamed_for_a_long_request() {
        let scripts = [entry("a", 100, 120), entry("a", 120, 200)];
        let blamed = |request: SlowRequest| waited_for(&request, &scripts).map(|it| it.at_ms);
        assert_eq!(blamed(entry("a", 90, 260)), Some(200));
        assert_eq!(blamed(entry("a", 0, 2_000)), None);
        assert_eq!(blamed(entry("a", 200, 200)), None);
        assert_eq!(blamed(entry("b", 90, 260)), None);
    }
}
