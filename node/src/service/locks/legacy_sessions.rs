//! The session calls that the first release (7544b96) had in `LockService`.
//!
//! Invariant: each is its twin in `SessionService`, called without a secret, so it is checked, limited and audited in
//! the same way. No session without a secret is opened where callers authenticate.

use lockstep_model::session::MAX_LABELS;
use lockstep_proto::{
    lock::v1 as pb,
    session::v1::{self as twin, session_service_server::SessionService},
};
use tonic::{Code, Request, Response, Status};

use super::legacy::SESSION_LABEL;
use crate::{auth::Access, error::fault::Fault};

pub(super) async fn open(
    sessions: &impl SessionService,
    mut request: Request<pb::OpenSessionRequest>,
) -> Result<Response<pb::OpenSessionResponse>, Status> {
    if Access::of(&request)?.name().is_some() {
        let words = "this cluster authenticates its callers, so a session needs a secret, which this call cannot give: upgrade the client, or call lockstep.session.v1.SessionService/OpenSession";
        return Err(Fault::new(Code::Unimplemented, "NOT_OFFERED", words).into());
    }
    let (labels, (key, value)) = (&mut request.get_mut().labels, SESSION_LABEL);
    if labels.len() >= MAX_LABELS {
        let words = format!(
            "has {} entries; at most {} are allowed beside {key}, which the node sets",
            labels.len(),
            MAX_LABELS - 1
        );
        return Err(Fault::invalid("labels", words).into());
    }
    labels.insert(key.to_owned(), value.to_owned());
    let request = request.map(|open| twin::OpenSessionRequest {
        ttl_ms: open.ttl_ms,
        labels: open.labels,
        priority: open.priority,
    });
    let opened = sessions.open_session(request).await?;
    Ok(opened.map(|opened| pb::OpenSessionResponse {
        session_id: opened.session_id,
        ttl_ms: opened.ttl_ms,
        epoch: opened.epoch,
    }))
}

pub(super) async fn keep_alive(
    sessions: &impl SessionService,
    request: Request<pb::KeepAliveRequest>,
) -> Result<Response<pb::KeepAliveResponse>, Status> {
    let request = request.map(|keep| twin::KeepAliveRequest {
        session_id: keep.session_id,
        session_secret: Vec::new(),
    });
    let kept = sessions.keep_alive(request).await?;
    Ok(kept.map(|kept| pb::KeepAliveResponse {
        ttl_ms: kept.ttl_ms,
    }))
}

pub(super) async fn close(
    sessions: &impl SessionService,
    request: Request<pb::CloseSessionRequest>,
) -> Result<Response<pb::CloseSessionResponse>, Status> {
    let request = request.map(|close| twin::CloseSessionRequest {
        session_id: close.session_id,
        at_once: true,
        session_secret: Vec::new(),
    });
    let closed = sessions.close_session(request).await?;
    Ok(closed.map(|_| pb::CloseSessionResponse {}))
}

pub(super) async fn list(
    sessions: &impl SessionService,
    request: Request<pb::ListSessionsRequest>,
) -> Result<Response<pb::ListSessionsResponse>, Status> {
    let request = request.map(|list| twin::ListSessionsRequest {
        page_size: list.page_size,
        page_token: list.page_token,
    });
    let page = sessions.list_sessions(request).await?;
    Ok(page.map(|page| pb::ListSessionsResponse {
        sessions: page.sessions.into_iter().map(info).collect(),
        next_page_token: page.next_page_token,
    }))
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
