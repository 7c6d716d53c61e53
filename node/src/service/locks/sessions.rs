//! `lockstep.session.v1.SessionService`. It lives beside the locks, because nothing else is held by sessions.
//!
//! Invariant: where callers are known, a session is used by its owner alone.

use futures::FutureExt as _;
use lockstep_model::{
    Answer, Command, Priority, Query, Refusal, Reply, SessionAnswer, SessionCommand, SessionId,
    SessionQuery, SessionRefusal, SessionReply, page::Page, session::EndReason,
};
use lockstep_proto::session::v1::{self as pb, session_service_server::SessionService};
use tonic::{Request, Response, Status};

use super::{convert, look, owner, service::LockServer, stream::session_id};
use crate::{
    auth::Access,
    cluster::{fan_out::everywhere, router::unexpected},
    error::fault::Fault,
};

#[tonic::async_trait]
impl SessionService for LockServer {
    async fn open_session(
        &self,
        request: Request<pb::OpenSessionRequest>,
    ) -> Result<Response<pb::OpenSessionResponse>, Status> {
        let access = Access::of(&request)?;
        let mut request = request.into_inner();
        let router = self.router()?;
        let ttl = convert::ttl(request.ttl_ms)?;
        owner::label(&mut request.labels, &access)?;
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
        let epoch = match router.command(home, command).await.map_err(Fault::from)? {
            Reply::Session(SessionReply::Opened { epoch, .. }) => epoch.0,
            // The first attempt's answer was lost: the random id says that this is ours.
            Reply::Refused(Refusal::Session(SessionRefusal::SessionExists { .. })) => 1,
            Reply::Refused(refusal) => return Err(Fault::from(refusal).into()),
            other => return Err(Fault::from(unexpected(&other)).into()),
        };
        Ok(Response::new(pb::OpenSessionResponse {
            session_id: session.0,
            session_secret,
            ttl_ms: ttl.0,
            epoch,
        }))
    }

    async fn keep_alive(
        &self,
        request: Request<pb::KeepAliveRequest>,
    ) -> Result<Response<pb::KeepAliveResponse>, Status> {
        self.check_owner(&request, |it| (it.session_id, &it.session_secret))
            .await?;
        let session = session_id(request.into_inner().session_id)?;
        let ttl = self
            .router()?
            .keep_alive(session)
            .await
            .map_err(Fault::from)?;
        Ok(Response::new(pb::KeepAliveResponse { ttl_ms: ttl.0 }))
    }

    async fn close_session(
        &self,
        request: Request<pb::CloseSessionRequest>,
    ) -> Result<Response<pb::CloseSessionResponse>, Status> {
        let access = Access::of(&request)?;
        let request = request.into_inner();
        let session = session_id(request.session_id)?;
        let router = self.router()?;
        self.owners
            .check_end(&router, &access, session, &request.session_secret)
            .await?;
        let home = router.directory().home_of(session);
        let command = if request.at_once {
            let reason = EndReason::Closed;
            Command::Session(SessionCommand::End { session, reason })
        } else {
            Command::Session(SessionCommand::Revoke { session })
        };
        match router.command(home, command).await.map_err(Fault::from)? {
            Reply::Done => Ok(Response::new(pb::CloseSessionResponse { lease_ms: 0 })),
            Reply::Session(SessionReply::Revoked { lease }) => {
                let lease_ms = lease.0;
                Ok(Response::new(pb::CloseSessionResponse { lease_ms }))
            }
            Reply::Refused(refusal) => Err(Fault::from(refusal).into()),
            other => Err(Fault::from(unexpected(&other)).into()),
        }
    }

    async fn list_sessions(
        &self,
        request: Request<pb::ListSessionsRequest>,
    ) -> Result<Response<pb::ListSessionsResponse>, Status> {
        let request = request.into_inner();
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
        Ok(Response::new(pb::ListSessionsResponse {
            sessions: page.rows.into_iter().map(convert::session_info).collect(),
            next_page_token: next.unwrap_or_default(),
        }))
    }
}
