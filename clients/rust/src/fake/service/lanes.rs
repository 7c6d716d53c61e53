//! The stream that carries a client's sessions, each in a lane.
//!
//! Invariant: a lane is in the state's `streams` from its attach to its end, and its requests count only meanwhile.

use std::collections::HashMap;

use futures::{
    StreamExt as _,
    stream::{self, BoxStream, SelectAll},
};
use lockstep_proto::lock::v1::{
    AttachStream, LaneRequest, LaneResponse, OperationError, SessionResponse, SessionsRequest,
    SessionsResponse, StreamAttached, session_request::Request, session_response::Response,
};
use tokio::sync::mpsc;
use tokio_stream::wrappers::ReceiverStream;
use tonic::{Code, Streaming};

use super::{Answered, Node};
use crate::fake::{STREAM_QUEUE, Stream};

/// The lanes of one stream.
#[derive(Default)]
struct Lanes {
    /// By lane: its key in the state's `streams`.
    keys: HashMap<u64, u64>,
    responses: SelectAll<BoxStream<'static, Answered<LaneResponse>>>,
}

impl Node {
    #[expect(clippy::unused_async, reason = "the signature of all streams")]
    pub(super) async fn sessions(
        self,
        inbound: Streaming<SessionsRequest>,
    ) -> Answered<ReceiverStream<Answered<SessionsResponse>>> {
        let (outbound, responses) = mpsc::channel(STREAM_QUEUE);
        tokio::spawn(self.carry(inbound, outbound));
        Ok(ReceiverStream::new(responses))
    }

    async fn carry(
        self,
        mut inbound: Streaming<SessionsRequest>,
        outbound: mpsc::Sender<Answered<SessionsResponse>>,
    ) {
        let mut lanes = Lanes::default();
        loop {
            tokio::select! {
                message = inbound.message() => {
                    let Ok(Some(message)) = message else { break };
                    for request in message.requests {
                        self.take(&mut lanes, request);
                        self.shared.changed();
                    }
                }
                Some(response) = lanes.responses.next() => {
                    let is_broken = response.is_err();
                    let response = response.map(|one| SessionsResponse { responses: vec![one] });
                    if outbound.send(response).await.is_err() || is_broken {
                        break;
                    }
                }
            }
        }
        for key in lanes.keys.values() {
            self.shared.state.lock().streams.remove(key);
        }
        self.shared.changed();
    }

    fn take(&self, lanes: &mut Lanes, LaneRequest { lane, request }: LaneRequest) {
        let request = request.and_then(|request| request.request);
        let Some(key) = lanes.keys.get(&lane) else {
            if let Some(Request::Attach(attach)) = request {
                self.open_lane(lanes, lane, &attach);
            }
            return;
        };
        let session = self
            .shared
            .state
            .lock()
            .streams
            .get(key)
            .map(|it| it.session);
        let goes_on = session
            .zip(request)
            .is_some_and(|(session, request)| self.receive(*key, session, request).is_ok());
        if !goes_on {
            self.shared.state.lock().streams.remove(key);
        }
    }

    fn open_lane(&self, lanes: &mut Lanes, lane: u64, attach: &AttachStream) {
        let (outbound, responses) = mpsc::channel(STREAM_QUEUE);
        let mut end = LaneResponse {
            lane,
            ..LaneResponse::default()
        };
        if let Err(down) = self.check_up() {
            let _room = outbound.try_send(Err(down));
        } else if let Some(key) = self.attach(attach, outbound) {
            lanes.keys.insert(lane, key);
        } else {
            end.error = Some(OperationError {
                code: Code::NotFound.into(),
                reason: "SESSION_NOT_FOUND".to_owned(),
                message: "there is no such session".to_owned(),
                ..OperationError::default()
            });
        }
        let responses = ReceiverStream::new(responses).map(move |response| {
            Ok(LaneResponse {
                lane,
                response: Some(response?),
                error: None,
            })
        });
        let ended = responses.chain(stream::iter([Ok(end)]));
        lanes.responses.push(ended.boxed());
    }

    /// Registers a lane, and answers its attach. Returns its key; none if there is no such session.
    fn attach(
        &self,
        attach: &AttachStream,
        outbound: mpsc::Sender<Answered<SessionResponse>>,
    ) -> Option<u64> {
        let mut state = self.shared.state.lock();
        state
            .attaches
            .push((self.node, attach.session_id, attach.resume));
        let session = state.sessions.get_mut(&attach.session_id);
        let session = session.filter(|session| session.ended.is_none())?;
        session.epoch += u64::from(attach.resume);
        let attached = StreamAttached {
            ttl_ms: session.ttl_ms,
            epoch: session.epoch,
        };
        let _room = outbound.try_send(Ok(SessionResponse {
            response: Some(Response::Attached(attached)),
        }));
        let key = state.next_stream;
        state.next_stream += 1;
        let stream = Stream {
            node: self.node,
            session: attach.session_id,
            outbound,
        };
        state.streams.insert(key, stream);
        Some(key)
    }
}
