//! `lockstep.lock.v1.LockService`.
//!
//! Invariant: a request is checked as a whole before any part of it takes effect.

use std::{cmp::Reverse, sync::Arc};

use lockstep_model::{
    Answer, LockAnswer, LockName, LockQuery, Query, SessionId,
    locks::{deadlock::MAX_REMEMBERED, query::LockView},
    request::RequestId,
};
use lockstep_proto::lock::v1 as pb;
use tokio_util::sync::CancellationToken;
use tonic::Streaming;

use super::{
    convert, cycle,
    detached::detached,
    lanes::Lanes,
    listing, look, operation,
    owner::Owners,
    stream::{self, SessionStream, Shared, acked, acked_below, session_id, unary_serial},
    waiter::Waiter,
    watch,
};
use crate::{
    auth::{Authorizer, Call},
    cluster::{
        fan_out::everywhere,
        router::{RouteError, Router},
        wall_time::CalendarClock,
    },
    error::fault::Fault,
    process::repoll::Repoll,
    service::{context::EntryPoint, locks::session_ends::SessionEnds},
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
    /// For jobs with calendars.
    pub clock: CalendarClock,
    /// Knows their rights.
    pub authorizer: Authorizer,
    /// Cancelled when the node stops.
    pub stop: CancellationToken,
}

impl LockServer {
    pub(super) fn router(&self) -> Result<Arc<Router>, Fault> {
        self.entry.router()
    }

    fn shared(&self, call: &Call) -> Result<Shared, Fault> {
        Ok(Shared {
            observer: self.entry.observer(call.access()),
            router: self.router()?,
            ends: self.ends.clone(),
            owners: self.owners.clone(),
            authorizer: self.authorizer.clone(),
            stop: self.stop.clone(),
            buffers: self.entry.memory().buffers(),
            budget: Arc::clone(call.caller().budget()),
        })
    }

    /// Lets a request use a session that is its caller's.
    pub(super) async fn check_owner(
        &self,
        call: &Call,
        session: u64,
        secret: &[u8],
    ) -> Result<(), Fault> {
        let (router, session) = (self.router()?, SessionId(session));
        self.owners
            .check(&router, call.access(), session, secret)
            .await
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

/// The bodies of the operations in `entry.rs`.
impl LockServer {
    pub(super) async fn get_session(
        &self,
        _: &Call,
        request: pb::GetSessionRequest,
    ) -> Result<pb::GetSessionResponse, Fault> {
        let session = session_id(request.session_id)?;
        let router = self.router()?;
        look::session(&router, session).await
    }

    pub(super) async fn session(
        &self,
        call: &Call,
        request: Streaming<pb::SessionRequest>,
    ) -> Result<SessionStream<Streaming<pb::SessionRequest>>, Fault> {
        let access = call.access().clone();
        let answers = SessionStream::new(self.shared(call)?, access, request);
        Ok(answers)
    }

    pub(super) async fn sessions(
        &self,
        call: &Call,
        request: Streaming<pb::SessionsRequest>,
    ) -> Result<Repoll<Lanes>, Fault> {
        let access = call.access().clone();
        Ok(Repoll::new(Lanes::new(self.shared(call)?, access, request)))
    }

    pub(super) async fn acquire(
        &self,
        call: &Call,
        request: pb::AcquireRequest,
    ) -> Result<pb::AcquireResponse, Fault> {
        self.check_owner(call, request.session_id, &request.session_secret)
            .await?;
        let id = request_id(
            request.session_id,
            request.serial,
            request.acked_below,
            &request.acked,
        )?;
        let router = self.router()?;
        let acquisition = operation::acquisition(id, request.operation)?;
        let names = acquisition.locks.iter().map(|lock| lock.name.as_str());
        let waiter = Waiter::of(&router, &self.authorizer, call.access(), id, names);
        let grants = match waiter {
            // Without a serial, it ends with its call anyway.
            Some(waiter) if id.serial.is_ephemeral() => {
                waiter.explain(detached(router, acquisition).await).await
            }
            Some(waiter) => waiter.run(Box::pin(detached(router, acquisition))).await,
            None => detached(router, acquisition).await,
        };
        let grants = grants.map_err(|fault| cycle::redacted(call.access(), fault))?;
        Ok(pb::AcquireResponse {
            grants: grants.iter().map(convert::grant).collect(),
        })
    }

    pub(super) async fn abandon(
        &self,
        call: &Call,
        request: pb::AbandonRequest,
    ) -> Result<pb::AbandonResponse, Fault> {
        self.check_owner(call, request.session_id, &request.session_secret)
            .await?;
        let session = session_id(request.session_id)?;
        let serial = stream::serial(request.serial)?;
        let router = self.router()?;
        operation::abandon(&router, session, serial, &request.names).await?;
        Ok(pb::AbandonResponse {})
    }

    pub(super) async fn release(
        &self,
        call: &Call,
        request: pb::ReleaseRequest,
    ) -> Result<pb::ReleaseResponse, Fault> {
        self.check_owner(call, request.session_id, &request.session_secret)
            .await?;
        let id = request_id(
            request.session_id,
            request.serial,
            request.acked_below,
            &request.acked,
        )?;
        let router = self.router()?;
        let holds = operation::release(&router, id, request.operation).await?;
        Ok(pb::ReleaseResponse { holds })
    }

    pub(super) async fn renew(
        &self,
        call: &Call,
        request: pb::RenewRequest,
    ) -> Result<pb::RenewResponse, Fault> {
        self.check_owner(call, request.session_id, &request.session_secret)
            .await?;
        let session = session_id(request.session_id)?;
        let router = self.router()?;
        let ttl = operation::renew(&router, session, request.operation).await?;
        Ok(pb::RenewResponse { ttl_ms: ttl.0 })
    }

    pub(super) async fn upgrade(
        &self,
        call: &Call,
        request: pb::UpgradeRequest,
    ) -> Result<pb::UpgradeResponse, Fault> {
        self.check_owner(call, request.session_id, &request.session_secret)
            .await?;
        let id = request_id(
            request.session_id,
            request.serial,
            request.acked_below,
            &request.acked,
        )?;
        let router = self.router()?;
        let names = request.operation.iter().map(|it| it.name.as_str());
        let waiter = Waiter::of(&router, &self.authorizer, call.access(), id, names);
        let upgrading =
            Box::pin(async move { operation::upgrade(&router, id, request.operation).await });
        let grant = match waiter {
            Some(waiter) => waiter.run(upgrading).await,
            None => upgrading.await,
        };
        let grant = grant.map_err(|fault| cycle::redacted(call.access(), fault))?;
        Ok(pb::UpgradeResponse {
            grant: Some(convert::grant(&grant)),
        })
    }

    pub(super) async fn cancel(
        &self,
        call: &Call,
        request: pb::CancelRequest,
    ) -> Result<pb::CancelResponse, Fault> {
        self.check_owner(call, request.session_id, &request.session_secret)
            .await?;
        let session = session_id(request.session_id)?;
        let serial = stream::serial(request.serial)?;
        let name = convert::name("name", &request.name)?;
        let router = self.router()?;
        let shard = router.directory().shard_of_lock(&name);
        operation::cancel(&router, session, serial, [shard]).await?;
        Ok(pb::CancelResponse {})
    }

    pub(super) async fn downgrade(
        &self,
        call: &Call,
        request: pb::DowngradeRequest,
    ) -> Result<pb::DowngradeResponse, Fault> {
        self.check_owner(call, request.session_id, &request.session_secret)
            .await?;
        let id = request_id(
            request.session_id,
            request.serial,
            request.acked_below,
            &request.acked,
        )?;
        let router = self.router()?;
        let token = operation::downgrade(&router, id, request.operation).await?;
        Ok(pb::DowngradeResponse { token: token.0 })
    }

    pub(super) async fn proclaim(
        &self,
        call: &Call,
        request: pb::ProclaimRequest,
    ) -> Result<pb::ProclaimResponse, Fault> {
        self.check_owner(call, request.session_id, &request.session_secret)
            .await?;
        let id = request_id(
            request.session_id,
            request.serial,
            request.acked_below,
            &request.acked,
        )?;
        let router = self.router()?;
        operation::proclaim(&router, id, request.operation).await?;
        Ok(pb::ProclaimResponse {})
    }

    pub(super) async fn watch(
        &self,
        _: &Call,
        request: pb::WatchRequest,
    ) -> Result<watch::Answers, Fault> {
        let stop = self.stop.child_token();
        let buffers = self.entry.memory().buffers();
        let news = watch::serve(self.router()?, buffers, request, stop)?;
        Ok(news)
    }

    pub(super) async fn list_deadlocks(
        &self,
        _: &Call,
        _request: pb::ListDeadlocksRequest,
    ) -> Result<pb::ListDeadlocksResponse, Fault> {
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
        Ok(pb::ListDeadlocksResponse {
            deadlocks: last.map(convert::deadlock).collect(),
            count: total,
        })
    }

    pub(super) async fn validate(
        &self,
        _: &Call,
        request: pb::ValidateRequest,
    ) -> Result<pb::ValidateResponse, Fault> {
        let name = convert::name("name", &request.name)?;
        let token = convert::token("token", request.token)?;
        let router = self.router()?;
        let valid = operation::valid(&router, name, token, None).await?;
        Ok(pb::ValidateResponse { valid })
    }

    pub(super) async fn get_lock(
        &self,
        _: &Call,
        request: pb::GetLockRequest,
    ) -> Result<pb::GetLockResponse, Fault> {
        let name = convert::name("name", &request.name)?;
        let router = self.router()?;
        let shard = router.directory().shard_of_lock(&name);
        match router
            .query(shard, Query::Lock(LockQuery::Lock { name }))
            .await?
        {
            Answer::Lock(LockAnswer::Lock(view)) => Ok(pb::GetLockResponse {
                lock: Some(convert::lock_info(shard.0, view)),
            }),
            _ => Err(wrong_answer()),
        }
    }

    pub(super) async fn list_locks(
        &self,
        call: &Call,
        request: pb::ListLocksRequest,
    ) -> Result<pb::ListLocksResponse, Fault> {
        let router = self.router()?;
        let limit = convert::page_size(request.page_size)?;
        let after = page_start(&request.prefix, &request.page_token)?;
        let patterns = call.access().readable(&request.prefix);
        let page = listing::page(&router, patterns, after, limit).await?;
        let next = page.rows.last().filter(|_| page.more);
        let next = next.map(|view| view.name.as_str().to_owned());
        let shard_of = |view: &LockView| router.directory().shard_of_lock(&view.name);
        let locks = page.rows.into_iter();
        Ok(pb::ListLocksResponse {
            locks: locks
                .map(|view| convert::lock_info(shard_of(&view).0, view))
                .collect(),
            next_page_token: next.unwrap_or_default(),
        })
    }
}

/// Checks the arguments of a listing, and returns the name after which it goes on.
pub(super) fn page_start(prefix: &str, page_token: &str) -> Result<Option<LockName>, Fault> {
    let after =
        match page_token {
            "" => None,
            token => Some(LockName::new(token).map_err(|_| {
                Fault::invalid("page_token", "must be the next_page_token of a page")
            })?),
        };
    if prefix.len() > lockstep_model::id::MAX_LOCK_NAME_BYTES {
        return Err(Fault::invalid("prefix", "is longer than any lock's name"));
    }
    Ok(after)
}

fn wrong_answer() -> Fault {
    RouteError::Incompatible {
        what: "a wrong kind of answer".to_owned(),
    }
    .into()
}
