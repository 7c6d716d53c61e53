//! Serves a backup's coordinator at the leader of one shard: pauses it, freezes its state, and answers from that.
//!
//! Invariant: all that the shard holds for a backup belongs to one task, which ends when the coordinator goes away.

use std::{pin::Pin, sync::Arc, time::Duration};

use futures::{Stream, StreamExt as _};
use lockstep_model::{Query, ShardId};
use lockstep_proto::raft::v2::{self as pb, freeze_shard_request::Step};
use tokio::sync::mpsc;
use tokio_stream::wrappers::ReceiverStream;
use tonic::Status;

use crate::{
    error::{fault::Fault, reason::Reason},
    replica::{
        Replica,
        freeze::{FreezeError, Frozen},
    },
    service::context::NodeContext,
};

/// One answer, and the error that may end the stream before that one is read.
const ANSWERS_AHEAD: usize = 2;

type Answer = Result<pb::FreezeShardResponse, Status>;
/// The answers to a coordinator.
pub type Answers = ReceiverStream<Answer>;

/// Serves the steps of one backup. `replica` finds the one that the first step names.
pub fn serve(
    node: Arc<NodeContext>,
    replica: impl FnOnce(pb::Addressee) -> Result<Arc<Replica>, Status> + Send + 'static,
    requests: impl Stream<Item = Result<pb::FreezeShardRequest, Status>> + Send + 'static,
) -> Answers {
    let (answers, outgoing) = mpsc::channel(ANSWERS_AHEAD);
    let mut steps = Steps(Box::pin(requests));
    tokio::spawn(async move {
        let served = async {
            let Some(Step::Prepare(to)) = steps.next().await else {
                return Err(Status::invalid_argument("a freeze is prepared first"));
            };
            let replica = replica(to)?;
            let ended = tokio::select! {
                ended = Box::pin(freeze(&node, &replica, &mut steps, &answers)) => ended,
                () = replica.closed() => Err(FreezeError::Closed),
                () = answers.closed() => Ok(()),
            };
            ended.map_err(|error| fault(replica.shard, &error).into())
        };
        if let Err(status) = served.await {
            let _ = answers.try_send(Err(status));
        }
    });
    ReceiverStream::new(outgoing)
}

type Requests = dyn Stream<Item = Result<pb::FreezeShardRequest, Status>> + Send;

struct Steps(Pin<Box<Requests>>);

impl Steps {
    /// None once the stream has ended or broken.
    async fn next(&mut self) -> Option<Step> {
        self.0.next().await?.ok()?.step
    }

    /// Reports that a step is done, and waits for the next.
    async fn after(&mut self, answers: &mpsc::Sender<Answer>) -> Option<Step> {
        let done = pb::FreezeShardResponse::default();
        answers.send(Ok(done)).await.ok()?;
        self.next().await
    }
}

async fn freeze(
    node: &NodeContext,
    replica: &Replica,
    steps: &mut Steps,
    answers: &mpsc::Sender<Answer>,
) -> Result<(), FreezeError> {
    let prepared = replica.prepare_freeze().await?;
    let Some(Step::Pause(pause)) = steps.after(answers).await else {
        return Ok(());
    };
    let limit = Duration::from_millis(pause.limit_ms.into());
    let all_paused = async { matches!(steps.after(answers).await, Some(Step::Freeze(_))) };
    let frozen = prepared
        .freeze(Arc::clone(&node.storage), limit, all_paused)
        .await?;
    let ended = tokio::select! {
        ended = answer_queries(&frozen, steps, answers) => ended,
        why = frozen.revoked() => Err(why),
    };
    if let Err(why) = &ended {
        tracing::warn!(shard = %replica.shard, "giving up a backup: {why}");
    }
    ended
}

async fn answer_queries(
    frozen: &Frozen<'_>,
    steps: &mut Steps,
    answers: &mpsc::Sender<Answer>,
) -> Result<(), FreezeError> {
    let mut step = steps.after(answers).await;
    while let Some(Step::Query(query)) = step {
        let answer = match Query::decode(&query) {
            Ok(query) => {
                let (answer, bodies) = frozen.query(&query).await?;
                let answer = answer.encode().into();
                Ok(pb::FreezeShardResponse { answer, bodies })
            }
            Err(error) => Err(Status::invalid_argument(error.to_string())),
        };
        let _ = answers.send(answer).await;
        step = steps.next().await;
    }
    Ok(())
}

fn fault(shard: ShardId, error: &FreezeError) -> Fault {
    let reason = match error {
        FreezeError::NotLeader
        | FreezeError::Closed
        | FreezeError::Damaged
        | FreezeError::Replaced => Reason::NoLeader,
        FreezeError::DiskLow => Reason::DiskLow,
        FreezeError::MemoryLow => Reason::MemoryLow,
        FreezeError::Busy | FreezeError::PauseTimeout(_) | FreezeError::TooOld => {
            Reason::Overloaded
        }
    };
    Fault::unavailable(reason, error.to_string()).with("shard", shard)
}
