//! The session calls that the first release (7544b96) had in `LockService`.
//!
//! Invariant: each is its twin in `SessionService`, called without a secret, so it is checked, limited and audited in
//! the same way. No session without a secret is opened where callers authenticate.

use lockstep_model::session::MAX_LABELS;
use lockstep_proto::{lock::v1 as pb, session::v1 as twin};
use tonic::Code;

use super::{legacy::SESSION_LABEL, service::LockServer};
use crate::{
    auth::Call,
    error::{fault::Fault, reason::Reason},
};

impl LockServer {
    pub(super) async fn legacy_open_session(
        &self,
        call: &Call,
        mut request: pb::OpenSessionRequest,
    ) -> Result<pb::OpenSessionResponse, Fault> {
        if call.caller().name().is_some() {
            let words = "this cluster authenticates its callers, so a session needs a secret, which this call cannot give: upgrade the client, or call lockstep.session.v1.SessionService/OpenSession";
            return Err(Fault::new(Code::Unimplemented, Reason::NotOffered, words));
        }
        let (labels, (key, value)) = (&mut request.labels, SESSION_LABEL);
        if labels.len() >= MAX_LABELS {
            let words = format!(
                "has {} entries; at most {} are allowed beside {key}, which the node sets",
                labels.len(),
                MAX_LABELS - 1
            );
            return Err(Fault::invalid("labels", words));
        }
        labels.insert(key.to_owned(), value.to_owned());
        let request = twin::OpenSessionRequest {
            ttl_ms: request.ttl_ms,
            labels: request.labels,
            priority: request.priority,
        };
        let opened = self.open_session(call, request).await?;
        Ok(pb::OpenSessionResponse {
            session_id: opened.session_id,
            ttl_ms: opened.ttl_ms,
            epoch: opened.epoch,
        })
    }

    pub(super) async fn legacy_keep_alive(
        &self,
        call: &Call,
        request: pb::KeepAliveRequest,
    ) -> Result<pb::KeepAliveResponse, Fault> {
        let request = twin::KeepAliveRequest {
            session_id: request.session_id,
            session_secret: Vec::new(),
        };
        let ttl_ms = self.keep_alive(call, request).await?.ttl_ms;
        Ok(pb::KeepAliveResponse { ttl_ms })
    }

    pub(super) async fn legacy_close_session(
        &self,
        call: &Call,
        request: pb::CloseSessionRequest,
    ) -> Result<pb::CloseSessionResponse, Fault> {
        let request = twin::CloseSessionRequest {
            session_id: request.session_id,
            at_once: true,
            session_secret: Vec::new(),
        };
        self.close_session(call, request).await?;
        Ok(pb::CloseSessionResponse {})
    }

    pub(super) async fn legacy_list_sessions(
        &self,
        call: &Call,
        request: pb::ListSessionsRequest,
    ) -> Result<pb::ListSessionsResponse, Fault> {
        let request = twin::ListSessionsRequest {
            page_size: request.page_size,
            page_token: request.page_token,
        };
        let page = self.list_sessions(call, request).await?;
        Ok(pb::ListSessionsResponse {
            sessions: page.sessions.into_iter().map(info).collect(),
            next_page_token: page.next_page_token,
        })
    }
}

fn info(mut session: twin::SessionInfo) -> pb::SessionInfo {
    // Old programs find exactly the labels that they gave.
    session.labels.remove(SESSION_LABEL.0);
    pb::SessionInfo {
        session_id: session.session_id,
        ttl_ms: session.ttl_ms,
        epoch: session.epoch,
        priority: session.priority,
        labels: session.labels,
        opened_at_ms: session.opened_at_ms,
        shards: session.shards,
        ending: session.ending,
    }
}
