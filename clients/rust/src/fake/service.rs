//! The gRPC services of one fake node.
//!
//! Invariant: all faults are injected here.

#![expect(
    clippy::needless_pass_by_value,
    clippy::unnecessary_wraps,
    reason = "all methods that are routed to have one signature"
)]

mod caches;
mod cluster;
mod lanes;
mod queues;
mod routes;
mod watch;

use std::{collections::HashMap, sync::Arc, time::Duration};

use lockstep_proto::{
    lock::v1::{
        self as lock, OperationAbandoned, SessionResponse, StreamKeptAlive,
        operation::Operation as Work, session_request::Request, session_response::Response,
        wait::Wait,
    },
    session::v1 as session,
};
use tonic::{Code, Status};
use tonic_types::{ErrorDetails, StatusExt as _};

use super::{
    FakeSession, Fault, Seen, Shared, State,
    table::{Push, refusal},
};

/// One node.
#[derive(Clone)]
pub(super) struct Node {
    pub(super) node: u64,
    pub(super) shared: Arc<Shared>,
}

fn status(code: Code, reason: &str, message: &str, facts: HashMap<String, String>) -> Status {
    let details = ErrorDetails::with_error_info(reason, "lockstep.dev", facts);
    Status::with_error_details(code, message, details)
}

fn no_session() -> Status {
    status(
        Code::NotFound,
        "SESSION_NOT_FOUND",
        "there is no such session",
        HashMap::new(),
    )
}

fn info(id: u64, session: &FakeSession) -> session::SessionInfo {
    session::SessionInfo {
        session_id: id,
        ttl_ms: session.ttl_ms,
        epoch: session.epoch,
        priority: session.priority,
        labels: session.labels.clone(),
        opened_at_ms: 1_700_000_000_000,
        shards: vec![1],
        ending: false,
    }
}

impl Node {
    fn check_up(&self) -> Result<(), Status> {
        if self.shared.state.lock().down.contains(&self.node) {
            return Err(Status::unavailable("the node is down"));
        }
        Ok(())
    }

    /// Takes a message of a stream; an error ends it.
    fn receive(&self, stream: u64, session: u64, request: Request) -> Result<(), ()> {
        let mut state = self.shared.state.lock();
        match request {
            Request::Attach(_) => return Err(()),
            Request::KeepAlive(keep_alive) => {
                let open = state.sessions.get_mut(&session).ok_or(())?;
                open.keep_alives += 1;
                let ttl_ms = open.ttl_ms;
                if !state.mute.contains(&self.node) {
                    let kept = StreamKeptAlive {
                        nonce: keep_alive.nonce,
                        ttl_ms,
                    };
                    let outbound = &state.streams.get(&stream).ok_or(())?.outbound;
                    let _full = outbound.try_send(Ok(SessionResponse {
                        response: Some(Response::KeptAlive(kept)),
                    }));
                }
            }
            Request::Cancel(cancel) => {
                state.seen.push(Seen {
                    node: self.node,
                    session,
                    serial: cancel.serial,
                    acked_below: 0,
                    acked: Vec::new(),
                    kind: "cancel",
                    name: String::new(),
                });
                let answers = state.table.give_up(session, cancel.serial, false);
                state.push(answers);
            }
            Request::Abandon(abandon) => {
                state.seen.push(Seen {
                    node: self.node,
                    session,
                    serial: abandon.serial,
                    acked_below: 0,
                    acked: Vec::new(),
                    kind: "abandon",
                    name: abandon.names.first().cloned().unwrap_or_default(),
                });
                let answers = state.table.abandon(session, abandon.serial);
                state.push(answers);
                let outbound = &state.streams.get(&stream).ok_or(())?.outbound;
                let _full = outbound.try_send(Ok(SessionResponse {
                    response: Some(Response::Abandoned(OperationAbandoned {
                        serial: abandon.serial,
                        error: None,
                    })),
                }));
            }
            Request::Operation(operation) => {
                return self.operate(&mut state, stream, session, operation);
            }
        }
        Ok(())
    }

    /// Carries an operation out, unless something is to go wrong with it.
    fn operate(
        &self,
        state: &mut State,
        stream: u64,
        session: u64,
        operation: lock::Operation,
    ) -> Result<(), ()> {
        let work = operation.operation.ok_or(())?;
        let (kind, name, timeout) = describe(&work);
        state.seen.push(Seen {
            node: self.node,
            session,
            serial: operation.serial,
            acked_below: operation.acked_below,
            acked: operation.acked.iter().map(|r| (r.first, r.last)).collect(),
            kind,
            name,
        });
        let no_leader = Fault::Refuse(Code::Unavailable, "NO_LEADER");
        let cut_off = state.cut_off.contains(&self.node).then_some(no_leader);
        match cut_off.or_else(|| state.faults.pop_front()) {
            Some(Fault::Ignore) => return Ok(()),
            Some(Fault::LoseRequest) => return Err(()),
            Some(Fault::Refuse(code, reason)) => {
                state.push(vec![Push::new(
                    stream,
                    operation.serial,
                    refusal(code, reason),
                )]);
                return Ok(());
            }
            Some(Fault::LoseAnswer) => {
                let _lost = state.table.operate(
                    stream,
                    session,
                    operation.serial,
                    operation.acked_below,
                    &work,
                );
                return Err(());
            }
            None => {}
        }
        let answers = state.table.operate(
            stream,
            session,
            operation.serial,
            operation.acked_below,
            &work,
        );
        state.push(answers);
        if let Some(timeout) = timeout {
            self.time_out(session, operation.serial, timeout);
        }
        Ok(())
    }

    fn time_out(&self, session: u64, serial: u64, after: Duration) {
        let shared = Arc::clone(&self.shared);
        tokio::spawn(async move {
            tokio::time::sleep(after).await;
            let mut state = shared.state.lock();
            let answers = state.table.give_up(session, serial, true);
            state.push(answers);
            drop(state);
            shared.changed();
        });
    }
}

/// The kind of an operation, its first lock, and how long it may wait.
fn describe(work: &Work) -> (&'static str, String, Option<Duration>) {
    let limit = |wait: &Option<lock::Wait>| match wait.as_ref().and_then(|wait| wait.wait.as_ref())
    {
        Some(Wait::TimeoutMs(millis)) => Some(Duration::from_millis(*millis)),
        Some(Wait::NoWait(_)) | None => None,
    };
    match work {
        Work::Acquire(acquire) => {
            let first = acquire.locks.first().map(|lock| lock.name.clone());
            ("acquire", first.unwrap_or_default(), limit(&acquire.wait))
        }
        Work::Release(release) => ("release", release.name.clone(), None),
        Work::Renew(renew) => ("renew", renew.name.clone(), None),
        Work::Upgrade(upgrade) => ("upgrade", upgrade.name.clone(), limit(&upgrade.wait)),
        Work::Downgrade(downgrade) => ("downgrade", downgrade.name.clone(), None),
        Work::Proclaim(proclaim) => ("proclaim", proclaim.name.clone(), None),
    }
}

type Answered<T> = Result<T, Status>;

impl Node {
    fn get_session(&self, request: lock::GetSessionRequest) -> Answered<lock::GetSessionResponse> {
        let id = request.session_id;
        let state = self.shared.state.lock();
        let session = state.sessions.get(&id);
        let Some(session) = session.filter(|session| session.ended.is_none()) else {
            return Err(no_session());
        };
        let locks = state.table.list("").into_iter().filter(|lock| {
            let holds = lock.holders.iter().any(|holder| holder.session_id == id);
            holds || lock.waiters.iter().any(|waiter| waiter.session_id == id)
        });
        Ok(lock::GetSessionResponse {
            session: Some(info(id, session)),
            locks: locks.collect(),
            more_locks: false,
        })
    }

    fn watch_locks(&self, request: lock::WatchRequest) -> Answered<watch::Told> {
        let refusal = self.shared.state.lock().refuse_watches;
        if let Some((code, reason)) = refusal {
            return Err(status(code, reason, "the fake refuses", HashMap::new()));
        }
        Ok(self.tell(request))
    }

    fn list_deadlocks(
        &self,
        _: lock::ListDeadlocksRequest,
    ) -> Answered<lock::ListDeadlocksResponse> {
        let deadlocks = self.shared.state.lock().deadlocks.clone();
        Ok(lock::ListDeadlocksResponse {
            count: deadlocks.len() as u64,
            deadlocks,
        })
    }

    fn get_lock(&self, request: lock::GetLockRequest) -> Answered<lock::GetLockResponse> {
        let lock = self.shared.state.lock().table.show(&request.name);
        Ok(lock::GetLockResponse { lock: Some(lock) })
    }

    fn list_locks(&self, request: lock::ListLocksRequest) -> Answered<lock::ListLocksResponse> {
        let locks = self.shared.state.lock().table.list(&request.prefix);
        Ok(lock::ListLocksResponse {
            locks,
            next_page_token: String::new(),
        })
    }

    fn validate(&self, request: lock::ValidateRequest) -> Answered<lock::ValidateResponse> {
        let state = self.shared.state.lock();
        let holders = state.table.holders(&request.name);
        let valid = holders.iter().any(|hold| hold.token == request.token);
        Ok(lock::ValidateResponse { valid })
    }
}

impl Node {
    fn open_session(
        &self,
        request: session::OpenSessionRequest,
    ) -> Answered<session::OpenSessionResponse> {
        let mut state = self.shared.state.lock();
        let session_id = state.next_session;
        state.next_session += 1;
        state.sessions.insert(
            session_id,
            FakeSession {
                ttl_ms: request.ttl_ms,
                epoch: 1,
                priority: request.priority,
                labels: request.labels,
                ended: None,
                keep_alives: 0,
            },
        );
        drop(state);
        self.shared.changed();
        Ok(session::OpenSessionResponse {
            session_id,
            ttl_ms: request.ttl_ms,
            epoch: 1,
            session_secret: Vec::new(),
        })
    }

    fn close_session(
        &self,
        request: session::CloseSessionRequest,
    ) -> Answered<session::CloseSessionResponse> {
        let id = request.session_id;
        let mut state = self.shared.state.lock();
        if state.sessions.get(&id).is_none_or(|s| s.ended.is_some()) {
            return Err(no_session());
        }
        state.end_session(id, "SESSION_CLOSED");
        drop(state);
        self.shared.changed();
        Ok(session::CloseSessionResponse { lease_ms: 0 })
    }

    fn list_sessions(
        &self,
        request: session::ListSessionsRequest,
    ) -> Answered<session::ListSessionsResponse> {
        let after = request.page_token.parse().unwrap_or(0_u64);
        let state = self.shared.state.lock();
        let mut sessions: Vec<_> = state
            .sessions
            .iter()
            .filter(|(id, session)| **id > after && session.ended.is_none())
            .map(|(id, session)| info(*id, session))
            .collect();
        let more = sessions.len() > request.page_size as usize;
        sessions.truncate(request.page_size as usize);
        let last = sessions.last().map(|session| session.session_id);
        Ok(session::ListSessionsResponse {
            next_page_token: last
                .filter(|_| more)
                .map_or_else(String::new, |id| id.to_string()),
            sessions,
        })
    }
}
