//! `lockstep.lock.v1.LockService`.
//!
//! Invariant: a request is checked as a whole before any part of it takes effect.

use std::{cmp::Reverse, sync::Arc};

use lockstep_model::{
    Answer, LockAnswer, LockName, LockQuery, Query, SessionId,
    locks::{deadlock::MAX_REMEMBERED, query::LockView},
    page::Page,
    request::RequestId,
};
use lockstep_proto::lock::v1::{self as pb, lock_service_server::LockService};
use tokio_stream::wrappers::ReceiverStream;
use tokio_util::sync::CancellationToken;
use tonic::{Request, Response, Status, Streaming};

use super::{
    convert, cycle,
    detached::detached,
    lanes::Lanes,
    legacy::{self, Api, Reader},
    legacy_sessions, look, operation,
    owner::Owners,
    stream::{self, SessionStream, Shared, acked, acked_below, session_id, unary_serial},
    watch,
};
use crate::{
    auth::Access,
    cluster::{
        entry::EntryPoint,
        fan_out::everywhere,
        router::{RouteError, Router},
    },
    error::fault::Fault,
    net::transport::origin::Remote,
    service::locks::session_ends::SessionEnds,
};

/// Serves clients' locks and sessions.
#[derive(Clone)]
pub struct LockServer {
    /// The way to the running node.
    pub entry: EntryPoint,
    /// Tells streams that their sessions are over.
    pub ends: SessionEnds,
    /// Whose they are.
    pub owners: Owners,
    /// The setting of that name.
    pub elections_as_locks: bool,
    /// Cancelled when the node stops.
    pub stop: CancellationToken,
}

impl LockServer {
    pub(super) fn router(&self) -> Result<Arc<Router>, Fault> {
        self.entry.router()
    }

    fn shared(&self) -> Result<Shared, Fault> {
        Ok(Shared {
            router: self.router()?,
            ends: self.ends.clone(),
            owners: self.owners.clone(),
            stop: self.stop.clone(),
        })
    }

    fn reader<T>(&self, request: &Request<T>) -> Reader {
        Reader::of(request.metadata(), self.elections_as_locks)
    }

    /// Lets a request use a session that is its caller's.
    pub(super) async fn check_owner<T>(
        &self,
        request: &Request<T>,
        id_and_secret: fn(&T) -> (u64, &[u8]),
    ) -> Result<(), Fault> {
        let access = Access::of(request)?;
        let (session, secret) = id_and_secret(request.get_ref());
        let (router, session) = (self.router()?, SessionId(session));
        self.owners.check(&router, &access, session, secret).await
    }
}

fn request_id(
    session: u64,
    serial: u64,
    bound: u64,
    ranges: &[pb::SerialRange],
) -> Result<RequestId, Fault> {
    let serial = unary_serial(serial)?;
    let acked_below = acked_below(bound, serial)?;
    Ok(RequestId {
        session: session_id(session)?,
        serial,
        acked_below,
        acked: acked(ranges, acked_below, serial)?,
    })
}

#[tonic::async_trait]
impl LockService for LockServer {
    type SessionStream = SessionStream<Streaming<pb::SessionRequest>>;
    type SessionsStream = Lanes;
    type WatchStream = ReceiverStream<Result<pb::WatchResponse, Status>>;

    async fn get_session(
        &self,
        request: Request<pb::GetSessionRequest>,
    ) -> Result<Response<pb::GetSessionResponse>, Status> {
        let session = session_id(request.into_inner().session_id)?;
        let router = self.router()?;
        Ok(Response::new(look::session(&router, session).await?))
    }

    async fn session(
        &self,
        request: Request<Streaming<pb::SessionRequest>>,
    ) -> Result<Response<Self::SessionStream>, Status> {
        let access = Access::of(&request)?;
        let answers = SessionStream::new(self.shared()?, access, request.into_inner());
        Ok(Response::new(answers))
    }

    async fn sessions(
        &self,
        request: Request<Streaming<pb::SessionsRequest>>,
    ) -> Result<Response<Lanes>, Status> {
        let access = Access::of(&request)?;
        Ok(Response::new(Lanes::new(
            self.shared()?,
            access,
            Remote::of(request.extensions()).budget,
            request.into_inner(),
        )))
    }

    async fn acquire(
        &self,
        request: Request<pb::AcquireRequest>,
    ) -> Result<Response<pb::AcquireResponse>, Status> {
        let access = Access::of(&request)?;
        self.check_owner(&request, |it| (it.session_id, &it.session_secret))
            .await?;
        let request = request.into_inner();
        let id = request_id(
            request.session_id,
            request.serial,
            request.acked_below,
            &request.acked,
        )?;
        let router = self.router()?;
        let api = if request.operation.as_ref().is_some_and(legacy::is_ambiguous) {
            let secret = &request.session_secret;
            self.owners.api(&router, id.session, secret).await?
        } else {
            Api::Current
        };
        let acquisition = operation::acquisition(id, request.operation, api)?;
        let grants = detached(router, acquisition).await;
        let grants = grants.map_err(|fault| cycle::redacted(&access, fault))?;
        Ok(Response::new(pb::AcquireResponse {
            grants: grants
                .iter()
                .map(|grant| convert::grant(grant, api))
                .collect(),
        }))
    }

    async fn abandon(
        &self,
        request: Request<pb::AbandonRequest>,
    ) -> Result<Response<pb::AbandonResponse>, Status> {
        self.check_owner(&request, |it| (it.session_id, &it.session_secret))
            .await?;
        let request = request.into_inner();
        let session = session_id(request.session_id)?;
        let serial = stream::serial(request.serial)?;
        let router = self.router()?;
        operation::abandon(&router, session, serial, &request.names).await?;
        Ok(Response::new(pb::AbandonResponse {}))
    }

    async fn release(
        &self,
        request: Request<pb::ReleaseRequest>,
    ) -> Result<Response<pb::ReleaseResponse>, Status> {
        self.check_owner(&request, |it| (it.session_id, &it.session_secret))
            .await?;
        let request = request.into_inner();
        let id = request_id(
            request.session_id,
            request.serial,
            request.acked_below,
            &request.acked,
        )?;
        let router = self.router()?;
        let holds = operation::release(&router, id, request.operation).await?;
        Ok(Response::new(pb::ReleaseResponse { holds }))
    }

    async fn renew(
        &self,
        request: Request<pb::RenewRequest>,
    ) -> Result<Response<pb::RenewResponse>, Status> {
        self.check_owner(&request, |it| (it.session_id, &it.session_secret))
            .await?;
        let request = request.into_inner();
        let session = session_id(request.session_id)?;
        let router = self.router()?;
        let ttl = operation::renew(&router, session, request.operation).await?;
        Ok(Response::new(pb::RenewResponse { ttl_ms: ttl.0 }))
    }

    async fn upgrade(
        &self,
        request: Request<pb::UpgradeRequest>,
    ) -> Result<Response<pb::UpgradeResponse>, Status> {
        let access = Access::of(&request)?;
        self.check_owner(&request, |it| (it.session_id, &it.session_secret))
            .await?;
        let request = request.into_inner();
        let id = request_id(
            request.session_id,
            request.serial,
            request.acked_below,
            &request.acked,
        )?;
        let router = self.router()?;
        let grant = operation::upgrade(&router, id, request.operation).await;
        let grant = grant.map_err(|fault| cycle::redacted(&access, fault))?;
        Ok(Response::new(pb::UpgradeResponse {
            grant: Some(convert::grant(&grant, Api::Current)),
        }))
    }

    async fn downgrade(
        &self,
        request: Request<pb::DowngradeRequest>,
    ) -> Result<Response<pb::DowngradeResponse>, Status> {
        self.check_owner(&request, |it| (it.session_id, &it.session_secret))
            .await?;
        let request = request.into_inner();
        let id = request_id(
            request.session_id,
            request.serial,
            request.acked_below,
            &request.acked,
        )?;
        let router = self.router()?;
        let token = operation::downgrade(&router, id, request.operation).await?;
        Ok(Response::new(pb::DowngradeResponse { token: token.0 }))
    }

    async fn proclaim(
        &self,
        request: Request<pb::ProclaimRequest>,
    ) -> Result<Response<pb::ProclaimResponse>, Status> {
        self.check_owner(&request, |it| (it.session_id, &it.session_secret))
            .await?;
        let request = request.into_inner();
        let id = request_id(
            request.session_id,
            request.serial,
            request.acked_below,
            &request.acked,
        )?;
        let router = self.router()?;
        operation::proclaim(&router, id, request.operation).await?;
        Ok(Response::new(pb::ProclaimResponse {}))
    }

    async fn watch(
        &self,
        request: Request<pb::WatchRequest>,
    ) -> Result<Response<Self::WatchStream>, Status> {
        let (reader, stop) = (self.reader(&request), self.stop.child_token());
        let news = watch::serve(self.router()?, request.into_inner(), reader, stop)?;
        Ok(Response::new(news))
    }

    async fn list_deadlocks(
        &self,
        _request: Request<pb::ListDeadlocksRequest>,
    ) -> Result<Response<pb::ListDeadlocksResponse>, Status> {
        let router = self.router()?;
        let mut total = 0;
        let mut deadlocks = Vec::new();
        for answer in everywhere(&router, &Query::Lock(LockQuery::Deadlocks)).await? {
            if let (_, Answer::Lock(LockAnswer::Deadlocks { count, last })) = answer {
                total += count;
                deadlocks.extend(last);
            }
        }
        deadlocks.sort_by_key(|deadlock| Reverse(deadlock.at));
        let last = deadlocks.iter().take(MAX_REMEMBERED);
        Ok(Response::new(pb::ListDeadlocksResponse {
            deadlocks: last.map(convert::deadlock).collect(),
            count: total,
        }))
    }

    async fn validate(
        &self,
        request: Request<pb::ValidateRequest>,
    ) -> Result<Response<pb::ValidateResponse>, Status> {
        let request = request.into_inner();
        let name = convert::name("name", &request.name)?;
        let token = convert::token("token", request.token)?;
        let router = self.router()?;
        let valid = operation::valid(&router, name, token, None).await?;
        Ok(Response::new(pb::ValidateResponse { valid }))
    }

    async fn get_lock(
        &self,
        request: Request<pb::GetLockRequest>,
    ) -> Result<Response<pb::GetLockResponse>, Status> {
        let reader = self.reader(&request);
        let name = convert::name("name", &request.into_inner().name)?;
        let router = self.router()?;
        let shard = router.directory().shard_of_lock(&name);
        match router
            .query(shard, Query::Lock(LockQuery::Lock { name }))
            .await
            .map_err(Fault::from)?
        {
            Answer::Lock(LockAnswer::Lock(view)) => Ok(Response::new(pb::GetLockResponse {
                lock: Some(convert::lock_info(shard.0, view, reader)),
            })),
            _ => Err(wrong_answer().into()),
        }
    }

    async fn list_locks(
        &self,
        request: Request<pb::ListLocksRequest>,
    ) -> Result<Response<pb::ListLocksResponse>, Status> {
        let reader = self.reader(&request);
        let request = request.into_inner();
        let router = self.router()?;
        let limit = convert::page_size(request.page_size)?;
        let after = match request.page_token.as_str() {
            "" => None,
            token => Some(LockName::new(token).map_err(|_| {
                Fault::invalid("page_token", "must be the next_page_token of a page")
            })?),
        };
        if request.prefix.len() > lockstep_model::id::MAX_LOCK_NAME_BYTES {
            return Err(Fault::invalid("prefix", "is longer than any lock's name").into());
        }
        let query = Query::Lock(LockQuery::Locks {
            prefix: request.prefix,
            after,
            limit,
        });
        let mut pages = Vec::new();
        for (_, answer) in everywhere(&router, &query).await? {
            if let Answer::Lock(LockAnswer::Locks(page)) = answer {
                pages.push(page);
            }
        }
        let page = Page::merge(pages, limit, |view| view.name.clone());
        let next = page.rows.last().filter(|_| page.more);
        let next = next.map(|view| view.name.as_str().to_owned());
        let shard_of = |view: &LockView| router.directory().shard_of_lock(&view.name);
        let locks = page.rows.into_iter();
        Ok(Response::new(pb::ListLocksResponse {
            locks: locks
                .map(|view| convert::lock_info(shard_of(&view).0, view, reader))
                .collect(),
            next_page_token: next.unwrap_or_default(),
        }))
    }

    async fn open_session(
        &self,
        request: Request<pb::OpenSessionRequest>,
    ) -> Result<Response<pb::OpenSessionResponse>, Status> {
        legacy_sessions::open(self, request).await
    }

    async fn keep_alive(
        &self,
        request: Request<pb::KeepAliveRequest>,
    ) -> Result<Response<pb::KeepAliveResponse>, Status> {
        legacy_sessions::keep_alive(self, request).await
    }

    async fn close_session(
        &self,
        request: Request<pb::CloseSessionRequest>,
    ) -> Result<Response<pb::CloseSessionResponse>, Status> {
        legacy_sessions::close(self, request).await
    }

    async fn list_sessions(
        &self,
        request: Request<pb::ListSessionsRequest>,
    ) -> Result<Response<pb::ListSessionsResponse>, Status> {
        legacy_sessions::list(self, request).await
    }
}

fn wrong_answer() -> Fault {
    RouteError::Incompatible {
        what: "a wrong kind of answer".to_owned(),
    }
    .into()
}
