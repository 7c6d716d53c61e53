//! Many sessions on one stream, on a real node: each lane behaves like a stream of its own.

use std::time::Duration;

use anyhow::{Context, ensure};
use lockstep_harness::cluster::{Cluster, ClusterOptions, with_cluster};
use lockstep_proto::{
    lock::v1::{
        AcquireOperation, AttachStream, LaneRequest, LaneResponse, LockMode, LockSpec, Operation,
        SessionRequest, SessionsRequest, SessionsResponse, Wait, operation,
        operation_result::Result as Done, session_request::Request, session_response::Response,
        wait,
    },
    session::v1::OpenSessionRequest,
};
use tokio::sync::mpsc;
use tokio_stream::wrappers::UnboundedReceiverStream;
use tonic::Streaming;

/// For a whole scenario: a start and an election on a busy machine.
const LIMIT: Duration = Duration::from_secs(120);
/// As `lock.proto` says.
const MAX_LANES: u64 = 16_384;
const LOCK: &str = "lanes";

/// One `Sessions` stream, whose lanes all belong to one session.
struct Trunk {
    session_id: u64,
    requests: mpsc::UnboundedSender<SessionsRequest>,
    answers: Streaming<SessionsResponse>,
}

impl Trunk {
    async fn open(cluster: &Cluster) -> anyhow::Result<Self> {
        let request = OpenSessionRequest {
            ttl_ms: 600_000,
            ..OpenSessionRequest::default()
        };
        let opened = cluster.sessions(0)?.open_session(request).await?;
        let (requests, outbound) = mpsc::unbounded_channel();
        let outbound = UnboundedReceiverStream::new(outbound);
        Ok(Self {
            session_id: opened.into_inner().session_id,
            requests,
            answers: cluster.locks(0)?.sessions(outbound).await?.into_inner(),
        })
    }

    fn attach(&self) -> Option<Request> {
        Some(Request::Attach(AttachStream {
            session_id: self.session_id,
            ..AttachStream::default()
        }))
    }

    /// Sends one message, and waits for so many answers. No request drops a lane.
    async fn ask(
        &mut self,
        requests: impl IntoIterator<Item = (u64, Option<Request>)>,
        answers: usize,
    ) -> anyhow::Result<Vec<LaneResponse>> {
        let requests = requests.into_iter().map(|(lane, request)| LaneRequest {
            lane,
            request: request.is_some().then_some(SessionRequest { request }),
        });
        let requests = requests.collect();
        self.requests.send(SessionsRequest { requests })?;
        let mut heard = Vec::new();
        while heard.len() < answers {
            let message = self.answers.message().await?.context("the stream ended")?;
            heard.extend(message.responses);
        }
        Ok(heard)
    }
}

fn operate(serial: u64, operation: operation::Operation) -> Option<Request> {
    Some(Request::Operation(Operation {
        serial,
        operation: Some(operation),
        ..Operation::default()
    }))
}

fn acquire(serial: u64) -> Option<Request> {
    let lock = LockSpec {
        name: LOCK.to_owned(),
        mode: LockMode::Exclusive.into(),
        ..LockSpec::default()
    };
    let wait = Some(wait::Wait::TimeoutMs(30_000));
    let acquire = AcquireOperation {
        locks: vec![lock],
        wait: Some(Wait { wait }),
        ..AcquireOperation::default()
    };
    operate(serial, operation::Operation::Acquire(acquire))
}

/// Of the first grant among these answers.
fn token(answers: Vec<LaneResponse>) -> Option<u64> {
    answers.into_iter().find_map(|answer| {
        let Response::Result(result) = answer.response?.response? else {
            return None;
        };
        let Done::Granted(granted) = result.result? else {
            return None;
        };
        Some(granted.grants.first()?.token)
    })
}

fn is_attached(answer: &LaneResponse) -> bool {
    let response = answer.response.as_ref().and_then(|it| it.response.as_ref());
    matches!(response, Some(Response::Attached(_)))
}

#[tokio::test(flavor = "multi_thread")]
async fn a_request_right_behind_an_attach_is_carried_out() -> anyhow::Result<()> {
    let options = ClusterOptions::new("test-lanes-order").with_shards(1);
    with_cluster(options, LIMIT, async |cluster| {
        let mut trunk = Trunk::open(cluster).await?;
        let answers = trunk.ask([(1, trunk.attach()), (1, acquire(1))], 2).await?;
        ensure!(token(answers).is_some(), "no grant");
        Ok(())
    })
    .await
}

#[tokio::test(flavor = "multi_thread")]
async fn a_lane_that_is_dropped_makes_room_at_once() -> anyhow::Result<()> {
    let options = ClusterOptions::new("test-lanes-room").with_shards(1);
    with_cluster(options, LIMIT, async |cluster| {
        let mut trunk = Trunk::open(cluster).await?;
        let attach = trunk.attach();
        let lanes: Vec<u64> = (1..=MAX_LANES).collect();
        for some in lanes.chunks(1_024) {
            let requests = some.iter().map(|lane| (*lane, attach.clone()));
            let answers = trunk.ask(requests, some.len()).await?;
            ensure!(answers.iter().all(is_attached));
        }
        let refused = trunk.ask([(MAX_LANES + 1, attach.clone())], 1).await?;
        let error = refused.first().and_then(|answer| answer.error.as_ref());
        ensure!(error.is_some_and(|error| error.reason == "TOO_MANY_IN_FLIGHT"));

        let answers = trunk.ask([(1, None), (MAX_LANES + 2, attach)], 2).await?;
        ensure!(answers.iter().any(is_attached), "{answers:?}");
        Ok(())
    })
    .await
}
