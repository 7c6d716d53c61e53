//! `lockstep.session.v1.SessionService`. It lives beside the locks, because nothing else is held by sessions.
//!
//! Invariant: where callers are known, a session is used by its owner alone.

use futures::FutureExt as _;
use lockstep_model::{
    Answer, Command, Priority, Query, Refusal, Reply, SessionAnswer, SessionCommand, SessionId,
    SessionQuery, SessionRefusal, SessionReply, page::Page, session::EndReason,
};
use lockstep_proto::session::v1 as pb;

use super::{convert, look, owner, service::LockServer, stream::session_id};
use crate::{
    auth::Call,
    cluster::{fan_out::everywhere, router::unexpected},
    error::fault::Fault,
};

/// The bodies of the operations in `entry.rs`.
impl LockServer {
    pub(super) async fn open_session(
        &self,
        call: &Call,
        mut request: pb::OpenSessionRequest,
    ) -> Result<pb::OpenSessionResponse, Fault> {
        let access = call.access();
        let router = self.router()?;
        let ttl = convert::ttl(request.ttl_ms)?;
        owner::label(&mut request.labels, access)?;
        let (session, session_secret) = owner::generate();
        let command = Command::Session(SessionCommand::Open {
            session,
            ttl,
            priority: Priority(request.priority),
            labels: convert::labels(request.labels)?,
        });
        let is_over = |old| look::at_home(&router, old).map(|found| matches!(found, Ok(None)));
        let _slot = access.session_slot(session, is_over).await?;
        let home = router.directory().home_of(session);
        let epoch = match router.command(home, command).await? {
            Reply::Session(SessionReply::Opened { epoch, .. }) => epoch.0,
            // The first attempt's answer was lost: the random id says that this is ours.
            Reply::Refused(Refusal::Session(SessionRefusal::SessionExists { .. })) => 1,
            Reply::Refused(refusal) => return Err(Fault::from(refusal)),
            other => return Err(Fault::from(unexpected(&other))),
        };
        Ok(pb::OpenSessionResponse {
            session_id: session.0,
            session_secret,
            ttl_ms: ttl.0,
            epoch,
        })
    }

    pub(super) async fn keep_alive(
        &self,
        call: &Call,
        request: pb::KeepAliveRequest,
    ) -> Result<pb::KeepAliveResponse, Fault> {
        self.check_owner(call, request.session_id, &request.session_secret)
            .await?;
        let session = session_id(request.session_id)?;
        let ttl = self.router()?.keep_alive(session).await?;
        Ok(pb::KeepAliveResponse { ttl_ms: ttl.0 })
    }

    pub(super) async fn close_session(
        &self,
        call: &Call,
        request: pb::CloseSessionRequest,
    ) -> Result<pb::CloseSessionResponse, Fault> {
        let access = call.access();
        let session = session_id(request.session_id)?;
        let router = self.router()?;
        self.owners
            .check_end(&router, access, session, &request.session_secret)
            .await?;
        let home = router.directory().home_of(session);
        let command = if request.at_once {
            let reason = EndReason::Closed;
            Command::Session(SessionCommand::End { session, reason })
        } else {
            Command::Session(SessionCommand::Revoke { session })
        };
        match router.command(home, command).await? {
            Reply::Done => Ok(pb::CloseSessionResponse { lease_ms: 0 }),
            Reply::Session(SessionReply::Revoked { lease }) => {
                let lease_ms = lease.0;
                Ok(pb::CloseSessionResponse { lease_ms })
            }
            Reply::Refused(refusal) => Err(Fault::from(refusal)),
            other => Err(Fault::from(unexpected(&other))),
        }
    }

    pub(super) async fn list_sessions(
        &self,
        _: &Call,
        request: pb::ListSessionsRequest,
    ) -> Result<pb::ListSessionsResponse, Fault> {
        let router = self.router()?;
        let limit = convert::page_size(request.page_size)?;
        let after = match request.page_token.as_str() {
            "" => None,
            token => Some(SessionId(u64::from_str_radix(token, 16).map_err(|_| {
                Fault::invalid("page_token", "must be the next_page_token of a page")
            })?)),
        };
        let query = Query::Session(SessionQuery::Sessions { after, limit });
        let mut pages = Vec::new();
        for answer in everywhere(&router, &query).await? {
            if let (_, Answer::Session(SessionAnswer::Sessions(page))) = answer {
                pages.push(page);
            }
        }
        let page = Page::merge(pages, limit, |session| session.session);
        let next = page.rows.last().filter(|_| page.more);
        let next = next.map(|session| session.session.to_string());
        Ok(pb::ListSessionsResponse {
            sessions: page.rows.into_iter().map(convert::session_info).collect(),
            next_page_token: next.unwrap_or_default(),
        })
    }
}
