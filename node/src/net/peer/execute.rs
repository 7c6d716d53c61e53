//! Requests to shards that a peer leads: many at once on one stream, answered in any order.
//!
//! Invariants: a request that was sent and not answered has an unknown outcome; one that was never
//! sent has done nothing. Each caller learns which. Answers are read while requests wait for the peer to
//! read them: it reads none while its answers are not read, and both would wait for ever.

use std::{collections::HashMap, time::Duration};

use futures::{Stream, StreamExt as _};
use lockstep_model::{Answer, Millis, NodeId, Reply, ShardId, name::Name};
use lockstep_proto::raft::v2 as pb;
use tokio::{
    sync::{mpsc, oneshot},
    time::timeout,
};
use tokio_stream::wrappers::ReceiverStream;
use tokio_util::sync::CancellationToken;

use super::PeerClient;
use crate::{
    error::{over_quota::OverQuota, reason::Reason},
    net::request::{Request, RequestError, Response},
};

/// Requests that wait for the stream, or to be written to it: beyond that callers are told to
/// come back, instead of memory filling up for a peer that does not keep up.
const MAX_WAITING: usize = 4_096;
/// How long the stream may take to open.
const OPEN_TIMEOUT: Duration = Duration::from_secs(2);
/// Requests of one peer that may be unanswered, blocked acquisitions among them.
const MAX_PENDING: usize = 262_144;

struct Call {
    shard: ShardId,
    request: Request,
    deadline: Option<pb::ClockReading>,
    answer: oneshot::Sender<Result<Response, RequestError>>,
}

/// The requests to one peer.
pub struct Lane {
    node: NodeId,
    calls: mpsc::Sender<Call>,
}

impl Lane {
    pub(super) fn open(
        node: NodeId,
        to: pb::Addressee,
        client: PeerClient,
        stop: CancellationToken,
    ) -> Self {
        let (calls, waiting) = mpsc::channel(MAX_WAITING);
        let worker = Worker {
            node,
            to,
            client,
            waiting,
            pending: HashMap::new(),
            next: 1,
        };
        tokio::spawn(async move {
            let _ = stop.run_until_cancelled_owned(worker.run()).await;
        });
        Self { node, calls }
    }

    /// True once nothing is sent any more.
    pub(super) fn has_ended(&self) -> bool {
        self.calls.is_closed()
    }

    /// Sends a request and waits for its answer, for as long as it takes. The peer begins it only before the deadline.
    ///
    /// # Errors
    /// As the peer says, or if the stream is lost.
    pub async fn call(
        &self,
        shard: ShardId,
        request: Request,
        deadline: Option<pb::ClockReading>,
    ) -> Result<Response, RequestError> {
        let (answer, answered) = oneshot::channel();
        match self.calls.try_send(Call {
            shard,
            request,
            deadline,
            answer,
        }) {
            Ok(()) => answered.await.unwrap_or(Err(RequestError::UnknownOutcome)),
            Err(mpsc::error::TrySendError::Full(_)) => Err(RequestError::Busy),
            Err(mpsc::error::TrySendError::Closed(_)) => {
                Err(RequestError::Unreachable { node: self.node })
            }
        }
    }
}

struct Worker {
    node: NodeId,
    to: pb::Addressee,
    client: PeerClient,
    waiting: mpsc::Receiver<Call>,
    pending: HashMap<u64, oneshot::Sender<Result<Response, RequestError>>>,
    next: u64,
}

impl Worker {
    async fn run(mut self) {
        while let Some(call) = self.waiting.recv().await {
            self.connected(call).await;
            for (_, answer) in self.pending.drain() {
                let _ = answer.send(Err(RequestError::UnknownOutcome));
            }
        }
    }

    /// Opens the stream for a first call and serves until it is lost.
    async fn connected(&mut self, first: Call) {
        let (out, outgoing) = mpsc::channel(MAX_WAITING);
        // The callee answers the call itself at once, so nothing is under way before it is open.
        let opening = self.client.execute(ReceiverStream::new(outgoing));
        let opened = match timeout(OPEN_TIMEOUT, opening).await {
            Ok(opened) => opened.map_err(|status| status.to_string()),
            Err(_) => Err("no answer in time".to_owned()),
        };
        let incoming = match opened {
            Ok(response) => response.into_inner(),
            Err(words) => {
                tracing::debug!(node = %self.node, words, "cannot reach peer");
                self.refuse(first);
                return;
            }
        };
        let mut message = encode(self.next, &first);
        message.to = Some(self.to.clone());
        if out.send(message).await.is_err() {
            let _ = first
                .answer
                .send(Err(RequestError::Unreachable { node: self.node }));
            return;
        }
        self.pending.insert(self.next, first.answer);
        self.next += 1;
        self.exchange(&out, incoming).await;
    }

    /// Sends what waits and hands out what comes, until one of both ends.
    async fn exchange(
        &mut self,
        out: &mpsc::Sender<pb::ExecuteRequest>,
        mut incoming: impl Stream<Item = Result<pb::ExecuteResponse, tonic::Status>> + Unpin,
    ) {
        loop {
            let waiting = &mut self.waiting;
            let next = async {
                let room = out.reserve().await.ok()?;
                Some((waiting.recv().await?, room))
            };
            tokio::select! {
                next = next => match next {
                    Some((call, room)) => self.send(call, room),
                    None => return,
                },
                message = incoming.next() => match message {
                    Some(Ok(message)) => self.receive(message),
                    Some(Err(_)) | None => return,
                },
            }
        }
    }

    /// Nothing that waits was done, and none of it needs to find that out by itself.
    fn refuse(&mut self, first: Call) {
        let mut call = Some(first);
        while let Some(refused) = call {
            let _ = refused
                .answer
                .send(Err(RequestError::Unreachable { node: self.node }));
            call = self.waiting.try_recv().ok();
        }
    }

    fn send(&mut self, call: Call, room: mpsc::Permit<'_, pb::ExecuteRequest>) {
        if call.answer.is_closed() {
            // Its caller is gone: carrying it out would take what nobody knows of.
            return;
        }
        if self.pending.len() >= MAX_PENDING {
            self.pending.retain(|_, answer| !answer.is_closed());
            if self.pending.len() >= MAX_PENDING {
                let _ = call.answer.send(Err(RequestError::Busy));
                return;
            }
        }
        let message = encode(self.next, &call);
        self.pending.insert(self.next, call.answer);
        self.next += 1;
        room.send(message);
    }

    fn receive(&mut self, message: pb::ExecuteResponse) {
        if let Some(answer) = self.pending.remove(&message.id) {
            let _ = answer.send(decode(message.response));
        }
    }
}

fn encode(id: u64, call: &Call) -> pb::ExecuteRequest {
    use pb::execute_request::Request as Wire;
    let (mut bodies, mut queue) = (Vec::new(), String::new());
    let request = match &call.request {
        Request::Command(command) => Wire::Command(command.encode().into()),
        Request::Store {
            command,
            bodies: with,
            queue: name,
        } => {
            queue.extend(name.as_ref().map(Name::as_str));
            bodies.clone_from(with);
            Wire::Command(command.encode().into())
        }
        Request::Query(query) => Wire::Query(query.encode().into()),
        Request::Body(body) => Wire::ReadBody(pb::BodyPlace {
            index: body.index.0,
            ordinal: body.ordinal,
            length: body.length,
        }),
        Request::KeepAlive(session) => Wire::KeepAlive(session.0),
        Request::AwaitEnd(session) => Wire::AwaitEnd(session.0),
    };
    pb::ExecuteRequest {
        id,
        shard: call.shard.0,
        request: Some(request),
        bodies,
        queue,
        to: None,
        deadline: call.deadline,
    }
}

fn decode(response: Option<pb::execute_response::Response>) -> Result<Response, RequestError> {
    use pb::execute_response::Response as Wire;
    let malformed = |what: String| RequestError::Malformed { what };
    match response {
        Some(Wire::Reply(bytes)) => Reply::decode(&bytes)
            .map(Response::Reply)
            .map_err(|error| malformed(error.to_string())),
        Some(Wire::Answer(bytes)) => Answer::decode(&bytes)
            .map(Response::Answer)
            .map_err(|error| malformed(error.to_string())),
        Some(Wire::Body(body)) => Ok(Response::Body(body.bytes)),
        Some(Wire::KeptAlive(ttl)) => Ok(Response::KeptAlive(Millis(ttl))),
        Some(Wire::Error(error)) => Err(decode_error(error)),
        None => Err(malformed("an empty answer".to_owned())),
    }
}

fn decode_error(error: pb::ExecuteError) -> RequestError {
    use pb::ExecuteErrorKind as Kind;
    match error.kind() {
        Kind::NotLeader => RequestError::NotLeader {
            leader: (error.leader != 0).then_some(NodeId(error.leader)),
        },
        Kind::UnknownOutcome => RequestError::UnknownOutcome,
        Kind::Busy => RequestError::Busy,
        Kind::DiskLow => RequestError::DiskLow,
        Kind::MemoryLow => RequestError::MemoryLow {
            users: error.memory_users,
        },
        Kind::OverQuota => {
            let quota = error.quota.unwrap_or_default();
            RequestError::OverQuota(Box::new(OverQuota {
                reason: Reason::parse(&quota.reason).unwrap_or(Reason::LimitExceeded),
                tenant: quota.tenant,
                used_bytes: quota.used_bytes,
                quota_bytes: quota.quota_bytes,
            }))
        }
        Kind::NoSession => RequestError::NoSession,
        Kind::Malformed | Kind::Unspecified => RequestError::Malformed {
            what: error.message,
        },
    }
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeMap;

    use lockstep_model::SessionId;

    use super::*;
    use crate::net::{
        peer,
        transport::{Dialer, tls::Tls},
    };

    /// Far longer than anything takes.
    const PATIENCE: Duration = Duration::from_secs(20);

    /// The peer reads nothing more until somebody reads its answers.
    #[tokio::test]
    async fn answers_are_read_while_requests_wait_for_the_peer() {
        let (calls, waiting) = mpsc::channel(2);
        let mut worker = Worker {
            node: NodeId(2),
            to: pb::Addressee::default(),
            client: peer::client("127.0.0.1:1", &Dialer::new(BTreeMap::new(), Tls::OFF)).unwrap(),
            waiting,
            pending: HashMap::new(),
            next: 1,
        };
        let call = || {
            let (answer, answered) = oneshot::channel();
            let request = Request::KeepAlive(SessionId(1));
            let shard = ShardId(1);
            let call = Call {
                shard,
                request,
                deadline: None,
                answer,
            };
            (call, answered)
        };
        let (first, answered) = call();
        let (second, _waits) = call();
        calls.try_send(first).unwrap();
        calls.try_send(second).unwrap();
        // The peer reads neither of them.
        let (out, unread) = mpsc::channel(1);
        let (answers, incoming) = mpsc::channel(1);
        let answer = async {
            while unread.is_empty() {
                tokio::task::yield_now().await;
            }
            let response = Some(pb::execute_response::Response::KeptAlive(7));
            let response = pb::ExecuteResponse { id: 1, response };
            answers.send(Ok(response)).await.unwrap();
            timeout(PATIENCE, answered).await
        };
        let answered = tokio::select! {
            () = worker.exchange(&out, ReceiverStream::new(incoming)) => None,
            answered = answer => Some(answered),
        };
        let kept = answered.unwrap().expect("nobody reads the answer").unwrap();
        assert!(
            matches!(kept, Ok(Response::KeptAlive(Millis(7)))),
            "{kept:?}"
        );
    }
}
