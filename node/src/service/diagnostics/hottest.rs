//! What the clients of all nodes use most.
//!
//! Invariant: rights are applied before the ranking is cut, so a tenant gets its own hottest names.

use std::collections::BTreeMap;

use lockstep_proto::{diagnostics::v1 as pb, raft::v2::diagnose_request::Question};

use super::{
    gather::{DEFAULT_RANKED, DiagnosticsServer, MAX_RANKED, first_of_each_kind, limit},
    viewer::Viewer,
};
use crate::{auth::Call, error::fault::Fault};

impl DiagnosticsServer {
    pub(super) async fn list_hottest(
        &self,
        call: &Call,
        request: pb::ListHottestRequest,
    ) -> Result<pb::ListHottestResponse, Fault> {
        let limit = limit(request.limit, DEFAULT_RANKED, MAX_RANKED)?;
        let gathered = self.ask_all(Question::Hottest(true)).await?;
        let mut sums = BTreeMap::<_, f64>::new();
        for item in gathered.answers.into_iter().flat_map(|(_, it)| it.hot) {
            *sums.entry((item.kind, item.name, item.key)).or_default() += item.per_second;
        }
        let viewer = Viewer::new(call.caller());
        let items = sums
            .into_iter()
            .map(|((kind, name, key), per_second)| pb::HotItem {
                kind,
                name,
                key: if request.hide_keys { Vec::new() } else { key },
                per_second,
            });
        let mut items: Vec<_> = items
            .filter(|it| viewer.sees(it.kind(), &it.name))
            .collect();
        items.sort_by(|a, b| (a.kind.cmp(&b.kind)).then(b.per_second.total_cmp(&a.per_second)));
        first_of_each_kind(&mut items, limit, |item| item.kind);
        Ok(pb::ListHottestResponse {
            items,
            unanswered_nodes: gathered.unanswered,
        })
    }
}
