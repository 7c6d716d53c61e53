//! The operations on locks and sessions, and the rights that they need.
//!
//! Invariant: every operation that acts for a session is `checked_by_body`, which asks whose the session is. Its id alone
//! proves nothing, because listings show it.

use lockstep_proto::{
    lock::v1::{self as pb, watch_request::Target},
    session::v1 as session,
};

use super::service::LockServer;
use crate::{net::transport::MAX_CLIENT_MESSAGE_BYTES, service::operation::operations};

operations! {
    /// The entry to sessions. Cheap to clone.
    pub struct Sessions(LockServer);
    grpc = "lockstep.session.v1.SessionService", rights = Lock, max_request_bytes = MAX_CLIENT_MESSAGE_BYTES;

    unary OpenSession open_session(session::OpenSessionRequest) -> session::OpenSessionResponse:
        Use, |_, need| need.any(), checked_by_body;
    unary KeepAlive keep_alive(session::KeepAliveRequest) -> session::KeepAliveResponse:
        Use, |_, need| need.any(), checked_by_body, unpaced;
    unary CloseSession close_session(session::CloseSessionRequest) -> session::CloseSessionResponse:
        Use, |_, need| need.any(), checked_by_body, unpaced;
    unary ListSessions list_sessions(session::ListSessionsRequest) -> session::ListSessionsResponse:
        Read, |_, need| need.all();
}

operations! {
    /// The entry to locks. Cheap to clone.
    pub struct Locks(LockServer);
    grpc = "lockstep.lock.v1.LockService", rights = Lock, max_request_bytes = MAX_CLIENT_MESSAGE_BYTES;

    bidirectional Session session(pb::SessionRequest) -> pb::SessionResponse:
        Use, |_, need| need.any(), checked_by_body, unpaced;
    bidirectional Sessions sessions(pb::SessionsRequest) -> pb::SessionsResponse:
        Use, |_, need| need.any(), checked_by_body, unpaced;

    unary Acquire acquire(pb::AcquireRequest) -> pb::AcquireResponse:
        Use, |it, need| need.names(it.operation.iter().flat_map(|it| &it.locks).map(|it| &it.name)), checked_by_body, waiting;
    unary Abandon abandon(pb::AbandonRequest) -> pb::AbandonResponse:
        Use, |it, need| need.names(&it.names), checked_by_body, unpaced;
    unary Release release(pb::ReleaseRequest) -> pb::ReleaseResponse:
        Use, |it, need| need.names(it.operation.iter().map(|it| &it.name)), checked_by_body, unpaced;
    unary Renew renew(pb::RenewRequest) -> pb::RenewResponse:
        Use, |it, need| need.names(it.operation.iter().map(|it| &it.name)), checked_by_body, unpaced;
    unary Upgrade upgrade(pb::UpgradeRequest) -> pb::UpgradeResponse:
        Use, |it, need| need.names(it.operation.iter().map(|it| &it.name)), checked_by_body, waiting;
    unary Cancel cancel(pb::CancelRequest) -> pb::CancelResponse:
        Use, |it, need| need.name(&it.name), checked_by_body, unpaced;
    unary Downgrade downgrade(pb::DowngradeRequest) -> pb::DowngradeResponse:
        Use, |it, need| need.names(it.operation.iter().map(|it| &it.name)), checked_by_body;
    unary Proclaim proclaim(pb::ProclaimRequest) -> pb::ProclaimResponse:
        Use, |it, need| need.names(it.operation.iter().map(|it| &it.name)), checked_by_body;

    unary LimitHold limit_hold(pb::LimitHoldRequest) -> pb::LimitHoldResponse:
        Use, |it, need| need.name(&it.name), checked_by_body;
    unary BeginRun begin_run(pb::BeginRunRequest) -> pb::BeginRunResponse:
        Use, |it, need| need.name(&it.name), checked_by_body;
    unary CompleteRun complete_run(pb::CompleteRunRequest) -> pb::CompleteRunResponse:
        Use, |it, need| need.name(&it.name), checked_by_body;
    unary ResizeSemaphore resize_semaphore(pb::ResizeSemaphoreRequest) -> pb::ResizeSemaphoreResponse:
        Use, |it, need| need.name(&it.name), deduplicated;
    unary DeleteLockRecord delete_lock_record(pb::DeleteLockRecordRequest) -> pb::DeleteLockRecordResponse:
        Use, |it, need| need.name(&it.name), deduplicated;

    unary ListLockRecords list_lock_records(pb::ListLockRecordsRequest) -> pb::ListLockRecordsResponse:
        Read, |it, need| need.listing(&it.prefix, true);
    unary Validate validate(pb::ValidateRequest) -> pb::ValidateResponse:
        Read, |it, need| need.name(&it.name);
    unary GetLock get_lock(pb::GetLockRequest) -> pb::GetLockResponse:
        Read, |it, need| need.name(&it.name);
    unary ListLocks list_locks(pb::ListLocksRequest) -> pb::ListLocksResponse:
        Read, |it, need| need.listing(&it.prefix, it.readable_only);
    server_stream Watch watch(pb::WatchRequest) -> pb::WatchResponse:
        Read, |it, need| match &it.target {
            Some(Target::Name(name)) => need.name(name),
            Some(Target::Prefix(prefix)) => need.prefix(prefix),
            None => need.all(),
        };
    unary GetSession get_session(pb::GetSessionRequest) -> pb::GetSessionResponse:
        Read, |_, need| need.all();
    unary ListDeadlocks list_deadlocks(pb::ListDeadlocksRequest) -> pb::ListDeadlocksResponse:
        Read, |_, need| need.all();
}
